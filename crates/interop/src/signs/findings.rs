//! Finds the restriction hints in a unit, and the element to which each applies.

use std::cell::Cell;
use std::collections::HashMap;

use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::schema::{FieldRoles, Schema, UnitRole, ValueKind};
use data_encoding::BASE64_MIME;

use super::RestrictionSigns;
use super::names::{FieldKind, field_kind, of_flag, of_value};
use super::text::{in_text, is_only_signs};
use super::vocabulary::{ContextWord, is};
use super::words::fold;
use crate::extract::AttachmentExtractor;
use crate::fields;
use crate::format::Format;
use crate::json::is_derived;

/// Maximum number of cached key classifications. Ordinary documents have few distinct keys.
const KEYS_MAX: usize = 4096;
/// The cache is reused for the next object only if it is within these limits.
const REUSED_KEYS_MAX: usize = 256;
const REUSED_KEY_BYTES_MAX: usize = 64;
/// Maximum length of each half of a name/value pair held in sibling fields.
const PAIR_BYTES_MAX: usize = 64;

/// The length of the shortest label in Base64.
const FILE_BYTES_MIN: usize = 8;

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

thread_local! {
    /// Key classifications cached per thread, since all events of a feed have the same keys.
    static KEYS: Cell<HashMap<String, KeyClassification>> = Cell::default();
}

pub(super) struct RestrictionScanner<'f> {
    format: &'f dyn Format,
    schema: &'f dyn Schema,
    keys: HashMap<String, KeyClassification>,
    attachments: AttachmentExtractor,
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
        Self { format, schema: format.schema(), keys: KEYS.take(), attachments: AttachmentExtractor::default() }
    }

    /// The findings in a unit, and the positions of its fields whose keys name a victim.
    pub(super) fn read(&mut self, unit: &Unit) -> (Vec<RestrictionFinding>, Vec<usize>) {
        let mut findings = Vec::new();
        let mut victims = Vec::new();
        let element = element_of(unit);
        let mut is_whole = None;
        for (at, field) in unit.attributes.iter().enumerate().filter(|(_, field)| !is_derived(field)) {
            let (name, key, is_under_victim) = self.key_of(field.path.get(element.len()..).unwrap_or_default());
            let text = fields::text(field);
            let value = text.as_deref().unwrap_or(field.value.as_str());
            let kind = key.kind.filter(|kind| *kind != FieldKind::Victim);
            let mut by_key = kind.map(|kind| of_value(kind, &fold(value))).unwrap_or_default();
            if key.is_flag {
                by_key = by_key.and(of_flag(name, value));
            }
            if !key.signs.is_empty() && !matches!(value, "null" | "0" | "") && !is(value, ContextWord::No) {
                by_key = by_key.and(key.signs);
            }
            let by_sibling = named_by_sibling(unit, name, value);
            let by_text = in_text(value);
            let may_be_file =
                value.len() >= FILE_BYTES_MIN && value.contains(|c| matches!(c, 'G'..='Z')) && !value.contains(' ');
            if by_key.and(by_sibling).and(by_text).is_empty() && !is_under_victim && !may_be_file {
                continue;
            }
            let roles = self.schema.roles(unit, field);
            if self.is_about_others(unit, roles) {
                continue;
            }
            let is_custom = roles.is_empty() || !self.schema.free_keys(field).is_empty();
            if is_under_victim && is_custom && !roles.has(FieldRoles::PUBLIC) && !value.is_empty() && text.is_some() {
                victims.push(at);
            }
            // Leave top-level label fields to the format's parser: such a field may be only a default for the elements.
            if roles.has(FieldRoles::STRUCTURE) && field.path.len() == 1 {
                by_key = RestrictionSigns::default();
            }
            let by_text = self.of_content(unit, roles, value, by_text.and(by_sibling));
            let signs = by_key.and(by_text);
            if signs.is_empty() {
                continue;
            }
            let is_bare = !by_sibling.is_empty() || is_only_signs(value);
            // A comment or note that says only "TLP:RED" is meant to label the element that contains it.
            let is_for_parent = is_bare && roles.has(FieldRoles::VALUE | FieldRoles::BODY);
            let governed = match element {
                _ if signs.is_about_document => &[][..],
                _ if *is_whole.get_or_insert_with(|| self.format.speaks_for_document(unit)) => &[],
                [outer @ .., _] if is_for_parent || unit.kind == UnitKind::Tag => innermost_member(outer),
                _ => element,
            };
            let is_label = !is_for_parent && (is_bare || by_text.tlp.is_none());
            findings.push(RestrictionFinding {
                signs,
                is_label,
                element: governed.to_vec(),
                field: at,
                key: name.to_owned(),
            });
        }
        (findings, victims)
    }

    /// Returns the last key of `path`, the combined classification of all its keys, and whether any names a victim.
    fn key_of<'p>(&mut self, path: &'p [PathStep]) -> (&'p str, KeyClassification, bool) {
        let mut name = "";
        let mut last = KeyClassification::default();
        let mut is_under_victim = false;
        for step in path {
            let PathStep::Key(text) = step else { continue };
            let key = self.keys.get(text.as_str()).copied().unwrap_or_else(|| {
                let signs = RestrictionSigns { label: None, ..in_text(text) };
                let is_flag = !of_flag(text, "true").and(of_flag(text, "false")).is_empty();
                let is_filler = is(text, ContextWord::Filler);
                let key = KeyClassification { kind: field_kind(text), signs, is_filler, is_flag };
                self.keys.extend((self.keys.len() < KEYS_MAX).then(|| (text.to_string(), key)));
                key
            });
            is_under_victim |= key.kind == Some(FieldKind::Victim);
            let kind = key.kind.or(last.kind.filter(|_| key.is_filler));
            (name, last) = (text.as_str(), KeyClassification { kind, signs: key.signs.and(last.signs), ..key });
        }
        (name, last, is_under_victim)
    }

    /// Whether a field describes a marking, a sharing group or public knowledge, and so says nothing about this object.
    fn is_about_others(&self, unit: &Unit, roles: FieldRoles) -> bool {
        let is_of_group = unit.kind == UnitKind::Other && unit.marking.groups.as_ref().is_some_and(|it| !it.is_empty());
        let is_public = roles.has(FieldRoles::PUBLIC) && !roles.has(FieldRoles::ATTRIBUTION);
        unit.kind != UnitKind::Container
            && self.schema.unit_role(unit) == UnitRole::Derived
            && (is_public || is_of_group && unit.uuid.is_none())
    }

    /// The restrictions in a field's text or attached file that are stricter than its unit's marking.
    fn of_content(
        &mut self,
        unit: &Unit,
        roles: FieldRoles,
        value: &str,
        mut signs: RestrictionSigns,
    ) -> RestrictionSigns {
        if roles.has(FieldRoles::ATTACHMENT)
            && let Ok(file) = BASE64_MIME.decode(value.as_bytes())
        {
            signs = self.attachments.text(&file).map_or(RestrictionSigns::suspecting(Tlp::Red), |text| in_text(&text));
        }
        // "Confidential" in an attacker's file name or mail is part of the lure, not a restriction.
        let is_file = || self.schema.value_type(unit).is_some_and(|it| it.kind == ValueKind::FileName);
        if roles.has(FieldRoles::VALUE) && (unit.type_name.ends_with("subject") || is_file()) {
            signs = RestrictionSigns { suspected: None, victim: false, ..signs };
        }
        // In a report or an attachment with its own label, "this document" is that report. A custom field or a held
        // unit may be marked strictly only as a precaution.
        let is_document =
            roles.has(FieldRoles::ATTACHMENT) || roles.has(FieldRoles::BODY) && roles.has(FieldRoles::PROSE);
        let is_precaution = roles.is_empty() || unit.marking.held.is_some();
        let reaches_further = signs.is_about_document && (is_precaution || signs.tlp.is_some() && !is_document);
        if reaches_further { signs } else { beyond(signs, &unit.marking) }
    }
}

