//! Walks a MISP event and cuts it into units.
//!
//! A unit starts at a known key directly inside another unit's element. The members of an array are therefore either all separate
//! units, in order, or all part of one unit.
//!
//! A field stays in its element's unit only if [`MispModel::field_kind`] knows it. Any other gets a unit limited to the owning organisation.

use std::collections::BTreeSet;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::limits::{OBJECT_PATHS_BYTES_MAX, UNIT_ATTRIBUTES_MAX};
use cresset_protocol::object::cti::{Attribute, Path, PathStep, Unit, UnitKind, path_bytes};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::units::Units;

use super::element_labels::{
    AttackTargets, EventIdentity, ForeignReason, ListContext, ReferencedLabels, read_member_labels, unit_kind,
};
use super::labels::{self, is_empty_value, read_sharing_group, tag_name, uuid_at};
use super::not_misp_error;
use super::schema::{CREATOR_EMAIL, MispFieldKind, MispModel};
use crate::formats::format::{ParseError, Warning};
use crate::values::json::{self, Kind, Value};
use crate::values::labelling::{StatedHandling, escape_for_display};

#[derive(Default)]
pub(super) struct EventSplitter {
    path: Path,
    /// The container, followed by the units of the current top-level element, which may still receive fields.
    open: Vec<Unit>,
    finished_units: Units,
    warnings: Vec<Warning>,
    referenced: ReferencedLabels,
    attack_targets: AttackTargets,
    identity: EventIdentity,
    /// Unknown fields that were reported, by place and key.
    unknown: BTreeSet<(&'static str, String)>,
    /// Reasons for foreign elements that were reported.
    foreign: BTreeSet<ForeignReason>,
    /// The number of list members that are not valid elements.
    invalid_members: usize,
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
        let mut done = self.finished_units;
        let container = open.next();
        done.extend(open);
        (if let Some(container) = container { done.behind(container) } else { done }, self.warnings)
    }

    /// Cuts a MISP event into units: parts, such as attributes and tags, that can be shared or withheld separately.
    /// They are collected in `self`. Returns the event's marking, the handling rules that follow from labels such
    /// as `tlp:amber`. `event` is the value of the document's `Event` wrapper, or `document` itself if there is
    /// none, and `identity` has the ids by which its elements refer to it.
    pub(super) fn split_document(
        &mut self,
        document: &Value<'_>,
        event: &Value<'_>,
        uuid: ObjectUuid,
        identity: EventIdentity,
    ) -> Result<Marking, ParseError> {
        // Labels beside the wrapper apply to the event too.
        let is_wrapped = !std::ptr::eq(document, event);
        let wrapper_labels = if is_wrapped {
            labels::read_labels_outside_event_wrapper(document, &mut self.warnings)
        } else {
            StatedHandling::default()
        };
        let labels = labels::read_element_labels(event, "event", &wrapper_labels, &mut self.warnings)?;

        // An element's marking can depend on other elements, so find attack targets and referenced elements first.
        self.identity = identity;
        self.attack_targets = AttackTargets::from_event(event);
        let context = ListContext {
            element: event,
            labels: &labels,
            attack_targets: &self.attack_targets,
            event: Some(&self.identity),
        };
        self.referenced = ReferencedLabels::from_event(&context)?;

        // The first unit, the container, takes the event's own fields. Adding them descends into all nested elements.
        let marking = labels.to_marking()?;
        let unit = self.open_unit(UnitKind::Container, "event".to_owned(), Some(uuid), &marking);
        let model = MispModel::Event;
        let element = CurrentElement { value: event, model, is_part: false, unit, labels: &labels, marking: &marking };
        if is_wrapped {
            self.add_wrapper_fields(document, &element)?;
        } else {
            self.add_fields(&element)?;
        }
        Ok(marking)
    }

    /// Adds the wrapped event. Anything next to it is not part of MISP's format.
    fn add_wrapper_fields(&mut self, document: &Value<'_>, event: &CurrentElement<'_>) -> Result<(), ParseError> {
        for (key, value) in document.fields() {
            self.path.push(PathStep::Key(key.into()));
            if std::ptr::eq(value, event.value) {
                self.add_fields(event)?
            } else {
                self.add_unknown_field(value, key, "document", event)?
            }
            self.path.pop();
        }
        Ok(())
    }

