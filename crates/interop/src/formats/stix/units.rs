//! Cuts a STIX document into units (`protocol-spec/04-object.md`, 4.11).

use std::borrow::Cow;
use std::collections::HashMap;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_protocol::object::marking::{IdentifierRole, Marking, Tlp};
use cresset_protocol::object::units::Units;

use super::document::{OBJECTS, StixDocument};
use super::links::is_optional_reference;
use super::marking_analysis::MarkingAnalysis;
use super::object_analysis::{
    ObjectAnalysis, add_identifier_role_to_marking, combine_selected_part_limits, read_role_from_labels,
};
use super::object_markings;
use super::object_markings::{merge_strictest, unrestricted_marking};
use super::validate::{read_timestamp, split_id};
use super::values::{self, StixValue, TOO_MANY_VALUES, VALUES_MAX};
use crate::formats::format::ParseError;
use crate::values::json::{self, DerivedUnit, Kind, Step, UnitSpec, Value, quote_json_string};
use crate::values::uuids::derive_name_based_uuid;

/// The member of the container that names the creator. It is not in the document.
pub(super) const CREATOR: &str = "x_cresset_creator";
/// Types of units that are not objects. STIX's own types have no capitals.
pub(super) const REFERENCE: &str = "Reference";
pub(super) const PROPERTY: &str = "Property";
pub(super) const CREATOR_PROPERTY: &str = "CreatorProperty";
pub(super) const OBJECT_LABEL: &str = "ObjectLabel";
const LABEL: &str = "Label";
const TITLE: &str = "Title";

/// Types whose name can be the title of their document, the best first.
const TITLED: [&[&str]; 3] =
    [&["report", "x-mitre-collection"], &["grouping", "incident"], &["campaign", "intrusion-set", "threat-actor"]];

/// Cuts a STIX document into units, the parts that can be shared or withheld separately, such as objects and their
/// specially marked properties. `analysis` has the handling rules of each object, and `uuid` identifies the
/// document. Also returns the UUID of the identity that created all of it, if there is one.
pub(super) fn split_document(
    document: &StixDocument<'_, '_>,
    uuid: ObjectUuid,
    analysis: &MarkingAnalysis<'_>,
) -> Result<(Units, Option<String>), ParseError> {
    let metadata = DocumentMetadata::from_document(document, analysis);

    // Treat every document as a bundle: supply the bundle's members if it has none, and put a single object into a list.
    let empty_bundle_json = format!(r#"{{"type":"bundle","id":"bundle--{}"}}"#, uuid.hyphenated());
    let empty_bundle = json::parse(empty_bundle_json.as_bytes())?;
    let bundle = document.bundle().unwrap_or(&empty_bundle);
    let objects = match document.object_array() {
        Some(list) => list.clone(),
        None => Value { raw: document.content.raw, kind: Kind::Array(vec![document.content.clone()]) },
    };

    // The hub sets the member that names the creator, so a submitted one is dropped. The objects come last.
    let other_members = bundle.fields().filter(|(key, _)| ![OBJECTS, CREATOR].contains(key));
    let mut members: Vec<_> = other_members.map(|(key, value)| (Cow::Borrowed(key), value.clone())).collect();
    if let Some(creator) = &metadata.creator {
        members.push((CREATOR.into(), json::parse(creator.json.as_bytes())?));
    }
    members.push((OBJECTS.into(), objects));

    let rule = StixSplitRule { uuid, analysis, objects: analysis.own_objects(), metadata: Some(&metadata) };

    // The bundle's own fields must accompany every object, so their unit gets the least restrictive rules.
    let container = UnitSpec::new(UnitKind::Container, document.shape.name(), analysis.widest.clone()).with_uuid(uuid);
    let units = split_bundle(&Value { raw: "", kind: Kind::Object(members) }, container, &rule)?;
    Ok((units, metadata.creator.as_ref().map(|creator| creator.uuid.hyphenated())))
}

/// Cuts a bundle into units, and fails as soon as its objects have too many values.
fn split_bundle(bundle: &Value<'_>, container: UnitSpec, rule: &StixSplitRule<'_, '_>) -> Result<Units, ParseError> {
    let mut value_count = 0;
    let mut last_counted = None;
    json::cut(bundle, container, |place, value| {
        let spec = rule.choose_unit_spec(place, value);

        // Count each object's values once, although the rule is called twice for the first object.
        if let ([_, Step::Index(position)], Some(spec)) = (place, &spec)
            && last_counted.replace(*position) != Some(*position)
        {
            value_count += spec.derived.len();
        }
        if value_count > VALUES_MAX { Err(TOO_MANY_VALUES) } else { Ok(spec) }
    })
}

/// The units of the outside objects in `analysis`, without a container or derived values.
pub(super) fn split_outside_objects(
    objects: Vec<Value<'_>>,
    analysis: &MarkingAnalysis<'_>,
) -> Result<impl Iterator<Item = Unit> + use<>, ParseError> {
    let rule =
        StixSplitRule { uuid: ObjectUuid([0; 16]), analysis, objects: analysis.outside_objects(), metadata: None };
    let root =
        Value { raw: "", kind: Kind::Object(vec![(OBJECTS.into(), Value { raw: "", kind: Kind::Array(objects) })]) };
    let container = UnitSpec::new(UnitKind::Container, PROPERTY, unrestricted_marking());
    Ok(json::cut(&root, container, |place, value| Ok(rule.choose_unit_spec(place, value)))?.into_iter().skip(1))
}

struct DocumentMetadata {
    /// The position of the object whose name is the title.
    title: Option<usize>,
    creator: Option<StixCreator>,
    /// For ids with several versions, the position of the newest. Only its values count.
    newest: HashMap<String, usize>,
}

struct StixCreator {
    uuid: ObjectUuid,
    json: String,
    /// The creator's own marking; `None` keeps the creator in the container, where detectors look for the source's name.
    marking: Option<Marking>,
}

/// An object whose name could be the document's title. The smallest is the best, by the order of the fields.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct TitleCandidate {
    /// This comes first, so that a hidden object does not affect whether there is a title.
    name_tlp: Tlp,
    is_identity: bool,
    type_rank: usize,
    position: usize,
}

