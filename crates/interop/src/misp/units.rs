//! Walks a MISP event and cuts it into units.
//!
//! A unit starts at a known key directly inside another unit's element. The members of an array are therefore either all separate
//! units, in order, or all part of one unit.
//!
//! A field stays in its element's unit only if [`MispModel::field`] knows it. Any other gets a unit limited to the owning organisation.

use std::collections::BTreeSet;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::limits::{OBJECT_PATHS_BYTES_MAX, UNIT_ATTRIBUTES_MAX};
use cresset_protocol::object::cti::{Attribute, Path, PathStep, Unit, UnitKind, path_bytes};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::units::Units;

use crate::format::{ParseError, Warning};
use crate::json::{Kind, Value};
use crate::labelling::{StatedHandling, printable};
use crate::misp::element_labels::{ListContext, labels_of, unit_kind};
use crate::misp::foreign::{EventIdentity, ForeignReason};
use crate::misp::labels::{self, is_nothing, sharing_group};
use crate::misp::not_misp;
use crate::misp::references::ReferencedLabels;
use crate::misp::schema::{CREATOR_EMAIL, MispFieldKind, MispModel};
use crate::misp::steps::MispStepAllocator;
use crate::misp::victims::AttackTargets;

#[derive(Default)]
pub(super) struct EventSplitter {
    path: Path,
    /// The container, followed by the units of the current top-level element, which may still receive fields.
    open: Vec<Unit>,
    done: Units,
    warnings: Vec<Warning>,
    referenced: ReferencedLabels,
    attacked: AttackTargets,
    identity: EventIdentity,
    /// Unknown fields that were reported, by place and key.
    unknown: BTreeSet<(&'static str, String)>,
    /// Reasons for foreign elements that were reported.
    foreign: BTreeSet<ForeignReason>,
    /// The number of list members that are not valid elements.
    misfits: usize,
    /// Total size of all paths in bytes. `paths_done` excludes the current top-level element.
    paths: u64,
    paths_done: u64,
}

/// Maximum number of invalid list members. A few are held for review, but a small document could contain millions.
const MISFITS_MAX: usize = 1_000;
/// Maximum number of units in a top-level element, such as an object with its attributes, which is held in memory as a whole.
pub(super) const ELEMENT_UNITS_MAX: usize = 1 << 15;
/// Maximum total size of the paths in a top-level element.
const ELEMENT_PATHS_BYTES_MAX: u64 = 128 << 20;

const UNKNOWN_FIELDS_NAMED_MAX: usize = 20;

const CONTAINER: usize = 0;

/// The element being processed, with the unit that receives its fields and its effective labels.
#[derive(Clone, Copy)]
struct CurrentElement<'e> {
    value: &'e Value<'e>,
    model: MispModel,
    /// Whether this record is embedded in another element, as an organisation or a reference's target is.
    is_part: bool,
    unit: usize,
    labels: &'e StatedHandling,
    marking: &'e Marking,
}

impl EventSplitter {
    pub(super) fn finish(self) -> (Units, Vec<Warning>) {
        let mut open = self.open.into_iter();
        let mut done = self.done;
        let container = open.next();
        done.extend(open);
        (if let Some(container) = container { done.behind(container) } else { done }, self.warnings)
    }

    /// Walks a whole document, wrapped or not; returns the container's marking.
    pub(super) fn document(
        &mut self,
        document: &Value<'_>,
        event: &Value<'_>,
        uuid: ObjectUuid,
        identity: EventIdentity,
    ) -> Result<Marking, ParseError> {
        let is_wrapped = !std::ptr::eq(document, event);
        let beside =
            if is_wrapped { labels::beside_event(document, &mut self.warnings) } else { StatedHandling::default() };
        let labels = labels::of(event, "event", &beside, &mut self.warnings)?;
        (self.attacked, self.identity) = (AttackTargets::in_event(event), identity);
        let around =
            ListContext { element: event, labels: &labels, attacked: &self.attacked, event: Some(&self.identity) };
        self.referenced = ReferencedLabels::in_event(&around)?;
        let marking = labels.marking()?;
        let unit = self.open(UnitKind::Container, "event".to_owned(), Some(uuid), &marking);
        let model = MispModel::Event;
        let element = CurrentElement { value: event, model, is_part: false, unit, labels: &labels, marking: &marking };
        if !is_wrapped {
            self.fields(&element)?;
            return Ok(marking);
        }
        for (key, value) in document.fields() {
            self.path.push(PathStep::Key(key.into()));
            if std::ptr::eq(value, event) {
                self.fields(&element)?
            } else {
                self.unknown(value, key, "document", &element)?
            }
            self.path.pop();
        }
        Ok(marking)
    }