    /// Assigns each field to the element's unit or to a new unit, depending on its key.
    fn add_fields(&mut self, element: &CurrentElement<'_>) -> Result<(), ParseError> {
        let members = match &element.value.kind {
            Kind::Object(members) if !members.is_empty() => members,
            _ => return self.add_value_to_unit(element.value, element.unit),
        };
        for (key, member) in members {
            self.path.push(PathStep::Key(key.as_ref().into()));
            self.add_field(member, key, element)?;
            self.path.pop();
        }
        Ok(())
    }

    /// Assigns one field of the MISP element `parent` to a unit, a part of the event that is shared or withheld as
    /// a whole. The choice depends on whether the value has the JSON type that MISP's format expects under `key`.
    /// Whatever the format does not describe could contain anything, so it waits for a person's review or stays
    /// within the owning organisation.
    fn add_field(&mut self, value: &Value<'_>, key: &str, parent: &CurrentElement<'_>) -> Result<(), ParseError> {
        let expected = parent.model.field_kind(key);
        let list_model = MispModel::from_list_key(key);
        let is_group = key == "SharingGroup";

        // The author's mail address or login identifies a person, and is not shared.
        if is_creator_email_or_login(parent.model, key, value) {
            return self.add_local_field(value, key, parent);
        }

        // An empty value under a known key reveals nothing.
        if is_empty_value(value) && (expected.is_some() || list_model.is_some() || is_group) {
            return self.add_value_to_unit(value, parent.unit);
        }

        match (&value.kind, expected, list_model) {
            // A simple value joins its element's unit.
            (Kind::Scalar, Some(MispFieldKind::Scalar | MispFieldKind::Record(_)), None) => {
                self.add_value_to_unit(value, parent.unit)
            }
            (_, Some(MispFieldKind::Open), _) => self.add_free_form_field(value, key, parent),

            // A list of elements, such as attributes: each gets a unit. An embedded record may only list tags.
            (Kind::Array(_) | Kind::Long(_), _, Some(model)) if !parent.is_part || model == MispModel::Tag => {
                self.add_element_list(value, key, model, parent)
            }

            // Embedded records, such as the creating organisation or a copy of a referenced attribute.
            (Kind::Object(_), Some(MispFieldKind::Record(model)), _) => {
                self.add_embedded_record(value, key, model, None, parent)
            }
            (Kind::Object(_), Some(MispFieldKind::Copy(model)), _) => {
                // A copy has its own labels. The original element has already reported their warnings.
                let copy_labels = labels::read_element_labels(value, "copy", parent.labels, &mut Vec::new())?;
                self.add_embedded_record(value, key, model, Some(copy_labels), parent)
            }
            (Kind::Array(_) | Kind::Long(_), Some(MispFieldKind::Record(model)), None) => {
                self.add_embedded_record_list(value, key, model, parent)
            }
            (Kind::Object(_), ..) if is_group => self.add_sharing_group(value, parent),

            // What is only for the users of its server. The lists in a copy have the markings of another event.
            (_, Some(MispFieldKind::Local), _) => self.add_local_field(value, key, parent),
            (.., Some(_)) if parent.is_part => self.add_local_field(value, key, parent),

            // A malformed list of elements is held for review, because any labels in it cannot be located.
            (.., Some(model))
                if model != MispModel::Tag
                    && matches!(parent.model, MispModel::Event | MispModel::Attribute | MispModel::Object) =>
            {
                self.warnings.push(Warning::NoElement { place: key.to_lowercase() });
                let marking = parent.labels.merge(&StatedHandling::held_for_review()).to_marking()?;
                let unit = self.open_unit(UnitKind::Other, key.to_owned(), None, &marking);
                self.add_value_to_unit(value, unit)
            }
            _ => self.add_unknown_field(value, key, parent.model.name(), parent),
        }
    }

