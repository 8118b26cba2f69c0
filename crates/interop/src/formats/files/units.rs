//! Converts between a wrapped file and units, marked by what the file and each part state about handling.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{HeldReason, IdentifierRole, Marking, MarkingError, Pap, Tlp};
use cresset_protocol::object::units::Units;

use super::document::{
    FileKind, FilePart, KIND_KEY, PARTS_MAX, PartKind, REFERENCES_MAX, UnmetRequirement, WrappedFile, derive_uuid,
    require_valid_rule,
};
use super::{sigma, yara};
use crate::formats::dependencies::index_dependents;
use crate::formats::extract;
use crate::formats::format::{ParseError, RebuildError, Warning, new_unit};
use crate::formats::intake::IntakeError;
use crate::formats::misp::freetext::indicators;
use crate::formats::signs::{self, RestrictionSigns};
use crate::values::fields;
use crate::values::labelling::{Label, LabelCollector, StatedHandling, escape_for_display};

/// Maximum `needs` entries per file: references, plus each rule's imports, template and global rules.
const NEEDS_MAX: usize = 4 * REFERENCES_MAX;
/// The identifier roles, most protected first.
const ROLES: [IdentifierRole; 3] = [IdentifierRole::Victim, IdentifierRole::Bystander, IdentifierRole::Attacker];

/// Converts a file into units, the pieces that can be shared or withheld separately: one for the file as a whole,
/// and one for each part, such as a YARA rule. `marked` has the parts and the labels stated for each. A unit is
/// followed by its `cresset:identifier` tag, if it has one, which says whether its values are an attacker's or a
/// victim's.
pub(super) fn build_units(document: &WrappedFile, marked: &MarkedFile, uuid: ObjectUuid) -> Result<Units, ParseError> {
    let mut units = Units::default();

    // The unit for the whole file comes first. It has an empty path, and no text to search for a tag.
    let title = document.title.iter().map(|title| build_text_attribute(&[], "title", title));
    let container = Unit {
        kind: UnitKind::Container,
        type_name: document.kind.name().to_owned() + "-file",
        uuid: Some(uuid),
        marking: marked.compute_part_marking(&marked.container)?,
        attributes: std::iter::once(build_text_attribute(&[], KIND_KEY, document.kind.name())).chain(title).collect(),
    };
    push_unit_and_role_tag(&mut units, document, container, &[], "");

    // Derive all ids first, because a part lists the ids of the parts that it needs.
    let ids = derive_part_ids(&marked.parts, uuid);
    for ((part, stated), id) in marked.parts.iter().zip(&marked.stated).zip(&ids) {
        let place = [PathStep::Key("parts".into()), PathStep::Uuid(id.0)];
        let text = document.text.as_deref().and_then(|text| text.get(part.range.clone())).unwrap_or_default();
        let (kind, type_name) = classify_part(part.kind, document.kind);

        // "Mentions" are a rule's addresses and hashes, which less restricted rules may not repeat. An invalid rule
        // is never shared, so its mentions would block valid rules. List them only if it is stricter than TLP:GREEN.
        let has_mentions = part.fault.is_none() || strictest_tlp(stated) > Some(Tlp::Green);
        let fields = [
            ("name", if part.kind == PartKind::Content { part.name.as_str() } else { "" }),
            ("needs", &format_dependencies(part, &ids)),
            ("mentions", &extract_indicators_and_uuids(if has_mentions { &part.values } else { "" })),
            ("text", text),
            ("base64", document.base64.as_deref().unwrap_or_default()),
        ];
        let filled = fields.iter().filter(|(_, value)| !value.is_empty());
        let attributes = filled.map(|(key, value)| build_text_attribute(&place, key, value)).collect();

        // Give the unit its marking, the handling rules that decide who may receive it.
        let marking = marked.compute_part_marking(stated)?;
        let unit = Unit { kind, type_name: type_name.to_owned(), uuid: Some(*id), marking, attributes };
        push_unit_and_role_tag(&mut units, document, unit, &place, text);
    }
    Ok(units)
}

