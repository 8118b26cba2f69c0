//! One version of a STIX object, read from its units, and an index of such nodes by position, id and role.
//!
//! A stored object's explicit marking is read from its text, because the stored marking includes inherited
//! restrictions.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, Hash, Hasher, RandomState};
use std::sync::{LazyLock, OnceLock};

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Pap, Tlp};
use cresset_protocol::object::units::{UnitRef, Units};
use jiff::Timestamp;

use crate::formats::format::{ParsedObject, Warning, new_intelligence_object};
use crate::formats::signs;
use crate::formats::stix::document::{OBJECTS, ObjectEditor, read_string_list};
use crate::formats::stix::marking_definitions::{MarkingDefinitions, tlp_marking_ref};
use crate::formats::stix::object_analysis::read_role_from_labels;
use crate::formats::stix::object_markings::ObjectMarkings;
use crate::formats::stix::references::{find_property_field, for_each_id, read_property_text};
use crate::formats::stix::units::REFERENCE;
use crate::formats::stix::validate::{UUID_CHARS, is_observable, split_id};
use crate::formats::stix::{STIX_MEDIA_TYPE, StixFormat, is_well_known, tlp_for_definition_id};
use crate::values::fields::text;
use crate::values::json::{self, is_derived, keys};
use crate::values::labelling::StatedHandling;

const DEFINITION: &str = "marking-definition--";
const EXTENSION: &str = "extension-definition--";
/// Types whose objects come from public catalogs, such as ATT&CK and CVE.
const CATALOG_TYPES: [&str; 2] = ["attack-pattern", "vulnerability"];
/// Further types that unrelated reports have in common.
const KNOWLEDGE_TYPES: [&str; 6] = ["campaign", "course-of-action", "intrusion-set", "malware", "threat-actor", "tool"];
/// Types that name an author, a sector or a place.
const CONTEXT_TYPES: [&str; 2] = ["identity", "location"];

/// The explicit marking in an object's text, excluding terms of use and the publisher's label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExplicitMarking {
    Nothing,
    /// A TLP for the whole object, and nothing else.
    Tlp(Tlp),
    /// Any other restriction, a hint of one in text, or something unreadable.
    Other,
}

/// One version of a STIX object.
pub struct Node {
    /// The UUID in its id.
    pub uuid: ObjectUuid,
    /// The marking definitions that it refers to, except well-known ones.
    pub definitions: BTreeSet<ObjectUuid>,
    /// The STIX id; empty if a redacted copy lacks it.
    pub(super) id: String,
    /// The marking of the object as a whole.
    pub(super) marking: Marking,
    /// The strictest marking of the object and its properties, excluding optional references.
    pub(super) strictest: Marking,
    pub(super) modified: Option<Timestamp>,
    /// A hash of the content, valid only within this process.
    pub(super) digest: u64,
    /// The ids that it refers to, each with the marking of the reference.
    pub(super) references: BTreeMap<ObjectUuid, Marking>,
    /// The ids of its members and victim, and of a report's author.
    pub(super) governed_ids: BTreeSet<ObjectUuid>,
    /// The ids that it refers to and that very many documents may have, such as authors and techniques.
    pub(super) reusable_ids: BTreeSet<ObjectUuid>,
    pub(super) victim: Option<ObjectUuid>,
    pub(super) creator: Option<ObjectUuid>,
    /// The numbers of its units, ascending.
    pub(super) units: Vec<usize>,
    pub(super) has_values: bool,
    /// The TLP of its last marking reference, if that has the form of a publisher's label.
    pub(super) last_colour: Option<Tlp>,
    pub(super) has_publisher_label: bool,
    /// Whether it may come with a stated PAP:AMBER. Its marking cannot show that, because PAP:AMBER is also the default.
    pub(super) may_state_pap_amber: bool,
    /// Its members in other documents that may inherit that PAP. Reusable ones are left out: they have no value to
    /// block, and each report would have to examine all documents that repeat them.
    pub(super) pap_amber_heirs: BTreeSet<ObjectUuid>,
    /// The marking in the object's own JSON, parsed on first use.
    statement: OnceLock<ExplicitMarking>,
    /// Whether it is a sector, a country or a region.
    is_category: bool,
    has_colour: bool,
    detection: Option<DetectionFields>,
}