    /// Handles a free-form field, which gets its own unit only if it contains labels.
    fn add_free_form_field(
        &mut self,
        member: &Value<'_>,
        key: &str,
        outer: &CurrentElement<'_>,
    ) -> Result<(), ParseError> {
        let unit = match labels::read_nested_labels(member, "field", outer.labels, &mut self.warnings)? {
            Some(labels) => {
                self.open_unit(UnitKind::Other, sanitise_type_name(key, "field"), None, &labels.to_marking()?)
            }
            None => outer.unit,
        };
        self.add_value_to_unit(member, unit)
    }

    /// Adds a record that is embedded in the MISP element `outer`, such as its organisation. Normally its fields
    /// join the unit of `outer`, and are shared or withheld with it. If labels such as `tlp:red` make it more
    /// restricted, it gets a unit of its own. `copy_labels` are the record's own labels, if it is a copy of another
    /// element.
    fn add_embedded_record(
        &mut self,
        member: &Value<'_>,
        key: &str,
        model: MispModel,
        copy_labels: Option<StatedHandling>,
        outer: &CurrentElement<'_>,
    ) -> Result<(), ParseError> {
        let part = CurrentElement { value: member, model, is_part: true, ..*outer };

        // Look for tags anywhere inside the record. "field" is what warnings call this place.
        let nested_labels = labels::read_nested_labels(
            member,
            "field",
            copy_labels.as_ref().unwrap_or(outer.labels),
            &mut self.warnings,
        )?;

        // Without any labels, the record is simply part of its element.
        let Some(labels) = nested_labels.or(copy_labels) else { return self.add_fields(&part) };

        // The same holds if the labels change nothing. Only the event's own unit never takes a labelled record.
        let marking = labels.to_marking()?;
        if marking == *outer.marking && outer.unit != CONTAINER {
            return self.add_fields(&part);
        }

        let unit = self.open_unit(UnitKind::Other, sanitise_type_name(key, "field"), None, &marking);
        self.add_fields(&CurrentElement { unit, labels: &labels, marking: &marking, ..part })
    }

    fn add_embedded_record_list(
        &mut self,
        list: &Value<'_>,
        key: &str,
        model: MispModel,
        outer: &CurrentElement<'_>,
    ) -> Result<(), ParseError> {
        let mut steps = MispStepAllocator::default();
        for member in list.members() {
            self.path.push(steps.allocate_step(&member, outer.marking, None));
            match member.kind {
                Kind::Object(_) => self.add_embedded_record(&member, key, model, None, outer)?,
                _ => self.add_unknown_field(&member, key, outer.model.name(), outer)?,
            }
            self.path.pop();
        }
        Ok(())
    }

    /// Turns each member of a list in a MISP event, such as `Attribute`, into a unit that can be shared or withheld
    /// separately, and descends into it. Each unit gets a marking: the handling rules from its own labels and those
    /// of `parent`. `model` is the kind of the members.
    fn add_element_list(
        &mut self,
        list: &Value<'_>,
        key: &str,
        model: MispModel,
        parent: &CurrentElement<'_>,
    ) -> Result<(), ParseError> {
        let mut steps = MispStepAllocator::default();
        let kind = unit_kind(model);

        // What warnings call a member of this list.
        let place = if kind == UnitKind::Other { key.to_lowercase() } else { model.name().to_owned() };

        for member in list.members() {
            let member = &*member;
            self.invalid_members += usize::from(kind != UnitKind::Tag && !member.is_object());
            if self.invalid_members > MISFITS_MAX {
                return Err(not_misp_error("its lists contain too many values that are not elements"));
            }
            let labels = self.resolve_member_labels(member, model, &place, parent)?;
            let marking = reuse_parent_marking_if_equal(labels.to_marking()?, parent.marking);

            // Open the member's unit, and add its fields below its own path. The path names it by its UUID if possible.
            let step = steps.allocate_step(member, &marking, Some(parent.marking));
            let uuid = uuid_at(member, "uuid");
            let unit = self.open_unit(kind, derive_unit_type_name(member, key, kind), uuid, &marking);
            self.path.push(step);
            let element =
                CurrentElement { value: member, model, is_part: false, unit, labels: &labels, marking: &marking };
            self.add_fields(&element)?;
            self.path.pop();

            if parent.unit == CONTAINER {
                // Path bytes are limited for each top-level element.
                self.finished_units.extend(self.open.drain(CONTAINER + 1..));
                self.paths_done = self.paths;
            }
        }
        Ok(())
    }

