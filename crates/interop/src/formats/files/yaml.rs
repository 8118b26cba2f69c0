//! Parses a YAML document as pySigma does, into a tree with source offsets.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::LazyLock;

use cresset_protocol::limits::NESTING_DEPTH_MAX;
use regex::Regex;
use saphyr_parser::{Event, Marker, Parser, ScalarStyle, StrInput};

use super::document::{RuleError, check_rule_size};

/// Maximum lines and commas per document, which bounds its values. The parser may buffer a whole `[…]` before its first event.
const SEPARATORS_MAX: usize = 200_000;
/// Maximum under-indented strings and lists repaired per document. Each needs another parse.
const JOINS_MAX: usize = 16;
/// Maximum total [`YamlNode::estimate_bytes`] that the aliases and templates of a file may copy.
const COPIED_BYTES_MAX: usize = 32 << 20;
/// Values that the aliases of one document may copy, and the length of a key: pySigma's limits.
const ALIASED_MAX: usize = 10_000;
const KEY_BYTES_MAX: usize = 1_000;
const CORRECT: &str = "correct the file there; check the indentation, and quote values with `:`, `*` or `%`";

#[derive(Clone)]
pub(super) struct YamlNode {
    pub(super) at: usize,
    pub(super) value: YamlValue,
}

#[derive(Clone)]
pub(super) enum YamlValue {
    Null,
    Scalar(String, ScalarType),
    List(Vec<YamlNode>),
    /// Keys are scalars. For duplicate keys, the last one wins.
    Map(Vec<(YamlNode, YamlNode)>),
}

/// The remaining bytes that a file may copy. A few aliases can expand to gigabytes.
pub(super) struct CopyBudget(usize);

impl CopyBudget {
    pub(super) const fn new() -> Self {
        Self(COPIED_BYTES_MAX)
    }

    /// Clones a node and charges it to the budget. `at` is the offset for errors.
    pub(super) fn clone_node_within_budget(&mut self, node: &YamlNode, at: usize) -> Result<YamlNode, RuleError> {
        // Skip the estimate once the budget is spent, because it walks the whole node.
        self.0 = if self.0 == 0 { 0 } else { self.0.saturating_sub(node.estimate_bytes()) };
        if self.0 == 0 {
            let cause = format!("aliases and templates expand to more than {} MiB", COPIED_BYTES_MAX >> 20);
            return Err(RuleError::new(at, cause, "write the values out, or split the file"));
        }
        Ok(node.clone())
    }
}

impl YamlNode {
    pub(super) fn get_non_null(&self, key: &str) -> Option<&Self> {
        let member = self.members().iter().rfind(|(name, _)| name.text() == Some(key));
        member.map(|(_, value)| value).filter(|node| !matches!(node.value, YamlValue::Null))
    }

    pub(super) fn members(&self) -> &[(Self, Self)] {
        if let YamlValue::Map(members) = &self.value { members } else { &[] }
    }

    /// The items of a list, or else the node itself.
    pub(super) fn list_items_or_self(&self) -> &[Self] {
        if let YamlValue::List(items) = &self.value { items } else { std::slice::from_ref(self) }
    }

    /// A map's members by key. For duplicate keys, the last one wins.
    pub(super) fn distinct_members(&self) -> BTreeMap<&str, (&Self, &Self)> {
        self.members().iter().map(|(key, value)| (key.text().unwrap_or_default(), (key, value))).collect()
    }

    pub(super) fn text(&self) -> Option<&str> {
        if let YamlValue::Scalar(text, _) = &self.value { Some(text) } else { None }
    }

    pub(super) fn has_type(&self, wanted: ScalarType) -> bool {
        matches!(self.value, YamlValue::Scalar(_, found) if found == wanted)
    }

    pub(super) const fn is_map(&self) -> bool {
        matches!(self.value, YamlValue::Map(_))
    }

    pub(super) fn is_string(&self) -> bool {
        self.has_type(ScalarType::String)
    }

    /// Whether it is a number that Python can make a float of.
    pub(super) fn is_finite_number(&self) -> bool {
        self.has_type(ScalarType::Number) && self.text().is_some_and(is_finite)
    }