/// The properties that determine what an indicator detects.
#[derive(Clone, Copy)]
struct DetectionFields {
    pattern: u64,
    is_revoked: bool,
    valid_until: Timestamp,
}

impl Node {
    /// Creates an empty node under the marking of its first unit. [`Self::add_unit`] fills in the rest from each unit.
    pub(super) fn new(marking: Marking) -> Self {
        Self {
            uuid: ObjectUuid([0; 16]),
            definitions: BTreeSet::new(),
            id: String::new(),
            strictest: marking.clone(),
            marking,
            modified: None,
            digest: 0,
            references: BTreeMap::new(),
            governed_ids: BTreeSet::new(),
            reusable_ids: BTreeSet::new(),
            victim: None,
            creator: None,
            units: Vec::new(),
            has_values: false,
            last_colour: None,
            has_publisher_label: false,
            may_state_pap_amber: false,
            pap_amber_heirs: BTreeSet::new(),
            statement: OnceLock::new(),
            is_category: false,
            has_colour: false,
            detection: None,
        }
    }

    pub(super) fn add_unit(&mut self, number: usize, unit: &Unit) {
        self.units.push(number);
        self.has_values |= is_extracted_value_unit(unit);

        if let Some(id) = read_property_text(unit, "id")
            && let Some((_, uuid)) = split_id(&id)
        {
            self.id = id.into_owned();
            self.uuid = uuid;
            self.marking = unit.marking.clone();
            self.populate_from_main_unit(unit);
        }
        if unit.type_name != REFERENCE && original_fields(unit).next().is_some() {
            self.strictest = self.strictest.merge(&unit.marking);
        }

        let is_2_1 = self.is_shared() || find_property_field(unit, "spec_version").is_some();
        for field in original_fields(unit) {
            // A sum, because the order of fields depends on how the object is cut.
            self.digest = self.digest.wrapping_add(hash_field(field));
            self.add_references(field, unit, is_2_1);
        }
    }

    fn populate_from_main_unit(&mut self, unit: &Unit) {
        let time = |key| read_property_text(unit, key)?.parse::<Timestamp>().ok();
        self.modified = time("modified");
        self.is_category = match self.type_name() {
            "identity" => read_property_text(unit, "identity_class").as_deref() == Some("class"),
            "location" => ["city", "street_address", "postal_code", "latitude"]
                .iter()
                .all(|key| find_property_field(unit, key).is_none()),
            _ => false,
        };

        if matches!(read_property_text(unit, "relationship_type").as_deref(), Some("targets" | "compromises")) {
            self.victim = read_property_text(unit, "target_ref").and_then(|id| Some(split_id(&id)?.1));
            self.governed_ids.extend(self.victim);
        }

        self.detection = read_property_text(unit, "pattern").map(|pattern| DetectionFields {
            pattern: HASHER.hash_one(pattern),
            is_revoked: find_property_field(unit, "revoked").is_some_and(|field| field.value == "true"),
            valid_until: time("valid_until").unwrap_or(Timestamp::MAX),
        });
    }

    /// Records the marking definition or the other objects that a field refers to.
    fn add_references(&mut self, field: &Attribute, unit: &Unit, is_2_1: bool) {
        let key = keys(field).nth(1).unwrap_or_default();

        // The length is tested first, so that short values need not be decoded.
        if field.value.len() > DEFINITION.len()
            && key != "id"
            && let Some(id) = text(field)
            && id.starts_with(DEFINITION)
        {
            self.add_definition_reference(&id, key, is_2_1);
            return;
        }

        for_each_id(field, &mut |(_, id)| self.add_object_reference(id, key, unit));
        self.reusable_ids.extend(read_reusable_id(field));
    }