/// Returns the kind and type name of a part's unit.
fn classify_part(part: PartKind, file: FileKind) -> (UnitKind, &'static str) {
    match part {
        PartKind::Header => (UnitKind::Other, "header"),
        PartKind::Import => (UnitKind::Other, "import"),
        PartKind::Template => (UnitKind::Other, "template"),
        PartKind::Content => (UnitKind::Object, file.name()),
    }
}

/// Joins the UUIDs of the parts that this one needs.
fn format_dependencies(part: &FilePart, ids: &[ObjectUuid]) -> String {
    part.needs.iter().filter_map(|at| ids.get(*at)).map(ObjectUuid::hyphenated).collect::<Vec<_>>().join(" ")
}

/// Adds a unit, and then its `cresset:identifier` tag. A reviewer's answer overrides a tag in the unit's `text`.
fn push_unit_and_role_tag(units: &mut Units, document: &WrappedFile, unit: Unit, place: &[PathStep], text: &str) {
    let in_text = ROLES.into_iter().filter_map(IdentifierRole::tag).find(|tag| text.contains(tag));
    let answer = unit.uuid.and_then(|uuid| document.answers.get(&uuid.hyphenated())).map(String::as_str);
    let tag = answer.or(in_text).map(|tag| {
        let path = [place, &[PathStep::Key("tags".into()), PathStep::Ordinal(0)]].concat();
        Unit {
            attributes: vec![build_text_attribute(&path, "tag", tag)],
            ..new_unit(UnitKind::Tag, "tag", &unit.marking)
        }
    });
    units.push(unit);
    units.extend(tag);
}

/// Derives part UUIDs that are stable across versions. Positions are not used, as they would reveal withheld rules.
fn derive_part_ids(parts: &[FilePart], object: ObjectUuid) -> Vec<ObjectUuid> {
    let mut seen = BTreeMap::new();
    let id = |part: &FilePart| {
        let name = format!("{:?} {} {}", part.kind, part.identity, part.name);
        let count: &mut u32 = seen.entry(name.clone()).or_default();
        *count += 1;
        derive_uuid(&[&object.0, name.as_bytes(), &count.to_be_bytes()])
    };
    parts.iter().map(id).collect()
}

/// The addresses, domains, hashes and ids in a rule's values. They are indexed for search, and less restricted parts may not repeat
/// them. File names are omitted, because unrelated rules share them.
fn extract_indicators_and_uuids(values: &str) -> String {
    let found = values.lines().flat_map(indicators).filter(|found| found.type_name != "filename");
    let ids =
        values.lines().filter(|value| value.contains('-') && uuid::Uuid::try_parse(value).is_ok()).map(str::to_owned);
    Vec::from_iter(found.map(|found| found.value).chain(ids).collect::<BTreeSet<_>>()).join(" ")
}

fn build_text_attribute(place: &[PathStep], key: &str, text: &str) -> Attribute {
    Attribute { path: [place, &[PathStep::Key(key.into())]].concat(), value: serde_json::Value::from(text).to_string() }
}

/// Rebuilds the document from units. Also returns the number of rules omitted because a dependency is missing.
pub(super) fn rebuild_wrapped_file(kind: FileKind, units: &Units) -> Result<(WrappedFile, usize), RebuildError> {
    let mut document = WrappedFile { kind, ..WrappedFile::default() };
    let mut parts = VisibleParts::default();
    let object = units.first().and_then(|container| container.uuid);

    for unit in units.iter() {
        for attribute in unit.attributes.iter().filter(|field| field.coarser_of().is_none()) {
            restore_field(attribute, object, &mut document, &mut parts)?;

            // Check the limits again: files from other hubs have not passed this hub's import checks.
            if parts.references > NEEDS_MAX || parts.texts.len() > PARTS_MAX + 2 {
                return Err(RebuildError::Overfull);
            }
        }
    }

    let (text, omitted) = parts.join_parts_with_visible_dependencies();
    if !text.is_empty() {
        document.text = Some(text);
    }
    Ok((document, omitted))
}

