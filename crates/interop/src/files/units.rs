//! From a wrapped file to marked units, and back.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{IdentifierRole, Pap, Tlp};
use cresset_protocol::object::units::Units;

use super::document::{Document, FileKind, KIND_KEY, derived_uuid};
use super::part::{Part, PartKind};
use super::{sigma, yara};
use crate::fields;
use crate::format::{ParseError, RebuildError, Warning};
use crate::intake::IntakeError;
use crate::labels::{Label, Reading, Stated, labels_in, printable, tlp_label};
use crate::misp::server::indicators;

/// Most protected first.
const ROLES: [IdentifierRole; 3] = [IdentifierRole::Victim, IdentifierRole::Bystander, IdentifierRole::Attacker];

/// A file, cut and with what each part states about handling.
pub(super) struct Marked<'d> {
    document: &'d Document,
    pub(super) parts: Vec<Part>,
    pub(super) container: Stated,
    /// Of each part.
    stated: Vec<Stated>,
    pub(super) warnings: Vec<Warning>,
}

impl<'d> Marked<'d> {
    /// Lints a file and reads its labels.
    pub(super) fn of(document: &'d Document) -> Result<Self, IntakeError> {
        let text = document.text.as_deref().unwrap_or_default();
        let parts: Vec<Part> = match document.kind {
            FileKind::Sigma => sigma::read(text)?.into_iter().map(|item| item.part).collect(),
            FileKind::Yara => yara::read(text)?.into_iter().map(|item| item.part).collect(),
            FileKind::File => vec![Part { range: 0..text.len(), body: 0..text.len(), ..Part::default() }],
        };
        let mut marked =
            Self { document, parts, container: Stated::default(), stated: Vec::new(), warnings: Vec::new() };
        marked.container.floor = document.colour_outside_text();
        marked.read_own_labels(text);
        marked.restrict_by_needs();
        marked.mark_container();
        Ok(marked)
    }

    fn read_own_labels(&mut self, text: &str) {
        let slice = |from: usize, to: usize| text.get(from..to).unwrap_or_default();
        // A restriction in a comment between rules counts for all that follow, and one after the last rule for all, unless a
        // rule has its own label.
        let footer = self.parts.last().map_or("", |last| slice(last.body.end, last.range.end));
        let mut section = read("file", &mut self.warnings, &[], "", footer);
        for part in &self.parts {
            let (above, all) = (slice(part.range.start, part.body.start), slice(part.range.start, part.range.end));
            let own = match part.kind {
                PartKind::Header => read("file", &mut self.warnings, &[], all, ""),
                _ if self.document.kind == FileKind::File => read("file", &mut self.warnings, &[], "", all),
                _ => {
                    let place = format!("rule `{}`", printable(&part.name));
                    read(&place, &mut self.warnings, &part.labels, above, slice(part.body.start, part.range.end))
                }
            };
            // Comments above an import are about the file.
            if part.kind != PartKind::Content && self.stated.len() < 2 {
                self.container = self.container.and(&own);
            }
            section = section.and(&read("file", &mut Vec::new(), &[], "", above));
            self.stated.push(if part.labels.is_empty() { own.and(&section) } else { own });
            if let Some(external) = part.external.as_ref().filter(|_| part.kind == PartKind::Content) {
                self.warnings
                    .push(Warning::ExternalVariable { rule: printable(&part.name), name: printable(external) });
            }
        }
    }

    /// A rule is as restricted as each rule that it needs, directly or not.
    fn restrict_by_needs(&mut self) {
        let mut users = vec![Vec::new(); self.parts.len()];
        for (position, part) in self.parts.iter().enumerate() {
            for needed in &part.needs {
                users.get_mut(*needed).into_iter().for_each(|users| users.push(position));
            }
        }
        let mut changed: BTreeSet<usize> = (0..self.parts.len()).collect();
        while let Some(position) = changed.pop_first() {
            let Some(needed) = self.stated.get(position) else { continue };
            // Only restrictions pass on: a rule without a label does not get one from the rules that it uses.
            let limits = Stated { tlp: None, floor: needed.tlp.max(needed.floor), ..needed.clone() };
            for user in users.get(position).into_iter().flatten() {
                let Some(stated) = self.stated.get_mut(*user) else { continue };
                let before = (stated.floor, stated.marking().ok());
                *stated = stated.and(&limits);
                changed.extend(((stated.floor, stated.marking().ok()) != before).then_some(*user));
            }
        }
    }

