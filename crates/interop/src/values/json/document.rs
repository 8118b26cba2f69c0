//! Rebuilds a JSON document from paths and tokens.

use std::collections::BTreeMap;

use cresset_protocol::object::cti::PathStep;

use super::parser::{Kind, parse};
use crate::values::error::RebuildError;

/// Builds a document from fields in any order. Members keep the order in which they first appear.
#[derive(Default)]
pub struct DocumentBuilder {
    root: Option<JsonNode>,
}

enum JsonNode {
    Token(String),
    Container(JsonContainer),
}

struct JsonContainer {
    is_object: bool,
    members: Vec<(PathStep, JsonNode)>,
    /// The position of each member. Empty until there are more than `SCANNED_MAX`.
    index: BTreeMap<PathStep, usize>,
}

/// Maximum number of members searched linearly. Larger containers get an index.
const SCANNED_MAX: usize = 32;

impl DocumentBuilder {
    /// Puts one JSON token, such as `42` or `"text"`, at `path` in the document being rebuilt, and creates the objects
    /// and arrays on the way. Documents travel between hubs as such pairs of path and token.
    ///
    /// # Errors
    /// The value is not a scalar or empty container, or the path conflicts with an earlier one.
    pub fn insert(&mut self, path: &[PathStep], value: &str) -> Result<(), RebuildError> {
        // A generalised form, such as the network of an address, is an extra and not part of the document.
        if matches!(path.last(), Some(PathStep::Coarser(_))) {
            return Ok(());
        }

        // Accept only scalars, `{}` and `[]`. Otherwise another hub could smuggle in members with no path of their own.
        let token = parse(value.as_bytes()).map_err(RebuildError::Value)?;
        if !Self::is_leaf(&token.kind) {
            return Err(RebuildError::Container);
        }

        // With an empty path, the token is the whole document.
        let Some((first, rest)) = path.split_first() else {
            if self.root.is_some() {
                return Err(RebuildError::Conflict);
            }
            self.root = Some(JsonNode::Token(token.raw.to_owned()));
            return Ok(());
        };

        // The first step of the first path decides whether the root is an object or an array.
        match self.root.get_or_insert_with(|| JsonNode::Container(JsonContainer::for_step(first))) {
            JsonNode::Container(container) => container.insert(first, rest, token.raw),
            JsonNode::Token(_) => Err(RebuildError::Conflict),
        }
    }

    /// Whether a value is a scalar, an empty array or an empty object.
    fn is_leaf(kind: &Kind<'_>) -> bool {
        match kind {
            Kind::Scalar => true,
            Kind::Array(members) => members.is_empty(),
            Kind::Object(members) => members.is_empty(),
            Kind::Long(_) => false,
        }
    }

    /// Whether a value exists at `path`.
    pub fn contains(&self, path: &[PathStep]) -> bool {
        let mut node = self.root.as_ref();
        for step in path {
            let Some(JsonNode::Container(container)) = node else { return false };
            node = container.get(step);
        }
        node.is_some()
    }

    /// Serialises the document without whitespace; `None` if nothing was inserted.
    pub fn finish(&self) -> Option<Vec<u8>> {
        let mut out = String::new();
        write_node(self.root.as_ref()?, &mut out);
        Some(out.into_bytes())
    }

    /// Like [`Self::finish`], but `{}` if nothing was inserted.
    pub fn finish_or_empty(&self) -> Vec<u8> {
        self.finish().unwrap_or_else(|| b"{}".to_vec())
    }
}

impl JsonContainer {
    fn for_step(step: &PathStep) -> Self {
        Self { is_object: matches!(step, PathStep::Key(_)), members: Vec::new(), index: BTreeMap::new() }
    }

    fn get(&self, step: &PathStep) -> Option<&JsonNode> {
        self.members.get(self.find_member_index(step)?).map(|(_, node)| node)
    }

    fn find_member_index(&self, step: &PathStep) -> Option<usize> {
        match self.members.last() {
            // Fast path: fields usually arrive in document order.
            Some((last, _)) if last == step => Some(self.members.len() - 1),
            _ if self.index.is_empty() => self.members.iter().position(|(known, _)| known == step),
            _ => self.index.get(step).copied(),
        }
    }

    fn insert(&mut self, step: &PathStep, rest: &[PathStep], token: &str) -> Result<(), RebuildError> {
        if self.is_object != matches!(step, PathStep::Key(_)) {
            return Err(RebuildError::Conflict);
        }
        let known = self.find_member_index(step).and_then(|at| self.members.get_mut(at));
        let node = match (known, rest.split_first()) {
            (Some((_, JsonNode::Container(inner))), Some((next, rest))) => return inner.insert(next, rest, token),
            (Some(_), _) => return Err(RebuildError::Conflict),
            (None, None) => JsonNode::Token(token.to_owned()),
            (None, Some((next, rest))) => {
                let mut container = Self::for_step(next);
                container.insert(next, rest, token)?;
                JsonNode::Container(container)
            }
        };
        self.push(step, node);
        Ok(())
    }

    fn push(&mut self, step: &PathStep, node: JsonNode) {
        self.members.push((step.clone(), node));
        if self.members.len() > SCANNED_MAX {
            let first = self.index.len();
            let new = self.members.iter().enumerate().skip(first).map(|(at, (step, _))| (step.clone(), at));
            self.index.extend(new);
        }
    }
}

fn write_node(node: &JsonNode, out: &mut String) {
    let container = match node {
        JsonNode::Token(token) => return out.push_str(token),
        JsonNode::Container(container) => container,
    };
    let (open, close) = if container.is_object { ('{', '}') } else { ('[', ']') };
    out.push(open);
    for (i, (step, member)) in container.members.iter().enumerate() {
        if i > 0 {
            out.push(',');
        }
        if let PathStep::Key(key) = step {
            write_key(key, out);
            out.push(':');
        }
        write_node(member, out);
    }
    out.push(close);
}

pub fn write_key(key: &str, out: &mut String) {
    if key.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'_' | b'-' | b' ')) {
        out.extend(["\"", key, "\""]);
    } else {
        out.push_str(&quote_json_string(key));
    }
}

pub fn quote_json_string(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}