    /// Works out the sharing restrictions of one member of a list in a MISP event, such as an attribute or note.
    /// They combine its own labels, such as `tlp:amber`, with those of its `parent` and of the elements that it
    /// refers to. `model` is the kind of member, and `place` names it in warnings.
    fn resolve_member_labels(
        &mut self,
        member: &Value<'_>,
        model: MispModel,
        place: &str,
        parent: &CurrentElement<'_>,
    ) -> Result<StatedHandling, ParseError> {
        // Only direct children of the event (the container) are compared with the event's ids.
        let event = if parent.unit == CONTAINER { Some(&self.identity) } else { None };
        let context =
            ListContext { element: parent.value, labels: parent.labels, attack_targets: &self.attack_targets, event };
        let labels = read_member_labels(member, model, place, &context, &mut self.warnings)?;

        // An export can contain members that belong elsewhere, such as to another event. Warn once for each reason.
        if let Some(reason) = context.find_foreign_reason(member, model)
            && self.foreign.insert(reason)
        {
            self.warnings.push(match reason {
                ForeignReason::OtherEvent => Warning::OfOtherEvent,
                ForeignReason::Detached => Warning::Detached,
            });
        }

        // References, notes and proposals can repeat the value of their target, so its labels apply too.
        if unit_kind(model) == UnitKind::Other {
            return Ok(self.referenced.merge_target_labels(labels, member));
        }
        Ok(labels)
    }

    /// Limits a sharing group's description to its members. If the group has no UUID, the description is not shared.
    fn add_sharing_group(&mut self, member: &Value<'_>, outer: &CurrentElement<'_>) -> Result<(), ParseError> {
        let labels = outer.labels.clone().limit_to_groups(read_sharing_group(outer.value).into_iter().collect());
        let marking = labels.to_marking()?;
        let unit = self.open_unit(UnitKind::Other, "sharing-group".to_owned(), None, &marking);
        let model = MispModel::SharingGroup;
        self.add_fields(&CurrentElement {
            value: member,
            model,
            is_part: true,
            unit,
            labels: &labels,
            marking: &marking,
        })
    }

    /// Puts a field into a unit limited to the owning organisation.
    fn add_local_field(&mut self, member: &Value<'_>, key: &str, outer: &CurrentElement<'_>) -> Result<(), ParseError> {
        let marking = outer.labels.clone().limit_to_own_organisation().to_marking()?;
        let unit = self.open_unit(UnitKind::Other, sanitise_type_name(key, "field"), None, &marking);
        self.add_value_to_unit(member, unit)
    }

    /// Limits an unknown or malformed field to the owning organisation, where any labels inside it still apply.
    fn add_unknown_field(
        &mut self,
        member: &Value<'_>,
        key: &str,
        place: &'static str,
        outer: &CurrentElement<'_>,
    ) -> Result<(), ParseError> {
        if !is_empty_value(member) {
            self.warn_about_unknown_field(key, place);
        }

        let inside = labels::read_nested_labels(member, "field", outer.labels, &mut self.warnings)?;
        self.add_local_field(member, key, &CurrentElement { labels: inside.as_ref().unwrap_or(outer.labels), ..*outer })
    }

    /// Warns once for each key and place. Beyond a limit, one last warning stands for all others.
    fn warn_about_unknown_field(&mut self, key: &str, place: &'static str) {
        let named = self.unknown.len();
        if named > UNKNOWN_FIELDS_NAMED_MAX || !self.unknown.insert((place, escape_for_display(key))) {
            return;
        }

        self.warnings.push(if named < UNKNOWN_FIELDS_NAMED_MAX {
            Warning::UnknownField { field: escape_for_display(key), place }
        } else {
            Warning::MoreUnknownFields
        });
    }

