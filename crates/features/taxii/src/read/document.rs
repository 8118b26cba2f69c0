//! What a reader sees of a document, as STIX objects.

use std::cmp::Ordering;
use std::collections::{BTreeSet, HashSet};

use cresset_hub::access::{Memo, SearchTerm};
use cresset_interop::Formats;
use cresset_interop::convert::{StixObject, to_stix};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::view::VerifiedView;
use jiff::Timestamp;
use serde_json::{Map, Value};

#[derive(Clone)]
pub(crate) struct ServedStixObject {
    pub(crate) id: Box<str>,
    pub(crate) spec_version: &'static str,
    /// `modified` or else `created`, as it is written; observables have neither.
    pub(crate) version: Option<Box<str>>,
    /// `version`, parsed for comparison.
    pub(crate) time: Option<Timestamp>,
    /// The strictest marking of the object's visible parts.
    pub(crate) marking: Marking,
    /// Whether conversion generated the id or added the object (such as a TLP definition). Such ids are not in the catalog.
    pub(crate) is_derived: bool,
    pub(crate) json: Box<str>,
}

impl ServedStixObject {
    /// Prepares a converted object for serving. `indexed` has the UUIDs under which the catalog knows its document.
    fn new(converted: StixObject, indexed: &HashSet<ObjectUuid>) -> Self {
        let StixObject { id, spec_version, version, marking, json, .. } = converted;
        Self {
            is_derived: parse_stix_uuid(&id).is_none_or(|uuid| !indexed.contains(&uuid)),
            time: version.as_deref().and_then(|version| version.parse().ok()),
            id: id.into(),
            spec_version,
            version: version.map(Into::into),
            marking,
            json: json.into(),
        }
    }

    /// The memory that the object uses, including its entry in the index by id.
    fn memory_bytes(&self) -> usize {
        let text_bytes = self.id.len() + self.json.len() + self.version.as_deref().map_or(0, str::len);
        size_of::<Self>() + size_of::<usize>() + text_bytes
    }

    /// A copy whose JSON is changed by `edit`.
    pub(super) fn with_properties(&self, edit: impl FnOnce(&mut Map<String, Value>)) -> Option<Self> {
        let mut properties = serde_json::from_str(&self.json).ok()?;
        edit(&mut properties);
        Some(Self { json: Value::Object(properties).to_string().into(), ..self.clone() })
    }

    pub(super) fn type_name(&self) -> &str {
        self.id.rsplit_once("--").map_or("", |(name, _)| name)
    }
}

pub(crate) fn parse_stix_uuid(id: &str) -> Option<ObjectUuid> {
    ObjectUuid::parse_hyphenated(id.rsplit_once("--")?.1).ok()
}

/// The index term for finding documents that contain a STIX id.
pub(crate) fn to_search_term(id: &str) -> SearchTerm {
    SearchTerm::Element(parse_stix_uuid(id).unwrap_or(ObjectUuid([0; 16])))
}

/// The STIX objects that one reader sees in a document. The hub caches them until the document is withdrawn.
pub(crate) struct StixDocumentView {
    pub(crate) objects: Vec<ServedStixObject>,
    /// Indexes into `objects`, sorted by id, version and position.
    by_id: Vec<usize>,
    /// Whether any id occurs several times, as versions or as duplicates.
    pub(super) repeats_ids: bool,
    bytes: usize,
}

impl StixDocumentView {
    /// Converts the visible part of a document to STIX. Logs a warning and returns `None` if that fails.
    pub(crate) fn from_view(formats: &Formats, view: &VerifiedView) -> Option<Self> {
        let uuid = view.share().uuid;
        let warn = |error: &_| tracing::warn!(object = %uuid.hyphenated(), %error, "cannot convert an object to STIX");
        let converted = to_stix(formats, view).inspect_err(warn).ok()?.objects;

        let indexed: HashSet<ObjectUuid> = view.units().iter().filter_map(|unit| unit.uuid).chain([uuid]).collect();
        let objects: Vec<_> = converted.into_iter().map(|object| ServedStixObject::new(object, &indexed)).collect();

        let mut by_id: Vec<usize> = (0..objects.len()).collect();
        by_id.sort_by_key(|position| objects.get(*position).map(|object| (&object.id, object.time)));

        let sorted_ids = by_id.iter().filter_map(|position| objects.get(*position)).map(|object| &object.id);
        let repeats_ids = sorted_ids.clone().zip(sorted_ids.skip(1)).any(|(id, next)| id == next);

        let bytes = objects.iter().map(ServedStixObject::memory_bytes).sum();
        Some(Self { objects, by_id, repeats_ids, bytes })
    }

    /// The objects from a position on, with their positions. If there are `ids`, only those, without a pass over the others.
    pub(super) fn list_objects_from<'d>(
        &'d self,
        start: usize,
        ids: &'d BTreeSet<String>,
    ) -> Box<dyn Iterator<Item = (usize, &'d ServedStixObject)> + 'd> {
        if ids.is_empty() {
            return Box::new(self.objects.iter().enumerate().skip(start));
        }

        let mut named = Vec::from_iter(ids.iter().flat_map(|id| self.find_versions(id)));
        named.retain(|(position, _)| *position >= start);
        named.sort_unstable_by_key(|(position, _)| *position);
        Box::new(named.into_iter())
    }

    /// The versions of an object with their positions, oldest first.
    pub(crate) fn find_versions<'d>(
        &'d self,
        id: &'d str,
    ) -> impl DoubleEndedIterator<Item = (usize, &'d ServedStixObject)> {
        self.objects_at(self.find_positions(|object| str::cmp(&object.id, id)))
    }

    /// The copies of one version, in document order.
    pub(crate) fn find_copies<'d>(
        &'d self,
        id: &'d str,
        time: Option<Timestamp>,
    ) -> impl DoubleEndedIterator<Item = (usize, &'d ServedStixObject)> {
        self.objects_at(self.find_positions(|object| (&*object.id, object.time).cmp(&(id, time))))
    }

    /// The positions of the objects that compare as equal.
    fn find_positions(&self, compare: impl Fn(&ServedStixObject) -> Ordering) -> &[usize] {
        let end = |order: Ordering| {
            self.by_id.partition_point(|at| self.objects.get(*at).is_some_and(|object| compare(object) <= order))
        };
        self.by_id.get(end(Ordering::Less)..end(Ordering::Equal)).unwrap_or_default()
    }

    fn objects_at<'d>(
        &'d self,
        positions: &'d [usize],
    ) -> impl DoubleEndedIterator<Item = (usize, &'d ServedStixObject)> {
        positions.iter().filter_map(|position| Some((*position, self.objects.get(*position)?)))
    }
}

impl Memo for StixDocumentView {
    fn heap_bytes(&self) -> usize {
        self.bytes
    }
}
