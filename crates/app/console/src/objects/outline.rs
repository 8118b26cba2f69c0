//! A format-independent summary of an object: descriptions, topics, tags and the units to list.

use std::collections::{BTreeMap, BTreeSet};

use cresset_hub::text::escape_untrusted;
use cresset_interop::fields::{is_converter_tag, text};
use cresset_interop::json::keys;
use cresset_interop::passage::PassageKind;
use cresset_interop::topic::{Topic, TopicKind, topic_passages};
use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;

const DESCRIPTIONS_MAX: usize = 6;
/// Maximum length of the part of a text that is shown before it is expanded.
const LEAD_CHARS_MAX: usize = 900;
const TEXT_CHARS_MAX: usize = 20_000;
/// Number of names of one kind that are shown before the list is expanded.
const NAMES_SHOWN: usize = 12;
const NAMES_MAX: usize = 200;
/// Longer tags appear only in the full unit list.
const TAG_BYTES_MAX: usize = 512;
/// Where to look for descriptions, as `(unit type, field)`, most general first.
const DESCRIBING: [(&str, &str); 11] = [
    ("EventReport", "content"),
    ("file", "text"),
    ("report", "description"),
    ("grouping", "description"),
    ("incident", "description"),
    ("campaign", "description"),
    ("intrusion-set", "description"),
    ("threat-actor", "description"),
    ("note", "content"),
    ("Note", "note"),
    ("malware", "description"),
];

pub(super) struct ObjectPageOutline {
    pub(super) descriptions: Vec<CollapsibleText>,
    /// Topics by kind, then tags.
    pub(super) names: Vec<TopicNameList>,
    /// The positions of the units (separately labelled parts of the object) that the page lists.
    pub(super) listed: Vec<usize>,
}

/// Untrusted free text, prepared for display.
pub(super) struct CollapsibleText {
    pub(super) heading: String,
    pub(super) lead: String,
    /// The text after `lead`, initially collapsed.
    pub(super) rest: String,
    pub(super) is_cut: bool,
    /// Set if the text's TLP differs from the object's.
    pub(super) tlp: Option<Tlp>,
}

pub(super) struct TopicNameList {
    /// `None` for tags.
    pub(super) kind: Option<TopicKind>,
    pub(super) shown: Vec<String>,
    pub(super) folded: Vec<String>,
    pub(super) omitted: usize,
}

impl ObjectPageOutline {
    /// Collects an object's descriptions, topics and tags in one pass over its units.
    ///
    /// `is_listed` selects the units that get a row on the page.
    pub(super) fn new(schema: &dyn Schema, units: &Units, is_listed: impl Fn(&Unit) -> bool) -> Self {
        let mut names = NameCollector::default();
        let mut listed = Vec::new();
        // Keyed by rank and position, so that the least general description is the one that is dropped.
        let mut descriptions = BTreeMap::new();
        let mut first_tlp = None;

        for (position, unit) in units.iter().enumerate() {
            // The first unit's TLP stands for the whole object.
            let object_tlp = *first_tlp.get_or_insert(unit.marking.tlp);
            if schema.is_deleted(&unit) && unit.kind != UnitKind::Container {
                continue;
            }

            if is_listed(&unit) {
                listed.push(position);
            }
            names.add_unit(schema, &unit);
            if let Some((rank, prose)) = find_description(&unit) {
                let tlp = Some(unit.marking.tlp).filter(|tlp| *tlp != object_tlp);
                descriptions.insert((rank, position), CollapsibleText { tlp, ..prose });
            }
            if descriptions.len() > DESCRIPTIONS_MAX {
                descriptions.pop_last();
            }
        }

        Self { descriptions: descriptions.into_values().collect(), names: names.into_lists(), listed }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let names = self.names.iter().flat_map(|names| names.shown.iter().chain(&names.folded));
        let names: usize = names.map(|name| size_of::<String>() + name.len()).sum();
        names
            + size_of_val(self.listed.as_slice())
            + self.descriptions.iter().map(CollapsibleText::memory_bytes).sum::<usize>()
    }
}

/// The distinct topics of an object, and those of its tags that name no topic.
#[derive(Default)]
struct NameCollector {
    topics: BTreeSet<Topic>,
    tags: BTreeSet<String>,
}

impl NameCollector {
    fn add_unit(&mut self, schema: &dyn Schema, unit: &Unit) {
        for passage in topic_passages(schema, unit) {
            let topics = Topic::all_in(&passage);
            if passage.place == PassageKind::Tag && topics.is_empty() && should_display_tag(&passage.text) {
                self.tags.insert(passage.text.into_owned());
            }
            for topic in topics {
                // Prefer the longest spelling, which for a technique includes its name.
                if self.topics.get(&topic).is_none_or(|known| known.name.len() < topic.name.len()) {
                    self.topics.replace(topic);
                }
            }
        }
    }