    /// Records that the property `key` refers to the object `id`.
    fn add_object_reference(&mut self, id: ObjectUuid, key: &str, unit: &Unit) {
        if id == self.uuid {
            return;
        }
        self.references.entry(id).or_insert_with(|| unit.marking.clone());

        // A container passes its marking on to its members, and a report also to its author.
        let passes_marking = match self.type_name() {
            "note" | "opinion" => false,
            "report" | "grouping" if key == "created_by_ref" => true,
            type_name => key == "object_refs" || (is_observable(type_name) && key != "created_by_ref"),
        };
        if passes_marking {
            self.governed_ids.insert(id);
        }

        if key == "created_by_ref" && self.creator.is_none() {
            self.creator = Some(id);
        }
    }

    /// Records that the property `key` refers to the marking definition `id`.
    fn add_definition_reference(&mut self, id: &str, key: &str, is_2_1: bool) {
        if key == "object_marking_refs" {
            // The publisher's label uses TLP 1 ids only for STIX 2.0.
            let is_label = |tlp: &Tlp| tlp_marking_ref(*tlp, true) == id || tlp_marking_ref(*tlp, is_2_1) == id;
            self.has_colour |= tlp_for_definition_id(id).is_some();
            self.last_colour = tlp_for_definition_id(id).filter(is_label);
        }

        if let Some((_, uuid)) = split_id(id)
            && !is_well_known(id)
        {
            self.definitions.insert(uuid);
        }
    }

    /// Whether other documents can depend on it. Well-known definitions and unmarked extensions are common and have no effect.
    pub(super) fn can_affect_other_documents(&self) -> bool {
        let is_plain_extension = self.id.starts_with(EXTENSION) && !self.has_colour;
        let is_standard = self.is_definition() && is_well_known(&self.id);
        !self.id.is_empty() && !is_plain_extension && !is_standard
    }

    /// Whether it is a marking definition.
    pub fn is_definition(&self) -> bool {
        self.id.starts_with(DEFINITION)
    }

    /// Whether it is an observable, whose id is derived from its value and so has no owner.
    pub fn is_shared(&self) -> bool {
        is_observable(self.type_name())
    }

    pub(super) fn is_held(&self) -> bool {
        self.marking.held.is_some()
    }

    /// Whether `other` has the same marking, and either both or neither state it explicitly.
    pub fn has_marking_of(&self, other: &Self) -> bool {
        self.marking == other.marking && self.has_producer_tlp() == other.has_producer_tlp()
    }

    /// Whether `other` has the same content and marking. A definition's marking is derived from its users and is ignored.
    pub fn is_copy_of(&self, other: &Self) -> bool {
        let is_marked_alike = self.has_marking_of(other)
            && self.strictest == other.strictest
            && self.may_state_pap_amber == other.may_state_pap_amber;
        self.digest == other.digest && (self.is_definition() || is_marked_alike)
    }

    pub(super) fn marking_class(&self) -> IndexedMarkingClass {
        IndexedMarkingClass::of(&self.strictest)
    }

    /// Whether its producer has given it a standard TLP marking.
    pub(super) fn has_producer_tlp(&self) -> bool {
        self.has_colour && !self.has_publisher_label
    }

    pub(super) fn is_labelled(&self) -> bool {
        !self.marking.tlp_is_default
    }

    pub(super) fn is_report_like_container(&self) -> bool {
        !self.governed_ids.is_empty()
            && !self.is_shared()
            && !matches!(self.type_name(), "observed-data" | "relationship")
    }

    pub(super) fn is_catalog_entry(&self) -> bool {
        self.is_category || CATALOG_TYPES.contains(&self.type_name())
    }

    /// Whether the object is background knowledge, such as a malware family, rather than evidence from one case.
    pub(super) fn is_background_knowledge(&self) -> bool {
        self.is_catalog_entry() || KNOWLEDGE_TYPES.contains(&self.type_name())
    }