    /// Assigns each field to the element's unit or to a new unit, depending on its key.
    fn fields(&mut self, element: &CurrentElement<'_>) -> Result<(), ParseError> {
        let members = match &element.value.kind {
            Kind::Object(members) if !members.is_empty() => members,
            _ => return self.keep(element.value, element.unit),
        };
        for (key, member) in members {
            self.path.push(PathStep::Key(key.as_ref().into()));
            self.field(member, key, element)?;
            self.path.pop();
        }
        Ok(())
    }

    fn field(&mut self, member: &Value<'_>, key: &str, outer: &CurrentElement<'_>) -> Result<(), ParseError> {
        let field = outer.model.field(key);
        let list = MispModel::of_list(key);
        let is_group = key == "SharingGroup";
        // MISP fills `authors` with the login of the user, which is as private as the creator's address.
        if key == CREATOR_EMAIL || outer.model == MispModel::AnalystData && key == "authors" && member.raw.contains('@')
        {
            return self.local(member, key, outer);
        }
        if is_nothing(member) && (field.is_some() || list.is_some() || is_group) {
            return self.keep(member, outer.unit);
        }
        match (&member.kind, field, list) {
            (Kind::Scalar, Some(MispFieldKind::Scalar | MispFieldKind::Record(_)), None) => {
                self.keep(member, outer.unit)
            }
            (_, Some(MispFieldKind::Open), _) => self.open_field(member, key, outer),
            (Kind::Array(_) | Kind::Long(_), _, Some(model)) if !outer.is_part || model == MispModel::Tag => {
                self.list(member, key, model, outer)
            }
            (Kind::Object(_), Some(part @ (MispFieldKind::Record(model) | MispFieldKind::Copy(model))), _) => {
                self.part(member, key, model, part == MispFieldKind::Copy(model), outer)
            }
            (Kind::Array(_) | Kind::Long(_), Some(MispFieldKind::Record(model)), None) => {
                self.parts(member, key, model, outer)
            }
            (Kind::Object(_), ..) if is_group => self.group(member, outer),
            (_, Some(MispFieldKind::Local), _) => self.local(member, key, outer),
            // The lists in a copy have the markings of another event.
            (_, _, Some(_)) if outer.is_part => self.local(member, key, outer),
            (_, _, Some(model)) if model != MispModel::Tag && has_lists(outer.model) => {
                self.misshapen(member, key, outer)
            }
            _ => self.unknown(member, key, outer.model.name(), outer),
        }
    }

    /// Holds a malformed element list for review, because any labels in it cannot be located.
    fn misshapen(&mut self, member: &Value<'_>, key: &str, outer: &CurrentElement<'_>) -> Result<(), ParseError> {
        self.warnings.push(Warning::NoElement { place: key.to_lowercase() });
        let marking = outer.labels.and(&StatedHandling::held()).marking()?;
        let unit = self.open(UnitKind::Other, key.to_owned(), None, &marking);
        self.keep(member, unit)
    }

    /// Handles a free-form field, which gets its own unit only if it contains labels.
    fn open_field(&mut self, member: &Value<'_>, key: &str, outer: &CurrentElement<'_>) -> Result<(), ParseError> {
        let unit = match labels::inside(member, "field", outer.labels, &mut self.warnings)? {
            Some(labels) => self.open(UnitKind::Other, short_name(key, "field"), None, &labels.marking()?),
            None => outer.unit,
        };
        self.keep(member, unit)
    }

