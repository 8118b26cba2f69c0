//! Cuts a STIX document into units (`protocol-spec/04-object.md`, 4.11).

use std::borrow::Cow;
use std::collections::HashMap;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_protocol::object::marking::{IdentifierRole, Marking};
use cresset_protocol::object::units::Units;

use super::document::{OBJECTS, StixDocument};
use super::lattice::{strictest, unrestricted};
use super::links::is_optional_reference;
use super::selector;
use super::survey::{MarkingAnalysis, ObjectAnalysis, selected_limits, stated_role, with_role};
use super::validate::{split_id, text, time};
use super::values::{self, StixValue, TOO_MANY_VALUES, VALUES_MAX, properties};
use crate::format::ParseError;
use crate::indicator::derived_uuid;
use crate::json::{self, DerivedUnit, Kind, Step, UnitSpec, Value, quoted};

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

/// The units of a document, and the UUID of the identity that created all of it.
pub(super) fn cut(
    document: &StixDocument<'_, '_>,
    uuid: ObjectUuid,
    survey: &MarkingAnalysis<'_>,
) -> Result<(Units, Option<String>), ParseError> {
    let outline = DocumentMetadata::of(document, survey);
    let header = format!(r#"{{"type":"bundle","id":"bundle--{}"}}"#, uuid.hyphenated());
    let header = json::parse(header.as_bytes())?;
    let creator = outline.creator.as_ref().map(|creator| json::parse(creator.json.as_bytes())).transpose()?;
    let single = || Value { raw: document.content.raw, kind: Kind::Array(vec![document.content.clone()]) };
    let objects = document.list().cloned().unwrap_or_else(single);
    let own = properties(document.bundle().or(Some(&header))).filter(|(key, _)| ![OBJECTS, CREATOR].contains(key));
    let mut members: Vec<_> = own.map(|(key, value)| (Cow::Owned(key.to_owned()), value.clone())).collect();
    members.extend(creator.map(|creator| (CREATOR.into(), creator)));
    members.push((OBJECTS.into(), objects));

    let rule = StixSplitRule { uuid, survey, objects: survey.own(), outline: Some(&outline) };
    let mut values = 0;
    let mut counted = None;
    let container = UnitSpec::new(UnitKind::Container, document.shape.name(), survey.widest.clone()).with_uuid(uuid);
    let root = Value { raw: "", kind: Kind::Object(members) };
    let units = json::cut(&root, container, |place, value| {
        let part = rule.part(place, value);
        // The rule is called twice for the first object.
        if let ([_, Step::Index(at)], Some(part)) = (place, &part)
            && counted.replace(*at) != Some(*at)
        {
            values += part.derived.len();
        }
        if values > VALUES_MAX { Err(TOO_MANY_VALUES) } else { Ok(part) }
    })?;
    Ok((units, outline.creator.as_ref().map(|creator| creator.uuid.hyphenated())))
}

/// The units of the outside objects in `survey`, without a container or derived values.
pub(super) fn cut_outside(
    objects: Vec<Value<'_>>,
    survey: &MarkingAnalysis<'_>,
) -> Result<impl Iterator<Item = Unit> + use<>, ParseError> {
    let rule = StixSplitRule { uuid: ObjectUuid([0; 16]), survey, objects: survey.outside(), outline: None };
    let root =
        Value { raw: "", kind: Kind::Object(vec![(OBJECTS.into(), Value { raw: "", kind: Kind::Array(objects) })]) };
    let container = UnitSpec::new(UnitKind::Container, PROPERTY, unrestricted());
    Ok(json::cut(&root, container, |place, value| Ok(rule.part(place, value)))?.into_iter().skip(1))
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

impl DocumentMetadata {
    fn of(document: &StixDocument<'_, '_>, survey: &MarkingAnalysis<'_>) -> Self {
        let only_creator = survey.creators.first_key_value().filter(|_| survey.creators.len() == 1);
        let mut titles = None;
        let mut name = None;
        let mut newest = HashMap::new();
        for (at, (object, facts)) in document.objects().zip(survey.own()).enumerate() {
            let Some(own) = text(&object, "name").map(|name| (name, facts.covering(&key("name")))) else { continue };
            let is_creator = survey.creators.contains_key(&facts.id);
            if !is_creator && !facts.is_definition() && facts.marking.identifier_role.is_none() {
                let rank = TITLED.iter().position(|types| types.contains(&facts.type_name())).unwrap_or(TITLED.len());
                // Prefer the least restricted name, so that a hidden object does not affect whether there is a title.
                let candidate = (own.1.tlp, facts.type_name() == "identity", rank, at);
                titles = Some(titles.map_or(candidate, |best| candidate.min(best)));
            }
            name = name.or(is_creator.then_some(own));
        }
        if survey.by_id.len() < survey.objects.len() {
            let mut latest = HashMap::new();
            for (at, (object, facts)) in document.objects().zip(survey.own()).enumerate() {
                let version = (time(&object, "modified"), at);
                latest.entry(&facts.id).and_modify(|known| *known = version.max(*known)).or_insert(version);
            }
            newest.extend(latest.into_iter().map(|(id, (_, at))| (id.to_string(), at)));
        }
        let creator = only_creator.and_then(|(id, cited)| {
            let uuid = split_id(id)?.1;
            let marking = name.as_ref().map_or(cited.clone(), |(_, own)| strictest(cited, own));
            let name = name.map(|(name, _)| format!(",\"name\":{}", quoted(&name))).unwrap_or_default();
            let is_anonymous = survey.widest.strip_attribution && marking.tlp <= survey.widest.tlp;
            let json = format!("{{\"uuid\":\"{}\"{name}}}", uuid.hyphenated());
            Some(StixCreator { uuid, json, marking: (!is_anonymous && marking != survey.widest).then_some(marking) })
        });
        Self { title: titles.map(|(.., at)| at), creator, newest }
    }
}

struct StixSplitRule<'r, 'a> {
    uuid: ObjectUuid,
    survey: &'r MarkingAnalysis<'a>,
    objects: &'r [ObjectAnalysis<'a>],
    /// `None` for objects outside the document.
    outline: Option<&'r DocumentMetadata>,
}

impl StixSplitRule<'_, '_> {
    fn part(&self, place: &[Step<'_>], value: &Value<'_>) -> Option<UnitSpec> {
        let other = |marking: &Marking| UnitSpec::new(UnitKind::Other, PROPERTY, marking.clone());
        match place {
            [Step::Key(OBJECTS), Step::Index(at)] => Some(self.object(*at, self.objects.get(*at)?, value)),
            [Step::Key(OBJECTS), Step::Index(at), inside @ ..] => self.property(*at, inside, value),
            [Step::Key(CREATOR)] => self.outline?.creator.as_ref()?.marking.as_ref().map(other),
            [Step::Key(OBJECTS | "type" | "id" | "spec_version")] => None,
            // A custom property of the bundle may be about any object.
            [_] => Some(other(&self.survey.strictest)),
            _ => None,
        }
    }

    fn object(&self, at: usize, facts: &ObjectAnalysis<'_>, object: &Value<'_>) -> UnitSpec {
        let is_creator = facts.type_name() == "identity" && self.survey.creators.contains_key(&facts.id);
        let kind = if is_creator || facts.is_definition() { UnitKind::Other } else { UnitKind::Object };
        let mut part = UnitSpec::new(kind, facts.type_name(), facts.marking.clone()).with_uuid(facts.uuid);
        let Some(outline) = self.outline else { return part };
        if outline.newest.get(&*facts.id).is_none_or(|newest| *newest == at) {
            part.derived = self.values(facts, object);
        }
        if let Some(name) = object.get("name").filter(|_| outline.title == Some(at)) {
            let marking = facts.covering(&key("name"));
            let fields = vec![("title", name.raw.to_owned())];
            let type_name = TITLE.to_owned();
            part.derived.push(DerivedUnit { kind: UnitKind::Other, type_name, uuid: None, marking, fields });
        }
        part
    }

    fn values(&self, facts: &ObjectAnalysis<'_>, object: &Value<'_>) -> Vec<DerivedUnit> {
        let values = values::of_object(object, facts.type_name());
        let copy = |&(from, to): &(&str, &'static str)| {
            let value = object.get(from).filter(|it| it.kind == Kind::Scalar && it.raw.len() <= COPIED_BYTES_MAX)?;
            Some((to, value.raw, facts.covering(&key(from))))
        };
        let copied: &[_] = match facts.type_name() {
            _ if values.is_empty() => return Vec::new(),
            "indicator" => &OF_INDICATOR,
            _ => &OF_OBSERVATION,
        };
        let copies = Vec::from_iter(copied.iter().filter_map(copy));
        let is_answered = stated_role(object).is_some();
        let mut markings = HashMap::new();
        let derive = |(number, found): (usize, StixValue)| {
            let of_property = markings.entry(found.property).or_insert_with_key(|it| facts.covering(&key(it)));
            let mut marking = Marking::clone(of_property);
            let mut fields = vec![("value", quoted(&found.value)), ("to_ids", found.to_detect.to_string())];
            // Many indicators are named after their value.
            let adds = |key: &str, text: &str| key != "comment" || !text.contains(&found.value);
            let shown = copies.iter().filter(|(key, text, own)| adds(key, text) && marking.at_least_as_strict_as(own));
            fields.extend(shown.map(|(key, text, _)| (*key, (*text).to_owned())));
            // A message's recipient is rarely the attacker, and an observed mailbox could belong to anybody.
            let is_seen = facts.type_name() == "observed-data" && found.type_name == "email";
            if (found.type_name == "email-dst" || is_seen) && !is_answered {
                marking = with_role(&marking, IdentifierRole::Unknown);
            }
            // Include the document's UUID, so that two MISP events never share an attribute UUID.
            let uuid = Some(derived_uuid(&self.uuid, &format!("{} {number}", facts.id)));
            DerivedUnit { kind: UnitKind::Attribute, type_name: found.type_name.to_owned(), uuid, marking, fields }
        };
        values.into_iter().enumerate().map(derive).collect()
    }

    /// Creates units for labels, granular markings, the properties that they select, and optional references.
    fn property(&self, at: usize, inside: &[Step<'_>], value: &Value<'_>) -> Option<UnitSpec> {
        let facts = self.objects.get(at)?;
        let path = || Vec::from_iter(inside.iter().copied().map(selector::Step::from));
        let granular = (!facts.parts.is_empty()).then(|| facts.parts.get(&path())).flatten();
        let marking = || granular.map_or(facts.marking.clone(), |part| strictest(&facts.marking, part));
        let other = |marking| {
            let is_creator = self.survey.creators.contains_key(&facts.id);
            UnitSpec::new(UnitKind::Other, if is_creator { CREATOR_PROPERTY } else { PROPERTY }, marking)
        };
        match inside {
            [Step::Key("labels"), Step::Index(_)] if !self.survey.creators.contains_key(&facts.id) => {
                let is_of_report = self.outline.is_some_and(|it| it.title == Some(at)) && facts.type_name() == "report";
                Some(UnitSpec::new(UnitKind::Tag, if is_of_report { OBJECT_LABEL } else { LABEL }, marking()))
            }
            [Step::Key("granular_markings"), Step::Index(_)] => {
                Some(other(strictest(&facts.marking, &selected_limits(&facts.parts, value))))
            }
            [Step::Key(key)] | [Step::Key(key), Step::Index(_)] if is_optional_reference(facts.type_name(), key) => {
                let id = value.text().filter(|id| self.survey.may_be_hidden(id, facts));
                match id.as_deref().and_then(split_id) {
                    Some((_, target)) if granular.is_none() => {
                        Some(UnitSpec::new(UnitKind::Other, REFERENCE, marking()).with_uuid(target))
                    }
                    _ => granular.map(|_| other(marking())),
                }
            }
            _ => granular.map(|_| other(marking())),
        }
    }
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

fn key(name: &str) -> [selector::Step; 1] {
    [selector::Step::Key(name.to_owned())]
}
