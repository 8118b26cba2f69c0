//! Selects the victim units that match an organisation's assets.
//!
//! A unit with its own address, domain or autonomous system is matched by those identifiers. Any other unit, such as a victim's
//! name, inherits the result of the innermost enclosing element (MISP object, STIX object, IntelMQ event) that has identifiers. If
//! there is none, the unit is hidden.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};

use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::IdentifierRole;
use cresset_protocol::object::schema::{FieldRoles, Schema, UnitRole};
use cresset_protocol::object::view::VerifiedView;

use super::{AddressRange, Assets};
use crate::formats::intelmq::{self, INTELMQ_MEDIA_TYPE};
use crate::values::fields::{text, texts};
use crate::values::labelling::Label;
use crate::values::observable::{Observable, in_text, of_unit_in};

/// Estimated memory of an identifier, with its text.
const IDENTIFIER_BYTES: usize = 80;

/// The UUID of an element; `None` for the object as a whole.
type ElementUuid = Option<[u8; 16]>;

/// How much of a unit an organisation sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnitVisibility {
    /// Nothing.
    Hidden,
    /// Only non-identifying fields, because the unit also contains other organisations' victims.
    Structure,
    /// Everything except texts that mention a hidden victim.
    Whole,
}

/// The units of a view that are about victims, bystanders or unknown persons. It is the same for all organisations.
#[derive(Debug)]
pub struct VictimUnits {
    /// The victim units, in the order in which the view lists them.
    entries: Vec<VictimUnit>,
    /// How many elements have identifiers.
    elements: usize,
}

#[derive(Debug)]
struct VictimUnit {
    number: usize,
    identifiers: Vec<Observable>,
    /// All enclosing elements if the unit has identifiers; otherwise the element whose result it inherits, if any.
    elements: Vec<usize>,
    /// How much of the unit is shown if its element also lists victims of other organisations.
    if_mixed: UnitVisibility,
}

/// Whose victims an element lists, as seen by one organisation.
#[derive(Clone, Copy, Default)]
struct ElementVictims {
    has_own: bool,
    has_foreign: bool,
}

impl VictimUnits {
    /// Indexes the units (separately shareable parts of a document) that describe victims, so that each
    /// organisation can later be shown only its own. A unit is matched by its identifiers, such as an address or a
    /// domain, or else by those of an element that encloses it. Only fields accepted by `is_shown` are read, so
    /// that hidden data cannot affect the result.
    pub fn of(schema: &dyn Schema, view: &VerifiedView, is_shown: impl Fn(usize, &Unit, &Attribute) -> bool) -> Self {
        let scope = VictimScope::from_view(view);

        // An element is a group of units, such as a MISP object. Only elements with identifiers get a number.
        let mut element_numbers = HashMap::<ElementUuid, usize>::new();
        let mut candidates = Vec::new();
        for (number, unit) in view.units().iter().enumerate() {
            let unit: &Unit = &unit;
            if !scope.is_victim_unit(unit) {
                continue;
            }

            // Skip a unit of which the reader sees nothing.
            let visible = retain_fields(unit, |field| is_shown(number, unit, field));
            let Some(first_field) = visible.attributes.first() else { continue };
            let mut enclosing = scope.list_enclosing_elements(first_field, schema.unit_role(unit));

            // A unit with identifiers counts towards every enclosing element, and inherits from none.
            let identifiers = collect_public_identifiers(schema, &visible, scope.is_batch);
            let mut elements = Vec::new();
            if !identifiers.is_empty() {
                for element in enclosing.drain(..) {
                    let next_number = element_numbers.len();
                    elements.push(*element_numbers.entry(element).or_insert(next_number));
                }
            }

            // One element may list victims of several organisations. Record how much of this unit is shown then.
            let if_mixed = decide_visibility_in_mixed_element(schema, &visible);
            candidates.push((VictimUnit { number, identifiers, elements, if_mixed }, enclosing));
        }

        // Only now is it known which elements have identifiers. A unit inherits from the innermost of those around it.
        let mut entries = Vec::with_capacity(candidates.len());
        for (mut entry, enclosing) in candidates {
            entry.elements.extend(enclosing.iter().rev().find_map(|element| element_numbers.get(element)));
            entries.push(entry);
        }
        Self { entries, elements: element_numbers.len() }
    }

