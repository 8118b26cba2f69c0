//! Detects leaks within an object: values from a restricted part (unit) that also appear in less restricted parts.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use cresset_protocol::object::cti::{Attribute, CtiObject, PathStep, Unit};
use cresset_protocol::object::marking::{IdentifierRole, Marking};
use cresset_protocol::object::schema::{FieldRoles, Schema, UnitRole, ValueKind};
use data_encoding::BASE64_MIME;

use super::field::{identifier, scalar_text};
use super::ipv6;
use super::known::KnownRoles;
use super::phrases::{Phrase, PhraseIndex};
use super::restriction::Restriction;
use super::text::readings;
use super::values::{ValueOccurrence, each_creator_name, each_value};
use crate::obligation::Obligation;

/// Maximum number of restricted values searched for in one object. Each restricted attribute yields about two.
pub(super) const VALUES_MAX: usize = 1 << 20;

/// Minimum match length in fixed-vocabulary fields, so that a restricted value such as `domain` does not match a type name.
const STRUCTURAL_CHARS_MIN: usize = 12;

pub(super) struct TooManyValues;

/// The restriction on a value, and the unit that it comes from.
#[derive(Clone, Debug)]
pub(super) struct RestrictionSource {
    pub(super) restriction: Rc<Restriction>,
    /// The unit's position before any unit is split.
    pub(super) unit: u32,
}

impl RestrictionSource {
    /// Merges `other` into this one. `unit` becomes the last unit that tightened the restriction.
    fn add(&mut self, other: &Self) {
        if self.restriction != other.restriction {
            let both = self.restriction.and(&other.restriction);
            if both == *other.restriction {
                *self = other.clone();
            } else if both != *self.restriction {
                *self = Self { restriction: Rc::new(both), unit: other.unit };
            }
        }
    }
}

/// The restricted values of an object.
#[derive(Default)]
pub(super) struct RestrictedValues {
    endings: PhraseIndex,
    subjects: HashMap<u64, RestrictionSource>,
    mentions: HashMap<u64, RestrictionSource>,
    /// The creator's names, if attribution must be stripped.
    creator: HashMap<u64, RestrictionSource>,
}

impl RestrictedValues {
    /// Collects the values of all units that are more restricted than the object itself.
    pub(super) fn of(schema: &dyn Schema, object: &CtiObject, known: &KnownRoles<'_>) -> Result<Self, TooManyValues> {
        let mut restricted = Self::default();
        if let Some(container) = object.units.first()
            && object.units.markings().any(|marking| marking.strip_attribution)
        {
            let source = RestrictionSource { restriction: Rc::new(Restriction::own_organisation()), unit: 0 };
            each_creator_name(schema, &container, &mut |_, _, phrase| {
                restricted.endings.add(&phrase);
                restricted.creator.insert(phrase.key, source.clone());
            });
        }
        let mut restrictions: BTreeMap<&Marking, Rc<Restriction>> = BTreeMap::new();
        for marking in object.units.markings() {
            let restriction = || Rc::new(Restriction::beyond(marking, &object.marking).unwrap_or_default());
            restrictions.entry(marking).or_insert_with(restriction);
        }
        if restrictions.values().all(|restriction| restriction.is_none()) {
            return Ok(restricted);
        }
        for (number, unit) in (0..).zip(object.units.iter()) {
            if let Some(restriction) = restrictions.get(&unit.marking).filter(|restriction| !restriction.is_none()) {
                let source = RestrictionSource { restriction: restriction.clone(), unit: number };
                restricted.add_unit(schema, &unit, &source, known)?;
            }
        }
        if !restricted.mentions.is_empty() {
            for (number, unit) in (0..).zip(object.units.iter()) {
                if let Some(restriction) = restrictions.get(&unit.marking) {
                    let listing = RestrictionSource { restriction: restriction.clone(), unit: number };
                    restricted.relabel_mentions(schema, &unit, &listing);
                }
            }
        }
        Ok(restricted)
    }

    fn add_unit(
        &mut self,
        schema: &dyn Schema,
        unit: &Unit,
        source: &RestrictionSource,
        known: &KnownRoles<'_>,
    ) -> Result<(), TooManyValues> {
        let mut is_full = false;
        each_value(schema, unit, source.restriction.limits.is_some(), &mut |holding, value, phrase| {
            is_full |= self.subjects.len() + self.mentions.len() >= VALUES_MAX;
            // Another attribute states that the value is an attacker's.
            let is_answered = source.restriction.role == IdentifierRole::Unknown
                && source.restriction.limits.is_none()
                && known.role_of(value) == Some(IdentifierRole::Attacker);
            if !is_full && !is_answered {
                self.endings.add(&phrase);
                let sources = if holding == ValueOccurrence::Subject { &mut self.subjects } else { &mut self.mentions };
                sources.entry(phrase.key).and_modify(|known| known.add(source)).or_insert_with(|| source.clone());
            }
        });
        if is_full { Err(TooManyValues) } else { Ok(()) }
    }

