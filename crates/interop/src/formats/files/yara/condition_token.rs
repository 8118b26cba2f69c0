//! What a word in a condition means, judging by its neighbours.

use super::item::YaraItem;
use super::lexical;
use super::tokens::{Token, YaraTokenKind};
use crate::formats::files::part::RuleError;
use crate::values::labelling::escape_for_display;

/// A token of a condition, with its neighbours.
pub(super) struct ConditionToken<'c> {
    pub(super) condition: &'c [Token<'c>],
    pub(super) index: usize,
    pub(super) token: &'c Token<'c>,
}

impl ConditionToken<'_> {
    /// The text of the token `offset` places further on, or nothing beyond either end.
    fn peek(&self, offset: isize) -> &str {
        self.condition.get(self.index.wrapping_add_signed(offset)).map_or("", |token| token.text)
    }

    /// The parser accepts a keyword where it expects a name.
    pub(super) fn is_misplaced_operator(&self) -> bool {
        ["and", "or"].contains(&self.token.text) && ["", "(", "and", "or", "not"].contains(&self.peek(-1))
    }

    /// Whether it is a word other than a number, a field or an operator.
    pub(super) fn is_name(&self) -> bool {
        let text = self.token.text;
        let is_word = self.token.kind == YaraTokenKind::Word && !text.starts_with(|first: char| first.is_ascii_digit());
        is_word && self.peek(-1) != "." && !lexical::OPERATORS.split(' ').any(|word| word == text)
    }

    /// `for x in` and `for key, value in` declare loop variables.
    pub(super) fn declares_loop_variable(&self) -> bool {
        (self.peek(1) == "in" || (self.peek(1) == "," && self.peek(3) == "in")) && self.is_name()
    }

    /// A star at the end of a list item is a wildcard, as in `any of (apt_*)`, and not a multiplication.
    pub(super) fn find_wildcard(&self) -> Option<&Token<'_>> {
        self.condition.get(self.index + 1).filter(|next| next.text == "*" && [",", ")"].contains(&self.peek(2)))
    }

    /// Records the name as a reference to `rules`, or as an external variable if there are none.
    pub(super) fn link_rules_or_variable(&self, item: &mut YaraItem, rules: Vec<usize>) -> Result<(), RuleError> {
        let token = self.token;
        if !rules.is_empty() {
            item.part.needs.extend(&rules);
            item.references.push((token.start..self.find_wildcard().unwrap_or(token).range().end, rules));
        } else if self.peek(1) == "." {
            let cause = format!("module `{}` is not imported", escape_for_display(token.text));
            return Err(RuleError::new(token.start, cause, "import it above the rule"));
        } else {
            item.record_external_variable(token.text);
        }
        Ok(())
    }
}
