//! The objects of a document as nodes of a graph that spans documents (`protocol-spec/04-object.md`, 4.11).
//!
//! A [`Graph`] is read from units, so a stored document and a new one look alike. It gives the [`Link`]s under which the
//! document is indexed, and those under which its neighbours are found. The neighbours form a [`MarkingContext`], in which the
//! document is parsed.

mod context;
mod link;
mod node;

use std::collections::{BTreeSet, HashMap};

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{CtiObject, PathStep, Unit};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;

use self::node::hash_field;
use super::document::{DocumentHeader, LABELLED, OBJECTS, ObjectEditor, StixDocument, parse_header, read_string_list};
use super::intake::NO_SECRET;
use super::marking_analysis::unit_marks_pap_amber;
use super::object_markings::with_normalised_destroy_by;
use super::validate::split_id;
use super::{StixFormat, tlp_for_definition_id};
use crate::formats::format::{Format, ParseError, RebuildError};
use crate::values::json;
use crate::values::json::{is_derived, keys, quote_json_string};
use crate::values::observable::{Observable, mentioned_in};

pub use self::context::{MarkingContext, StoredObjectTrust};
pub use self::link::{Link, LinkVariant, Relation};
pub use self::node::{Graph, IndexedMarkingClass, Node};

/// How a document's markings changed when it was re-marked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MarkingChange {
    /// No change.
    None,
    /// Some markings were relaxed, and none tightened.
    Wider,
    /// Some markings were tightened or an indicator lost its values, and none were relaxed.
    Stricter,
    /// Some markings were tightened and others relaxed.
    Mixed,
}

impl Graph {
    /// Reads the objects of a whole or redacted document.
    pub fn of(units: &Units) -> Self {
        let mut graph = Self::default();
        let mut pap_amber_markings = BTreeSet::new();
        for (number, unit) in units.iter().enumerate() {
            if unit_marks_pap_amber(&unit) {
                pap_amber_markings.insert(unit.marking.clone());
            }

            let Some(step) = find_owning_object_path_step(&unit) else {
                // The unit belongs to the bundle itself, not to one of its objects.
                let mut properties = unit.attributes.iter().filter_map(|field| keys(field).next());
                graph.has_bundle_marking |= properties.any(|key| key.contains("marking") || key == "labels");
                continue;
            };

            // An object can be cut into several units. The first of them creates its node.
            let position = *graph.members.entry(step.clone()).or_insert(graph.nodes.len());
            if position == graph.nodes.len() {
                graph.nodes.push(Node::new(unit.marking.clone()));
            }
            if let Some(node) = graph.nodes.get_mut(position) {
                node.add_unit(number, &unit);
            }
        }

        // Index the nodes by their own ids, and by the ids that they refer to.
        for (position, node) in graph.nodes.iter().enumerate().filter(|(_, node)| node.can_affect_other_documents()) {
            graph.versions.entry(node.uuid).or_default().push(position);
            for target in node.references.keys().chain(&node.definitions) {
                graph.referrers.entry(*target).or_default().push(position);
            }
        }

        graph.record_stated_pap_amber(pap_amber_markings);
        graph
    }

    /// Flags the objects whose recipients also get a statement of PAP:AMBER. `stating` has the markings of such statements.
    fn record_stated_pap_amber(&mut self, mut stating: BTreeSet<Marking>) {
        // A definition in another document may be one, too.
        let lacks_definition = |node: &&Node| node.definitions.iter().any(|id| !self.versions.contains_key(id));
        stating.extend(self.nodes.iter().filter(lacks_definition).map(|node| node.marking.clone()));

        for node in &mut self.nodes {
            if !stating.iter().any(|marking| node.marking.at_least_as_strict_as(marking)) {
                continue;
            }

            // A member that the document contains is compared with its other copies itself.
            let is_heir = |id: &&ObjectUuid| !self.versions.contains_key(*id) && !node.reusable_ids.contains(*id);
            let heirs = node.governed_ids.iter().filter(is_heir).copied().collect();
            node.pap_amber_heirs = heirs;
            node.may_state_pap_amber = true;
        }
    }

    /// Flags the objects labelled by the publisher: those whose last marking is `label`, except the `self_marked` positions.
    #[must_use]
    pub fn with_label(mut self, label: Option<Tlp>, self_marked: &BTreeSet<u32>) -> Self {
        for (position, node) in (0..).zip(&mut self.nodes) {
            node.has_publisher_label = label.is_some() && node.last_colour == label && !self_marked.contains(&position);
        }
        self
    }

