//! Finds the restriction hints in a unit, and the element to which each applies.

use std::cell::Cell;
use std::collections::HashMap;

use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::schema::{FieldRoles, Schema, UnitRole, ValueKind};
use data_encoding::BASE64;

use super::RestrictionSigns;
use super::attached::AttachmentScanner;
use super::names::{FieldKind, field_kind, find_signs_in_flag, find_signs_in_value};
use super::text::{has_only_restriction_words, in_text};
use super::vocabulary::{ContextWord, belongs_to_word_class, normalise_accents_and_lookalikes};
use crate::formats::format::Format;
use crate::values::fields;
use crate::values::json::is_derived;

/// Maximum number of cached key classifications. Ordinary documents have few distinct keys.
const KEYS_MAX: usize = 4096;
/// The cache is reused for the next object only if it is within these limits.
const REUSED_KEYS_MAX: usize = 256;
const REUSED_KEY_BYTES_MAX: usize = 64;
/// Maximum length of each half of a name/value pair held in sibling fields.
const PAIR_BYTES_MAX: usize = 64;

/// Limits on the texts that are remembered to have no hint.
const REMEMBERED_FIELDS: usize = 24;
const REMEMBERED_BYTES_MAX: usize = 256;

/// The length of the shortest label in Base64.
const FILE_BYTES_MIN: usize = 8;
/// The fields in which MISP, STIX and IntelMQ carry a file in Base64.
const FILE_KEYS: [&str; 3] = ["data", "payload_bin", "raw"];

pub(super) struct RestrictionFinding {
    pub(super) signs: RestrictionSigns,
    /// Whether the field is only a label, and so needs no review.
    pub(super) is_label: bool,
    /// The path of the element to which the restriction hints apply; empty for the whole object.
    pub(super) element: Vec<PathStep>,
    /// The field's index in its unit.
    pub(super) field: usize,
    pub(super) key: String,
}

#[derive(Clone, Copy, Default)]
struct KeyClassification {
    kind: Option<FieldKind>,
    /// Restriction hints in the key itself, as in `x_tlp_red`.
    signs: RestrictionSigns,
    /// Whether the parent key determines the meaning, as in `tlp.label`.
    is_filler: bool,
    /// Whether a boolean value can restrict sharing, as for `shareable`.
    is_flag: bool,
}

impl KeyClassification {
    fn from_key(key: &str) -> Self {
        Self {
            kind: field_kind(key),
            signs: RestrictionSigns { label: None, ..in_text(key) },
            is_filler: belongs_to_word_class(key, ContextWord::Filler),
            is_flag: !find_signs_in_flag(key, "true").and(find_signs_in_flag(key, "false")).is_empty(),
        }
    }

    /// The restriction hints that a value has because it stands under the key `name`.
    fn find_signs(self, name: &str, value: &str) -> RestrictionSigns {
        let mut signs = match self.kind {
            None | Some(FieldKind::Victim) => RestrictionSigns::default(),
            Some(kind) => find_signs_in_value(kind, &normalise_accents_and_lookalikes(value)),
        };
        if self.is_flag {
            signs = signs.and(find_signs_in_flag(name, value));
        }

        // A key such as `x_tlp_red` counts unless its value switches it off.
        if !self.signs.is_empty()
            && !matches!(value, "null" | "0" | "")
            && !belongs_to_word_class(value, ContextWord::No)
        {
            signs = signs.and(self.signs);
        }
        signs
    }
}

/// The restriction hints of one field, before it is decided which element they apply to.
struct FieldSigns<'u> {
    key: &'u str,
    signs: RestrictionSigns,
    is_label: bool,
    is_for_parent: bool,
}

impl<'u> FieldSigns<'u> {
    /// Decides whether the `signs` in a field are a label, and whether they are meant for the enclosing element.
    fn new(
        key: &'u str,
        value: &str,
        roles: FieldRoles,
        signs: RestrictionSigns,
        by_sibling: RestrictionSigns,
        by_content: RestrictionSigns,
    ) -> Self {
        // A comment or note that says only "TLP:RED" is meant to label the element that contains it.
        let is_bare = !by_sibling.is_empty() || has_only_restriction_words(value);
        let is_for_parent = is_bare && roles.has(FieldRoles::VALUE | FieldRoles::BODY);
        let is_label = !is_for_parent && (is_bare || by_content.tlp.is_none());
        Self { key, signs, is_label, is_for_parent }
    }
}