    /// Returns one list for each kind of topic that occurs, and then the tags.
    fn into_lists(self) -> Vec<TopicNameList> {
        let mut lists = Vec::new();
        for kind in TopicKind::ALL {
            let topics = self.topics.iter().filter(|topic| topic.kind == kind);
            lists.push(TopicNameList::new(Some(kind), topics.map(|topic| topic.name.clone())));
        }
        lists.push(TopicNameList::new(None, self.tags.into_iter()));
        lists.retain(|list| !list.shown.is_empty());
        lists
    }
}

/// Returns the text of a unit's field. Skips STIX external references, whose fields do not describe the unit.
pub(super) fn read_field_text(unit: &Unit, key: &str) -> Option<String> {
    let mut fields = unit.attributes.iter().filter(|field| field.coarser_of().is_none());
    let found = fields.find(|field| {
        let mut path = keys(field).rev();
        path.next() == Some(key) && path.next() != Some("external_references")
    });
    text(found?).filter(|text| !text.trim().is_empty()).map(String::from)
}

/// Whether the page lists this tag. TLP tags are left out: the page shows the effective TLP, which may be stricter than a tag.
fn should_display_tag(tag: &str) -> bool {
    tag.len() <= TAG_BYTES_MAX
        && !is_converter_tag(tag)
        && !tag.trim_start().get(..4).is_some_and(|start| start.eq_ignore_ascii_case("tlp:"))
}

/// Returns the unit's description and its rank in [`DESCRIBING`].
fn find_description(unit: &Unit) -> Option<(usize, CollapsibleText)> {
    let (rank, (_, key)) = DESCRIBING.into_iter().enumerate().find(|(_, (name, _))| unit.type_name == *name)?;
    let body = read_field_text(unit, key)?;
    Some((rank, CollapsibleText::new(&read_field_text(unit, "name").unwrap_or_default(), &body)))
}

impl CollapsibleText {
    pub(super) fn new(heading: &str, text: &str) -> Self {
        let (truncated, is_cut) = truncate_and_escape_text(text.trim(), TEXT_CHARS_MAX);
        let end = match truncated.char_indices().nth(LEAD_CHARS_MAX) {
            Some((at, _)) => truncated.get(..at).and_then(|lead| lead.rfind('\n').or(lead.rfind(' '))).unwrap_or(at),
            None => truncated.len(),
        };
        let (lead, rest) = truncated.split_at(end);
        let heading = shorten_to_line(heading, LEAD_CHARS_MAX);
        Self { heading, lead: lead.trim_end().to_owned(), rest: rest.trim_start().to_owned(), is_cut, tlp: None }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.heading.len() + self.lead.len() + self.rest.len()
    }
}

/// Truncates a text, keeping line breaks and indentation. Also returns whether anything was cut.
pub(super) fn truncate_and_escape_text(text: &str, chars_max: usize) -> (String, bool) {
    let truncated: String = text.chars().take(chars_max).collect();
    let lines: Vec<String> = truncated.lines().map(|line| escape_untrusted(&line.replace('\t', "    "))).collect();
    (lines.join("\n"), truncated.len() < text.len())
}

pub(super) fn shorten_to_line(text: &str, chars_max: usize) -> String {
    let (truncated, is_cut) = truncate_and_escape_text(text.trim(), chars_max);
    truncated.replace('\n', " ") + if is_cut { "…" } else { "" }
}

impl TopicNameList {
    fn new(kind: Option<TopicKind>, mut all: impl Iterator<Item = String>) -> Self {
        let shown = all.by_ref().take(NAMES_SHOWN).collect();
        let folded = all.by_ref().take(NAMES_MAX - NAMES_SHOWN).collect();
        Self { kind, shown, folded, omitted: all.count() }
    }

    pub(super) fn heading(&self) -> &'static str {
        self.kind.map_or("Tags", TopicKind::heading)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_is_folded_between_words_and_then_cut() {
        let prose = CollapsibleText::new("", &"äther ".repeat(TEXT_CHARS_MAX));
        assert!(prose.lead.ends_with("äther") && prose.rest.starts_with("äther") && prose.is_cut);
        assert!(prose.lead.chars().count() <= LEAD_CHARS_MAX);
        let prose = CollapsibleText::new("", "one\r\n\ttwo\u{1b}");
        assert_eq!((prose.lead.as_str(), prose.rest.as_str(), prose.is_cut), ("one\n    two\\u{1b}", "", false));
    }
}