    /// Like [`Self::with_label`], but reads the labelled objects from the header of a document that is not yet stored.
    #[must_use]
    pub fn with_label_of(mut self, document: &[u8]) -> Self {
        let labelled =
            BTreeSet::from_iter(parse_header(document).iter().flat_map(|header| read_string_list(header, LABELLED)));
        self.nodes.iter_mut().for_each(|node| node.has_publisher_label = labelled.contains(node.id.as_str()));
        self
    }

    /// The objects that other documents can depend on, in document order.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|node| node.can_affect_other_documents())
    }

    pub fn versions(&self, id: &ObjectUuid) -> impl Iterator<Item = &Node> + use<'_> {
        self.nodes_at(self.versions.get(id))
    }

    /// The objects that match a link. For [`Relation::Has`] these are all versions, since the newest one decides.
    pub fn linked(&self, link: Link) -> impl Iterator<Item = &Node> {
        let by_id = if matches!(link.relation, Relation::Has(_) | Relation::Received) {
            &self.versions
        } else {
            &self.referrers
        };
        self.nodes_at(by_id.get(&link.id)).filter(move |node| match link.relation {
            Relation::Names(class) => {
                node.references.get(&link.id).is_some_and(|marking| IndexedMarkingClass::of(marking) == class)
                    || (node.marking_class() == class && node.definitions.contains(&link.id))
            }
            Relation::Governs(class) => node.marking_class() == class && node.governed_ids.contains(&link.id),
            Relation::Targets => node.victim == Some(link.id),
            Relation::Has(_) | Relation::Received => true,
        })
    }

    /// Whether `node` may be restricted only because a held object in this document refers to it.
    pub fn holds_back(&self, node: &Node) -> bool {
        node.can_inherit_marking() && self.nodes_at(self.referrers.get(&node.uuid)).any(Node::is_held)
    }

    /// The document's ids, excluding definitions and identities, which unrelated documents share.
    pub fn content_ids(&self) -> BTreeSet<ObjectUuid> {
        self.nodes().filter(|node| is_neither_identity_nor_definition(&node.id)).map(|node| node.uuid).collect()
    }

    /// What the document may quote: the ids in other documents that its objects refer to, and the values in the texts of those
    /// objects. Authors, techniques and other objects that many documents repeat do not count.
    pub fn find_quotations(&self, schema: &dyn Schema, units: &Units) -> (BTreeSet<ObjectUuid>, BTreeSet<Observable>) {
        let mut named = BTreeSet::new();
        let mut mentioned = BTreeSet::new();
        for node in self.nodes() {
            let is_elsewhere = |id: &ObjectUuid| !self.versions.contains_key(id) && !node.reusable_ids.contains(id);
            let ids = Vec::from_iter(node.references.keys().copied().filter(is_elsewhere));
            if ids.is_empty() {
                continue;
            }

            let own_units = node.units.iter().filter_map(|number| units.get(*number));
            let values = Vec::from_iter(own_units.flat_map(|unit| mentioned_in(schema, &unit)));
            if !values.is_empty() {
                named.extend(ids);
                mentioned.extend(values);
            }
        }
        (named, mentioned)
    }

    /// Whether another document has the same objects in the same order, however they are marked and cut into units.
    pub fn has_objects_of(&self, other: &Self) -> bool {
        self.nodes.iter().map(|node| node.digest).eq(other.nodes.iter().map(|node| node.digest))
    }

    /// The ids of the objects that are marked differently than in an earlier version with the same content.
    pub fn changed_ids(&self, earlier: &Self) -> BTreeSet<String> {
        let markings = |node: &Node| (node.digest, node.marking.clone(), node.strictest.clone());
        let before = BTreeSet::from_iter(earlier.nodes().map(markings));
        let changed = self.nodes().filter(|node| !node.is_definition() && !before.contains(&markings(node)));
        changed.map(|node| node.id.clone()).collect()
    }

    fn nodes_at<'g>(&'g self, positions: Option<&'g Vec<usize>>) -> impl Iterator<Item = &'g Node> + use<'g> {
        positions.into_iter().flatten().filter_map(|position| self.nodes.get(*position))
    }

    fn find_node_for_unit(&self, unit: &Unit) -> Option<&Node> {
        self.nodes.get(*self.members.get(find_owning_object_path_step(unit)?)?)
    }
}

