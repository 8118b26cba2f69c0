//! Where a YARA rule ends, and whether it is within the limits. Both are decided on tokens, before the parser runs.

use std::ops::Range;

use super::tokens::{Token, YaraTokenKind, tokenise};
use crate::formats::files::part::RuleError;

/// Maximum operator chain length. The parser builds a chain iteratively, but its tree is dropped recursively.
const CHAIN_MAX: usize = 4_000;
pub(super) const NESTING_MAX: u8 = 24;
/// Maximum range nesting. The parser reads each range twice, so its time doubles with every level.
const RANGES_MAX: usize = 3;
/// Word endings that the parser may read as an operator. It needs no space in `1contains` or `/a/startswith`.
const OPERATOR_ENDINGS: [&str; 10] =
    ["not", "defined", "ontains", "with", "equals", "matches", "at", "in", "of", "for"];

/// The source range of a rule, a directive or unrecognised code.
pub(super) struct ItemExtent<'t> {
    pub(super) code: Range<usize>,
    /// What follows the keyword `rule`.
    pub(super) name: Option<Token<'t>>,
    pub(super) global: Option<Range<usize>>,
    pub(super) is_directive: bool,
    /// Whether it ends with its own brace, and not because the next rule begins.
    pub(super) is_closed: bool,
}

/// Finds the extent of the next rule or directive from the offset `at`, without parsing it.
pub(super) fn next_item(text: &str, at: usize) -> Option<ItemExtent<'_>> {
    let mut code = tokenise(text, at).filter(Token::is_code);
    let first = code.clone().next()?;
    let mut extent = ItemExtent { code: first.range(), name: None, global: None, is_directive: false, is_closed: true };

    // A directive is a keyword and one string.
    if ["import", "include"].contains(&first.text) {
        let end = code.nth(1).unwrap_or(first).range().end;
        return Some(ItemExtent { code: first.start..end, is_directive: true, ..extent });
    }

    // A rule ends at its closing brace. If that is missing, it ends where the next rule begins.
    let mut depth = 0usize;
    let mut has_begun = false;
    while let Some(token) = code.next() {
        match token.text {
            "global" if !has_begun => extent.global = Some(token.range()),
            "rule" if !has_begun => extent.name = code.clone().next(),
            "rule" if begins_rule(code.clone()) => break,
            "{" => depth += 1,
            "}" if depth <= 1 => return Some(ItemExtent { code: first.start..token.range().end, ..extent }),
            "}" => depth -= 1,
            _ => {}
        }

        // `private` and `global` may be modifiers of the next rule.
        if !["private", "global"].contains(&token.text) {
            extent.code.end = token.range().end;
            has_begun = true;
        }
    }
    Some(ItemExtent { is_closed: false, ..extent })
}

/// Whether the code after a word `rule` is a name, and then tags or a body.
fn begins_rule<'t>(mut code: impl Iterator<Item = Token<'t>>) -> bool {
    code.next().is_some_and(|name| name.kind == YaraTokenKind::Word)
        && code.next().is_some_and(|it| ["{", ":"].contains(&it.text))
}

/// An open bracket.
#[derive(Default)]
struct BracketLevel {
    is_range: bool,
    /// The operator count and deepest bracket of the current operand of `and`, `or` or a comma.
    operators: usize,
    inner: usize,
    /// The greatest depth among the earlier operands.
    deepest: usize,
}

impl BracketLevel {
    fn depth(&self) -> usize {
        self.deepest.max(self.operators + self.inner)
    }
}

/// Bounds the depth of the tree that the parser would build for a condition.
pub(super) fn check_condition(condition: &[Token<'_>]) -> Result<(), RuleError> {
    let mut outer = Vec::<BracketLevel>::new();
    let mut level = BracketLevel::default();
    let mut previous = None::<&Token<'_>>;

    for token in condition {
        let refuse = |cause: String| Err(RuleError::new(token.start, cause, "split the rule"));
        match token.text {
            "(" | "[" => {
                let is_range = previous.is_some_and(|word| word.text == "in");
                outer.push(std::mem::replace(&mut level, BracketLevel { is_range, ..BracketLevel::default() }));
                if outer.len() > usize::from(NESTING_MAX) {
                    return refuse(format!("the condition has more than {NESTING_MAX} nested brackets"));
                }
                if is_range && outer.iter().filter(|level| level.is_range).count() >= RANGES_MAX {
                    return refuse(format!("the condition has more than {RANGES_MAX} nested ranges"));
                }
            }
            ")" | "]" => {
                // The closed bracket becomes an operand of the level around it.
                let depth = level.depth() + 1;
                level = outer.pop().unwrap_or(level);
                level.inner = level.inner.max(depth);
            }
            // These begin a new operand. Directly after an operator, the parser treats `and` and `or` as names instead.
            "and" | "or" | "," if token.text == "," || previous.is_some_and(ends_operand) => {
                level = BracketLevel { is_range: level.is_range, deepest: level.depth(), ..BracketLevel::default() };
            }
            "." | "}" => {}
            _ if ends_operand(token) => {}
            _ => level.operators += 1,
        }

        if level.depth() > CHAIN_MAX {
            return refuse(format!("the condition has more than {CHAIN_MAX} operators in a row"));
        }
        previous = Some(token);
    }
    Ok(())
}

fn ends_operand(token: &Token<'_>) -> bool {
    match token.kind {
        YaraTokenKind::Mark => [")", "]"].contains(&token.text),
        YaraTokenKind::Word => !OPERATOR_ENDINGS.iter().any(|ending| token.text.ends_with(ending)),
        _ => true,
    }
}