    /// Handles an embedded record, which gets its own unit only if it is more restricted.
    fn part(
        &mut self,
        member: &Value<'_>,
        key: &str,
        model: MispModel,
        is_copy: bool,
        outer: &CurrentElement<'_>,
    ) -> Result<(), ParseError> {
        let part = CurrentElement { value: member, model, is_part: true, ..*outer };
        // Discard warnings, because the original element has already reported them.
        let own = is_copy.then(|| labels::of(member, "copy", outer.labels, &mut Vec::new())).transpose()?;
        let inside = labels::inside(member, "field", own.as_ref().unwrap_or(outer.labels), &mut self.warnings)?;
        let Some(labels) = inside.or(own) else { return self.fields(&part) };
        let marking = labels.marking()?;
        if marking == *outer.marking && outer.unit != CONTAINER {
            return self.fields(&part);
        }
        let unit = self.open(UnitKind::Other, short_name(key, "field"), None, &marking);
        self.fields(&CurrentElement { unit, labels: &labels, marking: &marking, ..part })
    }

    fn parts(
        &mut self,
        list: &Value<'_>,
        key: &str,
        model: MispModel,
        outer: &CurrentElement<'_>,
    ) -> Result<(), ParseError> {
        let mut steps = MispStepAllocator::default();
        for member in list.members() {
            self.path.push(steps.next(&member, outer.marking, None));
            match member.kind {
                Kind::Object(_) => self.part(&member, key, model, false, outer)?,
                _ => self.unknown(&member, key, outer.model.name(), outer)?,
            }
            self.path.pop();
        }
        Ok(())
    }

    fn list(
        &mut self,
        list: &Value<'_>,
        key: &str,
        model: MispModel,
        outer: &CurrentElement<'_>,
    ) -> Result<(), ParseError> {
        let mut steps = MispStepAllocator::default();
        let kind = unit_kind(model);
        let place = if kind == UnitKind::Other { key.to_lowercase() } else { model.name().to_owned() };
        for member in list.members() {
            let member = &*member;
            self.misfits += usize::from(kind != UnitKind::Tag && !member.is_object());
            if self.misfits > MISFITS_MAX {
                return Err(not_misp("its lists contain too many values that are not elements"));
            }
            let event = (outer.unit == CONTAINER).then_some(&self.identity);
            let around = ListContext { element: outer.value, labels: outer.labels, attacked: &self.attacked, event };
            let labels = labels_of(member, model, &place, &around, &mut self.warnings)?;
            if let Some(foreign) = around.foreign(member, model).filter(|foreign| self.foreign.insert(*foreign)) {
                self.warnings.push(match foreign {
                    ForeignReason::OtherEvent => Warning::OfOtherEvent,
                    ForeignReason::Detached => Warning::Detached,
                });
            }
            let labels =
                if kind == UnitKind::Other { self.referenced.with_target_labels(labels, member) } else { labels };
            // Reuse the parent's marking if equal, because later passes compare shared markings by pointer.
            let marking =
                Some(labels.marking()?).filter(|own| own != outer.marking).unwrap_or_else(|| outer.marking.clone());
            let step = steps.next(member, &marking, Some(outer.marking));
            let uuid = labels::uuid_at(member, "uuid");
            let unit = self.open(kind, type_name(member, key, kind), uuid, &marking);
            self.path.push(step);
            let element =
                CurrentElement { value: member, model, is_part: false, unit, labels: &labels, marking: &marking };
            self.fields(&element)?;
            self.path.pop();
            if outer.unit == CONTAINER {
                self.done.extend(self.open.drain(CONTAINER + 1..));
                self.paths_done = self.paths;
            }
        }
        Ok(())
    }

    /// Limits a sharing group's description to its members. If the group has no UUID, the description is not shared.
    fn group(&mut self, member: &Value<'_>, outer: &CurrentElement<'_>) -> Result<(), ParseError> {
        let labels = outer.labels.clone().limited_to(sharing_group(outer.value).into_iter().collect());
        let marking = labels.marking()?;
        let unit = self.open(UnitKind::Other, "sharing-group".to_owned(), None, &marking);
        let model = MispModel::SharingGroup;
        self.fields(&CurrentElement { value: member, model, is_part: true, unit, labels: &labels, marking: &marking })
    }

