//! Walks a MISP event and cuts it into units.
//!
//! A unit opens at a known key directly inside the element of another unit; everything else stays with its element. So
//! the members of one array are either all units or all of one unit, and their order is the order of units.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::codec::encode;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::limits::{OBJECT_PATHS_BYTES_MAX, UNIT_ATTRIBUTES_MAX};
use cresset_protocol::object::cti::{Attribute, Path, PathStep, Unit, UnitKind, path_octets};
use cresset_protocol::object::marking::{IdentifierRole, Marking};
use cresset_protocol::object::units::Units;
use sha2::{Digest, Sha256};

use crate::format::{ParseError, Warning};
use crate::json::{Kind, Value};
use crate::labels::Stated;
use crate::misp::labels::{self, is_nothing, sharing_group, tag_name, tag_names};
use crate::misp::not_misp;
use crate::misp::references::Referenced;
use crate::misp::roles::{role_of, with_stated};
use crate::misp::victims::Attacked;

/// Units and warnings gathered so far.
pub(super) struct Walk {
    /// The container and, behind it, units of that member of the event which is under way: its fields may still come.
    open: Vec<Unit>,
    done: Units,
    warnings: Vec<Warning>,
    referenced: Referenced,
    attacked: Attacked,
    /// Members of lists of elements that are none.
    misfits: usize,
    /// Octets of all paths, and of those before the member under way.
    paths: u64,
    paths_done: u64,
}

/// One that slipped in is held for review. A short text can have millions, and then it is no event.
const MISFITS_MAX: usize = 1_000;
/// Units in one member of an event's lists, such as an object with its attributes and their tags: it is in memory as a whole.
pub(super) const ELEMENT_UNITS_MAX: usize = 1 << 15;
/// Octets of their paths.
const ELEMENT_PATHS_BYTES_MAX: u64 = 128 << 20;

/// The container's place among open units.
const CONTAINER: usize = 0;

/// An element under way: the unit that takes its fields and what its containers state.
struct Element<'e> {
    value: &'e Value<'e>,
    unit: usize,
    labels: &'e Stated,
    marking: &'e Marking,
}

impl Walk {
    pub(super) fn new() -> Self {
        Self {
            open: Vec::new(),
            done: Units::default(),
            warnings: Vec::new(),
            referenced: Referenced::default(),
            attacked: Attacked::default(),
            misfits: 0,
            paths: 0,
            paths_done: 0,
        }
    }

    pub(super) fn finish(self) -> (Units, Vec<Warning>) {
        let (mut open, mut done) = (self.open.into_iter(), self.done);
        let container = open.next();
        done.extend(open);
        (
            match container {
                Some(container) => done.behind(container),
                None => done,
            },
            self.warnings,
        )
    }

    /// Walks a whole document, wrapped or not; returns the container's marking.
    pub(super) fn document(
        &mut self,
        document: &Value<'_>,
        event: &Value<'_>,
        uuid: ObjectUuid,
    ) -> Result<Marking, ParseError> {
        let labels = labels::of(event, "event", &Stated::default(), &mut self.warnings)?;
        self.attacked = Attacked::in_event(event);
        self.referenced = Referenced::in_event(event, &labels, &self.attacked)?;
        let marking = labels.marking()?;
        let unit = self.open(UnitKind::Container, "event".to_owned(), Some(uuid), &marking);
        let element = Element { value: event, unit, labels: &labels, marking: &marking };
        let mut path = Path::new();
        if std::ptr::eq(document, event) {
            self.fields(&element, &mut path)?;
        } else if let Kind::Object(members) = &document.kind {
            for (key, value) in members {
                path.push(PathStep::Key(key.as_ref().into()));
                if std::ptr::eq(value, event) {
                    self.fields(&element, &mut path)?
                } else {
                    self.field(value, key, &element, &mut path)?
                }
                path.pop();
            }
        }
        Ok(marking)
    }