    /// Whether the object's marking depends on the objects that refer to it.
    pub(super) fn can_inherit_marking(&self) -> bool {
        !self.has_producer_tlp() || is_marking_provisional(&self.marking)
    }

    /// Whether it is explicitly restricted, rather than just unlabelled.
    pub(super) fn is_explicitly_restricted(&self) -> bool {
        !self.is_definition() && !self.marking.tlp_is_default && IndexedMarkingClass::of(&self.marking).is_restricted()
    }

    /// Whether this is a later version that revokes `earlier`, changes its pattern or shortens its validity.
    pub(super) fn is_correction_of(&self, earlier: &Self) -> bool {
        let differs = |(new, old): (DetectionFields, DetectionFields)| {
            !old.is_revoked && (new.is_revoked || new.pattern != old.pattern || new.valid_until < old.valid_until)
        };
        self.modified > earlier.modified && self.detection.zip(earlier.detection).is_some_and(differs)
    }

    /// Whether it has a pattern.
    pub fn is_indicator(&self) -> bool {
        self.detection.is_some()
    }

    pub(super) fn type_name(&self) -> &str {
        self.id.get(..self.id.len().saturating_sub("--".len() + UUID_CHARS)).unwrap_or_default()
    }
}

/// The id in a field, if it is of a type that unrelated reports have in common.
fn read_reusable_id(field: &Attribute) -> Option<ObjectUuid> {
    let id = field.value.trim_matches('"');
    let type_name = id.get(..id.len().checked_sub("--".len() + UUID_CHARS)?)?;
    let is_reusable = CATALOG_TYPES.iter().chain(&KNOWLEDGE_TYPES).chain(&CONTEXT_TYPES).any(|it| *it == type_name);
    if is_reusable { Some(split_id(id)?.1) } else { None }
}

static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// Hashes a field's keys and value. Ordinals are excluded, because they change with markings.
pub(super) fn hash_field(field: &Attribute) -> u64 {
    let mut hasher = HASHER.build_hasher();
    keys(field).chain([field.value.as_str()]).for_each(|text| text.hash(&mut hasher));
    hasher.finish()
}

pub(super) fn rebuild_object_json(units: impl Iterator<Item = Unit>) -> Option<String> {
    let mut text = None;
    let rebuilt = json::each_member(&units.collect(), &[OBJECTS], |member| {
        text = Some(member.json);
        Ok(())
    });
    rebuilt.ok().and(text)
}

/// A unit's original fields, excluding derived and generalised ones.
pub(super) fn original_fields(unit: &Unit) -> impl Iterator<Item = &Attribute> {
    unit.attributes.iter().filter(|field| field.coarser_of().is_none() && !is_derived(field))
}

/// Whether a unit is a value that was taken from a pattern or an observable.
pub(super) fn is_extracted_value_unit(unit: &Unit) -> bool {
    unit.kind == UnitKind::Attribute
}

/// The roles in which a document refers to ids, whether or not it contains their objects.
#[derive(Default)]
pub(super) struct ReferenceRoles {
    /// The members and authors of its reports, and what those contain.
    pub(super) reported: HashSet<ObjectUuid>,
    pub(super) creators: HashSet<ObjectUuid>,
    /// The ids referred to by objects that may quote them, such as notes.
    pub(super) discussed: HashSet<ObjectUuid>,
    pub(super) translated: HashSet<ObjectUuid>,
    /// See [`Graph::independent_ids`].
    pub(super) independent: HashSet<ObjectUuid>,
}