/// Puts one field back into a file that is being reassembled from its shared pieces. The field's path says what it
/// is. The title, tags and binary content go into `document`, while the text and dependencies of each part, such as
/// a rule, are gathered in `parts`. `object` is the UUID of the file as a whole. Unknown paths are ignored.
fn restore_field(
    attribute: &Attribute,
    object: Option<ObjectUuid>,
    document: &mut WrappedFile,
    parts: &mut VisibleParts,
) -> Result<(), RebuildError> {
    let value = fields::text(attribute).ok_or(RebuildError::Container)?;
    match attribute.path.as_slice() {
        [PathStep::Key(key)] if key == "title" => document.title = Some(value.into_owned()),

        // `parts/ID/tags/0/tag` says whose values a part holds, such as a victim's. It is filed under the part's
        // id.
        [_, PathStep::Uuid(id), _, _, PathStep::Key(key)] if key == "tag" => {
            document.answers.insert(ObjectUuid(*id).hyphenated(), value.into_owned());
        }

        // `tags/0/tag` says the same of the whole file.
        [_, PathStep::Ordinal(_), PathStep::Key(key)] if key == "tag" => {
            document.answers.extend(object.map(|uuid| (uuid.hyphenated(), value.into_owned())));
        }

        // `parts/ID/KEY` is a part's content, or the ids of the parts that it needs.
        [_, PathStep::Uuid(id), PathStep::Key(key)] => match key.as_str() {
            "text" => parts.texts.push((ObjectUuid(*id), value.into_owned())),
            "base64" if document.kind == FileKind::File => document.base64 = Some(value.into_owned()),
            "needs" => parts.add_dependencies(ObjectUuid(*id), &value),
            _ => {}
        },
        _ => {}
    }
    Ok(())
}

/// The parts of a file that a reader may see.
#[derive(Default)]
struct VisibleParts {
    texts: Vec<(ObjectUuid, String)>,
    /// The parts that need each part. `None` stands for a malformed UUID, which is always missing.
    dependents: BTreeMap<Option<ObjectUuid>, Vec<ObjectUuid>>,
    references: usize,
}

impl VisibleParts {
    fn add_dependencies(&mut self, part: ObjectUuid, needs: &str) {
        for needed in needs.split(' ').take(NEEDS_MAX + 1) {
            self.dependents.entry(ObjectUuid::parse_hyphenated(needed).ok()).or_default().push(part);
            self.references += 1;
        }
    }

    /// Joins the parts whose transitive dependencies are all visible. Also returns the number of the other parts.
    fn join_parts_with_visible_dependencies(&self) -> (String, usize) {
        let mut present: BTreeSet<ObjectUuid> = self.texts.iter().map(|(id, _)| *id).collect();
        let visible = present.len();

        let mut missing: Vec<_> =
            self.dependents.keys().copied().filter(|id| id.is_none_or(|id| !present.contains(&id))).collect();
        while let Some(id) = missing.pop() {
            let Some(dependents) = self.dependents.get(&id) else { continue };
            for dependent in dependents {
                if present.remove(dependent) {
                    missing.push(Some(*dependent));
                }
            }
        }

        let complete = self.texts.iter().filter(|(id, _)| present.contains(id)).map(|(_, text)| text.as_str());
        (complete.collect(), visible - present.len())
    }
}

/// Rebuilds the file from units; `None` if all of it is withheld.
pub fn file_of(kind: FileKind, units: &Units) -> Option<Vec<u8>> {
    Some(rebuild_wrapped_file(kind, units).ok()?.0.decode_file_bytes()?.into_owned())
}

/// Maximum number of invalid rules reported individually per file.
const FAULTS_LISTED_MAX: usize = 20;

/// A file split into parts, with the handling labels of each.
pub(super) struct MarkedFile {
    pub(super) parts: Vec<FilePart>,
    pub(super) container: StatedHandling,
    /// The labels of each part.
    pub(super) stated: Vec<StatedHandling>,
    /// Whether the file needs review, because it is unreadable or has an ambiguous restriction hint.
    pub(super) needs_review: bool,
    pub(super) warnings: Vec<Warning>,
}

