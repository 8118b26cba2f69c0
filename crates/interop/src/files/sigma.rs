//! Cuts a Sigma file into its YAML documents, and finds the rules that correlations and filters refer to.

mod lint;

use std::collections::BTreeMap;
use std::ops::Range;

use super::part::{PARTS_MAX, Part, check_characters, fault, header_end, too_many};
use super::yaml::{self, Node};
use crate::intake::IntakeError;
use crate::labels::printable;

/// A part of a Sigma file with the places that [`RuleSet`](super::RuleSet) rewrites.
#[derive(Default)]
pub(super) struct Item {
    pub(super) part: Part,
    /// Its `id` and `name`.
    pub(super) names: Vec<Name>,
    /// The ids and names of the rules that it refers to.
    pub(super) references: Vec<Name>,
}

/// An id or a name, in the form that is compared, and where it is written.
pub(super) struct Name {
    pub(super) text: String,
    pub(super) range: Range<usize>,
}

/// Whether a text has the top-level keys of a Sigma rule.
pub(super) fn is_sigma(text: &str) -> bool {
    let has = |key: &str| text.split(['\n', '\r']).any(|line| line.starts_with(key));
    has("logsource:") || (has("title:") && (has("detection:") || has("correlation:")))
}

/// The parts of a file, or its first fault.
pub(super) fn read(text: &str) -> Result<Vec<Item>, IntakeError> {
    check_characters(text, |c| {
        (c.is_control() && !"\t\r\n".contains(c)) || "\u{2028}\u{2029}\u{fffe}\u{ffff}".contains(c)
    })?;
    let (mut items, mut start) = (Vec::<Item>::new(), header(text));
    items.extend((start > 0).then(|| Item { part: Part::header(0..start), ..Item::default() }));
    for document in documents(text, start) {
        // A document of comments belongs to the next rule.
        let Some(root) = yaml::parse(text, document.clone())? else { continue };
        if items.len() == PARTS_MAX {
            return Err(too_many("rules", PARTS_MAX));
        }
        lint::rule(&root).map_err(|(at, cause)| {
            fault(
                text,
                at,
                format!("invalid Sigma rule: {cause}"),
                "correct the rule there; `sigma check FILE` says more",
            )
        })?;
        let part = Part { range: start..document.end, body: root.at..document.end, ..Part::default() };
        items.push(item(text, part, &root)?);
        start = document.end;
    }
    match items.last_mut().filter(|last| !last.part.name.is_empty()) {
        Some(last) => last.part.range.end = text.len(),
        None => return Err(IntakeError::new("it holds no Sigma rule", "publish a file that has one")),
    }
    resolve(text, &mut items)?;
    Ok(items)
}

/// Each line with its offset.
fn lines(text: &str, start: usize) -> impl Iterator<Item = (usize, &str)> {
    text.get(start..).unwrap_or_default().split_inclusive('\n').scan(start, |at, line| {
        *at += line.len();
        Some((*at - line.len(), line))
    })
}

pub(super) fn is_separator(line: &str) -> bool {
    line.strip_prefix("---").is_some_and(|rest| rest.chars().next().is_none_or(char::is_whitespace))
}

fn is_comment(line: &str) -> bool {
    line.starts_with('#') || line.trim().is_empty()
}

fn header(text: &str) -> usize {
    match lines(text, 0).find(|(_, line)| !is_comment(line)) {
        Some((at, line)) if is_separator(line) => at,
        first => {
            let comments = lines(text, 0).take_while(|(at, _)| first.is_some_and(|(end, _)| *at < end));
            let blank = comments.filter(|(_, line)| line.trim().is_empty());
            header_end(text, blank.map(|(at, line)| at.saturating_sub(1)..at + line.len()))
        }
    }
}