impl DocumentMetadata {
    /// Chooses a title and a creator for a STIX document, since a bundle states neither, and finds the newest
    /// version of each of its objects. The title is the name of the most suitable object, and is recorded as that
    /// object's position. `analysis` has the handling rules (markings) of each object.
    fn from_document(document: &StixDocument<'_, '_>, analysis: &MarkingAnalysis<'_>) -> Self {
        let mut best_title = None;
        let mut creator_name = None;
        for (position, (object, facts)) in document.objects().zip(analysis.own_objects()).enumerate() {
            let Some(name) = object.text_at("name") else { continue };
            let name_marking = facts.strictest_marking_at(&selector_for_key("name"));

            // An author's name is not a title. Nor is that of a definition, or of a possible victim or person.
            if analysis.creators.contains_key(&facts.id) {
                creator_name.get_or_insert((name, name_marking));
            } else if !facts.is_marking_or_extension_definition() && facts.marking.identifier_role.is_none() {
                let type_name = facts.type_name();
                let type_rank = TITLED.iter().position(|types| types.contains(&type_name)).unwrap_or(TITLED.len());
                let is_identity = type_name == "identity";
                let candidate = TitleCandidate { name_tlp: name_marking.tlp, is_identity, type_rank, position };
                if best_title.is_none_or(|best| candidate < best) {
                    best_title = Some(candidate);
                }
            }
        }

        Self {
            title: best_title.map(|best| best.position),
            newest: find_newest_versions(document, analysis),
            creator: find_sole_creator(analysis, creator_name),
        }
    }
}

/// The position of the newest version of each id. Empty if no id has several versions.
fn find_newest_versions(document: &StixDocument<'_, '_>, analysis: &MarkingAnalysis<'_>) -> HashMap<String, usize> {
    if analysis.by_id.len() >= analysis.objects.len() {
        return HashMap::new();
    }

    let mut latest = HashMap::new();
    for (position, (object, facts)) in document.objects().zip(analysis.own_objects()).enumerate() {
        let version = (read_timestamp(&object, "modified"), position);
        latest.entry(&facts.id).and_modify(|known| *known = version.max(*known)).or_insert(version);
    }
    latest.into_iter().map(|(id, (_, position))| (id.to_string(), position)).collect()
}

/// The creator of a document, if it has exactly one. `name` is its name with the marking of that, if the document has it.
fn find_sole_creator(analysis: &MarkingAnalysis<'_>, name: Option<(Cow<'_, str>, Marking)>) -> Option<StixCreator> {
    if analysis.creators.len() != 1 {
        return None;
    }
    let (id, reference_marking) = analysis.creators.first_key_value()?;
    let (_, uuid) = split_id(id)?;

    let mut marking = reference_marking.clone();
    let mut name_member = String::new();
    if let Some((name, name_marking)) = name {
        marking = merge_strictest(reference_marking, &name_marking);
        name_member = format!(",\"name\":{}", quote_json_string(&name));
    }
    let json = format!("{{\"uuid\":\"{}\"{name_member}}}", uuid.hyphenated());

    let is_anonymous = analysis.widest.strip_attribution && marking.tlp <= analysis.widest.tlp;
    let stays_in_container = is_anonymous || marking == analysis.widest;
    Some(StixCreator { uuid, json, marking: if stays_in_container { None } else { Some(marking) } })
}