    /// Merges another map into this one recursively. A non-map value replaces this node.
    pub(super) fn merge(&mut self, other: Self) -> Result<(), RuleError> {
        match (&mut self.value, other.value) {
            (YamlValue::Map(members), YamlValue::Map(others)) => {
                let keys = members.iter().map(|(key, _)| key.text().unwrap_or_default().to_owned());
                let positions: BTreeMap<String, usize> = keys.zip(0..).collect();
                for (key, value) in others {
                    match positions.get(key.text().unwrap_or_default()).and_then(|at| members.get_mut(*at)) {
                        Some((_, known)) => known.merge(value)?,
                        None => members.push((key, value)),
                    }
                }
            }
            (_, YamlValue::Map(_)) => {
                return Err(invalid_yaml_error(other.at, "a map cannot be merged into a list or a value"));
            }
            (_, value) => *self = Self { at: other.at, value },
        }
        Ok(())
    }

    fn children(&self) -> impl Iterator<Item = &Self> {
        let items = if let YamlValue::List(items) = &self.value { items.as_slice() } else { &[] };
        items.iter().chain(self.members().iter().flat_map(|(key, value)| [key, value]))
    }

    /// Approximate memory use.
    fn estimate_bytes(&self) -> usize {
        2 * size_of::<Self>()
            + self.text().map_or(0, str::len)
            + self.children().map(Self::estimate_bytes).sum::<usize>()
    }

    fn count_descendants(&self) -> usize {
        self.children().map(|child| child.count_descendants() + 1).sum()
    }

    fn height(&self) -> usize {
        self.children().map(|child| child.height() + 1).max().unwrap_or(0)
    }
}

/// Parses the single document in a range of a file; `None` if it has only comments.
pub(super) fn parse(text: &str, within: Range<usize>, budget: &mut CopyBudget) -> Result<Option<YamlNode>, RuleError> {
    check_rule_size(&within)?;
    let source = text.get(within.clone()).unwrap_or_default();
    if source.bytes().filter(|byte| b",\n".contains(byte)).count() > SEPARATORS_MAX {
        let cause = format!("the rule has more than {SEPARATORS_MAX} lines and commas");
        return Err(RuleError::new(within.start, cause, "split the rule"));
    }

    // pySigma accepts strings and lists that are indented too little, and our parser does not. They are repaired one by
    // one. If that fails, the first error is reported.
    let start = within.start;
    let mut source = Cow::Borrowed(source);
    let mut first_fault = None;
    for _ in 0..JOINS_MAX {
        let mut reader = YamlReader::new(&source, start, budget);
        let fault = match reader.read_document() {
            Ok(root) => return Ok(root),
            Err(fault) => fault,
        };

        let joined = reader.misindented.and_then(|(at, is_quoted)| join_underindented_lines(&source, at, is_quoted));
        drop(reader);
        let Some(joined) = joined else { return Err(first_fault.unwrap_or(fault)) };
        source = Cow::Owned(joined);
        first_fault.get_or_insert(fault);
    }
    Err(first_fault.unwrap_or_else(|| invalid_yaml_error(start, "invalid indentation")))
}

fn invalid_yaml_error(at: usize, cause: &str) -> RuleError {
    RuleError::new(at, format!("invalid YAML: {cause}"), CORRECT)
}

struct YamlReader<'t> {
    source: &'t str,
    parser: Parser<'t, StrInput<'t>>,
    /// The offset of the source in its file.
    start: usize,
    /// The last position looked up, as character index and byte offset. The parser counts characters.
    last: (usize, usize),
    anchors: BTreeMap<usize, YamlNode>,
    anchor_names: BTreeSet<&'t str>,
    aliased: usize,
    /// Whether the last event began `[…]` or `{…}`, and whether the next value is inside one.
    opens_flow: bool,
    is_in_flow: bool,
    budget: &'t mut CopyBudget,
    /// The quoted and block scalars so far.
    texts: Vec<Range<usize>>,
    /// Where the parser found too little indentation, and whether that is a quoted string.
    misindented: Option<(usize, bool)>,
}