/// The STIX objects of one document.
#[derive(Default)]
pub struct Graph {
    pub(super) nodes: Vec<Node>,
    /// The position in `nodes` of each member of `objects`.
    pub(super) members: HashMap<PathStep, usize>,
    /// The positions of the versions of each id.
    pub(super) versions: HashMap<ObjectUuid, Vec<usize>>,
    /// The positions of the nodes that refer to each id.
    pub(super) referrers: HashMap<ObjectUuid, Vec<usize>>,
    pub(super) has_bundle_marking: bool,
    pub(super) roles: OnceLock<ReferenceRoles>,
}

impl ExplicitMarking {
    fn from_handling(mut stated: StatedHandling) -> Self {
        let tlp = stated.tlp.take();
        stated.terms.clear();
        stated.pap = stated.pap.filter(|pap| *pap >= Pap::Amber);
        if stated == StatedHandling::default() { tlp.map_or(Self::Nothing, Self::Tlp) } else { Self::Other }
    }
}

impl Graph {
    pub(super) fn explicit_marking(&self, node: &Node, units: &Units) -> ExplicitMarking {
        *node.statement.get_or_init(|| self.read_explicit_marking(node, units).unwrap_or(ExplicitMarking::Other))
    }

    /// Whether a copy has all of its marking from other objects or from the publisher.
    pub(super) fn has_only_inherited_marking(&self, node: &Node, units: &Units) -> bool {
        // A bundle's marking is explicit for its content, but not for reusable objects that all bundles repeat.
        let is_marked_by_bundle = self.has_bundle_marking && !self.is_background_knowledge_or_creator(node);
        let is_victim =
            node.marking.identifier_role == Some(IdentifierRole::Victim) && node.type_name() != "relationship";
        !node.is_definition()
            && !node.has_producer_tlp()
            && !is_marked_by_bundle
            && !is_victim
            && self.explicit_marking(node, units) == ExplicitMarking::Nothing
    }

    /// Finds which restriction the author of a stored STIX object wrote into it: nothing, a plain TLP level, or
    /// something else (`Other`). The stored marking cannot tell, because it includes what the object inherited from
    /// others. So the object's JSON is rebuilt from its stored pieces (`units`) and read again. Returns `None` if
    /// that fails.
    fn read_explicit_marking(&self, node: &Node, units: &Units) -> Option<ExplicitMarking> {
        let own_units = Vec::from_iter(units.at(node.units.iter().copied()).map(UnitRef::into_owned));
        let text = rebuild_object_json(own_units.iter().cloned())?;
        let object = json::parse_large(text.as_bytes()).ok()?;

        // For a marking definition, the answer is what it defines. The empty vectors discard warnings.
        let mut definitions = MarkingDefinitions::default();
        if node.is_definition() {
            definitions.add_if_marking_definition(&object, &mut Vec::new());
            return Some(ExplicitMarking::from_handling(
                definitions.resolve_and_track_unreadable(&node.id, &mut Vec::new()),
            ));
        }

        // Leave out the label that was added on publishing, and mere terms of use. Then read what remains.
        let producer_text = self.strip_publisher_label_and_terms(node, &object, units);
        let producer_object = json::parse_large(producer_text.as_bytes()).ok()?;
        let markings = ObjectMarkings::from_object(&producer_object, "", &mut definitions, &mut Vec::new());
        let tlp = markings.whole.tlp.unwrap_or(Tlp::Clear);

        // A restricted property, a role such as victim, or words such as "do not share" say more than a TLP can.
        let mut part_markings = markings.parts.into_values().map(ExplicitMarking::from_handling);
        let has_restricted_part =
            part_markings.any(|part| !matches!(part, ExplicitMarking::Nothing | ExplicitMarking::Tlp(Tlp::Clear)));
        if has_restricted_part
            || read_role_from_labels(&producer_object) > Some(IdentifierRole::Attacker)
            || has_restriction_in_text(units.first()?.into_owned(), own_units, tlp)?
        {
            return Some(ExplicitMarking::Other);
        }
        Some(ExplicitMarking::from_handling(markings.whole))
    }