/// Compares two markings of the same content, however they are cut into units.
pub fn compare(before: &Units, after: &Units) -> MarkingChange {
    let before = markings_by_field(before);
    let after = markings_by_field(after);
    let of_field = |(field, old): (&(u64, u64), &Marking)| match after.get(field) {
        Some(new) if new == old => MarkingChange::None,
        // An explicit label that replaces a default or a pending review counts as a relaxation.
        Some(new) if old.at_least_as_strict_as(new) || node::is_marking_provisional(old) && new.tlp <= old.tlp => {
            MarkingChange::Wider
        }
        _ => MarkingChange::Stricter,
    };
    let changes = BTreeSet::from_iter(before.iter().map(of_field));
    if changes.contains(&MarkingChange::Wider) && changes.contains(&MarkingChange::Stricter) {
        return MarkingChange::Mixed;
    }
    changes.last().copied().unwrap_or(MarkingChange::None)
}

/// Whether two copies have the same units under the same markings, apart from destroy-by times.
pub fn are_marked_alike(one: &Units, other: &Units) -> bool {
    let are_alike = |one: &Unit, other: &Unit| {
        (one.kind, &one.type_name, one.uuid, &one.attributes)
            == (other.kind, &other.type_name, other.uuid, &other.attributes)
            && (one.marking == other.marking
                || with_normalised_destroy_by(&one.marking) == with_normalised_destroy_by(&other.marking))
    };
    one.len() == other.len() && one.iter().zip(other.iter()).all(|(one, other)| are_alike(&one, &other))
}

/// Markings keyed by object and field digest. Omits the title and the container's creator, which are derived.
fn markings_by_field(units: &Units) -> HashMap<(u64, u64), Marking> {
    let graph = Graph::of(units);
    let mut markings = HashMap::<_, Marking>::new();
    for unit in units.iter() {
        let Some(node) = graph.find_node_for_unit(&unit) else { continue };
        let fields: Vec<u64> = match node::is_extracted_value_unit(&unit) {
            true => unit.attributes.iter().take(1).map(hash_field).collect(),
            false => node::original_fields(&unit).map(hash_field).collect(),
        };
        for field in fields {
            let known = markings.entry((node.digest, field)).or_insert_with(|| unit.marking.clone());
            *known = known.merge(&unit.marking);
        }
    }
    markings
}

/// The member of `objects` that a unit belongs to.
fn find_owning_object_path_step(unit: &Unit) -> Option<&PathStep> {
    match unit.attributes.first()?.path.as_slice() {
        [PathStep::Key(list), member, _, ..] if list == OBJECTS => Some(member),
        _ => None,
    }
}

/// Makes each part of a document at least as strict as it is in an earlier version with the same content. A part that is new, such as
/// another title, gets the strictest earlier marking.
///
/// This splits a marking change, so that new restrictions apply at once while relaxations can wait.
pub fn keep_markings(before: &Units, after: &mut CtiObject) {
    let Some(strictest) = before.markings().cloned().reduce(|all, marking| all.merge(&marking)) else { return };

    let floors = index_markings_by_field(before);

    let graph = Graph::of(&after.units);
    let mut container = None::<Marking>;
    after.units.change(|unit| {
        let own = field_digests(&graph, unit).into_iter().map(|field| floors.get(&field).unwrap_or(&strictest));
        let marking = own.fold(unit.marking.clone(), |all, floor| all.merge(floor));
        unit.marking = marking.merge(container.get_or_insert_with(|| marking.clone()));
    });

    if let Some(container) = container {
        after.marking = after.marking.merge(&container);
    }
}

/// The strictest marking of each field, by its object and field digests.
fn index_markings_by_field(units: &Units) -> HashMap<(u64, u64), Marking> {
    let graph = Graph::of(units);
    let mut floors = HashMap::<(u64, u64), Marking>::new();
    for unit in units.iter() {
        for field in field_digests(&graph, &unit) {
            let floor = floors.entry(field).or_insert_with(|| unit.marking.clone());
            *floor = floor.merge(&unit.marking);
        }
    }
    floors
}

/// The object and field digests of a unit. A derived unit uses only its first field, as siblings share the others.
fn field_digests(graph: &Graph, unit: &Unit) -> Vec<(u64, u64)> {
    let object = graph.find_node_for_unit(unit).map_or(0, |node| node.digest);
    let count = if unit.attributes.first().is_some_and(is_derived) { 1 } else { usize::MAX };
    let fields = unit.attributes.iter().filter(|field| field.coarser_of().is_none()).take(count);
    fields.map(|field| (object, hash_field(field))).collect()
}

/// Header key: the document that caused a stored one to be re-marked.
const RESTATED: &str = "restated";
/// Header key: this version may only tighten markings. A later version, created by a review, may relax them.
const TIGHTENING: &str = "tightening";
/// Header key: an operator asked for this version to be marked from scratch.
const REASSESSED: &str = "reassessed";