impl<'t> YamlReader<'t> {
    fn new(source: &'t str, start: usize, budget: &'t mut CopyBudget) -> Self {
        Self {
            source,
            parser: Parser::new_from_str(source),
            start,
            last: (0, 0),
            anchors: BTreeMap::new(),
            anchor_names: BTreeSet::new(),
            aliased: 0,
            opens_flow: false,
            is_in_flow: false,
            budget,
            texts: Vec::new(),
            misindented: None,
        }
    }

    fn read_document(&mut self) -> Result<Option<YamlNode>, RuleError> {
        let mut root = None;
        loop {
            match self.next_event()? {
                (Event::StreamEnd, _) => break,
                (Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd, _) => {}
                (_, at) if root.is_some() => return Err(invalid_yaml_error(at, "a rule must begin with `---`")),
                (event, at) => root = Some(self.read_node(event, at, 0)?),
            }
        }
        if let Some(at) = find_stray_tab(self.source, &self.texts) {
            let hint = "replace it with spaces";
            return Err(RuleError::new(self.start + at, "invalid YAML: a tab outside quotes", hint));
        }
        Ok(root.filter(|root: &YamlNode| !matches!(root.value, YamlValue::Null)))
    }

    /// Returns the YAML parser's next event, such as a scalar or the start of a list, with its byte offset in the
    /// file. The parser sees only one document of the file, which begins at `self.start`. On the way, this records
    /// details of the source text that later checks need.
    fn next_event(&mut self) -> Result<(Event<'t>, usize), RuleError> {
        match self.parser.next_event() {
            Some(Ok((event, span))) => {
                let at = self.seek_byte_offset(&span.start);

                // Tabs are allowed inside quoted and block scalars, so remember where those are.
                if matches!(&event, Event::Scalar(_, style, ..) if *style != ScalarStyle::Plain) {
                    let end = self.seek_byte_offset(&span.end);
                    self.texts.push(at..end);
                }

                // The event does not say whether a list or map is written in brackets.
                if matches!(&event, Event::SequenceStart(..) | Event::MappingStart(..)) {
                    let end = self.seek_byte_offset(&span.end);
                    self.opens_flow = self.source.get(at..end).is_some_and(|start| start.contains(['[', '{']));
                }
                Ok((event, self.start + at))
            }
            Some(Err(error)) => {
                let at = self.seek_byte_offset(error.marker());
                let cause = error.info();

                // Remember an indentation error, and whether it is in a quoted string, so that the lines there can
                // be joined for another attempt.
                self.misindented = cause.starts_with("invalid indentation").then_some((at, cause.contains("quoted")));
                Err(invalid_yaml_error(self.start + at, &cause.escape_debug().to_string()))
            }
            None => Ok((Event::StreamEnd, self.start)),
        }
    }

    fn seek_byte_offset(&mut self, marker: &Marker) -> usize {
        let (index, offset) = self.last;
        let wanted = marker.index();
        let (before, after) = self.source.split_at_checked(offset).unwrap_or_default();
        let offset = match wanted.checked_sub(index) {
            Some(ahead) => offset + after.chars().take(ahead).map(char::len_utf8).sum::<usize>(),
            None => offset - before.chars().rev().take(index - wanted).map(char::len_utf8).sum::<usize>(),
        };
        self.last = (wanted, offset);
        offset
    }