/// Lints a file and splits it into parts.
pub(super) fn lint_and_split_file(document: &WrappedFile) -> Result<Vec<FilePart>, IntakeError> {
    let text = document.text.as_deref().unwrap_or_default();
    let parts: Vec<FilePart> = match document.kind {
        FileKind::Sigma => sigma::parse_items(text)?.into_iter().map(|item| item.part).collect(),
        FileKind::Yara => yara::parse_items(text)?.into_iter().map(|item| item.part).collect(),
        FileKind::File => vec![FilePart { range: 0..text.len(), body: 0..text.len(), ..FilePart::default() }],
    };
    require_valid_rule(text, &parts)?;
    Ok(parts)
}

impl MarkedFile {
    /// Lints a file and reads its labels.
    pub(super) fn from_document(document: &WrappedFile) -> Result<Self, IntakeError> {
        let floor = document.title.as_deref().and_then(|title| signs::in_text(title).tlp);
        let parts = lint_and_split_file(document)?;
        let container = StatedHandling { floor, ..StatedHandling::default() };
        let mut marked = Self { parts, container, stated: Vec::new(), needs_review: false, warnings: Vec::new() };

        if let Some(label) = &document.tlp {
            let mut reading = LabelCollector::new("file", &mut marked.warnings);
            reading.add_label(signs::colour(label).map_or(Label::Held(HeldReason::UnknownLabel), Label::Tlp), label);
            marked.container = marked.container.merge(&reading.finish());
        }
        match (&document.text, document.kind) {
            (Some(text), FileKind::Sigma | FileKind::Yara) => marked.resolve_rule_part_handling(text),
            _ => marked.record_opaque_file_restrictions(document),
        }

        if let Some(name) = &document.file_name {
            marked.apply_file_name(name, document.reviewed);
        }

        marked.restrict_by_dependencies();
        marked.derive_container_label_from_rules();
        Ok(marked)
    }

    /// Combines a part's labels with the file's into a marking.
    pub(super) fn compute_part_marking(&self, stated: &StatedHandling) -> Result<Marking, MarkingError> {
        let held = self.needs_review.then_some(HeldReason::UnknownLabel);
        stated.merge(&self.container).merge(&StatedHandling { held, ..StatedHandling::default() }).to_marking()
    }

    /// Applies the restrictions in a file's name. It is in no unit, so no later scan sees it.
    fn apply_file_name(&mut self, name: &str, is_reviewed: bool) {
        let found = keep_only_restrictions(signs::in_text(name));
        self.container = self.container.merge(&handling_from_signs("file name", &mut self.warnings, found));
        if !is_reviewed && found.holds(strictest_tlp(&self.container)) {
            self.warnings.push(Warning::UnclearSignInFile);
            self.needs_review = true;
        }
    }

    fn record_opaque_file_restrictions(&mut self, document: &WrappedFile) {
        let extracted = extract::read(&document.decode_file_bytes().unwrap_or_default());
        let found = signs::find_signs_in_file(&extracted, document.text.is_some());
        let unread = extracted.unread;
        self.stated.push(handling_from_signs("file", &mut self.warnings, keep_only_restrictions(found)));

        let is_accepted = document.not_inspected || document.reviewed;
        let is_unclear = !document.reviewed && found.holds(strictest_tlp(&self.container));
        self.warnings.extend(unread.map(|reason| Warning::NotInspected { reason, is_accepted }));
        if is_unclear {
            self.warnings.push(Warning::UnclearSignInFile);
        }
        self.needs_review = is_unclear || (unread.is_some() && !is_accepted);
    }