    /// The fields of an element: units of their own where the key says so, else the element's.
    fn fields(&mut self, element: &Element<'_>, path: &mut Path) -> Result<(), ParseError> {
        let Kind::Object(members) = &element.value.kind else {
            self.keep(element.value, element.unit, path)?;
            return Ok(());
        };
        if members.is_empty() {
            self.keep(element.value, element.unit, path)?;
        }
        for (key, member) in members {
            path.push(PathStep::Key(key.as_ref().into()));
            match (&member.kind, member_kind(key)) {
                (Kind::Array(_) | Kind::Long(_), Some(kind)) if !is_nothing(member) => {
                    self.list(member, key, kind, element, path)?
                }
                _ if key == "SharingGroup" && matches!(member.kind, Kind::Object(_)) => {
                    self.group(element.value, member, element, path)?
                }
                _ if key == CREATOR_EMAIL || is_of_this_server(key) && !is_nothing(member) => {
                    self.local(member, key, element, path)?
                }
                (_, Some(kind)) if kind != UnitKind::Tag && self.has_lists(element) && !is_nothing(member) => {
                    self.misshapen(member, key, element, path)?
                }
                _ => self.field(member, key, element, path)?,
            }
            path.pop();
        }
        Ok(())
    }

    /// Whether lists of other elements stand in this one; in a reference, for one, an `Attribute` is a copy.
    fn has_lists(&self, element: &Element<'_>) -> bool {
        let kind = self.open.get(element.unit).map(|unit| unit.kind);
        matches!(kind, Some(UnitKind::Container | UnitKind::Attribute | UnitKind::Object))
    }

    /// Something else where a list of elements belongs. Each might have labels, and nobody can say where.
    fn misshapen(
        &mut self,
        member: &Value<'_>,
        key: &str,
        outer: &Element<'_>,
        path: &mut Path,
    ) -> Result<(), ParseError> {
        self.warnings.push(Warning::NoElement { place: key.to_lowercase() });
        let marking = outer.labels.and(&Stated::held()).marking()?;
        let unit = self.open(UnitKind::Other, key.to_owned(), None, &marking);
        self.keep(member, unit, path)
    }

    /// A field that opens no unit, unless something in it has labels.
    fn field(&mut self, member: &Value<'_>, key: &str, outer: &Element<'_>, path: &mut Path) -> Result<(), ParseError> {
        let unit = match labels::inside(member, "field", outer.labels, &mut self.warnings)? {
            Some(labels) => self.open(UnitKind::Other, short_name(key, "field"), None, &labels.marking()?),
            None => outer.unit,
        };
        self.keep(member, unit, path)
    }

    /// An array in which every member is a unit.
    fn list(
        &mut self,
        list: &Value<'_>,
        key: &str,
        kind: UnitKind,
        outer: &Element<'_>,
        path: &mut Path,
    ) -> Result<(), ParseError> {
        let mut steps = Steps::default();
        for member in list.members() {
            let member = &*member;
            self.misfits += usize::from(kind != UnitKind::Tag && !matches!(member.kind, Kind::Object(_)));
            if self.misfits > MISFITS_MAX {
                return Err(not_misp("its lists hold something else than elements"));
            }
            let place = if kind == UnitKind::Other { key.to_lowercase() } else { place_name(kind).to_owned() };
            let around = Around { element: outer.value, labels: outer.labels, attacked: &self.attacked };
            let labels = labels_of(member, key, kind, &place, &around, &mut self.warnings)?;
            let labels = if kind == UnitKind::Other { self.referenced.with_theirs(labels, member) } else { labels };
            let marking = labels.marking()?;
            let step = steps.next(member, &marking, Some(outer.marking));
            let uuid =
                member.get("uuid").and_then(Value::text).and_then(|text| ObjectUuid::parse_hyphenated(&text).ok());
            let unit = self.open(kind, type_name(member, key, kind), uuid, &marking);
            path.push(step);
            self.fields(&Element { value: member, unit, labels: &labels, marking: &marking }, path)?;
            path.pop();
            if outer.unit == CONTAINER {
                self.done.extend(self.open.drain(CONTAINER + 1..));
                self.paths_done = self.paths;
            }
        }
        Ok(())
    }

    /// A sharing group's description is for its members only, and for nobody when it cannot be named.
    fn group(
        &mut self,
        owner: &Value<'_>,
        member: &Value<'_>,
        outer: &Element<'_>,
        path: &mut Path,
    ) -> Result<(), ParseError> {
        let marking = outer.labels.clone().limited_to(sharing_group(owner).into_iter().collect()).marking()?;
        let unit = self.open(UnitKind::Other, "sharing-group".to_owned(), None, &marking);
        self.keep(member, unit, path)
    }

    /// A field that concerns the own organisation only.
    fn local(&mut self, member: &Value<'_>, key: &str, outer: &Element<'_>, path: &mut Path) -> Result<(), ParseError> {
        let marking = outer.labels.clone().own_organisation_only().marking()?;
        let unit = self.open(UnitKind::Other, key.to_owned(), None, &marking);
        self.keep(member, unit, path)
    }