    /// Each unit's index in the view, ascending, with the identifiers that are matched against assets.
    pub fn units(&self) -> impl Iterator<Item = (usize, &[Observable])> {
        self.entries.iter().map(|entry| (entry.number, entry.identifiers.as_slice()))
    }

    /// Approximate memory use.
    pub fn bytes(&self) -> usize {
        let of_entry = |entry: &VictimUnit| entry.identifiers.len() * IDENTIFIER_BYTES + size_of_val(&*entry.elements);
        size_of_val(&*self.entries) + self.entries.iter().map(of_entry).sum::<usize>()
    }

    /// How much an organisation sees of each of the [units](Self::units).
    pub fn select(&self, assets: &Assets) -> Vec<UnitVisibility> {
        let is_covered = |entry: &VictimUnit| entry.identifiers.iter().any(|value| assets.covers(value));
        let own_units: Vec<bool> = self.entries.iter().map(is_covered).collect();
        let element_victims = self.classify_victim_ownership_by_element(&own_units);

        let decide = |(entry, is_own): (&VictimUnit, bool)| {
            // A unit without identifiers, such as a victim's name, follows its element.
            let element = entry.elements.first().filter(|_| entry.identifiers.is_empty());
            match element.and_then(|element| element_victims.get(*element)) {
                _ if is_own => UnitVisibility::Whole,
                Some(ElementVictims { has_own: true, has_foreign: false }) => UnitVisibility::Whole,
                Some(ElementVictims { has_own: true, has_foreign: true }) => entry.if_mixed,
                _ => UnitVisibility::Hidden,
            }
        };
        self.entries.iter().zip(own_units).map(decide).collect()
    }

    /// Finds out whose victims each element lists. Only units with identifiers can tell.
    fn classify_victim_ownership_by_element(&self, own_units: &[bool]) -> Vec<ElementVictims> {
        let mut element_victims = vec![ElementVictims::default(); self.elements];
        let identified = self.entries.iter().zip(own_units).filter(|(entry, _)| !entry.identifiers.is_empty());
        for (entry, &is_own) in identified {
            for &element in &entry.elements {
                let Some(victims) = element_victims.get_mut(element) else { continue };
                victims.has_own |= is_own;
                victims.has_foreign |= !is_own;
            }
        }
        element_victims
    }

    /// Returns a predicate that says which fields to keep, given the result of [`Self::select`].
    pub fn filter<'a>(
        &'a self,
        schema: &'a dyn Schema,
        exposures: &'a [UnitVisibility],
    ) -> impl Fn(usize, &Unit, &Attribute) -> bool {
        let hidden = self.entries.iter().zip(exposures).filter(|(_, exposure)| **exposure == UnitVisibility::Hidden);
        let hidden_hosts: HashSet<&Observable> = hidden
            .flat_map(|(entry, _)| &entry.identifiers)
            .filter(|value| matches!(value, Observable::Address(_) | Observable::Domain(_)))
            .collect();

        move |number: usize, unit: &Unit, field: &Attribute| {
            // A unit that is not about a victim is kept whole.
            let Ok(index) = self.entries.binary_search_by_key(&number, |entry| entry.number) else { return true };
            let Some(entry) = self.entries.get(index) else { return false };

            match exposures.get(index) {
                Some(UnitVisibility::Whole) => {
                    // A text about the organisation's own victim may also name the victim of another.
                    !(is_text_field(schema, unit, field) && entry.mentions_other_victim(field, &hidden_hosts))
                }
                Some(UnitVisibility::Structure) => is_structural_field(schema, unit, field),
                Some(UnitVisibility::Hidden) | None => false,
            }
        }
    }
}

impl VictimUnit {
    /// Whether a field's text names a hidden host that is not one of this unit's own identifiers.
    fn mentions_other_victim(&self, field: &Attribute, hidden_hosts: &HashSet<&Observable>) -> bool {
        let Some(text) = text(field) else { return false };
        in_text(&text).any(|value| hidden_hosts.contains(&value) && !self.identifiers.contains(&value))
    }
}

