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
pub(super) fn find_next_item_extent(text: &str, at: usize) -> Option<ItemExtent<'_>> {
    let mut code = tokenise(text, at).filter(Token::is_code);
    let first = code.clone().next()?;
    let extent = ItemExtent { code: first.range(), name: None, global: None, is_directive: false, is_closed: true };

    // A directive is a keyword and one string.
    if ["import", "include"].contains(&first.text) {
        let end = code.nth(1).unwrap_or(first).range().end;
        return Some(ItemExtent { code: first.start..end, is_directive: true, ..extent });
    }

    Some(scan_rule(code, extent))
}

/// Extends `extent` to the rule's closing brace. If that is missing, the rule ends where the next one begins.
fn scan_rule<'t>(mut code: impl Iterator<Item = Token<'t>> + Clone, mut extent: ItemExtent<'t>) -> ItemExtent<'t> {
    let mut depth = 0usize;
    let mut has_begun = false;
    while let Some(token) = code.next() {
        match token.text {
            "global" if !has_begun => extent.global = Some(token.range()),
            "rule" if !has_begun => extent.name = code.clone().next(),
            "rule" if begins_rule(code.clone()) => break,
            "{" => depth += 1,
            "}" if depth <= 1 => return ItemExtent { code: extent.code.start..token.range().end, ..extent },
            "}" => depth -= 1,
            _ => {}
        }

        // `private` and `global` may be modifiers of the next rule.
        if !["private", "global"].contains(&token.text) {
            extent.code.end = token.range().end;
            has_begun = true;
        }
    }
    ItemExtent { is_closed: false, ..extent }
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
pub(super) fn check_condition_depth(condition: &[Token<'_>]) -> Result<(), RuleError> {
    let mut brackets = BracketStack::default();
    let mut previous = None;
    for token in condition {
        brackets.add_token(token, previous).map_err(|cause| RuleError::new(token.start, cause, "split the rule"))?;
        previous = Some(token);
    }
    Ok(())
}

/// The innermost open bracket of a condition, and those around it.
#[derive(Default)]
struct BracketStack {
    level: BracketLevel,
    outer: Vec<BracketLevel>,
}

impl BracketStack {
    /// Counts a token towards the depth. The error names the limit that it exceeds.
    fn add_token(&mut self, token: &Token<'_>, previous: Option<&Token<'_>>) -> Result<(), String> {
        match token.text {
            "(" | "[" => self.open_bracket(previous)?,
            ")" | "]" => self.close_bracket(),
            "," => self.begin_operand(),
            // Directly after an operator, the parser treats `and` and `or` as names instead.
            "and" | "or" if previous.is_some_and(ends_operand) => self.begin_operand(),
            "." | "}" => {}
            _ if ends_operand(token) => {}
            _ => self.level.operators += 1,
        }

        if self.level.depth() > CHAIN_MAX {
            return Err(format!("the condition has more than {CHAIN_MAX} operators in a row"));
        }
        Ok(())
    }

    fn open_bracket(&mut self, previous: Option<&Token<'_>>) -> Result<(), String> {
        let is_range = previous.is_some_and(|word| word.text == "in");
        self.outer.push(std::mem::replace(&mut self.level, BracketLevel { is_range, ..BracketLevel::default() }));

        if self.outer.len() > usize::from(NESTING_MAX) {
            return Err(format!("the condition has more than {NESTING_MAX} nested brackets"));
        }
        if is_range && self.outer.iter().filter(|level| level.is_range).count() >= RANGES_MAX {
            return Err(format!("the condition has more than {RANGES_MAX} nested ranges"));
        }
        Ok(())
    }

    /// The closed bracket becomes an operand of the level around it.
    fn close_bracket(&mut self) {
        let depth = self.level.depth() + 1;
        if let Some(outer) = self.outer.pop() {
            self.level = outer;
        }
        self.level.inner = self.level.inner.max(depth);
    }

    fn begin_operand(&mut self) {
        self.level =
            BracketLevel { is_range: self.level.is_range, deepest: self.level.depth(), ..BracketLevel::default() };
    }
}

fn ends_operand(token: &Token<'_>) -> bool {
    match token.kind {
        YaraTokenKind::Mark => [")", "]"].contains(&token.text),
        YaraTokenKind::Word => !OPERATOR_ENDINGS.iter().any(|ending| token.text.ends_with(ending)),
        _ => true,
    }
}
