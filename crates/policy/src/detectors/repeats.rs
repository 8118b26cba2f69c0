//! Detects leaks within an object: values from a restricted part (unit) that also appear in less restricted parts.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use cresset_protocol::object::cti::{Attribute, CtiObject, PathStep, Unit};
use cresset_protocol::object::marking::{IdentifierRole, Marking};
use cresset_protocol::object::schema::{FieldRoles, Schema, UnitRole, ValueKind};
use data_encoding::BASE64_MIME;

use super::field::{FileTexts, decode_scalar_text, find_indicator_or_proposal_value};
use super::ipv6;
use super::known_roles::KnownRoles;
use super::phrases::{Phrase, PhraseIndex};
use super::restriction::Restriction;
use super::text::decode_variants;
use super::values::{ValueOccurrence, for_each_creator_name, for_each_value};
use crate::obligation::Obligation;

/// Maximum number of restricted values searched for in one object. Each restricted attribute yields about two.
pub(super) const VALUES_MAX: usize = 1 << 20;

/// Minimum match length in fixed-vocabulary fields, so that a restricted value such as `domain` does not match a type name.
const STRUCTURAL_CHARS_MIN: usize = 12;
/// The minimum length with which every match counts.
const ANY_LENGTH: usize = 0;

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
    fn merge(&mut self, other: &Self) {
        if self.restriction != other.restriction {
            let both = self.restriction.merge(&other.restriction);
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
    phrase_index: PhraseIndex,
    subjects: HashMap<u64, RestrictionSource>,
    mentions: HashMap<u64, RestrictionSource>,
    /// The creator's names, if attribution must be stripped.
    creator: HashMap<u64, RestrictionSource>,
}

impl RestrictedValues {
    /// Builds a search index of the values that must not leak from one part (unit) of a document into another. If a
    /// public report has one confidential address, that address is indexed, so that a comment that quotes it can be
    /// restricted too. `known` says whose values they are, where the document states it. Fails if there are too
    /// many values.
    pub(super) fn from_object(
        schema: &dyn Schema,
        object: &CtiObject,
        known: &KnownRoles<'_>,
    ) -> Result<Self, TooManyValues> {
        let mut restricted = Self::default();

        // If the author wants to stay anonymous, their name is such a value too.
        restricted.restrict_creator_names_if_anonymous(schema, object);

        // For each set of handling rules (marking) in use, find what it restricts beyond the document's own. If
        // none adds anything, no further value needs protection.
        let restrictions = compute_restrictions(object);
        if restrictions.values().all(|restriction| restriction.is_empty()) {
            return Ok(restricted);
        }

        // First pass: index the values of each restricted unit, with the restriction and where it came from.
        for (position, unit) in (0..).zip(object.units.iter()) {
            if let Some(restriction) = restrictions.get(&unit.marking)
                && !restriction.is_empty()
            {
                let source = RestrictionSource { restriction: restriction.clone(), unit: position };
                restricted.index_unit_values(schema, &unit, &source, known)?;
            }
        }

        // Second pass: a confidential comment may mention an address that is also listed as a public indicator.
        // The indicator's own label then decides.
        if !restricted.mentions.is_empty() {
            restricted.relabel_all_mentions(schema, object, &restrictions);
        }

        Ok(restricted)
    }

    /// Relabels the mentions of each unit's value with that unit's own restriction.
    fn relabel_all_mentions(
        &mut self,
        schema: &dyn Schema,
        object: &CtiObject,
        restrictions: &BTreeMap<&Marking, Rc<Restriction>>,
    ) {
        for (position, unit) in (0..).zip(object.units.iter()) {
            if let Some(restriction) = restrictions.get(&unit.marking) {
                let listing = RestrictionSource { restriction: restriction.clone(), unit: position };
                self.relabel_mentions(schema, &unit, &listing);
            }
        }
    }

    /// Restricts the creator's names to the own organisation, if any unit must be released without attribution.
    fn restrict_creator_names_if_anonymous(&mut self, schema: &dyn Schema, object: &CtiObject) {
        let Some(container) = object.units.first() else { return };
        if !object.units.markings().any(|marking| marking.strip_attribution) {
            return;
        }

        let source = RestrictionSource { restriction: Rc::new(Restriction::own_organisation_only()), unit: 0 };
        for_each_creator_name(schema, &container, &mut |_, _, phrase| {
            self.phrase_index.record_phrase_length(&phrase);
            self.creator.insert(phrase.key, source.clone());
        });
    }

    /// Adds the values of `unit`, a restricted part of a document, to the search index, so that copies in other
    /// parts can be found. `source` is the restriction that such a copy inherits. `known` has the roles that the
    /// document states for its values: whether they are an attacker's or a victim's, say. Fails if the index is
    /// full.
    fn index_unit_values(
        &mut self,
        schema: &dyn Schema,
        unit: &Unit,
        source: &RestrictionSource,
        known: &KnownRoles<'_>,
    ) -> Result<(), TooManyValues> {
        // A unit is restricted by a label such as TLP:RED, or by whom it identifies. The weakest case is that it
        // has no such label, and we merely do not know whom it identifies.
        let is_labelled = source.restriction.limits.is_some();
        let is_held_only_for_role = !is_labelled && source.restriction.role == IdentifierRole::Unknown;

        // The callback cannot end the iteration, so it sets a flag and ignores the remaining values.
        let mut is_full = false;
        for_each_value(schema, unit, is_labelled, &mut |occurrence, value, phrase| {
            is_full |= self.subjects.len() + self.mentions.len() >= VALUES_MAX;
            // A value of unknown role needs no protection if another attribute states that it is an attacker's.
            let is_attackers = is_held_only_for_role && known.find_role(value) == Some(IdentifierRole::Attacker);
            if is_full || is_attackers {
                return;
            }

            // Tell the text scanner what to look for, and file the restriction under the value's hash.
            self.phrase_index.record_phrase_length(&phrase);
            self.record_source(occurrence, phrase.key, source);
        });

        if is_full { Err(TooManyValues) } else { Ok(()) }
    }

    /// Records that `source` restricts the value with the hash `key`, in addition to any earlier source.
    fn record_source(&mut self, occurrence: ValueOccurrence, key: u64, source: &RestrictionSource) {
        let sources = match occurrence {
            ValueOccurrence::Subject => &mut self.subjects,
            ValueOccurrence::Mention => &mut self.mentions,
        };
        sources.entry(key).and_modify(|existing| existing.merge(source)).or_insert_with(|| source.clone());
    }

    /// Lets an indicator's own label override that of prose which mentions it: an AMBER report must not restrict a GREEN indicator.
    fn relabel_mentions(&mut self, schema: &dyn Schema, unit: &Unit, indicator: &RestrictionSource) {
        let Some(attribute) = find_indicator_or_proposal_value(schema, unit) else { return };
        if !is_indicator_value(schema, unit, attribute) {
            return;
        }
        let Some(value) = decode_scalar_text(attribute) else { return };

        let mut indicator = indicator.clone();
        let mut mentioned_keys = Vec::new();
        scan_text(&self.phrase_index, &value, ANY_LENGTH, &mut |key| {
            // The indicator's value may contain a restricted value, such as a URL with a restricted host.
            if let Some(subject) = self.subjects.get(&key) {
                indicator.merge(subject);
            }
            if self.mentions.contains_key(&key) {
                mentioned_keys.push(key);
            }
        });
        self.replace_stricter_mentions(mentioned_keys, &indicator);
    }

    /// Gives the indicator's restriction to those mentions that are stricter than it in some respect.
    fn replace_stricter_mentions(&mut self, keys: Vec<u64>, indicator: &RestrictionSource) {
        for key in keys {
            if let Some(mention) = self.mentions.get_mut(&key)
                && mention.restriction.merge(&indicator.restriction) != *indicator.restriction
            {
                *mention = indicator.clone();
            }
        }
    }

    /// Searches one field, such as a comment, for values from the more restricted parts of the same document.
    /// `unit` is the part that the field belongs to. Returns the combined restriction that the field must inherit
    /// so as not to leak them, or `None` if it quotes nothing that is more restricted than `unit` already is.
    pub(super) fn find_inherited_restriction(
        &self,
        schema: &dyn Schema,
        unit: &Unit,
        field: &[Attribute],
        files: &FileTexts,
    ) -> Option<RestrictionSource> {
        if self.subjects.is_empty() && self.mentions.is_empty() && self.creator.is_empty() {
            return None;
        }

        let mut merged: Option<RestrictionSource> = None;
        for attribute in field {
            // An anonymous author's name may stand in the fields meant for it, which are removed before sharing.
            // Anywhere else it would be a leak.
            let must_hide_creator =
                !self.creator.is_empty() && !Obligation::StripAttribution.drops_in(schema, unit, attribute);

            // The scan yields the hash of each possible match. Look it up among the main values of restricted parts
            // (subjects), the values that they only mention, and the author's names.
            let mut inherit = |key: u64| {
                let creator = if must_hide_creator { self.creator.get(&key) } else { None };
                merge_if_stricter(&mut merged, self.subjects.get(&key), &unit.marking);
                merge_if_stricter(&mut merged, self.mentions.get(&key), &unit.marking);
                merge_if_stricter(&mut merged, creator, &unit.marking);
            };
            self.scan_attribute(schema, unit, attribute, &mut inherit);
            if let Some(text) = files.get(&attribute.path) {
                scan_text(&self.phrase_index, text, ANY_LENGTH, &mut inherit);
            }
        }

        merged
    }

    /// Calls `on_candidate` with the hash of each run of words in an attribute that may be a restricted value.
    fn scan_attribute(
        &self,
        schema: &dyn Schema,
        unit: &Unit,
        attribute: &Attribute,
        on_candidate: &mut dyn FnMut(u64),
    ) {
        // A value can also leak through a JSON key that the author chose.
        for step in schema.free_keys(attribute) {
            if let PathStep::Key(key) = step {
                scan_text(&self.phrase_index, key, STRUCTURAL_CHARS_MIN, on_candidate);
            }
        }

        self.scan_value(schema, unit, attribute, on_candidate);
    }

    /// Scans an attribute's value in the way that suits its field: as a file, as free text, or as a fixed term.
    fn scan_value(&self, schema: &dyn Schema, unit: &Unit, attribute: &Attribute, on_candidate: &mut dyn FnMut(u64)) {
        let Some(text) = decode_scalar_text(attribute) else { return };
        let roles = schema.roles(unit, attribute);
        let is_uuid_reference = roles.has(FieldRoles::REFERENCE) && text.len() == UUID_BYTES;

        if roles.has(FieldRoles::ATTACHMENT)
            && let Ok(bytes) = BASE64_MIME.decode(text.as_bytes())
        {
            scan_binary(&self.phrase_index, &bytes, on_candidate);
        } else if !roles.has(FieldRoles::VOCABULARY) {
            scan_text(&self.phrase_index, &text, ANY_LENGTH, on_candidate);
        } else if text.len() >= STRUCTURAL_CHARS_MIN && !is_uuid_reference {
            // In a field with a fixed vocabulary, short matches are coincidence.
            scan_text(&self.phrase_index, &text, STRUCTURAL_CHARS_MIN, on_candidate);
        }
    }
}

/// Computes what each marking restricts beyond the object's own. Many units share one, so it is computed once.
fn compute_restrictions(object: &CtiObject) -> BTreeMap<&Marking, Rc<Restriction>> {
    let mut restrictions = BTreeMap::new();
    for marking in object.units.markings() {
        let restriction = || Rc::new(Restriction::from_stricter_marking(marking, &object.marking).unwrap_or_default());
        restrictions.entry(marking).or_insert_with(restriction);
    }
    restrictions
}

/// Adds `source` to `merged`, unless that or `marking` already covers it.
fn merge_if_stricter(merged: &mut Option<RestrictionSource>, source: Option<&RestrictionSource>, marking: &Marking) {
    let Some(source) = source else { return };
    if !is_new_restriction(source, merged.as_ref(), marking) {
        return;
    }

    match merged {
        Some(merged) => merged.merge(source),
        None => *merged = Some(source.clone()),
    }
}

/// Searches the UTF-8 runs of a binary file. No value is shorter than three bytes.
fn scan_binary(index: &PhraseIndex, bytes: &[u8], on_candidate: &mut dyn FnMut(u64)) {
    for text in bytes.utf8_chunks().map(|chunk| chunk.valid()).filter(|text| text.len() >= 3) {
        scan_text(index, text, ANY_LENGTH, on_candidate);
    }
}

/// Whether `source` differs from what was `merged` so far, and would tighten `marking`.
fn is_new_restriction(source: &RestrictionSource, merged: Option<&RestrictionSource>, marking: &Marking) -> bool {
    merged.is_none_or(|merged| merged.restriction != source.restriction) && source.restriction.tightens(marking)
}

/// Calls `on_candidate` with the key of each possible phrase in any decoded form of the text.
fn scan_text(index: &PhraseIndex, text: &str, chars_min: usize, on_candidate: &mut dyn FnMut(u64)) {
    for reading in decode_variants(text) {
        index.for_each_candidate_phrase(reading.chars(), chars_min, on_candidate);
        if reading.contains(':') {
            ipv6::find_addresses(&reading).for_each(|address| on_candidate(Phrase::from_ipv6(address).key));
        }
    }
}

/// Whether the unit is an indicator with this value, as opposed to prose that mentions it.
fn is_indicator_value(schema: &dyn Schema, unit: &Unit, value: &Attribute) -> bool {
    let kind = || schema.value_type(unit).and_then(|value_type| value_type.single());
    let is_prose = value.value.contains(' ') && matches!(kind(), Some(ValueKind::Text | ValueKind::Term));
    schema.unit_role(unit) == UnitRole::Indicator && !is_prose
}

const UUID_BYTES: usize = 36;