    /// The file is as restricted as its widest rule, and labelled if all its rules are.
    fn mark_container(&mut self) {
        if let Some(label) = &self.document.tlp {
            self.container = self.container.and(&read("file", &mut self.warnings, std::slice::from_ref(label), "", ""));
        }
        let rules =
            || self.parts.iter().zip(&self.stated).filter(|(part, _)| part.kind == PartKind::Content).map(|(_, it)| it);
        let level = |rule: &Stated| rule.held.map(|_| Tlp::Red).max(rule.tlp).max(rule.floor);
        let widest = Stated {
            tlp: rules().map(|rule| rule.tlp.and(level(rule))).min().flatten().filter(|_| self.container.tlp.is_none()),
            floor: rules().map(level).min().flatten(),
            held: rules().map(|rule| rule.held).min().flatten(),
            ..Stated::default()
        };
        self.container = self.container.and(&widest);
    }

    /// The container, then each part with its `cresset:identifier` tag.
    pub(super) fn units(&self, uuid: ObjectUuid) -> Result<Units, ParseError> {
        let (document, mut units) = (self.document, Units::default());
        let mut add = |unit: Unit, place: &[PathStep], text: &str| {
            let in_text = ROLES.into_iter().filter_map(IdentifierRole::tag).find(|tag| text.contains(tag));
            let answer = unit.uuid.and_then(|uuid| document.answers.get(&uuid.hyphenated())).map(String::as_str);
            let tag = answer.or(in_text).map(|tag| Unit {
                kind: UnitKind::Tag,
                type_name: "tag".to_owned(),
                uuid: None,
                marking: unit.marking.clone(),
                attributes: vec![field(
                    &[place, &[PathStep::Key("tags".into()), PathStep::Ordinal(0)]].concat(),
                    "tag",
                    tag,
                )],
            });
            units.push(unit);
            tag.into_iter().for_each(|tag| units.push(tag));
        };
        let title = document.title.iter().map(|title| field(&[], "title", title));
        let container = Unit {
            kind: UnitKind::Container,
            type_name: document.kind.name().to_owned() + "-file",
            uuid: Some(uuid),
            marking: self.container.marking()?,
            attributes: std::iter::once(field(&[], KIND_KEY, document.kind.name())).chain(title).collect(),
        };
        add(container, &[], "");
        let ids = self.part_ids(uuid);
        for ((part, stated), id) in self.parts.iter().zip(&self.stated).zip(&ids) {
            let place = [PathStep::Key("parts".into()), PathStep::Uuid(id.0)];
            let text = document.text.as_deref().and_then(|text| text.get(part.range.clone())).unwrap_or_default();
            let needs: Vec<String> =
                part.needs.iter().filter_map(|at| ids.get(*at)).map(ObjectUuid::hyphenated).collect();
            let (kind, type_name, name) = match part.kind {
                PartKind::Header => (UnitKind::Other, "header", ""),
                PartKind::Import => (UnitKind::Other, "import", ""),
                PartKind::Content => (UnitKind::Object, document.kind.name(), part.name.as_str()),
            };
            let fields = [
                ("name", name),
                ("needs", &needs.join(" ")),
                ("mentions", &mentions(&part.values)),
                ("text", text),
                ("base64", document.base64.as_deref().unwrap_or_default()),
            ];
            let fields = fields.into_iter().filter(|(_, value)| !value.is_empty());
            let attributes = fields.map(|(key, value)| field(&place, key, value)).collect();
            let marking = stated.and(&self.container).marking()?;
            add(Unit { kind, type_name: type_name.to_owned(), uuid: Some(*id), marking, attributes }, &place, text);
        }
        Ok(units)
    }