/// Distinguishes a new version of a bundle from an unrelated bundle with the same id.
pub struct BundleIdentity {
    /// The document's UUID.
    pub uuid: ObjectUuid,
    /// As [`Graph::content_ids`].
    pub content: BTreeSet<ObjectUuid>,
}

/// The documents of a sequence, in order.
///
/// # Errors
/// Invalid JSON.
pub fn documents(native: &[u8]) -> Result<Vec<&[u8]>, ParseError> {
    json::parse_sequence(native)?.map(|value| Ok(value?.raw.as_bytes())).collect()
}

/// The identity of each document of a normalised sequence.
pub fn identities(native: &[u8]) -> Result<Vec<BundleIdentity>, ParseError> {
    let mut all = Vec::new();
    for value in json::parse_sequence(native)? {
        let value = value?;
        let document = StixDocument::from_json(&value)?;
        let ids = document
            .objects()
            .filter_map(|object| object.text_at("id"))
            .filter(|id| is_neither_identity_nor_definition(id));
        let content = ids.filter_map(|id| Some(split_id(&id)?.1)).collect();
        all.push(BundleIdentity { uuid: document.read_header(NO_SECRET).uuid, content });
    }
    Ok(all)
}

/// Replaces the UUIDs of the documents in a normalised sequence.
pub fn renamed(native: &[u8], uuids: &[ObjectUuid]) -> Result<Vec<u8>, ParseError> {
    let mut out = Vec::with_capacity(native.len());
    for (value, uuid) in json::parse_sequence(native)?.zip(uuids) {
        let value = value?;
        let document = StixDocument::from_json(&value)?;
        DocumentHeader { uuid: *uuid, ..document.read_header(NO_SECRET) }
            .append_document_with_header(&mut out, document.content.raw);
    }
    Ok(out)
}

/// Builds the next version of a stored document, to be re-marked because of the document or marking definition `cause`.
///
/// # Errors
/// As [`Format::rebuild`].
pub fn restated(
    view: &VerifiedView,
    graph: &Graph,
    version: ObjectVersion,
    cause: &ObjectUuid,
) -> Result<Vec<u8>, RebuildError> {
    rebuild_document_with_version(
        view,
        graph,
        version,
        vec![(RESTATED.to_owned(), quote_json_string(&cause.hyphenated()))],
    )
}

/// Like [`restated`], but the result is marked as a new document, without the stored version's restrictions.
///
/// # Errors
/// As [`Format::rebuild`].
pub fn reassessed(view: &VerifiedView, graph: &Graph, version: ObjectVersion) -> Result<Vec<u8>, RebuildError> {
    rebuild_document_with_version(view, graph, version, vec![(REASSESSED.to_owned(), "true".to_owned())])
}

/// Whether [`reassessed`] made a document.
pub fn is_reassessed(document: &[u8]) -> bool {
    parse_header(document).is_some_and(|header| header.get(REASSESSED).is_some())
}

fn rebuild_document_with_version(
    view: &VerifiedView,
    graph: &Graph,
    version: ObjectVersion,
    other: Vec<(String, String)>,
) -> Result<Vec<u8>, RebuildError> {
    let content = String::from_utf8(StixFormat.rebuild(view)?).map_err(|_| RebuildError::Conflict)?;
    let header = DocumentHeader {
        labelled: graph.nodes.iter().filter(|node| node.has_publisher_label).map(|node| node.id.clone()).collect(),
        other,
        ..DocumentHeader::new(view.share().uuid, Some(version.0))
    };
    let mut out = Vec::with_capacity(content.len() + 256);
    header.append_document_with_header(&mut out, &content);
    Ok(out)
}

/// Removes inherited TLP markings from a rebuilt document. Rebuilding writes them out, which would make them explicit.
pub fn without_inherited(document: &[u8], inherits: impl Fn(&ObjectUuid) -> bool) -> Result<Vec<u8>, ParseError> {
    let value = json::parse_large(document)?;
    let edit = |_, object: &json::Value<'_>| {
        split_id(&object.text_at("id")?).filter(|(_, id)| inherits(id))?;
        let mut marking_refs = read_string_list(object, "object_marking_refs");
        marking_refs.retain(|id| tlp_for_definition_id(id).is_none());
        let mut edited = ObjectEditor::from_object(object);
        match marking_refs.is_empty() {
            true => edited.remove("object_marking_refs"),
            false => edited.set("object_marking_refs", serde_json::json!(marking_refs).to_string()),
        }
        Some(edited.finish())
    };
    Ok(StixDocument::from_json(&value)?.rewrite_objects(edit, None).into_bytes())
}