    /// Works out how widely each part of a YARA or Sigma file (its header, an import, a rule) may be shared.
    /// Authors say so in a rule's fields or in comments, with "signs" such as `TLP:AMBER` or "do not share".
    /// Appends each part's result to `self.stated`, and merges what concerns the whole file into `self.container`.
    fn resolve_rule_part_handling(&mut self, text: &str) {
        // `inherited` gathers restrictions from comments. One at the end of the file applies to all rules without a
        // label of their own.
        let footer = self.parts.last().map_or_default(|last| find_signs_in_range(text, last.body.end..last.range.end));
        let mut inherited = handling_from_signs("file", &mut self.warnings, keep_only_restrictions(footer));

        for part in &self.parts {
            // A header consists only of comments. Text inside a rule can restrict it, but cannot give it a label.
            let code_start = if part.kind == PartKind::Header { part.range.end } else { part.body.start };
            let above = find_signs_in_range(text, part.range.start..code_start);
            let inside = keep_only_restrictions(find_signs_in_range(text, code_start..part.range.end));
            let found = part.signs.and(above).and(inside);
            let handling = derive_part_handling_from_signs(part, found, &mut self.warnings);

            // Signs cover the whole file if they say so, or are in one of its first two parts and that is not a rule.
            if found.is_about_document || (part.kind != PartKind::Content && self.stated.len() < 2) {
                self.container = self.container.merge(&handling);
            }

            // A restriction above this part also covers all later ones, except those with a label of their own.
            inherited = inherited.merge(&handling_from_signs("file", &mut Vec::new(), keep_only_restrictions(above)));
            let handling = if part.signs.label.is_none() { handling.merge(&inherited) } else { handling };
            self.stated.push(if part.fault.is_some() { handling.limit_to_own_organisation() } else { handling });
        }

        self.warn_of_invalid_rules(text);
        self.warn_of_omitted_rules(text);
    }

    /// Adds warnings for invalid rules, which are not shared.
    fn warn_of_invalid_rules(&mut self, text: &str) {
        let mut faults =
            self.parts.iter().filter_map(|part| Some((escape_for_display(&part.name), part.fault.as_ref()?)));
        for (rule, fault) in faults.by_ref().take(FAULTS_LISTED_MAX) {
            self.warnings.push(Warning::InvalidRule { rule, fault: fault.to_intake_error(text) });
        }

        let unlisted = faults.count();
        if unlisted > 0 {
            self.warnings.push(Warning::MoreInvalidRules(unlisted));
        }
    }

    /// Adds warnings for valid rules that rule sets omit.
    fn warn_of_omitted_rules(&mut self, text: &str) {
        let mut unloadable = 0;
        for part in self.parts.iter().filter(|part| part.kind == PartKind::Content && part.fault.is_none()) {
            let Some(external) = &part.unmet_requirement else { continue };
            let rule = escape_for_display(&part.name);
            unloadable += usize::from(matches!(external, UnmetRequirement::Unloadable(_)));
            self.warnings.push(match external {
                UnmetRequirement::Name(name) => Warning::ExternalVariable { rule, name: escape_for_display(name) },
                UnmetRequirement::Aggregation => Warning::SigmaAggregation { rule },
                UnmetRequirement::Rules => Warning::FilterOfOtherFiles { rule },
                UnmetRequirement::Unloadable(_) if unloadable > FAULTS_LISTED_MAX => continue,
                UnmetRequirement::Unloadable(fault) => {
                    Warning::UnloadableRule { rule, fault: fault.to_intake_error(text) }
                }
            });
        }

        if unloadable > FAULTS_LISTED_MAX {
            self.warnings.push(Warning::MoreUnloadableRules(unloadable - FAULTS_LISTED_MAX));
        }
    }

    /// Makes each rule at least as restricted as its transitive dependencies.
    fn restrict_by_dependencies(&mut self) {
        let users = index_dependents(&self.parts, |part| &part.needs);
        let mut changed: BTreeSet<usize> = (0..self.parts.len()).collect();
        while let Some(position) = changed.pop_first() {
            let Some(needed) = self.stated.get(position) else { continue };
            // Only restrictions pass on: a rule without a label does not get one from the rules that it uses.
            let limits = StatedHandling { tlp: None, floor: needed.tlp.max(needed.floor), ..needed.clone() };
            for user in users.get(position).into_iter().flatten() {
                let Some(stated) = self.stated.get_mut(*user) else { continue };
                let before = (stated.floor, stated.to_marking().ok());
                *stated = stated.merge(&limits);
                if (stated.floor, stated.to_marking().ok()) != before {
                    changed.insert(*user);
                }
            }
        }
    }