    /// A rule keeps its UUID in later versions of its file. Positions do not count: they would show where a rule is withheld.
    fn part_ids(&self, object: ObjectUuid) -> Vec<ObjectUuid> {
        let mut seen = BTreeMap::new();
        let id = |part: &Part| {
            let name = format!("{:?} {} {}", part.kind, part.identity, part.name);
            let count: &mut u32 = seen.entry(name.clone()).or_default();
            *count += 1;
            derived_uuid(&[&object.0, name.as_bytes(), &count.to_be_bytes()])
        };
        self.parts.iter().map(id).collect()
    }
}

/// What an element states: the values of its TLP fields, comments that may label it, and text that can only restrict it.
fn read(place: &str, warnings: &mut Vec<Warning>, fields: &[String], comments: &str, text: &str) -> Stated {
    let mut reading = Reading::new(place, warnings);
    fields.iter().for_each(|value| reading.label(tlp_label(value), value));
    let lines = comments.lines().map(|line| (line, true)).chain(text.lines().map(|line| (line, false)));
    let mut seen: Vec<Label<'_>> = fields.iter().map(|value| tlp_label(value)).collect();
    for (line, may_label) in lines {
        for label in labels_in(line) {
            let is_repeated = matches!(label, Label::AtLeast(tlp) if seen.contains(&Label::Tlp(tlp)));
            if (may_label || !matches!(label, Label::Tlp(_) | Label::Pap(Pap::Clear | Pap::Green)))
                && !is_repeated
                && !seen.contains(&label)
            {
                reading.label(label, line.trim());
                seen.push(label);
            }
        }
    }
    reading.finish()
}

/// The addresses, names, hashes and ids among the values of a rule. Search finds the rule by them, and no wider part may repeat
/// them. File names are left out: unrelated rules share them.
fn mentions(values: &[String]) -> String {
    let found = values.iter().flat_map(|value| indicators(value)).filter(|found| found.type_name != "filename");
    let ids = values.iter().filter(|value| value.contains('-') && uuid::Uuid::try_parse(value).is_ok()).cloned();
    Vec::from_iter(found.map(|found| found.value).chain(ids).collect::<BTreeSet<_>>()).join(" ")
}

fn field(place: &[PathStep], key: &str, text: &str) -> Attribute {
    Attribute { path: [place, &[PathStep::Key(key.into())]].concat(), value: serde_json::Value::from(text).to_string() }
}

/// The document that some units make, and how many rules it leaves out because they need one that is not among the units.
pub(super) fn rebuild(kind: FileKind, units: &Units) -> Result<(Document, usize), RebuildError> {
    let (mut document, mut texts) = (Document::empty(kind), Vec::new());
    let mut users: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for unit in units.iter() {
        for attribute in unit.attributes.iter().filter(|field| field.coarser_of().is_none()) {
            let value = fields::text(attribute).ok_or(RebuildError::Container)?;
            match attribute.path.as_slice() {
                [PathStep::Key(key)] if key == "title" => document.title = Some(value.into_owned()),
                [_, PathStep::Uuid(id), PathStep::Key(key)] => {
                    let id = ObjectUuid(*id).hyphenated();
                    match key.as_str() {
                        "text" => texts.push((id, value.into_owned())),
                        "base64" if kind == FileKind::File => document.base64 = Some(value.into_owned()),
                        "needs" => value
                            .split(' ')
                            .for_each(|needed| users.entry(needed.to_owned()).or_default().push(id.clone())),
                        _ => {}
                    }
                }
                _ => {}
            }
        }
    }
    let mut present: BTreeSet<&String> = texts.iter().map(|(id, _)| id).collect();
    let mut missing: Vec<&String> = users.keys().filter(|id| !present.contains(id)).collect();
    let shown = present.len();
    while let Some(id) = missing.pop() {
        missing.extend(users.get(id).into_iter().flatten().filter(|user| present.remove(user)));
    }
    let kept = texts.iter().filter(|(id, _)| present.contains(id)).map(|(_, text)| text.as_str());
    document.text = Some(kept.collect::<String>()).filter(|text| !text.is_empty());
    Ok((document, shown - present.len()))
}

/// The file that some units make; `None` if all of it is withheld.
pub fn file_of(kind: FileKind, units: &Units) -> Option<Vec<u8>> {
    rebuild(kind, units).ok()?.0.into_file()
}