/// A document begins with the comments above its `---`.
fn documents(text: &str, start: usize) -> Vec<Range<usize>> {
    let (mut documents, mut begin, mut comments) = (Vec::new(), start, None);
    for (at, line) in lines(text, start) {
        if is_separator(line) {
            let end = comments.take().unwrap_or(at);
            documents.push(begin..end);
            begin = end;
        } else if line.starts_with('#') {
            comments.get_or_insert(at);
        } else if !is_comment(line) {
            comments = None;
        }
    }
    documents.push(begin..text.len());
    documents
}

fn item(text: &str, mut part: Part, root: &Node) -> Result<Item, IntakeError> {
    let names = ["id", "name"].into_iter().filter_map(|key| root.get(key));
    let names = names.map(|node| name(text, node)).collect::<Result<Vec<_>, _>>()?;
    let section = root.get("correlation").or_else(|| root.get("filter"));
    let rules = section.and_then(|section| section.get("rules")).into_iter().flat_map(Node::items);
    let aliases = section.and_then(|section| section.get("aliases")).into_iter().flat_map(Node::members);
    let aliased = aliases.flat_map(|(_, fields)| fields.members()).map(|(rule, _)| rule);
    let references = rules.chain(aliased).map(|node| name(text, node)).collect::<Result<_, _>>()?;
    part.name = root.get("title").and_then(Node::text).unwrap_or_default().to_owned();
    part.identity = names.first().map_or(&part.name, |name| &name.text).clone();
    let tags = root.get("tags").into_iter().flat_map(Node::items).filter_map(Node::text);
    let tags = tags.filter(|tag| tag.to_ascii_lowercase().starts_with("tlp."));
    let field = ["tlp", "TLP"].into_iter().filter_map(|key| root.get(key)).map(|node| node.text().unwrap_or_default());
    part.labels = tags.chain(field).map(str::to_owned).collect();
    root.get("detection").into_iter().for_each(|detection| scalars(detection, &mut part.values));
    part.values.extend(root.get("id").and_then(Node::text).map(str::to_owned));
    Ok(Item { part, names, references })
}

fn name(text: &str, node: &Node) -> Result<Name, IntakeError> {
    let written = node.text().unwrap_or_default();
    let rest = text.get(node.at..).unwrap_or_default();
    let start = node.at + usize::from(rest.starts_with(['"', '\'']));
    if written.is_empty() || text.get(start..start + written.len()) != Some(written) {
        return Err(fault(
            text,
            node.at,
            "invalid Sigma rule: expected a plain name",
            "write it on one line, without escapes",
        ));
    }
    let compared = uuid::Uuid::try_parse(written).map_or_else(|_| written.to_owned(), |id| id.to_string());
    Ok(Name { text: compared, range: start..start + written.len() })
}

fn scalars(node: &Node, found: &mut Vec<String>) {
    match &node.value {
        yaml::Value::Null => {}
        yaml::Value::Scalar { text, .. } => found.push(text.trim_matches('*').to_owned()),
        yaml::Value::List(items) => items.iter().for_each(|item| scalars(item, found)),
        yaml::Value::Map(members) => members.iter().for_each(|(_, value)| scalars(value, found)),
    }
}

/// A rule may refer to rules of its own file only: other hubs need not have the rest, and no hub may filter another's rules.
fn resolve(text: &str, items: &mut [Item]) -> Result<(), IntakeError> {
    let mut positions = BTreeMap::new();
    for (position, item) in items.iter().enumerate() {
        for name in &item.names {
            if positions.insert(name.text.clone(), position).is_some_and(|other| other != position) {
                let cause = format!("two rules are called `{}`", printable(&name.text));
                return Err(fault(text, name.range.start, cause, "give each rule its own id and name"));
            }
        }
    }
    for (position, item) in items.iter_mut().enumerate() {
        for name in &item.references {
            let Some(needed) = positions.get(&name.text).filter(|needed| **needed != position) else {
                let cause = format!("the rule `{}` is not among the other rules of this file", printable(&name.text));
                return Err(fault(text, name.range.start, cause, "put both in one file, with `---` between them"));
            };
            item.part.needs.push(*needed);
        }
        item.part.needs.sort_unstable();
        item.part.needs.dedup();
    }
    Ok(())
}
