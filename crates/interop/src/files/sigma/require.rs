//! Basic checks that all parts of a Sigma rule share.

use super::invalid;
use crate::files::part::Fault;
use crate::files::yaml::Node;

pub(super) fn ensure(holds: bool, node: &Node, cause: &str) -> Result<(), Fault> {
    if holds { Ok(()) } else { Err(invalid(node.at, cause)) }
}

pub(super) fn required<'n>(node: &'n Node, key: &str) -> Result<&'n Node, Fault> {
    node.get(key).ok_or_else(|| invalid(node.at, &format!("`{key}` is missing")))
}

pub(super) fn is_among(word: &str, words: &str) -> bool {
    words.split(' ').any(|known| known == word)
}