    /// Returns the object's JSON without its references to the publisher's label and to mere terms of use.
    fn strip_publisher_label_and_terms(&self, node: &Node, object: &json::Value<'_>, units: &Units) -> String {
        let mut references = read_string_list(object, "object_marking_refs");
        let mut editor = ObjectEditor::from_object(object);
        if !references.is_empty() {
            // The publisher's label is always the last reference.
            if node.has_publisher_label {
                references.pop();
            }
            references.retain(|id| !split_id(id).is_some_and(|(_, uuid)| self.defines_only_terms(&uuid, units)));
            editor.set("object_marking_refs", serde_json::json!(references).to_string());
        }
        editor.finish()
    }

    fn defines_only_terms(&self, id: &ObjectUuid, units: &Units) -> bool {
        let mut versions = self.versions(id);
        let only = versions.next().filter(|node| node.is_definition() && versions.next().is_none());
        only.is_some_and(|node| self.explicit_marking(node, units) == ExplicitMarking::Nothing)
    }
}

/// Whether an object's text has a restriction, such as "do not share", that is stricter than `tlp`.
fn has_restriction_in_text(container: Unit, units: Vec<Unit>, tlp: Tlp) -> Option<bool> {
    let marking = Marking::new(tlp);
    let units = std::iter::once(Unit { attributes: Vec::new(), ..container }).chain(units);
    let units = units.map(|unit| Unit { marking: marking.clone(), ..unit }).collect();
    let object = new_intelligence_object(STIX_MEDIA_TYPE, ObjectUuid([0; 16]), ObjectVersion(0), marking, units, &[]);
    let mut parsed = ParsedObject { object, warnings: Vec::new() };
    signs::restrict(&StixFormat, &mut parsed, &BTreeMap::new()).ok()?;
    Some(parsed.warnings.iter().any(|warning| matches!(warning, Warning::Sign { .. })))
}

/// The coarse class of a marking in the index. A merged marking has the greatest class of its inputs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum IndexedMarkingClass {
    /// A stated TLP and nothing else.
    Plain(Tlp),
    /// A stated TLP with further limits, such as a sharing group, terms of use or a victim.
    Limited,
    /// Unlabelled, held for review, or with an unknown identifier role. Another object or a review may relax it.
    Open,
}

/// Whether another object or a review may still relax a marking.
pub(super) fn is_marking_provisional(marking: &Marking) -> bool {
    marking.tlp_is_default || marking.held.is_some() || marking.identifier_role == Some(IdentifierRole::Unknown)
}

impl IndexedMarkingClass {
    pub fn of(marking: &Marking) -> Self {
        if is_marking_provisional(marking) {
            return Self::Open;
        }
        let pap = marking.pap.min(Pap::Amber);
        let identifier_role = marking.identifier_role.min(Some(IdentifierRole::Attacker));
        let is_plain = **marking == HandlingRules { pap, identifier_role, ..HandlingRules::new(marking.tlp) };
        if is_plain { Self::Plain(marking.tlp) } else { Self::Limited }
    }

    pub(super) fn all() -> impl Iterator<Item = Self> {
        Tlp::ALL.into_iter().map(Self::Plain).chain([Self::Limited, Self::Open])
    }

    /// Whether a marking of this class can withhold data from a hub.
    pub(super) fn is_restricted(self) -> bool {
        self > Self::Plain(Tlp::Green)
    }

    /// Whether a marking of this class may be stricter in some respect than one of the other.
    pub(super) fn may_be_stricter_than(self, other: Self) -> bool {
        self > other || (other >= Self::Limited && self > Self::Plain(Tlp::Clear))
    }

    pub(super) fn number(self) -> u8 {
        match self {
            Self::Plain(Tlp::Clear) => 0,
            Self::Plain(Tlp::Green) => 1,
            Self::Plain(Tlp::Amber) => 2,
            Self::Plain(Tlp::AmberStrict) => 3,
            Self::Plain(Tlp::Red) => 4,
            Self::Limited => 5,
            Self::Open => 6,
        }
    }
}
