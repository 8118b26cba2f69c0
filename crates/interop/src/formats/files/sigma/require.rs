//! Basic checks that all parts of a Sigma rule share.

use crate::formats::files::part::RuleError;
use crate::formats::files::yaml::YamlNode;

pub(super) fn ensure(holds: bool, node: &YamlNode, cause: &str) -> Result<(), RuleError> {
    if holds { Ok(()) } else { Err(invalid_rule_error(node.at, cause)) }
}

pub(super) fn require_key<'n>(node: &'n YamlNode, key: &str) -> Result<&'n YamlNode, RuleError> {
    node.get_non_null(key).ok_or_else(|| invalid_rule_error(node.at, &format!("`{key}` is missing")))
}

pub(super) fn is_in_word_list(word: &str, words: &str) -> bool {
    words.split(' ').any(|known| known == word)
}

pub(super) fn invalid_rule_error(at: usize, cause: &str) -> RuleError {
    let hint = "correct the rule there; `sigma check FILE` says more";
    RuleError::new(at, format!("invalid Sigma rule: {cause}"), hint)
}