#[derive(Default)]
struct ScannedField<'u> {
    names_victim: bool,
    restriction: Option<FieldSigns<'u>>,
}

thread_local! {
    /// Key classifications cached per thread, since all events of a feed have the same keys.
    static KEYS: Cell<HashMap<String, KeyClassification>> = Cell::default();
}

pub(super) struct RestrictionScanner<'f> {
    format: &'f dyn Format,
    schema: &'f dyn Schema,
    keys: HashMap<String, KeyClassification>,
    /// For each position in a unit, the last short text there that had no hint. Neighbouring units repeat most texts.
    plain_texts: [String; REMEMBERED_FIELDS],
    pub(super) attachments: AttachmentScanner,
}

impl Drop for RestrictionScanner<'_> {
    fn drop(&mut self) {
        if self.keys.len() <= REUSED_KEYS_MAX && self.keys.keys().all(|key| key.len() <= REUSED_KEY_BYTES_MAX) {
            KEYS.set(std::mem::take(&mut self.keys));
        }
    }
}

impl<'f> RestrictionScanner<'f> {
    pub(super) fn new(format: &'f dyn Format) -> Self {
        Self {
            format,
            schema: format.schema(),
            keys: KEYS.take(),
            plain_texts: Default::default(),
            attachments: AttachmentScanner::default(),
        }
    }

    /// Searches one part (unit) of a document for hints that restrict sharing, such as "do not share" in a comment.
    /// Returns a finding for each field with hints, including the path of the element that they restrict. The
    /// second list has the positions of fields whose keys name a victim.
    pub(super) fn scan_unit(&mut self, unit: &Unit) -> (Vec<RestrictionFinding>, Vec<usize>) {
        let mut findings = Vec::new();
        let mut victims = Vec::new();
        let element = find_element_path(unit);
        // Whether this unit's hints cover the whole document. Computed at most once, as it may read all of its text.
        let mut speaks_for_document = None;

        for (index, field) in unit.attributes.iter().enumerate().filter(|(_, field)| !is_derived(field)) {
            let scanned = self.scan_field(unit, element, index, field);
            if scanned.names_victim {
                victims.push(index);
            }
            let Some(FieldSigns { key, signs, is_label, is_for_parent }) = scanned.restriction else { continue };

            // The hints apply to the whole object (an empty path), to the enclosing element, or to the unit's own.
            let is_for_document = signs.is_about_document
                || *speaks_for_document.get_or_insert_with(|| self.format.speaks_for_document(unit));
            let governed = if is_for_document { &[] } else { choose_restricted_element(unit, element, is_for_parent) };
            findings.push(RestrictionFinding {
                signs,
                is_label,
                element: governed.to_vec(),
                field: index,
                key: key.to_owned(),
            });
        }
        (findings, victims)
    }