struct StixSplitRule<'r, 'a> {
    uuid: ObjectUuid,
    analysis: &'r MarkingAnalysis<'a>,
    objects: &'r [ObjectAnalysis<'a>],
    /// `None` for objects outside the document.
    metadata: Option<&'r DocumentMetadata>,
}

impl StixSplitRule<'_, '_> {
    fn choose_unit_spec(&self, place: &[Step<'_>], value: &Value<'_>) -> Option<UnitSpec> {
        let other = |marking: &Marking| UnitSpec::new(UnitKind::Other, PROPERTY, marking.clone());
        match place {
            [Step::Key(OBJECTS), Step::Index(at)] => {
                Some(self.build_object_unit_spec(*at, self.objects.get(*at)?, value))
            }
            [Step::Key(OBJECTS), Step::Index(at), inside @ ..] => self.choose_property_unit_spec(*at, inside, value),
            [Step::Key(CREATOR)] => self.metadata?.creator.as_ref()?.marking.as_ref().map(other),
            [Step::Key(OBJECTS | "type" | "id" | "spec_version")] => None,
            // A custom property of the bundle may be about any object.
            [_] => Some(other(&self.analysis.strictest)),
            _ => None,
        }
    }

    fn build_object_unit_spec(&self, at: usize, facts: &ObjectAnalysis<'_>, object: &Value<'_>) -> UnitSpec {
        let is_creator = facts.type_name() == "identity" && self.analysis.creators.contains_key(&facts.id);
        let kind =
            if is_creator || facts.is_marking_or_extension_definition() { UnitKind::Other } else { UnitKind::Object };
        let mut part = UnitSpec::new(kind, facts.type_name(), facts.marking.clone()).with_uuid(facts.uuid);

        let Some(outline) = self.metadata else { return part };
        if outline.newest.get(&*facts.id).is_none_or(|newest| *newest == at) {
            part.derived = self.derive_value_units(facts, object);
        }
        if outline.title == Some(at)
            && let Some(name) = object.get("name")
        {
            let marking = facts.strictest_marking_at(&selector_for_key("name"));
            let fields = vec![("title", name.raw.to_owned())];
            let type_name = TITLE.to_owned();
            part.derived.push(DerivedUnit { kind: UnitKind::Other, type_name, uuid: None, marking, fields });
        }
        part
    }

    /// Extracts the values from a STIX object's pattern or observables, such as the address in `[ipv4-addr:value =
    /// '192.0.2.1']`. Each becomes a unit, a part with its own handling rules (marking), so that it can be searched
    /// for and withheld by itself, like a MISP attribute. `facts` has the markings of the object.
    fn derive_value_units(&self, facts: &ObjectAnalysis<'_>, object: &Value<'_>) -> Vec<DerivedUnit> {
        let values = values::extract_values(object, facts.type_name());
        if values.is_empty() {
            return Vec::new();
        }

        let copies = collect_copied_properties(facts, object);
        let has_stated_role = read_role_from_labels(object).is_some();
        let mut markings_by_property = HashMap::new();
        let mut units = Vec::with_capacity(values.len());

        for (number, StixValue { type_name, value, to_detect, property }) in values.into_iter().enumerate() {
            // A value is as restricted as the property that it comes from.
            let mut marking = markings_by_property
                .entry(property)
                .or_insert_with_key(|name| facts.strictest_marking_at(&selector_for_key(name)))
                .clone();

            // `to_ids` says whether detection systems should act on the value. The object's times and name are
            // copied too, unless they are more restricted than the value, or only repeat it.
            let mut fields = vec![("value", quote_json_string(&value)), ("to_ids", to_detect.to_string())];
            for copy in &copies {
                let repeats_value = copy.key == "comment" && copy.json.contains(&value);
                if !repeats_value && marking.at_least_as_strict_as(&copy.marking) {
                    fields.push((copy.key, copy.json.to_owned()));
                }
            }

            // A message's recipient is rarely the attacker, and an observed mailbox could belong to anybody.
            let is_observed_mailbox = facts.type_name() == "observed-data" && type_name == "email";
            if (type_name == "email-dst" || is_observed_mailbox) && !has_stated_role {
                marking = add_identifier_role_to_marking(&marking, IdentifierRole::Unknown);
            }

            // Include the document's UUID, so that two documents converted to MISP never share an attribute UUID.
            let uuid = Some(derive_name_based_uuid(&self.uuid, &format!("{} {number}", facts.id)));
            units.push(DerivedUnit {
                kind: UnitKind::Attribute,
                type_name: type_name.to_owned(),
                uuid,
                marking,
                fields,
            });
        }
        units
    }

    /// Decides whether a value inside the STIX object at `position` becomes a unit, a part that can be withheld
    /// without the rest of the object. That is so for labels (except a creator's), for granular markings (STIX's way
    /// to restrict single properties) and the properties that they select, and for optional references whose target
    /// may be hidden. Returns `None` for any other value.
    fn choose_property_unit_spec(
        &self,
        position: usize,
        path_in_object: &[Step<'_>],
        value: &Value<'_>,
    ) -> Option<UnitSpec> {
        let facts = self.objects.get(position)?;
        let granular = facts.granular_marking_at(path_in_object);

        // This is a closure because most values start no unit, and need no marking.
        let marking = || match granular {
            Some(part) => merge_strictest(&facts.marking, part),
            None => facts.marking.clone(),
        };

        match path_in_object {
            // A label becomes a tag.
            [Step::Key("labels"), Step::Index(_)] if !self.analysis.creators.contains_key(&facts.id) => {
                // The labels of the report that gives the document its title tag the whole document.
                let gives_title = self.metadata.is_some_and(|metadata| metadata.title == Some(position));
                let type_name = if gives_title && facts.type_name() == "report" { OBJECT_LABEL } else { LABEL };
                Some(UnitSpec::new(UnitKind::Tag, type_name, marking()))
            }

            // An entry names the properties that it marks, so it is as restricted as they are.
            [Step::Key("granular_markings"), Step::Index(_)] => {
                let limits = combine_selected_part_limits(&facts.parts, value);
                Some(self.build_property_spec(facts, merge_strictest(&facts.marking, &limits)))
            }

            // A property that a granular marking selects.
            _ if granular.is_some() => Some(self.build_property_spec(facts, marking())),

            // A reference to an object that may be hidden gets its own unit, so that it can be withheld with that object.
            [Step::Key(key)] | [Step::Key(key), Step::Index(_)] if is_optional_reference(facts.type_name(), key) => {
                let id = value.text().filter(|id| self.analysis.may_reference_target_be_withheld(id, facts))?;
                let (_, target) = split_id(&id)?;
                Some(UnitSpec::new(UnitKind::Other, REFERENCE, marking()).with_uuid(target))
            }
            _ => None,
        }
    }

    fn build_property_spec(&self, facts: &ObjectAnalysis<'_>, marking: Marking) -> UnitSpec {
        let is_creator = self.analysis.creators.contains_key(&facts.id);
        UnitSpec::new(UnitKind::Other, if is_creator { CREATOR_PROPERTY } else { PROPERTY }, marking)
    }
}

/// A property of an object that is copied into its value units.
struct CopiedProperty<'a> {
    /// Its key in a value unit.
    key: &'static str,
    json: &'a str,
    marking: Marking,
}

fn collect_copied_properties<'a>(facts: &ObjectAnalysis<'_>, object: &Value<'a>) -> Vec<CopiedProperty<'a>> {
    let keys: &[_] = if facts.type_name() == "indicator" { &OF_INDICATOR } else { &OF_OBSERVATION };

    let mut copies = Vec::new();
    for &(source_key, target_key) in keys {
        let Some(value) = object.get(source_key) else { continue };
        if value.kind == Kind::Scalar && value.raw.len() <= COPIED_BYTES_MAX {
            copies.push(CopiedProperty {
                key: target_key,
                json: value.raw,
                marking: facts.strictest_marking_at(&selector_for_key(source_key)),
            });
        }
    }
    copies
}

/// Properties copied into each value unit of their object, as source and target keys.
const OF_INDICATOR: [(&str, &str); 5] = [
    ("modified", "modified"),
    ("revoked", "revoked"),
    ("valid_from", "first_seen"),
    ("valid_until", "valid_until"),
    ("name", "comment"),
];
const OF_OBSERVATION: [(&str, &str); 4] = [
    ("modified", "modified"),
    ("revoked", "revoked"),
    ("first_observed", "first_seen"),
    ("last_observed", "last_seen"),
];
/// Longer properties are not copied.
const COPIED_BYTES_MAX: usize = 256;

fn selector_for_key(name: &str) -> [object_markings::Step; 1] {
    [object_markings::Step::Key(name.to_owned())]
}