    /// Builds the tree for one YAML value, reading further parser events for all that is nested in it. `event` is
    /// the value's first event, `at` its byte offset for error messages, and `depth` its level of nesting. A value
    /// with an anchor (`&name`) is remembered, so that a later alias (`*name`) can copy it.
    fn read_node(&mut self, event: Event<'t>, at: usize, depth: usize) -> Result<YamlNode, RuleError> {
        check_depth(depth, at)?;

        let (value, anchor) = match event {
            // Inside `[..]` or `{..}`, parsers disagree on where such an unquoted value ends.
            Event::Scalar(text, ScalarStyle::Plain, ..) if self.is_in_flow && needs_quotes_in_flow(&text) => {
                return Err(invalid_yaml_error(at, "inside brackets, a value with `?` or a leading `:` needs quotes"));
            }
            // The type of an unquoted scalar follows from its form.
            Event::Scalar(text, ScalarStyle::Plain, anchor, None) => {
                let kind = infer_type(&text).map_err(|cause| invalid_yaml_error(at, cause))?;
                (kind.map_or(YamlValue::Null, |kind| YamlValue::Scalar(text.into_owned(), kind)), anchor)
            }

            // Quoted text, block text and anything tagged `!!str` is a string.
            Event::Scalar(text, _, anchor, tag)
                if tag.as_ref().is_none_or(|tag| tag.is_yaml_core_schema() && tag.suffix == "str") =>
            {
                (YamlValue::Scalar(text.into_owned(), ScalarType::String), anchor)
            }
            Event::SequenceStart(anchor, None) => {
                let items = self.read_children(depth)?;

                // `<<` merges maps when it is a key, and is not valid as a list item.
                items.iter().try_for_each(reject_unquoted_merge_marker)?;
                (YamlValue::List(items), anchor)
            }
            Event::MappingStart(anchor, None) => (YamlValue::Map(self.read_members(depth)?), anchor),
            Event::Alias(anchor) => return self.expand_alias(anchor, at, depth),
            // What remains has a tag such as `!!python/object`, which can ask a careless loader to run code.
            _ => {
                let hint = "put a value that begins with `!` in quotes";
                return Err(RuleError::new(at, "YAML tags are not supported", hint));
            }
        };

        // The parser numbers anchors from 1, and gives 0 for a value without one.
        let node = YamlNode { at, value };
        if anchor > 0 {
            self.define_anchor(anchor, &node)?;
        }
        Ok(node)
    }

    fn define_anchor(&mut self, anchor: usize, node: &YamlNode) -> Result<(), RuleError> {
        let name = find_anchor_name(self.source, node.at - self.start);
        if !is_anchor_name(name) || !self.anchor_names.insert(name) {
            return Err(invalid_yaml_error(
                node.at,
                "an anchor needs a name of its own, of letters, digits, `_` and `-`",
            ));
        }
        self.anchors.insert(anchor, self.budget.clone_node_within_budget(node, node.at)?);
        Ok(())
    }

    /// Copies the value of an anchor, within the limits on size and depth.
    fn expand_alias(&mut self, anchor: usize, at: usize, depth: usize) -> Result<YamlNode, RuleError> {
        let original = self.anchors.get(&anchor).ok_or_else(|| invalid_yaml_error(at, "an alias refers to itself"))?;
        let copy = self.budget.clone_node_within_budget(original, at)?;

        self.aliased += copy.count_descendants();
        if self.aliased > ALIASED_MAX {
            return Err(invalid_yaml_error(at, &format!("aliases copy more than {ALIASED_MAX} values")));
        }
        check_depth(depth + copy.height(), at)?;
        Ok(copy)
    }

    /// The values of the list or map that the last event began.
    fn read_children(&mut self, depth: usize) -> Result<Vec<YamlNode>, RuleError> {
        let mut children = Vec::new();
        let was_in_flow = self.is_in_flow;
        self.is_in_flow |= self.opens_flow;
        loop {
            match self.next_event()? {
                (Event::SequenceEnd | Event::MappingEnd, _) => {
                    self.is_in_flow = was_in_flow;
                    children.shrink_to_fit();
                    return Ok(children);
                }
                (event, at) => children.push(self.read_node(event, at, depth + 1)?),
            }
        }
    }