    /// Lets an indicator's own label override that of prose which mentions it: an AMBER report must not restrict a GREEN indicator.
    fn relabel_mentions(&mut self, schema: &dyn Schema, unit: &Unit, listing: &RestrictionSource) {
        let Some(value) = identifier(schema, unit).filter(|value| is_listed(schema, unit, value)).and_then(scalar_text)
        else {
            return;
        };
        let mut listing = listing.clone();
        let mut keys = Vec::new();
        each_candidate(&self.endings, &value, 0, &mut |key| {
            // The indicator's value may contain a restricted value, such as a URL with a restricted host.
            if let Some(subject) = self.subjects.get(&key) {
                listing.add(subject);
            }
            keys.extend(self.mentions.contains_key(&key).then_some(key));
        });
        for key in keys {
            if let Some(mention) = self.mentions.get_mut(&key)
                && mention.restriction.and(&listing.restriction) != *listing.restriction
            {
                *mention = listing.clone();
            }
        }
    }

    /// Finds restricted values in a field that would tighten its unit's marking.
    pub(super) fn repeated_in(
        &self,
        schema: &dyn Schema,
        unit: &Unit,
        field: &[Attribute],
    ) -> Option<RestrictionSource> {
        if self.subjects.is_empty() && self.mentions.is_empty() && self.creator.is_empty() {
            return None;
        }
        let mut found: Option<RestrictionSource> = None;
        for attribute in field {
            // Skip attribution fields, which `tlp:ex:chr` removes anyway.
            let creator = (!self.creator.is_empty() && !Obligation::StripAttribution.drops_in(schema, unit, attribute))
                .then_some(&self.creator);
            self.each_candidate_in(schema, unit, attribute, &mut |key| {
                let sources = [Some(&self.subjects), Some(&self.mentions), creator].into_iter().flatten();
                for source in sources.filter_map(|sources| sources.get(&key)) {
                    match &mut found {
                        Some(found) if found.restriction == source.restriction => {}
                        _ if !source.restriction.tightens(&unit.marking) => {}
                        Some(found) => found.add(source),
                        None => found = Some(source.clone()),
                    }
                }
            });
        }
        found
    }

    fn each_candidate_in(
        &self,
        schema: &dyn Schema,
        unit: &Unit,
        attribute: &Attribute,
        candidate: &mut dyn FnMut(u64),
    ) {
        for step in schema.free_keys(attribute) {
            if let PathStep::Key(key) = step {
                each_candidate(&self.endings, key, STRUCTURAL_CHARS_MIN, candidate);
            }
        }
        let Some(text) = scalar_text(attribute) else { return };
        let roles = schema.roles(unit, attribute);
        let is_identity = roles.has(FieldRoles::REFERENCE) && text.len() == UUID_BYTES;
        if roles.has(FieldRoles::ATTACHMENT)
            && let Ok(bytes) = BASE64_MIME.decode(text.as_bytes())
        {
            // Search the UTF-8 runs of a binary file. No value is shorter than three bytes.
            for text in bytes.utf8_chunks().map(|chunk| chunk.valid()).filter(|text| text.len() >= 3) {
                each_candidate(&self.endings, text, 0, candidate);
            }
        } else if !roles.has(FieldRoles::VOCABULARY) {
            each_candidate(&self.endings, &text, 0, candidate);
        } else if text.len() >= STRUCTURAL_CHARS_MIN && !is_identity {
            each_candidate(&self.endings, &text, STRUCTURAL_CHARS_MIN, candidate);
        }
    }
}

/// Calls `candidate` with the key of each possible phrase in any decoded form of the text.
fn each_candidate(endings: &PhraseIndex, text: &str, chars_min: usize, candidate: &mut dyn FnMut(u64)) {
    for reading in readings(text) {
        endings.scan(reading.chars(), chars_min, candidate);
        if reading.contains(':') {
            ipv6::addresses(&reading).for_each(|address| candidate(Phrase::of_ipv6(address).key));
        }
    }
}

/// Whether the unit is an indicator with this value, as opposed to prose that mentions it.
fn is_listed(schema: &dyn Schema, unit: &Unit, value: &Attribute) -> bool {
    let kind = || schema.value_type(unit).and_then(|value_type| value_type.single());
    let is_prose = value.value.contains(' ') && matches!(kind(), Some(ValueKind::Text | ValueKind::Term));
    schema.unit_role(unit) == UnitRole::Indicator && !is_prose
}

const UUID_BYTES: usize = 36;
