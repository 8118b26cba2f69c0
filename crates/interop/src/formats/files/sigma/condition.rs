//! The grammar of a Sigma condition.

use std::collections::BTreeSet;
use std::iter::Peekable;

use crate::values::labelling::escape_for_display;

/// Maximum total size of a rule's conditions.
pub(super) const BYTES_MAX: usize = 16 << 10;
/// Maximum nesting of brackets and `not`. pySigma's parser is recursive.
const NESTING_MAX: usize = 16;
/// Maximum patterns such as `1 of selection_*` per rule. Each is compared with every selection.
pub(super) const PATTERNS_MAX: usize = 100;

pub(super) fn split_words(text: &str) -> impl Iterator<Item = &str> {
    let pieces = text.split_ascii_whitespace().flat_map(|word| word.split_inclusive(['(', ')']));
    let apart = pieces.map(|piece| piece.split_at(piece.trim_end_matches(['(', ')']).len()));
    apart.flat_map(|(word, bracket)| [word, bracket]).filter(|word| !word.is_empty())
}

pub(super) fn is_operand(word: &str) -> bool {
    !["(", ")", "and", "or", "not"].contains(&word)
}

/// Checks the condition of a Sigma rule, such as `selection and not (1 of filter_*)`. It must be a well-formed
/// Boolean expression, and refer only to `names`, the selections (named search patterns) that the rule defines. The
/// error is a message for the rule's author.
pub(super) fn check_grammar_and_selection_names(text: &str, names: &BTreeSet<&str>) -> Result<(), String> {
    let mut words = split_words(text).peekable();
    let mut nesting = Nesting::default();
    let mut wants_operand = true;

    // Operands and binary operators must alternate.
    while let Some(word) = words.next() {
        nesting.count_negation_and_check_limit(word)?;

        match (wants_operand, word) {
            // An operand is due. `not` and `(` may come before it.
            (true, "not") => {}
            (true, "(") => nesting.brackets += 1,
            (true, first) => {
                consume_operand(first, &mut words, names)?;
                wants_operand = false;
            }

            // An operand has just ended, so only an operator or a closing bracket may follow.
            (false, "and" | "or") => wants_operand = true,
            (false, ")") if nesting.brackets > 0 => nesting.brackets -= 1,
            (false, other) => return Err(format!("unexpected `{}` in the condition", escape_for_display(other))),
        }
    }

    // The text must not end after an operator or inside brackets.
    if wants_operand || nesting.brackets > 0 { Err("the condition is incomplete".to_owned()) } else { Ok(()) }
}

/// Each open bracket, and each `not` in a row, counts as a level of nesting.
#[derive(Default)]
struct Nesting {
    brackets: usize,
    negations: usize,
}

impl Nesting {
    fn count_negation_and_check_limit(&mut self, word: &str) -> Result<(), String> {
        self.negations = if word == "not" { self.negations + 1 } else { 0 };
        if self.brackets + self.negations > NESTING_MAX {
            return Err(format!("the condition is nested deeper than {NESTING_MAX}"));
        }
        Ok(())
    }
}

/// Checks the operand that begins with `first`: a selection's name, or `1 of filter_*`, whose other words it consumes.
fn consume_operand<'t>(
    first: &str,
    rest: &mut Peekable<impl Iterator<Item = &'t str>>,
    names: &BTreeSet<&str>,
) -> Result<(), String> {
    if matches!(first, "1" | "any" | "all") && rest.next_if_eq(&"of").is_some() {
        check_selection_pattern(rest.next().unwrap_or_default(), names)
    } else {
        check_selection_name(first, names)
    }
}

/// Checks the pattern in `1 of selection_*`.
fn check_selection_pattern(pattern: &str, names: &BTreeSet<&str>) -> Result<(), String> {
    if !has_only_alphanumerics_or_symbols(pattern, "_*") {
        let pattern = escape_for_display(pattern);
        return Err(format!("the pattern `{pattern}` may have only letters, digits, `_` and `*`"));
    }

    let mut visible = names.iter().filter(|name| !name.starts_with('_') || pattern.starts_with('_'));
    if !visible.any(|name| pattern == "them" || matches_wildcard_pattern(pattern, name)) {
        return Err(format!("no selection matches `{}`", escape_for_display(pattern)));
    }
    Ok(())
}

fn check_selection_name(name: &str, names: &BTreeSet<&str>) -> Result<(), String> {
    if !names.contains(name) {
        return Err(format!("the condition names `{}`, which is not a selection", escape_for_display(name)));
    }
    if !has_only_alphanumerics_or_symbols(name, "_-") {
        return Err(format!("the name `{}` may have only letters, digits, `_` and `-`", escape_for_display(name)));
    }
    Ok(())
}

fn has_only_alphanumerics_or_symbols(word: &str, marks: &str) -> bool {
    word.chars().all(|c| c.is_ascii_alphanumeric() || marks.contains(c))
}

/// Whether a name fits a pattern in which `*` stands for anything.
fn matches_wildcard_pattern(pattern: &str, name: &str) -> bool {
    let mut pieces = pattern.split('*');
    let rest = name.strip_prefix(pieces.next().unwrap_or_default());
    let Some(last) = pieces.next_back() else { return rest == Some("") };
    let rest = rest.and_then(|rest| pieces.try_fold(rest, |rest, piece| Some(rest.split_once(piece)?.1)));
    rest.is_some_and(|rest| rest.ends_with(last))
}
