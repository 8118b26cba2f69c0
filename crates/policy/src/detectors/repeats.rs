//! Detects leaks within an object: values from a restricted part (unit) that also appear in less restricted parts.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use cresset_protocol::object::cti::{Attribute, CtiObject, PathStep, Unit};
use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Pap, Tlp};
use cresset_protocol::object::schema::{FieldRoles, Schema, UnitRole, ValueKind};
use data_encoding::BASE64_MIME;

use super::field::{FileTexts, decode_scalar_text, find_indicator_or_proposal_value};
use super::role_detector::KnownRoles;
use super::text::{self, decode_variants};
use super::values::{Phrase, PhraseIndex, ValueOccurrence, for_each_creator_name, for_each_value};
use crate::decision::Obligation;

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
            text::find_addresses(&reading).for_each(|address| on_candidate(Phrase::from_ipv6(address).key));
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

/// Distribution limits and an identifier role. They are separate because a review resolves only the role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Restriction {
    pub(super) limits: Option<Marking>,
    pub(super) role: IdentifierRole,
}

impl Restriction {
    /// Returns the restriction that any text must inherit if it quotes a value from one part of a document.
    /// `marking` holds that part's handling rules, and `container` those of the whole document. A TLP:RED address
    /// in a TLP:GREEN report yields a restriction; a part that needs no more protection than its document yields
    /// `None`.
    fn from_stricter_marking(marking: &Marking, container: &Marking) -> Option<Self> {
        // Copy the rules that limit distribution.
        let rules = HandlingRules {
            // PAP limits what readers may do. Inherit it only if it is stricter than the document's.
            pap: if marking.pap > container.pap { marking.pap } else { Pap::Clear },
            releasable_to: marking.releasable_to.clone(),
            not_releasable_to: marking.not_releasable_to.clone(),
            releasable_to_hubs: marking.releasable_to_hubs.clone(),
            not_releasable_to_hubs: marking.not_releasable_to_hubs.clone(),
            groups: marking.groups.clone(),
            purposes: marking.purposes.clone(),
            lawful_bases: marking.lawful_bases.clone(),
            exercise: marking.exercise,
            not_before: marking.not_before,
            destroy_by: marking.destroy_by,
            licences: marking.licences.clone(),
            tlp_is_default: marking.tlp_is_default,
            held: marking.held,
            ..HandlingRules::new(marking.tlp)
        };
        // If these rules are not valid on their own, the whole marking is the safe choice.
        let limits = Marking::stated(rules).unwrap_or_else(|_| marking.clone());

        // Drop the limits if the document imposes them anyway. The role (whom the value identifies, such as a
        // victim) is kept apart, because a reviewer can resolve it alone.
        let restriction = Self {
            limits: if container.at_least_as_strict_as(&limits) { None } else { Some(limits) },
            role: marking.identifier_role.unwrap_or_default(),
        };
        if restriction.is_empty() { None } else { Some(restriction) }
    }

    fn own_organisation_only() -> Self {
        let limits =
            build_pap_clear_marking(HandlingRules { groups: Some([].into()), ..HandlingRules::new(Tlp::Clear) });
        Self { limits: Some(limits), ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Combines two restrictions into one that is at least as strict as each.
    pub(super) fn merge(&self, other: &Self) -> Self {
        let limits = match (&self.limits, &other.limits) {
            (Some(one), Some(other)) => Some(merge_markings(one, other)),
            (one, other) => one.clone().or_else(|| other.clone()),
        };
        Self { limits, role: self.role.max(other.role) }
    }

    pub(super) fn apply_to(&self, marking: &Marking) -> Marking {
        let limited = match &self.limits {
            Some(limits) => merge_markings(marking, limits),
            None => marking.clone(),
        };
        if self.role <= limited.identifier_role.unwrap_or_default() {
            return limited;
        }
        limited.merge(&build_pap_clear_marking(HandlingRules {
            identifier_role: Some(self.role),
            ..HandlingRules::new(Tlp::Clear)
        }))
    }

    pub(super) fn tightens(&self, marking: &Marking) -> bool {
        !self.is_empty() && self.apply_to(marking) != *marking
    }

    /// A short description for the publisher.
    pub(super) fn describe(&self) -> String {
        let mut parts = self.limits.as_ref().map_or_default(describe_limits);

        match self.role {
            IdentifierRole::Attacker => {}
            IdentifierRole::Unknown => parts.push("role unknown"),
            IdentifierRole::Bystander => parts.push("bystander"),
            IdentifierRole::Victim => parts.push("victim"),
        }

        if parts.is_empty() { "restricted".to_owned() } else { parts.join(", ") }
    }
}

/// Names the main ways in which a marking limits distribution.
fn describe_limits(limits: &Marking) -> Vec<&'static str> {
    let mut parts = Vec::new();
    if limits.tlp > Tlp::Clear {
        parts.push(limits.tlp.label());
    }
    if limits.pap > Pap::Clear {
        parts.push(limits.pap.label());
    }
    if let Some(groups) = &limits.groups {
        parts.push(if groups.is_empty() { "own organisation only" } else { "sharing group" });
    }
    if limits.not_before.is_some() {
        parts.push("embargo");
    }
    if limits.held.is_some() {
        parts.push("held for review");
    }
    parts
}

/// Merges two markings so that only recipients allowed by both remain.
fn merge_markings(one: &Marking, other: &Marking) -> Marking {
    let merged = one.merge(other);
    // TLP:AMBER without a group must not gain recipients from the other marking's group, so tighten it to AMBER+STRICT.
    let is_unaddressed = |marking: &Marking| marking.tlp == Tlp::Amber && marking.groups.is_none();
    let has_group = merged.groups.as_ref().is_some_and(|groups| !groups.is_empty());
    if has_group && (is_unaddressed(one) || is_unaddressed(other)) {
        return merged.merge(&build_pap_clear_marking(HandlingRules::new(Tlp::AmberStrict)));
    }
    merged
}

/// A marking with PAP:CLEAR, so that merging it does not change the PAP.
fn build_pap_clear_marking(handling: HandlingRules) -> Marking {
    Marking::stated(HandlingRules { pap: Pap::Clear, ..handling })
        .expect("it has no list or text that could be too long")
}