    /// Reads a map. Members merged by `<<` come first, so that the map's own override them.
    fn read_members(&mut self, depth: usize) -> Result<Vec<(YamlNode, YamlNode)>, RuleError> {
        let mut children = self.read_children(depth)?.into_iter();
        let mut merged = Vec::new();
        let mut members = Vec::new();
        while let (Some(key), Some(value)) = (children.next(), children.next()) {
            reject_unquoted_merge_marker(&value)?;
            let name = key.text().filter(|name| name.len() <= KEY_BYTES_MAX);
            match name.ok_or_else(|| invalid_yaml_error(key.at, "a key must be a name"))? {
                "<<" if !key.has_type(ScalarType::Merge) => members.push((key, value)),
                "<<" if value.list_items_or_self().iter().all(YamlNode::is_map) => {
                    merged.extend(value.list_items_or_self().iter().rev().flat_map(YamlNode::members).cloned());
                }
                "<<" => return Err(invalid_yaml_error(value.at, "`<<` needs a map")),
                _ => members.push((key, value)),
            }
        }
        merged.append(&mut members);
        Ok(merged)
    }
}

fn check_depth(depth: usize, at: usize) -> Result<(), RuleError> {
    if depth > NESTING_DEPTH_MAX {
        return Err(invalid_yaml_error(at, &format!("nested deeper than {NESTING_DEPTH_MAX}")));
    }
    Ok(())
}

fn reject_unquoted_merge_marker(value: &YamlNode) -> Result<(), RuleError> {
    if value.has_type(ScalarType::Merge) { Err(invalid_yaml_error(value.at, "`<<` needs quotes")) } else { Ok(()) }
}

/// Joins the under-indented lines of the quoted string or `[…]` at `at`. Line breaks become spaces, so offsets are preserved.
fn join_underindented_lines(source: &str, at: usize, is_quoted: bool) -> Option<String> {
    let (before, rest) = source.split_at_checked(at)?;
    let range = if is_quoted {
        at..at + closing_quote_offset(rest)?
    } else {
        let start = before.trim_end().len();
        let end = at + rest.find([']', '}'])?;
        // A comment would swallow the next line.
        let line = before.get(..start)?.rfind('\n').unwrap_or(0);
        if source.get(line..end)?.contains('#') {
            return None;
        }
        start..end
    };

    let mut joined = source.to_owned();
    joined.replace_range(range.clone(), &source.get(range)?.replace("\\\n", "  ").replace(['\r', '\n'], " "));
    Some(joined).filter(|joined| joined != source)
}

/// The offset of the closing quote of the string at the start of `text`.
fn closing_quote_offset(text: &str) -> Option<usize> {
    let mut bytes = text.bytes().enumerate().peekable();
    let (_, quote) = bytes.next()?;
    loop {
        match bytes.next()? {
            (_, b'\\') if quote == b'"' => drop(bytes.next()),
            (_, b'\'') if quote == b'\'' && bytes.next_if(|(_, next)| *next == quote).is_some() => {}
            (at, byte) if byte == quote => return Some(at),
            _ => {}
        }
    }
}

/// The offset of a tab outside comments and the given quoted and block scalars, which are in order. pySigma refuses it.
fn find_stray_tab(source: &str, scalars: &[Range<usize>]) -> Option<usize> {
    let mut scalars = scalars.iter().peekable();
    let mut is_comment = false;
    let mut previous = b'\n';
    source.bytes().enumerate().position(|(at, byte)| {
        while scalars.next_if(|scalar| scalar.end <= at).is_some() {}
        let is_text = scalars.peek().is_some_and(|scalar| scalar.contains(&at));
        is_comment = byte != b'\n' && (is_comment || (byte == b'#' && !is_text && previous.is_ascii_whitespace()));
        previous = byte;
        byte == b'\t' && !is_text && !is_comment
    })
}

/// Whether pySigma would parse part of this unquoted scalar as a key when it is inside brackets.
fn needs_quotes_in_flow(text: &str) -> bool {
    text.contains('?') || text.starts_with(':')
}

/// The name of the anchor of the value at an offset. The parser's events have only its number.
fn find_anchor_name(source: &str, at: usize) -> &str {
    let after = source.get(at..).and_then(|value| value.split_once('&')).map_or("", |(_, after)| after);
    after.split([' ', '\t', '\r', '\n', ',', '[', ']', '{', '}']).next().unwrap_or_default()
}