    /// Puts a field into a unit limited to the owning organisation.
    fn local(&mut self, member: &Value<'_>, key: &str, outer: &CurrentElement<'_>) -> Result<(), ParseError> {
        let marking = outer.labels.clone().own_organisation_only().marking()?;
        let unit = self.open(UnitKind::Other, short_name(key, "field"), None, &marking);
        self.keep(member, unit)
    }

    /// Limits an unknown or malformed field to the owning organisation, where any labels inside it still apply.
    fn unknown(
        &mut self,
        member: &Value<'_>,
        key: &str,
        place: &'static str,
        outer: &CurrentElement<'_>,
    ) -> Result<(), ParseError> {
        let named = self.unknown.len();
        if named <= UNKNOWN_FIELDS_NAMED_MAX && !is_nothing(member) && self.unknown.insert((place, printable(key))) {
            self.warnings.push(if named < UNKNOWN_FIELDS_NAMED_MAX {
                Warning::UnknownField { field: printable(key), place }
            } else {
                Warning::MoreUnknownFields
            });
        }
        let inside = labels::inside(member, "field", outer.labels, &mut self.warnings)?;
        self.local(member, key, &CurrentElement { labels: inside.as_ref().unwrap_or(outer.labels), ..*outer })
    }

    fn open(&mut self, kind: UnitKind, type_name: String, uuid: Option<ObjectUuid>, marking: &Marking) -> usize {
        self.open.push(Unit { kind, type_name, uuid, marking: marking.clone(), attributes: Vec::new() });
        self.open.len() - 1
    }

    fn keep(&mut self, value: &Value<'_>, unit: usize) -> Result<(), ParseError> {
        match &value.kind {
            Kind::Array(_) | Kind::Long(_) if !is_nothing(value) => {
                let mut steps = MispStepAllocator::default();
                let marking = Marking::unlabelled();
                for member in value.members() {
                    self.path.push(steps.next(&member, &marking, None));
                    self.keep(&member, unit)?;
                    self.path.pop();
                }
            }
            Kind::Object(members) if !members.is_empty() => {
                for (key, member) in members {
                    self.path.push(PathStep::Key(key.as_ref().into()));
                    self.keep(member, unit)?;
                    self.path.pop();
                }
            }
            Kind::Array(_) | Kind::Long(_) => self.put(unit, "[]")?,
            Kind::Object(_) => self.put(unit, "{}")?,
            Kind::Scalar => self.put(unit, value.raw)?,
        }
        Ok(())
    }

    fn put(&mut self, unit: usize, token: &str) -> Result<(), ParseError> {
        let Some(attributes) = self.open.get_mut(unit).map(|unit| &mut unit.attributes) else { return Ok(()) };
        attributes.push(Attribute { path: self.path.clone(), value: token.to_owned() });
        // A long key occurs once in the text, but is copied for each value below it.
        self.paths += path_bytes(&self.path);
        let is_overfull = attributes.len() > UNIT_ATTRIBUTES_MAX
            || self.open.len() > ELEMENT_UNITS_MAX
            || self.paths - self.paths_done > ELEMENT_PATHS_BYTES_MAX
            || self.paths > OBJECT_PATHS_BYTES_MAX;
        if is_overfull { Err(ParseError::Overfull) } else { Ok(()) }
    }
}

const fn has_lists(model: MispModel) -> bool {
    matches!(model, MispModel::Event | MispModel::Attribute | MispModel::Object)
}

/// The unit's MISP type name. It is never a value, and its length is bounded.
fn type_name(member: &Value<'_>, key: &str, kind: UnitKind) -> String {
    let field = match kind {
        UnitKind::Attribute => "type",
        UnitKind::Object => "name",
        UnitKind::Tag => return "tag".to_owned(),
        _ => return key.to_owned(),
    };
    short_name(&member.text_at(field).unwrap_or_default(), "unknown")
}

fn short_name(text: &str, otherwise: &str) -> String {
    let is_name = !text.is_empty() && text.len() <= TYPE_BYTES_MAX && text.chars().all(|c| c.is_ascii_graphic());
    if is_name { text.to_owned() } else { otherwise.to_owned() }
}

/// Maximum length of a type name in MISP's database.
const TYPE_BYTES_MAX: usize = 100;