    /// Searches one field of a document for hints that restrict sharing, and notes whether it names a victim. A
    /// hint can come from the key (`"tlp": "red"`), from a sibling that names the field (`"name": "tlp", "value":
    /// "red"`), or from the content ("do not share"). `element` is the path of the element that the field belongs
    /// to.
    fn scan_field<'u>(
        &mut self,
        unit: &Unit,
        element: &[PathStep],
        index: usize,
        field: &'u Attribute,
    ) -> ScannedField<'u> {
        let (name, key, is_under_victim) = self.classify_path(field.path.get(element.len()..).unwrap_or_default());
        let text = fields::text(field);
        let value = text.as_deref().unwrap_or(field.value.as_str());

        // Most fields have no hint, so return early. A file needs a closer look, since it could hide one.
        let mut by_key = key.find_signs(name, value);
        let by_sibling = find_signs_in_name_value_pair(unit, name, value);
        let by_text = self.find_signs_in_text(index, value);
        let may_be_file = (value.len() >= FILE_BYTES_MIN && FILE_KEYS.contains(&name)) || is_signed_file(unit, name);
        if by_key.and(by_sibling).and(by_text).is_empty() && !is_under_victim && !may_be_file {
            return ScannedField::default();
        }

        // Ask the format what the field is for. Text that only describes a label or a group restricts nothing.
        let roles = self.schema.roles(unit, field);
        if self.describes_marking_group_or_background(unit, roles) {
            return ScannedField::default();
        }

        let has_text = text.is_some() && !value.is_empty();
        let names_victim = is_under_victim && has_text && self.is_private_custom_field(field, roles);

        // Leave top-level label fields to the format's parser: such a field may be only a default for the elements.
        if roles.has(FieldRoles::STRUCTURE) && field.path.len() == 1 {
            by_key = RestrictionSigns::default();
        }
        let by_file = self.find_signs_in_carried_file(unit, field, roles, name, value);
        let by_content = self.keep_new_restrictions(unit, roles, by_file.unwrap_or(by_text.and(by_sibling)));
        let signs = by_key.and(by_content);
        let restriction =
            (!signs.is_empty()).then(|| FieldSigns::new(name, value, roles, signs, by_sibling, by_content));
        ScannedField { names_victim, restriction }
    }

    /// [`in_text`] for the field at `index` of its unit.
    fn find_signs_in_text(&mut self, index: usize, text: &str) -> RestrictionSigns {
        let Some(plain) = self.plain_texts.get_mut(index) else { return in_text(text) };
        if plain == text {
            return RestrictionSigns::default();
        }

        let signs = in_text(text);
        if signs == RestrictionSigns::default() && text.len() <= REMEMBERED_BYTES_MAX {
            text.clone_into(plain);
        }
        signs
    }

    /// A key such as `victim` counts only above a field that the format does not define, and that is not public.
    fn is_private_custom_field(&self, field: &Attribute, roles: FieldRoles) -> bool {
        let is_custom = roles.is_empty() || !self.schema.free_keys(field).is_empty();
        is_custom && !roles.has(FieldRoles::PUBLIC)
    }

    /// Returns the last key of `path`, the combined classification of all its keys, and whether any names a victim.
    fn classify_path<'p>(&mut self, path: &'p [PathStep]) -> (&'p str, KeyClassification, bool) {
        let mut name = "";
        let mut last = KeyClassification::default();
        let mut is_under_victim = false;
        for step in path {
            let PathStep::Key(text) = step else { continue };
            let key = self.classify_key(text);
            is_under_victim |= key.kind == Some(FieldKind::Victim);
            let kind = if key.is_filler { key.kind.or(last.kind) } else { key.kind };
            name = text.as_str();
            last = KeyClassification { kind, signs: key.signs.and(last.signs), ..key };
        }
        (name, last, is_under_victim)
    }

    fn classify_key(&mut self, key: &str) -> KeyClassification {
        if let Some(cached) = self.keys.get(key) {
            return *cached;
        }

        let classification = KeyClassification::from_key(key);
        if self.keys.len() < KEYS_MAX {
            self.keys.insert(key.to_owned(), classification);
        }
        classification
    }

    /// Whether a field describes a marking, a sharing group or public knowledge, and so says nothing about this object.
    fn describes_marking_group_or_background(&self, unit: &Unit, roles: FieldRoles) -> bool {
        let is_of_group = unit.kind == UnitKind::Other && unit.marking.groups.as_ref().is_some_and(|it| !it.is_empty());
        let is_public = roles.has(FieldRoles::PUBLIC) && !roles.has(FieldRoles::ATTRIBUTION);
        unit.kind != UnitKind::Container
            && self.schema.unit_role(unit) == UnitRole::Derived
            && (is_public || is_of_group && unit.uuid.is_none())
    }

    /// The signs in the file that a field carries, which count in place of those in its `value`. `None` if it carries none.
    fn find_signs_in_carried_file(
        &mut self,
        unit: &Unit,
        field: &Attribute,
        roles: FieldRoles,
        key: &str,
        value: &str,
    ) -> Option<RestrictionSigns> {
        let is_encoded = roles.has(FieldRoles::ATTACHMENT);
        if !is_signed_file(unit, key) {
            return is_encoded.then(|| self.attachments.find_signs_in_field(unit, field, value));
        }

        let file = if is_encoded { BASE64.decode(value.as_bytes()).ok()? } else { value.into() };
        let signs = self.attachments.find_signs_in_signed_file(field, &file);
        // The parser of a text file has judged its decoded forms.
        (is_encoded || signs.has_unread_file).then_some(signs)
    }

    /// Keeps those of a field's signs that are stricter than its unit's marking.
    fn keep_new_restrictions(&self, unit: &Unit, roles: FieldRoles, mut signs: RestrictionSigns) -> RestrictionSigns {
        // "Confidential" in an attacker's file name or mail is part of the lure, not a restriction.
        if roles.has(FieldRoles::VALUE) && self.is_subject_or_file_name(unit) {
            signs = RestrictionSigns { suspected: None, victim: false, ..signs };
        }

        // What the unit's marking already says can be dropped, unless it also restricts other units.
        if applies_to_whole_object(signs, roles, unit) {
            signs
        } else {
            remove_restrictions_covered_by_marking(signs, &unit.marking)
        }
    }

    /// Whether a unit's value is a subject line or the name of a file.
    fn is_subject_or_file_name(&self, unit: &Unit) -> bool {
        unit.type_name.ends_with("subject")
            || self.schema.value_type(unit).is_some_and(|value_type| value_type.kind == ValueKind::FileName)
    }
}