    fn open(&mut self, kind: UnitKind, type_name: String, uuid: Option<ObjectUuid>, marking: &Marking) -> usize {
        self.open.push(Unit { kind, type_name, uuid, marking: marking.clone(), attributes: Vec::new() });
        self.open.len() - 1
    }

    /// Puts a value and all below it into one unit.
    fn keep(&mut self, value: &Value<'_>, unit: usize, path: &mut Path) -> Result<(), ParseError> {
        match &value.kind {
            Kind::Array(_) | Kind::Long(_) if !is_nothing(value) => {
                let mut steps = Steps::default();
                let marking = Marking::unlabelled();
                for member in value.members() {
                    path.push(steps.next(&member, &marking, None));
                    self.keep(&member, unit, path)?;
                    path.pop();
                }
            }
            Kind::Object(members) if !members.is_empty() => {
                for (key, member) in members {
                    path.push(PathStep::Key(key.as_ref().into()));
                    self.keep(member, unit, path)?;
                    path.pop();
                }
            }
            Kind::Array(_) | Kind::Long(_) => self.put(unit, path, "[]")?,
            Kind::Object(_) => self.put(unit, path, "{}")?,
            Kind::Scalar => self.put(unit, path, value.raw)?,
        }
        Ok(())
    }

    fn put(&mut self, unit: usize, path: &[PathStep], token: &str) -> Result<(), ParseError> {
        let Some(attributes) = self.open.get_mut(unit).map(|unit| &mut unit.attributes) else { return Ok(()) };
        attributes.push(Attribute { path: path.to_vec(), value: token.to_owned() });
        // A long path stands once in the text, and here once for each value below it.
        self.paths += path_octets(path);
        let is_overfull = attributes.len() > UNIT_ATTRIBUTES_MAX
            || self.open.len() > ELEMENT_UNITS_MAX
            || self.paths - self.paths_done > ELEMENT_PATHS_BYTES_MAX
            || self.paths > OBJECT_PATHS_BYTES_MAX;
        if is_overfull { Err(ParseError::Overfull) } else { Ok(()) }
    }
}

/// What stands around the members of a list.
pub(super) struct Around<'o> {
    /// The element that has the list.
    pub(super) element: &'o Value<'o>,
    /// What it and everything around it state.
    pub(super) labels: &'o Stated,
    /// Whom the event says somebody attacked.
    pub(super) attacked: &'o Attacked,
}

/// What a member of an array states, together with everything around it.
pub(super) fn labels_of(
    member: &Value<'_>,
    key: &str,
    kind: UnitKind,
    place: &str,
    around: &Around<'_>,
    warnings: &mut Vec<Warning>,
) -> Result<Stated, ParseError> {
    let mut labels = match (kind, &member.kind) {
        (UnitKind::Tag, _) => around.labels.clone(),
        (_, Kind::Object(_)) => labels::of(member, place, around.labels, warnings)?,
        _ => {
            warnings.push(Warning::NoElement { place: place.to_owned() });
            around.labels.and(&Stated::held())
        }
    };
    let text = |field: &str| member.get(field).and_then(Value::text).unwrap_or_default();
    if kind == UnitKind::Object {
        labels.role = labels.role.max(around.attacked.role_of_object(member));
    }
    if kind == UnitKind::Attribute || key == "ShadowAttribute" {
        let stated = tag_names(member).filter_map(|tag| IdentifierRole::of_tag(&tag)).max();
        let by_place = around.attacked.role_of_attribute(around.element, member);
        let role = with_stated(role_of(&text("category"), &text("type")).max(by_place), stated);
        labels.role = labels.role.max(Some(role));
    }
    let local_tag =
        kind == UnitKind::Tag && is_true(member.get("Tag").unwrap_or(member).get("local").or(member.get("local")));
    // What this server correlates, and who reported what to it, is nobody's published content.
    if local_tag || is_of_this_server(key) {
        labels = labels.own_organisation_only();
    }
    Ok(labels)
}

const CREATOR_EMAIL: &str = "event_creator_email";

/// Fields that concern nobody but the people of the server that has them.
pub(super) fn is_for_own_people(key: &str) -> bool {
    key == CREATOR_EMAIL || is_of_this_server(key)
}

