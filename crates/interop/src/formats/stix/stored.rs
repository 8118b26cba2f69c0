//! Objects that affect a document's markings without being part of it.

use std::collections::BTreeMap;

use cresset_protocol::object::marking::{Marking, Tlp};

use super::document::StixDocument;
use crate::formats::format::ParseError;
use crate::values::json::{self, Value};

/// The stored data that affects a document's markings.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredDependencies {
    /// Stored objects, which restrict and define markings as if they were in the document.
    pub objects: Vec<StoredObject>,
    /// The TLP that reviewers gave to marking definitions that are missing or cannot be read, by id.
    pub answers: BTreeMap<String, Tlp>,
}

/// One version of a stored STIX object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredObject {
    /// The object's JSON text.
    pub json: String,
    /// The minimum marking, regardless of the text. For a default marking, only the identifier role applies.
    pub floor: Option<Marking>,
    /// Whether the TLP was added by the publisher. If so, a restricted object that refers to this one overrides it.
    pub has_publisher_label: bool,
    /// Whether its owner differs from the document's, in which case it can only restrict.
    pub is_foreign: bool,
}

/// The review decisions on marking definitions that are recorded in normalised documents.
pub fn answers_in(native: &[u8]) -> BTreeMap<String, Tlp> {
    let values = json::parse_sequence(native).into_iter().flatten().flatten();
    values
        .filter_map(|value| Some(StixDocument::from_json(&value).ok()?.parse_reviewed_tlp_levels()))
        .flatten()
        .collect()
}

/// Whether normalised documents contain an object with this id.
pub fn contains_object(native: &[u8], id: &str) -> bool {
    let mut values = json::parse_sequence(native).into_iter().flatten().flatten();
    values.any(|value| {
        StixDocument::from_json(&value).is_ok_and(|document| document.objects().any(|object| object.has_text("id", id)))
    })
}

/// Stored objects, and those that the intake took out of the document because they are invalid.
pub(super) struct OutsideObjects<'a> {
    pub(super) objects: Vec<OutsideObject<'a>>,
    pub(super) answers: BTreeMap<String, Tlp>,
    /// Whether to ignore missing marking definitions, for callers that cannot see the stored ones.
    pub(super) ignores_missing: bool,
}

pub(super) struct OutsideObject<'a> {
    pub(super) value: Value<'a>,
    pub(super) floor: Option<&'a Marking>,
    pub(super) has_publisher_label: bool,
    pub(super) is_foreign: bool,
    /// Whether it was skipped from this document, and so has the bundle's marking.
    pub(super) is_skipped: bool,
}

impl<'a> OutsideObjects<'a> {
    pub(super) fn from_header_and_stored(
        document: &StixDocument<'_, 'a>,
        stored: &'a StoredDependencies,
    ) -> Result<Self, ParseError> {
        let mut outside = Self::from_header(document);
        for object in &stored.objects {
            let StoredObject { has_publisher_label, is_foreign, .. } = *object;
            let value = json::parse_large(object.json.as_bytes())?;
            let floor = object.floor.as_ref();
            outside.objects.push(OutsideObject { value, floor, has_publisher_label, is_foreign, is_skipped: false });
        }
        for (id, tlp) in &stored.answers {
            outside.answers.entry(id.clone()).or_insert(*tlp);
        }
        Ok(outside)
    }
}