    /// Gives the container the level of its least restricted valid rule. It counts as labelled only if all valid rules are.
    fn derive_container_label_from_rules(&mut self) {
        let is_rule = |part: &FilePart| part.kind == PartKind::Content && part.fault.is_none();
        let rules = || self.parts.iter().zip(&self.stated).filter(|(part, _)| is_rule(part)).map(|(_, stated)| stated);

        let tlp = if self.container.tlp.is_none() {
            rules().map(|rule| rule.tlp.and(strictest_tlp(rule))).min().flatten()
        } else {
            None
        };
        let widest = StatedHandling {
            tlp,
            floor: rules().map(strictest_tlp).min().flatten(),
            held: rules().map(|rule| rule.held).min().flatten(),
            ..StatedHandling::default()
        };
        self.container = self.container.merge(&widest);
    }
}

fn find_signs_in_range(text: &str, range: Range<usize>) -> RestrictionSigns {
    signs::in_text(text.get(range).unwrap_or_default())
}

/// Converts the signs found in a part to its handling. An unreadable label holds the part for review.
fn derive_part_handling_from_signs(
    part: &FilePart,
    found: RestrictionSigns,
    warnings: &mut Vec<Warning>,
) -> StatedHandling {
    let place = match part.kind {
        PartKind::Header => "file".to_owned(),
        _ => format!("rule `{}`", escape_for_display(&part.name)),
    };
    let handling = handling_from_signs(&place, warnings, found);

    let Some(label) = part.unreadable_label.clone() else { return handling };
    warnings.push(Warning::HeldLabel { label, place });
    handling.merge(&StatedHandling::held_for_review())
}

/// The strictest stated TLP level.
fn strictest_tlp(stated: &StatedHandling) -> Option<Tlp> {
    stated.held.map(|_| Tlp::Red).max(stated.tlp).max(stated.floor)
}

/// Whether the comments around a rule have an ambiguous restriction hint, which may also apply to other rules.
pub(super) fn has_ambiguous_restriction_comment(kind: FileKind, text: &str) -> bool {
    let comments = match kind {
        FileKind::Sigma => text.split_inclusive('\n').filter(|line| line.starts_with('#')).collect(),
        FileKind::Yara => yara::extract_text_around_rule(text),
        FileKind::File => String::new(),
    };
    signs::in_text(&comments).holds(Some(Tlp::Green))
}

/// Keeps only what restricts sharing. For example, `TLP:CLEAR` in running text must not become the file's label.
fn keep_only_restrictions(found: RestrictionSigns) -> RestrictionSigns {
    RestrictionSigns { label: None, pap: found.pap.filter(|pap| *pap > Pap::Green), ..found }
}

fn handling_from_signs(place: &str, warnings: &mut Vec<Warning>, found: RestrictionSigns) -> StatedHandling {
    let mut reading = LabelCollector::new(place, warnings);
    found.to_labels().into_iter().for_each(|label| reading.add_label(label, found.tlp.map_or("", Tlp::label)));
    reading.finish()
}

#[cfg(test)]
mod tests {
    use cresset_protocol::object::marking::Marking;

    use super::*;

    #[test]
    fn another_hub_cannot_send_endless_references() {
        let place = [PathStep::Key("parts".into()), PathStep::Uuid([1; 16])];
        let units = Units::from_iter([Unit {
            kind: UnitKind::Object,
            type_name: "yara".to_owned(),
            uuid: Some(ObjectUuid([1; 16])),
            marking: Marking::new(Tlp::Green),
            attributes: vec![build_text_attribute(&place, "needs", &"a ".repeat(5_000_000))],
        }]);
        assert_eq!(rebuild_wrapped_file(FileKind::Yara, &units).err(), Some(RebuildError::Overfull));
    }
}