/// Fields that a server adds for its own people: events and attributes that share a value, with titles, which feeds and servers have it, and
/// who saw it where. [`crate::sightings`] go another way.
fn is_of_this_server(key: &str) -> bool {
    matches!(key, "RelatedEvent" | "RelatedAttribute" | "Feed" | "Server" | "extensionEvents" | "Sighting")
}

/// Names the members of one array without showing gaps.
#[derive(Default)]
struct Steps {
    used: BTreeSet<PathStep>,
    plain: u32,
    /// The next ordinal of each class that is not the container's, by its first.
    of_class: BTreeMap<u32, u32>,
}

impl Steps {
    /// By UUID or tag name where that is distinct, else by ordinal within the marking class.
    fn next(&mut self, member: &Value<'_>, marking: &Marking, outer: Option<&Marking>) -> PathStep {
        let uuid = member.get("uuid").and_then(Value::text).and_then(|text| ObjectUuid::parse_hyphenated(&text).ok());
        let is_tag = matches!(member.kind, Kind::Object(_)) && uuid.is_none() && member.get("value").is_none();
        let named = match uuid {
            Some(uuid) => Some(PathStep::Uuid(uuid.0)),
            None if is_tag => tag_name(member).map(|name| PathStep::Tag(name.into())),
            None => None,
        };
        let mut step = match named.filter(|step| !self.used.contains(step)) {
            Some(step) => step,
            None if outer.is_none_or(|outer| outer == marking) => {
                self.plain += 1;
                PathStep::Ordinal(self.plain - 1)
            }
            None => {
                let first = class_base(marking);
                let mut next = self.of_class.get(&first).copied().unwrap_or(first);
                while self.used.contains(&PathStep::Ordinal(next)) {
                    next = next.wrapping_add(1);
                }
                self.of_class.insert(first, next.wrapping_add(1));
                PathStep::Ordinal(next)
            }
        };
        while let (true, PathStep::Ordinal(ordinal)) = (self.used.contains(&step), &mut step) {
            *ordinal = ordinal.wrapping_add(1);
        }
        self.used.insert(step.clone());
        step
    }
}

/// First ordinal of a class that is not its container's: far apart, so that one class says nothing about another's size.
fn class_base(marking: &Marking) -> u32 {
    let digest: [u8; 32] = Sha256::digest(encode(marking)).into();
    let [a, b, c, d, ..] = digest;
    u32::from_be_bytes([a, b, c, d]) >> 1 | 1 << 31
}

pub(super) fn member_kind(key: &str) -> Option<UnitKind> {
    match key {
        "Attribute" => Some(UnitKind::Attribute),
        "Object" => Some(UnitKind::Object),
        "Tag" | "EventTag" | "AttributeTag" => Some(UnitKind::Tag),
        "Galaxy"
        | "GalaxyCluster"
        | "GalaxyClusterRelation"
        | "EventReport"
        | "ObjectReference"
        | "ShadowAttribute"
        | "Sighting"
        | "RelatedEvent"
        | "Note"
        | "Opinion"
        | "Relationship"
        | "CryptographicKey" => Some(UnitKind::Other),
        _ => None,
    }
}

fn place_name(kind: UnitKind) -> &'static str {
    match kind {
        UnitKind::Container => "event",
        UnitKind::Attribute => "attribute",
        UnitKind::Object => "object",
        UnitKind::Tag => "tag",
        _ => "element",
    }
}

/// The format's own word for the type; never a value, and never longer than a type can be.
fn type_name(member: &Value<'_>, key: &str, kind: UnitKind) -> String {
    let field = match kind {
        UnitKind::Attribute => "type",
        UnitKind::Object => "name",
        UnitKind::Tag => return "tag".to_owned(),
        _ => return key.to_owned(),
    };
    short_name(&member.get(field).and_then(Value::text).unwrap_or_default(), "unknown")
}

fn short_name(text: &str, otherwise: &str) -> String {
    let is_name = !text.is_empty() && text.len() <= TYPE_BYTES_MAX && text.chars().all(|c| c.is_ascii_graphic());
    if is_name { text.to_owned() } else { otherwise.to_owned() }
}

/// Longest type name that MISP's own table has room for.
const TYPE_BYTES_MAX: usize = 100;

pub(super) fn is_true(value: Option<&Value<'_>>) -> bool {
    value.is_some_and(|value| matches!(value.raw, "true" | "1" | "\"1\"" | "\"true\""))
}