/// What an object as a whole says about which of its units concern victims.
struct VictimScope {
    is_all_protected: bool,
    is_batch: bool,
    is_notification: bool,
}

impl VictimScope {
    fn from_view(view: &VerifiedView) -> Self {
        let container = view.units().of_kind(UnitKind::Container).next();
        let is_all_protected = container.as_deref().is_some_and(has_protected_identifier_role);
        let is_batch = view.share().media_type == INTELMQ_MEDIA_TYPE;
        let is_notification = is_batch && container.as_deref().is_some_and(intelmq::is_notification);
        Self { is_all_protected, is_batch, is_notification }
    }

    fn is_victim_unit(&self, unit: &Unit) -> bool {
        // Events in a victim notification are not marked with the victim role, which would block delivery to the
        // victims' country.
        self.is_all_protected
            || has_protected_identifier_role(unit)
            || (self.is_notification && intelmq::belongs_to_event(unit))
    }

    /// Lists the elements around a unit, outermost first. `None` stands for the whole object.
    fn list_enclosing_elements(&self, first_field: &Attribute, role: UnitRole) -> Vec<ElementUuid> {
        // A proposal or quotation may concern another victim than its enclosing element does.
        if matches!(role, UnitRole::Proposal | UnitRole::Quotation) {
            return Vec::new();
        }

        let mut enclosing = if self.is_all_protected { vec![None] } else { Vec::new() };
        enclosing.extend(uuids_in_path(first_field).map(Some));
        enclosing
    }
}

/// Whether a field holds text that a person wrote.
fn is_text_field(schema: &dyn Schema, unit: &Unit, field: &Attribute) -> bool {
    schema.roles(unit, field).has(FieldRoles::FREE_TEXT | FieldRoles::PROSE | FieldRoles::TITLE)
}

/// Whether a field holds the document's structure or a term of a fixed vocabulary.
fn is_structural_field(schema: &dyn Schema, unit: &Unit, field: &Attribute) -> bool {
    schema.roles(unit, field).has(FieldRoles::STRUCTURE | FieldRoles::VOCABULARY)
}

fn has_protected_identifier_role(unit: &Unit) -> bool {
    unit.marking.identifier_role > Some(IdentifierRole::Attacker)
}

/// Returns the unit with only the shown fields. It is copied only if it has fields to hide.
fn retain_fields(unit: &Unit, is_shown: impl Fn(&Attribute) -> bool) -> Cow<'_, Unit> {
    let mut visible = Cow::Borrowed(unit);
    if !unit.attributes.iter().all(&is_shown) {
        visible.to_mut().attributes.retain(is_shown);
    }
    visible
}

fn uuids_in_path(field: &Attribute) -> impl Iterator<Item = [u8; 16]> {
    field.path.iter().filter_map(|step| if let PathStep::Uuid(id) = step { Some(*id) } else { None })
}

/// The unit's public identifiers. Private addresses and internal names are skipped, because they identify no owner.
fn collect_public_identifiers(schema: &dyn Schema, unit: &Unit, is_batch: bool) -> Vec<Observable> {
    let mut values = of_unit_in(schema, unit);
    if is_batch {
        values.extend(intelmq::read_endpoint_identifiers(unit));
    }
    let has_holder = |value: &Observable| match value {
        Observable::Domain(name) => super::has_public_tld(name),
        Observable::AutonomousSystem(_) => true,
        other => other.to_network().is_some_and(|network| AddressRange::from(network).is_public()),
    };
    values.into_iter().filter(has_holder).collect()
}

/// How much of a unit is shown if its element has victims of several organisations: only structure and handling labels.
fn decide_visibility_in_mixed_element(schema: &dyn Schema, unit: &Unit) -> UnitVisibility {
    let is_handling = |tag: &str| {
        matches!(Label::from_tag(tag), Label::Tlp(_) | Label::Pap(_) | Label::ChathamHouse | Label::Exercise)
    };
    match unit.kind {
        UnitKind::Container | UnitKind::Object => UnitVisibility::Structure,
        UnitKind::Tag if texts(schema, unit, FieldRoles::LABEL).any(|tag| is_handling(&tag)) => UnitVisibility::Whole,
        _ => UnitVisibility::Hidden,
    }
}