/// Removes the restriction hints that `marking` already covers.
fn beyond(signs: RestrictionSigns, marking: &Marking) -> RestrictionSigns {
    let known = Some(if marking.tlp_is_default { Tlp::Clear } else { marking.tlp });
    let tlp = signs.tlp.filter(|_| signs.tlp > known);
    let suspected = signs.suspected.filter(|_| signs.suspected > known);
    RestrictionSigns {
        label: None,
        tlp,
        suspected,
        pap: signs.pap.filter(|pap| *pap > marking.pap),
        chatham_house: signs.chatham_house && !marking.strip_attribution,
        victim: signs.victim,
        is_about_document: signs.is_about_document && tlp.or(suspected).is_some(),
    }
}

/// The restriction hints in a value that is named by a sibling field: `{ "name": "TLP", "value": "RED" }`.
fn named_by_sibling(unit: &Unit, key: &str, value: &str) -> RestrictionSigns {
    if !matches!(key, "value" | "text" | "content") || value.len() > PAIR_BYTES_MAX {
        return RestrictionSigns::default();
    }
    let value = fold(value);
    if of_value(FieldKind::Handling, &value).is_empty() {
        return RestrictionSigns::default();
    }
    let siblings = unit.attributes.iter().filter(|field| field.value.len() <= PAIR_BYTES_MAX).take(PAIR_BYTES_MAX);
    let kinds = siblings.filter_map(fields::text).filter_map(|name| field_kind(&name));
    kinds
        .filter(|kind| *kind != FieldKind::Victim)
        .fold(RestrictionSigns::default(), |all, kind| all.and(of_value(kind, &value)))
}

/// The path of the innermost member of a list that holds all of a unit.
fn element_of(unit: &Unit) -> &[PathStep] {
    let Some((first, others)) = unit.attributes.split_first().filter(|_| unit.kind != UnitKind::Container) else {
        return &[];
    };
    let shared = |other: &Attribute| first.path.iter().zip(&other.path).take_while(|(one, other)| one == other).count();
    let shared = others.iter().map(shared).min().unwrap_or(first.path.len());
    let element = innermost_member(first.path.get(..shared).unwrap_or_default());
    match element {
        // A bare value in a list belongs to the list's parent. The caller handles tags.
        [outer @ .., _] if element.len() == first.path.len() && unit.kind != UnitKind::Tag => innermost_member(outer),
        _ => element,
    }
}

fn innermost_member(path: &[PathStep]) -> &[PathStep] {
    let end = path.iter().rposition(|step| !matches!(step, PathStep::Key(_))).map_or(0, |member| member + 1);
    path.get(..end).unwrap_or_default()
}