/// A tag or a bare label restricts the element that it is attached to. Any other hint restricts its own `element`.
fn choose_restricted_element<'p>(unit: &Unit, element: &'p [PathStep], is_for_parent: bool) -> &'p [PathStep] {
    match element {
        [outer @ .., _] if is_for_parent || unit.kind == UnitKind::Tag => innermost_list_member_path(outer),
        _ => element,
    }
}

/// Whether signs about "this document" mean the whole object.
fn applies_to_whole_object(signs: RestrictionSigns, roles: FieldRoles, unit: &Unit) -> bool {
    // In a report or an attachment with its own label, "this document" is that report. A custom field or a held
    // unit may be marked strictly only as a precaution.
    let is_document = roles.has(FieldRoles::ATTACHMENT) || roles.has(FieldRoles::BODY) && roles.has(FieldRoles::PROSE);
    let is_precaution = roles.is_empty() || unit.marking.held.is_some();
    signs.is_about_document && (is_precaution || signs.tlp.is_some() && !is_document)
}

/// Whether the field `key` is the content of a file that is shared unchanged.
fn is_signed_file(unit: &Unit, key: &str) -> bool {
    unit.type_name == "file" && matches!(key, "text" | "base64")
}

/// Removes the restriction hints that `marking` already covers.
fn remove_restrictions_covered_by_marking(signs: RestrictionSigns, marking: &Marking) -> RestrictionSigns {
    let known = if marking.tlp_is_default { Tlp::Clear } else { marking.tlp };
    let tlp = signs.tlp.filter(|tlp| *tlp > known);
    let suspected = signs.suspected.filter(|tlp| *tlp > known);
    RestrictionSigns {
        label: None,
        tlp,
        suspected,
        pap: signs.pap.filter(|pap| *pap > marking.pap),
        chatham_house: signs.chatham_house && !marking.strip_attribution,
        victim: signs.victim,
        has_unread_file: signs.has_unread_file && suspected.is_some(),
        is_about_document: signs.is_about_document && tlp.or(suspected).is_some(),
    }
}

/// The restriction hints in a value that is named by a sibling field: `{ "name": "TLP", "value": "RED" }`.
fn find_signs_in_name_value_pair(unit: &Unit, key: &str, value: &str) -> RestrictionSigns {
    if !matches!(key, "value" | "text" | "content") || value.len() > PAIR_BYTES_MAX {
        return RestrictionSigns::default();
    }
    let value = normalise_accents_and_lookalikes(value);
    if find_signs_in_value(FieldKind::Handling, &value).is_empty() {
        return RestrictionSigns::default();
    }

    let siblings = unit.attributes.iter().filter(|field| field.value.len() <= PAIR_BYTES_MAX).take(PAIR_BYTES_MAX);
    let kinds = siblings.filter_map(fields::text).filter_map(|name| field_kind(&name));
    kinds
        .filter(|kind| *kind != FieldKind::Victim)
        .fold(RestrictionSigns::default(), |all, kind| all.and(find_signs_in_value(kind, &value)))
}

/// The path of the innermost member of a list that holds all of a unit.
fn find_element_path(unit: &Unit) -> &[PathStep] {
    if unit.kind == UnitKind::Container {
        return &[];
    }
    let Some((first, others)) = unit.attributes.split_first() else { return &[] };

    let shared = |other: &Attribute| first.path.iter().zip(&other.path).take_while(|(one, other)| one == other).count();
    let shared = others.iter().map(shared).min().unwrap_or(first.path.len());
    let element = innermost_list_member_path(first.path.get(..shared).unwrap_or_default());
    match element {
        // A bare value in a list belongs to the list's parent. The caller handles tags.
        [outer @ .., _] if element.len() == first.path.len() && unit.kind != UnitKind::Tag => {
            innermost_list_member_path(outer)
        }
        _ => element,
    }
}

fn innermost_list_member_path(path: &[PathStep]) -> &[PathStep] {
    let end = path.iter().rposition(|step| !matches!(step, PathStep::Key(_))).map_or(0, |member| member + 1);
    path.get(..end).unwrap_or_default()
}