/// The cause that [`restated`] wrote into a document.
pub fn restated_for(document: &[u8]) -> Option<ObjectUuid> {
    ObjectUuid::parse_hyphenated(&parse_header(document)?.text_at(RESTATED)?).ok()
}

/// Flags a [`restated`] document as tightening only, so that no marking of the stored version is relaxed.
pub fn as_tightening(document: &[u8]) -> Result<Vec<u8>, ParseError> {
    rewrite_header(document, |header| {
        header.other.extend(header.version.map(|version| (TIGHTENING.to_owned(), version.to_string())));
    })
}

/// Whether [`as_tightening`] flagged this version of the document.
pub fn is_tightening(document: &[u8], version: ObjectVersion) -> bool {
    parse_header(document).and_then(|header| header.get(TIGHTENING)?.raw.parse::<u64>().ok()) == Some(version.0)
}

/// The UUID and version of a normalised document.
pub fn uuid_and_version(document: &[u8]) -> Option<(ObjectUuid, ObjectVersion)> {
    let stated = parse_header(document).and_then(|header| {
        let uuid = ObjectUuid::parse_hyphenated(&header.text_at("uuid")?).ok()?;
        Some((uuid, ObjectVersion(header.get("version")?.raw.parse().ok()?)))
    });
    stated.or_else(|| {
        let value = json::parse_large(document).ok()?;
        let document = StixDocument::from_json(&value).ok()?;
        Some((document.read_or_derive_uuid(NO_SECRET), ObjectVersion(document.read_or_derive_version()?)))
    })
}

/// A normalised document with another version. If it `is_restated`, it keeps the restrictions of the stored one, as with [`restated`].
pub fn renumbered(document: &[u8], version: ObjectVersion, is_restated: bool) -> Result<Vec<u8>, ParseError> {
    rewrite_header(document, |header| {
        header.version = Some(version.0);
        let cause = quote_json_string(&header.uuid.hyphenated());
        if is_restated {
            header.other.push((RESTATED.to_owned(), cause));
        }
    })
}

fn rewrite_header(document: &[u8], change: impl FnOnce(&mut DocumentHeader)) -> Result<Vec<u8>, ParseError> {
    let value = json::parse_large(document)?;
    let mut out = Vec::with_capacity(document.len() + 128);
    let document = StixDocument::from_json(&value)?;
    let mut header = document.read_header(NO_SECRET);
    change(&mut header);
    header.append_document_with_header(&mut out, document.content.raw);
    Ok(out)
}

/// Whether any document of a normalised sequence may have a publisher's label. Nothing is parsed.
pub fn may_have_label(native: &[u8]) -> bool {
    std::str::from_utf8(native).is_ok_and(|text| text.contains(&quote_json_string(LABELLED)))
}

/// Finds objects whose own last marking equals the publisher's label, since a stored copy cannot distinguish the two. Returns the
/// document's UUID and version with their positions; `None` if there are none.
pub fn self_marked(document: &[u8]) -> Option<(ObjectUuid, ObjectVersion, BTreeSet<u32>)> {
    let value = json::parse_large(document).ok()?;
    let document = StixDocument::from_json(&value).ok()?;
    let header = Some(document.read_header(NO_SECRET)).filter(|header| !header.labelled.is_empty())?;

    let positions = find_other_objects_sharing_label(&document, &header.labelled);
    (!positions.is_empty()).then_some((header.uuid, ObjectVersion(header.version?), positions))
}

/// Finds the objects outside `labelled` whose last marking is the same TLP definition as that of one inside it.
fn find_other_objects_sharing_label(document: &StixDocument<'_, '_>, labelled: &BTreeSet<String>) -> BTreeSet<u32> {
    let mut labels = BTreeSet::new();
    let mut others = Vec::new();
    for (position, object) in (0..).zip(document.objects()) {
        let last = read_string_list(&object, "object_marking_refs").pop();
        let Some(last) = last.filter(|id| tlp_for_definition_id(id).is_some()) else { continue };
        if object.text_at("id").is_some_and(|id| labelled.contains(&*id)) {
            labels.insert(last);
        } else {
            others.push((position, last));
        }
    }

    others.into_iter().filter(|(_, last)| labels.contains(last)).map(|(at, _)| at).collect()
}

fn is_neither_identity_nor_definition(id: &str) -> bool {
    !id.starts_with("identity--") && !id.contains("-definition--")
}