    fn open_unit(&mut self, kind: UnitKind, type_name: String, uuid: Option<ObjectUuid>, marking: &Marking) -> usize {
        self.open.push(Unit { kind, type_name, uuid, marking: marking.clone(), attributes: Vec::new() });
        self.open.len() - 1
    }

    /// Adds a JSON value to the open unit with index `unit`, as one attribute for each leaf.
    fn add_value_to_unit(&mut self, value: &Value<'_>, unit: usize) -> Result<(), ParseError> {
        match &value.kind {
            Kind::Array(_) | Kind::Long(_) if !is_empty_value(value) => {
                let mut steps = MispStepAllocator::default();
                // All members go into the same unit, so one marking serves to number them all.
                let marking = Marking::unlabelled();
                for member in value.members() {
                    self.add_child_to_unit(steps.allocate_step(&member, &marking, None), &member, unit)?;
                }
            }
            Kind::Object(members) if !members.is_empty() => {
                for (key, member) in members {
                    self.add_child_to_unit(PathStep::Key(key.as_ref().into()), member, unit)?;
                }
            }

            // Empty arrays and objects are leaves too, so that rebuilding restores them.
            Kind::Array(_) | Kind::Long(_) => self.add_leaf(unit, "[]")?,
            Kind::Object(_) => self.add_leaf(unit, "{}")?,
            Kind::Scalar => self.add_leaf(unit, value.raw)?,
        }
        Ok(())
    }

    /// Adds a value that lies one `step` below the current path.
    fn add_child_to_unit(&mut self, step: PathStep, child: &Value<'_>, unit: usize) -> Result<(), ParseError> {
        self.path.push(step);
        self.add_value_to_unit(child, unit)?;
        self.path.pop();
        Ok(())
    }

    fn add_leaf(&mut self, unit: usize, token: &str) -> Result<(), ParseError> {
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

/// Whether a field is the creator's address, or the equally private login that MISP fills in as `authors`.
fn is_creator_email_or_login(model: MispModel, key: &str, value: &Value<'_>) -> bool {
    key == CREATOR_EMAIL || (model == MispModel::AnalystData && key == "authors" && value.raw.contains('@'))
}

/// Shares the parent's allocation if it can, because later passes compare shared markings by pointer.
fn reuse_parent_marking_if_equal(marking: Marking, parent: &Marking) -> Marking {
    if marking == *parent { parent.clone() } else { marking }
}

/// The unit's MISP type name. It is never a value, and its length is bounded.
fn derive_unit_type_name(member: &Value<'_>, key: &str, kind: UnitKind) -> String {
    let field = match kind {
        UnitKind::Attribute => "type",
        UnitKind::Object => "name",
        UnitKind::Tag => return "tag".to_owned(),
        _ => return key.to_owned(),
    };
    sanitise_type_name(&member.text_at(field).unwrap_or_default(), "unknown")
}

fn sanitise_type_name(text: &str, otherwise: &str) -> String {
    let is_name = !text.is_empty() && text.len() <= TYPE_BYTES_MAX && text.chars().all(|c| c.is_ascii_graphic());
    if is_name { text.to_owned() } else { otherwise.to_owned() }
}

/// Maximum length of a type name in MISP's database.
const TYPE_BYTES_MAX: usize = 100;

/// Assigns path steps to the members of an array, so that withheld members leave no visible gaps.
#[derive(Default)]
struct MispStepAllocator(json::PathStepAllocator);

impl MispStepAllocator {
    /// Uses the member's UUID or tag name if it is unique, otherwise the next ordinal for its marking.
    fn allocate_step(&mut self, member: &Value<'_>, marking: &Marking, outer: Option<&Marking>) -> PathStep {
        let uuid = uuid_at(member, "uuid");
        let is_tag = matches!(member.kind, Kind::Object(_)) && uuid.is_none() && member.get("value").is_none();
        let named = match uuid {
            Some(uuid) => Some(PathStep::Uuid(uuid.0)),
            None if is_tag => tag_name(member).map(|name| PathStep::Tag(name.into())),
            None => None,
        };
        self.0.allocate(named, marking, outer)
    }
}
