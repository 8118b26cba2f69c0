//! One YAML document as a tree that knows where each value stands.

use std::collections::BTreeSet;
use std::ops::Range;

use cresset_protocol::limits::NESTING_DEPTH_MAX;
use saphyr_parser::{Event, Marker, Parser, ScalarStyle, StrInput};

use super::part::fault;
use crate::intake::IntakeError;
use crate::labels::printable;

const CORRECT: &str = "correct the file there; check the indentation, and quote values with `:`, `*` or `%`";

pub(super) struct Node {
    /// Its offset in the file.
    pub(super) at: usize,
    pub(super) value: Value,
}

pub(super) enum Value {
    Null,
    /// A string, number, date or Boolean. `is_plain`: without quotes.
    Scalar {
        text: String,
        is_plain: bool,
    },
    List(Vec<Node>),
    /// Keys are scalars, and distinct.
    Map(Vec<(Node, Node)>),
}

impl Node {
    /// A member of a map, unless it is null.
    pub(super) fn get(&self, key: &str) -> Option<&Self> {
        let member = self.members().iter().find(|(name, _)| name.text() == Some(key));
        member.map(|(_, value)| value).filter(|node| !matches!(node.value, Value::Null))
    }

    pub(super) fn members(&self) -> &[(Self, Self)] {
        if let Value::Map(members) = &self.value { members } else { &[] }
    }

    /// The items of a list, or else the node itself.
    pub(super) fn items(&self) -> &[Self] {
        if let Value::List(items) = &self.value { items } else { std::slice::from_ref(self) }
    }

    pub(super) fn text(&self) -> Option<&str> {
        if let Value::Scalar { text, .. } = &self.value { Some(text) } else { None }
    }

    /// Whether YAML reads it as a string, and not as a number or Boolean.
    pub(super) fn is_string(&self) -> bool {
        let is_typed = |text: &str| {
            let is_number = text.ends_with(|last: char| last.is_ascii_digit()) && text.parse::<f64>().is_ok();
            is_number || ["true", "false"].iter().any(|word| text.eq_ignore_ascii_case(word))
        };
        matches!(&self.value, Value::Scalar { text, is_plain } if !(*is_plain && is_typed(text)))
    }
}

/// Parses the one document in a stretch of a file; `None` if there are only comments.
pub(super) fn parse(text: &str, within: Range<usize>) -> Result<Option<Node>, IntakeError> {
    let source = text.get(within.clone()).unwrap_or_default();
    let mut reader =
        Reader { text, parser: Parser::new_from_str(source), start: within.start, last: (0, within.start) };
    let mut root = None;
    loop {
        match reader.next()? {
            (Event::StreamEnd, _) => return Ok(root.filter(|root: &Node| !matches!(root.value, Value::Null))),
            (Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd, _) => {}
            (_, at) if root.is_some() => {
                return Err(fault(text, at, "invalid YAML: a rule must begin with `---`", CORRECT));
            }
            (event, at) => root = Some(reader.node(event, at, 0)?),
        }
    }
}

struct Reader<'t> {
    text: &'t str,
    parser: Parser<'t, StrInput<'t>>,
    start: usize,
    /// The last place that was looked up, in characters and as an offset: the parser counts characters.
    last: (usize, usize),
}

impl<'t> Reader<'t> {
    fn next(&mut self) -> Result<(Event<'t>, usize), IntakeError> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => Ok((event, self.offset(&span.start))),
            Some(Err(error)) => {
                let at = self.offset(error.marker());
                Err(fault(self.text, at, format!("invalid YAML: {}", error.info().escape_debug()), CORRECT))
            }
            None => Ok((Event::StreamEnd, self.start)),
        }
    }

    fn offset(&mut self, marker: &Marker) -> usize {
        let ((index, offset), wanted) = (self.last, marker.index());
        let (before, after) = self.text.split_at_checked(offset).unwrap_or_default();
        let offset = match wanted.checked_sub(index) {
            Some(ahead) => offset + after.chars().take(ahead).map(char::len_utf8).sum::<usize>(),
            None => offset - before.chars().rev().take(index - wanted).map(char::len_utf8).sum::<usize>(),
        };
        self.last = (wanted, offset);
        offset
    }

    fn node(&mut self, event: Event<'t>, at: usize, depth: usize) -> Result<Node, IntakeError> {
        let value = match event {
            _ if depth > NESTING_DEPTH_MAX => {
                return Err(fault(self.text, at, format!("nested deeper than {NESTING_DEPTH_MAX}"), CORRECT));
            }
            Event::Scalar(text, ScalarStyle::Plain, _, None) if ["", "~", "null"].contains(&&*text) => Value::Null,
            Event::Scalar(text, style, _, None) => {
                Value::Scalar { text: text.into_owned(), is_plain: style == ScalarStyle::Plain }
            }
            Event::SequenceStart(_, None) => Value::List(self.children(depth)?),
            Event::MappingStart(_, None) => Value::Map(self.members(depth)?),
            // A few aliases can stand for gigabytes, and a tag can ask a careless loader to run code.
            _ => return Err(fault(self.text, at, "YAML aliases and tags are not supported", "write the value out")),
        };
        Ok(Node { at, value })
    }

    fn children(&mut self, depth: usize) -> Result<Vec<Node>, IntakeError> {
        let mut children = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd | Event::MappingEnd, _) => return Ok(children),
                (event, at) => children.push(self.node(event, at, depth + 1)?),
            }
        }
    }

    fn members(&mut self, depth: usize) -> Result<Vec<(Node, Node)>, IntakeError> {
        let (mut children, mut members, mut keys) = (self.children(depth)?.into_iter(), Vec::new(), BTreeSet::new());
        while let (Some(key), Some(value)) = (children.next(), children.next()) {
            let name =
                key.text().ok_or_else(|| fault(self.text, key.at, "invalid YAML: a key must be a name", CORRECT))?;
            if !keys.insert(name.to_owned()) {
                let cause = format!("invalid YAML: `{}` stands twice", printable(name));
                return Err(fault(self.text, key.at, cause, "keep one of the two, and put `---` between rules"));
            }
            members.push((key, value));
        }
        Ok(members)
    }
}
