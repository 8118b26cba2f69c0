//! Converts between a wrapped file and marked units.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{IdentifierRole, Tlp};
use cresset_protocol::object::units::Units;

use super::document::{FileKind, KIND_KEY, WrappedFile, derive_uuid};
use super::marked::{MarkedFile, strictest_tlp};
use super::part::{FilePart, PARTS_MAX, PartKind, REFERENCES_MAX};
use crate::formats::format::{ParseError, RebuildError};
use crate::formats::misp::freetext::indicators;
use crate::values::fields;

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
    push_unit_and_role_tag(&mut units, document, build_container(document, marked, uuid)?, &[], "");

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
        let attributes = build_non_empty_attributes(&place, &fields);

        // Give the unit its marking, the handling rules that decide who may receive it.
        let marking = marked.compute_part_marking(stated)?;
        let unit = Unit { kind, type_name: type_name.to_owned(), uuid: Some(*id), marking, attributes };
        push_unit_and_role_tag(&mut units, document, unit, &place, text);
    }
    Ok(units)
}

/// Builds the unit of the file as a whole, with its kind and title.
fn build_container(document: &WrappedFile, marked: &MarkedFile, uuid: ObjectUuid) -> Result<Unit, ParseError> {
    let title = document.title.iter().map(|title| build_text_attribute(&[], "title", title));
    Ok(Unit {
        kind: UnitKind::Container,
        type_name: document.kind.name().to_owned() + "-file",
        uuid: Some(uuid),
        marking: marked.compute_part_marking(&marked.container)?,
        attributes: std::iter::once(build_text_attribute(&[], KIND_KEY, document.kind.name())).chain(title).collect(),
    })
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

/// Builds an attribute for each field that is not empty.
fn build_non_empty_attributes(place: &[PathStep], fields: &[(&str, &str)]) -> Vec<Attribute> {
    let filled = fields.iter().filter(|(_, value)| !value.is_empty());
    filled.map(|(key, value)| build_text_attribute(place, key, value)).collect()
}

/// Adds a unit, and then its `cresset:identifier` tag. A reviewer's answer overrides a tag in the unit's `text`.
fn push_unit_and_role_tag(units: &mut Units, document: &WrappedFile, unit: Unit, place: &[PathStep], text: &str) {
    let in_text = ROLES.into_iter().filter_map(IdentifierRole::tag).find(|tag| text.contains(tag));
    let answer = unit.uuid.and_then(|uuid| document.answers.get(&uuid.hyphenated())).map(String::as_str);
    let Some(tag) = answer.or(in_text) else {
        units.push(unit);
        return;
    };

    let tag_path = [place, &[PathStep::Key("tags".into()), PathStep::Ordinal(0)]].concat();
    let tag_unit = Unit {
        kind: UnitKind::Tag,
        type_name: "tag".to_owned(),
        uuid: None,
        marking: unit.marking.clone(),
        attributes: vec![build_text_attribute(&tag_path, "tag", tag)],
    };
    units.push(unit);
    units.push(tag_unit);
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
