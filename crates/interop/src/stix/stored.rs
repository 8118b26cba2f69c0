//! Objects that count for the markings of a document without being part of it.

use std::collections::BTreeMap;

use cresset_protocol::object::marking::{Marking, Tlp};

use super::document::Document;
use crate::format::ParseError;
use crate::json::{self, Value};

/// What a hub has stored that bears on a document.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Stored {
    /// They restrict the document's objects, and define their markings, as if they were among them.
    pub objects: Vec<StoredObject>,
    /// The TLP that reviewers gave to marking definitions that are missing or cannot be read, by id.
    pub answers: BTreeMap<String, Tlp>,
}

/// One version of a stored STIX object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredObject {
    /// Its text.
    pub json: String,
    /// What it has at least, whatever its text says. Of a default marking only the identifier role counts.
    pub floor: Option<Marking>,
    /// Whether its TLP is the publisher's label, which a restricted object that names it overrides.
    pub has_publisher_label: bool,
    /// Whether it belongs to somebody else than the document. It then only restricts.
    pub is_foreign: bool,
}

/// The answers about marking definitions that corrections have written into normalised documents.
pub fn answers_in(native: &[u8]) -> BTreeMap<String, Tlp> {
    let values = json::parse_sequence(native).into_iter().flatten().flatten();
    values.filter_map(|value| Some(Document::of(&value).ok()?.answers())).flatten().collect()
}

/// Stored objects, and those that the intake took out of the document because they are invalid.
pub(super) struct Outside<'a> {
    pub(super) objects: Vec<OutsideObject<'a>>,
    pub(super) answers: BTreeMap<String, Tlp>,
    /// Whether a marking definition that is missing states nothing, for callers that cannot see the stored ones.
    pub(super) ignores_missing: bool,
}

pub(super) struct OutsideObject<'a> {
    pub(super) value: Value<'a>,
    pub(super) floor: Option<&'a Marking>,
    pub(super) has_publisher_label: bool,
    pub(super) is_foreign: bool,
    /// It came in the document's bundle, whose marking it has.
    pub(super) is_skipped: bool,
}

impl<'a> Outside<'a> {
    pub(super) fn of(document: &Document<'_, 'a>, stored: &'a Stored) -> Result<Self, ParseError> {
        let mut outside = Self::of_header(document);
        for StoredObject { json, floor, has_publisher_label, is_foreign } in &stored.objects {
            let value = json::parse_large(json.as_bytes())?;
            let has_publisher_label = *has_publisher_label;
            outside.objects.push(OutsideObject {
                value,
                floor: floor.as_ref(),
                has_publisher_label,
                is_foreign: *is_foreign,
                is_skipped: false,
            });
        }
        for (id, tlp) in &stored.answers {
            outside.answers.entry(id.clone()).or_insert(*tlp);
        }
        Ok(outside)
    }
}
