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

use super::{AddressRange, Assets, domain};
use crate::fields::{text, texts};
use crate::intelmq::{self, INTELMQ_MEDIA_TYPE};
use crate::labelling::Label;
use crate::observable::{Observable, in_text, of_unit_in};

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

impl VictimUnits {
    /// Collects the victim units. Only fields accepted by `is_shown` are read, so that hidden data cannot affect the result.
    pub fn of(schema: &dyn Schema, view: &VerifiedView, is_shown: impl Fn(usize, &Unit, &Attribute) -> bool) -> Self {
        let is_protected = |unit: &Unit| unit.marking.identifier_role > Some(IdentifierRole::Attacker);
        let container = view.units().of_kind(UnitKind::Container).next();
        let is_all_protected = container.as_deref().is_some_and(is_protected);
        let is_batch = view.share().media_type == INTELMQ_MEDIA_TYPE;
        // Events in a victim notification are not marked with the victim role, which would block delivery to the victims' country.
        let is_notification = is_batch && container.as_deref().is_some_and(intelmq::is_notification);
        let mut numbers = HashMap::<ElementUuid, usize>::new();
        let mut found = Vec::new();
        for (number, unit) in view.units().iter().enumerate() {
            let unit: &Unit = &unit;
            if !(is_all_protected || is_protected(unit) || (is_notification && intelmq::is_of_event(unit))) {
                continue;
            }
            let mut shown = Cow::Borrowed(unit);
            if !unit.attributes.iter().all(|field| is_shown(number, unit, field)) {
                shown.to_mut().attributes.retain(|field| is_shown(number, unit, field));
            }
            let Some(first) = shown.attributes.first() else { continue };
            let uuids =
                first.path.iter().filter_map(|step| if let PathStep::Uuid(id) = step { Some(*id) } else { None });
            let mut around: Vec<ElementUuid> =
                is_all_protected.then_some(None).into_iter().chain(uuids.map(Some)).collect();
            // A proposal or quotation may concern another victim than its enclosing element does.
            if matches!(schema.unit_role(unit), UnitRole::Proposal | UnitRole::Quotation) {
                around.clear();
            }
            let identifiers = identifiers(schema, &shown, is_batch);
            let mut elements = Vec::new();
            if !identifiers.is_empty() {
                for element in std::mem::take(&mut around) {
                    let next = numbers.len();
                    elements.push(*numbers.entry(element).or_insert(next));
                }
            }
            found.push((VictimUnit { number, identifiers, elements, if_mixed: if_mixed(schema, &shown) }, around));
        }
        let follow = |(mut entry, around): (VictimUnit, Vec<ElementUuid>)| {
            entry.elements.extend(around.iter().rev().find_map(|element| numbers.get(element).copied()));
            entry
        };
        Self { entries: found.into_iter().map(follow).collect(), elements: numbers.len() }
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
        let is_inside = |entry: &VictimUnit| entry.identifiers.iter().any(|value| assets.covers(value));
        let inside: Vec<bool> = self.entries.iter().map(is_inside).collect();
        // For each element: whether it has a victim within the organisation's assets, and whether it has one outside them.
        let mut sides = vec![(false, false); self.elements];
        for (entry, is_inside) in self.entries.iter().zip(&inside).filter(|(entry, _)| !entry.identifiers.is_empty()) {
            for element in &entry.elements {
                if let Some((has_inside, has_outside)) = sides.get_mut(*element) {
                    *has_inside |= *is_inside;
                    *has_outside |= !*is_inside;
                }
            }
        }
        let exposure = |(entry, is_inside): (&VictimUnit, bool)| {
            let followed = entry.elements.first().filter(|_| entry.identifiers.is_empty());
            match (is_inside, followed.and_then(|element| sides.get(*element).copied())) {
                (true, _) | (false, Some((true, false))) => UnitVisibility::Whole,
                (false, Some((true, true))) => entry.if_mixed,
                (false, _) => UnitVisibility::Hidden,
            }
        };
        self.entries.iter().zip(inside).map(exposure).collect()
    }

    /// Returns a predicate that says which fields to keep, given the result of [`Self::select`].
    pub fn filter<'a>(
        &'a self,
        schema: &'a dyn Schema,
        exposures: &'a [UnitVisibility],
    ) -> impl Fn(usize, &Unit, &Attribute) -> bool {
        let hidden = self.entries.iter().zip(exposures).filter(|(_, exposure)| **exposure == UnitVisibility::Hidden);
        let is_host = |value: &&Observable| matches!(value, Observable::Address(_) | Observable::Domain(_));
        let foreign: HashSet<&Observable> = hidden.flat_map(|(entry, _)| &entry.identifiers).filter(is_host).collect();
        move |number: usize, unit: &Unit, field: &Attribute| {
            let Ok(at) = self.entries.binary_search_by_key(&number, |entry| entry.number) else { return true };
            let has = |roles: FieldRoles| schema.roles(unit, field).has(roles);
            match self.entries.get(at).zip(exposures.get(at)) {
                Some((entry, UnitVisibility::Whole)) => {
                    let is_foreign =
                        |value: Observable| foreign.contains(&value) && !entry.identifiers.contains(&value);
                    let is_text = has(FieldRoles::FREE_TEXT | FieldRoles::PROSE | FieldRoles::TITLE);
                    !(is_text && text(field).is_some_and(|text| in_text(&text).any(is_foreign)))
                }
                Some((_, UnitVisibility::Structure)) => has(FieldRoles::STRUCTURE | FieldRoles::VOCABULARY),
                Some((_, UnitVisibility::Hidden)) | None => false,
            }
        }
    }
}

/// The unit's public identifiers. Private addresses and internal names are skipped, because they identify no owner.
fn identifiers(schema: &dyn Schema, unit: &Unit, is_batch: bool) -> Vec<Observable> {
    let mut values = of_unit_in(schema, unit);
    if is_batch {
        values.extend(intelmq::endpoint(unit));
    }
    let has_holder = |value: &Observable| match value {
        Observable::Domain(name) => domain::is_public(name),
        Observable::AutonomousSystem(_) => true,
        other => other.network().is_some_and(|network| AddressRange::from(network).is_public()),
    };
    values.into_iter().filter(has_holder).collect()
}

/// How much of a unit is shown if its element has victims of several organisations: only structure and handling labels.
fn if_mixed(schema: &dyn Schema, unit: &Unit) -> UnitVisibility {
    let is_handling =
        |tag: &str| matches!(Label::of_tag(tag), Label::Tlp(_) | Label::Pap(_) | Label::ChathamHouse | Label::Exercise);
    match unit.kind {
        UnitKind::Container | UnitKind::Object => UnitVisibility::Structure,
        UnitKind::Tag if texts(schema, unit, FieldRoles::LABEL).any(|tag| is_handling(&tag)) => UnitVisibility::Whole,
        _ => UnitVisibility::Hidden,
    }
}
