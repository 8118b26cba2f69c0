//! Collects the indicators of a list and their labels, and writes them as a MISP event.

use std::collections::{BTreeSet, HashMap};

use cresset_protocol::object::marking::Tlp;
use serde::Serialize;

use super::entry::Entry;
use crate::intake::IntakeError;
use crate::labels::{Label, labels_in, tlp_label};

/// Indicators of one list: each has up to eight of the values that an object may have.
const ENTRIES_MAX: usize = 500_000;
/// Types that describe and do not detect.
const NOT_FOR_DETECTION: [&str; 6] = ["AS", "vulnerability", "link", "comment", "text", "other"];

/// What a line, a row or the whole list says about handling.
#[derive(Clone, Debug, Default)]
pub(super) struct Labels {
    tlp: Option<Tlp>,
    /// As tags.
    others: BTreeSet<&'static str>,
}

impl Labels {
    /// Takes in a line or a cell. A cell that is only `red` or `amber` restricts, whatever its column is called.
    pub(super) fn read(&mut self, text: &str) {
        labels_in(text).into_iter().for_each(|label| self.add(label));
        if text.len() <= "amber + strict".len()
            && let Label::Tlp(tlp) = tlp_label(text)
        {
            self.add(Label::AtLeast(tlp));
        }
    }

    /// Takes in a cell of the TLP column.
    pub(super) fn read_tlp(&mut self, cell: &str) {
        if !["", "-", "n/a"].contains(&cell.trim()) {
            self.add(tlp_label(cell));
        }
    }

    pub(super) fn add_tag(&mut self, tag: &'static str) {
        self.others.insert(tag);
    }

    fn add(&mut self, label: Label<'_>) {
        match label {
            Label::Tlp(tlp) => self.tlp = self.tlp.max(Some(tlp)),
            Label::AtLeast(tlp) if tlp >= Tlp::Amber => self.tlp = self.tlp.max(Some(tlp)),
            Label::Pap(pap) => self.add_tag(pap.label()),
            Label::ChathamHouse => self.add_tag("tlp:ex:chr"),
            // Not a label of TLP, so what has it is held for review.
            Label::Held(_) => self.add_tag("tlp:unreadable"),
            _ => {}
        }
    }

    fn merge(&mut self, other: &Self) {
        self.tlp = self.tlp.max(other.tlp);
        self.others.extend(&other.others);
    }

    fn tags(&self) -> Vec<Tag> {
        let tlp = self.tlp.map(|tlp| tlp.label().to_lowercase());
        tlp.into_iter().chain(self.others.iter().map(|tag| (*tag).to_owned())).map(|name| Tag { name }).collect()
    }
}

/// One line or row.
#[derive(Default)]
pub(super) struct Row {
    pub(super) entries: Vec<Entry>,
    pub(super) comment: String,
    pub(super) labels: Labels,
    pub(super) to_ids: Option<bool>,
}

#[derive(Default)]
pub(super) struct Event {
    pub(super) understood: usize,
    pub(super) skipped: Vec<usize>,
    pub(super) repeated: usize,
    /// What stands above the first indicator.
    whole: Labels,
    /// The strictest of the headings between the indicators so far.
    section: Labels,
    /// The headings since the last indicator. If none follows, they are a footer and count for the whole list.
    pending: Labels,
    attributes: Vec<(Attribute, Labels)>,
    positions: HashMap<Entry, usize>,
}

impl Event {
    /// Takes in the labels of a comment, a title row or a line that is not understood.
    pub(super) fn heading(&mut self, labels: &Labels) {
        if self.attributes.is_empty() { self.whole.merge(labels) } else { self.pending.merge(labels) }
    }

    pub(super) fn add(&mut self, number: usize, mut row: Row) -> Result<(), IntakeError> {
        if row.entries.is_empty() {
            self.skipped.push(number);
            return Ok(());
        }
        self.understood += 1;
        self.section.merge(&std::mem::take(&mut self.pending));
        row.labels.merge(&self.section);
        for entry in row.entries {
            if let Some((_, labels)) = self.positions.get(&entry).and_then(|at| self.attributes.get_mut(*at)) {
                labels.merge(&row.labels);
                self.repeated += 1;
                continue;
            }
            if self.attributes.len() == ENTRIES_MAX {
                return Err(IntakeError::new(
                    format!("it has more than {ENTRIES_MAX} indicators"),
                    "publish it in parts",
                ));
            }
            self.positions.insert(entry.clone(), self.attributes.len());
            let Entry { type_name, value } = entry;
            let detects = !NOT_FOR_DETECTION.contains(&type_name.as_str()) && !type_name.starts_with("target-");
            let (to_ids, comment) = (row.to_ids.unwrap_or(detects), row.comment.clone());
            self.attributes
                .push((Attribute { type_name, value, to_ids, comment, tags: Vec::new() }, row.labels.clone()));
        }
        Ok(())
    }

    /// The event. It has no UUID and no timestamp: the hub derives both from its content.
    pub(super) fn finish(mut self, title: &str) -> Vec<u8> {
        self.whole.merge(&self.pending);
        // A list in which every indicator has a label is as wide as the widest of them.
        self.whole.tlp = self.whole.tlp.max(self.attributes.iter().map(|(_, labels)| labels.tlp).min().flatten());
        let tagged = |(attribute, mut labels): (Attribute, Labels)| {
            labels.tlp = labels.tlp.filter(|tlp| Some(*tlp) > self.whole.tlp);
            Attribute { tags: labels.tags(), ..attribute }
        };
        let attributes = self.attributes.into_iter().map(tagged).collect();
        let event = Fields { info: title, published: true, tags: self.whole.tags(), attributes };
        serde_json::to_vec(&HashMap::from([("Event", event)])).unwrap_or_default()
    }
}

#[derive(Serialize)]
struct Fields<'t> {
    info: &'t str,
    published: bool,
    #[serde(rename = "Tag", skip_serializing_if = "Vec::is_empty")]
    tags: Vec<Tag>,
    #[serde(rename = "Attribute")]
    attributes: Vec<Attribute>,
}

#[derive(Serialize)]
struct Attribute {
    #[serde(rename = "type")]
    type_name: String,
    value: String,
    to_ids: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    comment: String,
    #[serde(rename = "Tag", skip_serializing_if = "Vec::is_empty")]
    tags: Vec<Tag>,
}

#[derive(Serialize)]
struct Tag {
    name: String,
}