fn is_anchor_name(name: &str) -> bool {
    name.chars().all(|c| c.is_ascii_alphanumeric() || "_-".contains(c))
}

const BOOLEANS: &str = "yes Yes YES no No NO true True TRUE false False FALSE on On ON off Off OFF";
/// Python's limit on the digits of an integer.
const DIGITS_MAX: usize = 4_300;
/// No number of this length overflows a float without an exponent, in any base.
const FINITE_DIGITS_MAX: usize = 250;

static NUMBER: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let integer = "0b[01_]+|0[0-7_]*|0x[0-9a-fA-F_]+|[1-9][0-9_]*(:[0-5]?[0-9])*";
    let float = r"[0-9][0-9_]*\.[0-9_]*([eE][-+][0-9]+)?|[0-9][0-9_]*(:[0-5]?[0-9])+\.[0-9_]*|\.(inf|Inf|INF)";
    Regex::new(&format!(r"^([-+]?({integer}|{float})|\.[0-9][0-9_]*([eE][-+][0-9]+)?|\.(nan|NaN|NAN))$")).ok()
});
/// Its groups are the year, month, day, hour, minute and second, and the hours and minutes of the offset.
static TIMESTAMP: LazyLock<Option<Regex>> = LazyLock::new(|| {
    let time = r"(?:[Tt]| +)([0-9]{1,2}):([0-9]{2}):([0-9]{2})(?:\.[0-9]*)? *(?:Z|[-+]([0-9]{1,2})(?::([0-9]{2}))?)?";
    Regex::new(&format!("^([0-9]{{4}})-([0-9]{{1,2}})-([0-9]{{1,2}})(?:{time})?$")).ok()
});

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ScalarType {
    String,
    Number,
    Boolean,
    Date,
    /// `<<`, which can only be a key.
    Merge,
}

/// Returns `None` for null. Fails if the scalar looks like a number or date that Python cannot construct.
fn infer_type(text: &str) -> Result<Option<ScalarType>, &'static str> {
    let may_be_typed = text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first));

    Ok(Some(match text {
        "" | "~" | "null" | "Null" | "NULL" => return Ok(None),
        "=" => return Err("`=` needs quotes"),
        "<<" => ScalarType::Merge,
        _ if text.len() <= 5 && BOOLEANS.split(' ').any(|word| word == text) => ScalarType::Boolean,
        _ if !may_be_typed => ScalarType::String,
        _ => infer_number_or_date_type(text)?,
    }))
}

/// Infers the type of a scalar that begins like a number. It is a string unless it has the form of a number or date.
fn infer_number_or_date_type(text: &str) -> Result<ScalarType, &'static str> {
    if NUMBER.as_ref().is_some_and(|number| number.is_match(text)) {
        let lacks_digits = ["0x", "0b"].contains(&text.trim_matches(['+', '-', '_']));
        if lacks_digits || text.len() > DIGITS_MAX {
            return Err("invalid number; put it in quotes");
        }
        return Ok(ScalarType::Number);
    }

    match is_valid_timestamp(text) {
        Some(true) => Ok(ScalarType::Date),
        Some(false) => Err("invalid date"),
        None => Ok(ScalarType::String),
    }
}

fn is_finite(number: &str) -> bool {
    let is_named = number.contains(['n', 'N']);
    !is_named && number.len() <= FINITE_DIGITS_MAX && !number.replace('_', "").parse().is_ok_and(f64::is_infinite)
}

/// `None` if a text does not have the form of a date.
fn is_valid_timestamp(text: &str) -> Option<bool> {
    // Without a time, month and day have two digits.
    if text.len() < 10 {
        return None;
    }

    let groups = TIMESTAMP.as_ref()?.captures(text)?;
    let number = |group: usize| groups.get(group).and_then(|it| it.as_str().parse::<i8>().ok()).unwrap_or(0);
    let year = groups.get(1)?.as_str().parse::<i16>().ok()?;
    let time = jiff::civil::DateTime::new(year, number(2), number(3), number(4), number(5), number(6), 0);
    Some(year > 0 && time.is_ok() && number(7) < 24 && number(8) < 60)
}
