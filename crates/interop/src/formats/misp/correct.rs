//! Applies a publisher's correction to an event by adding a tag, as if it had been set at the source.
//!
//! All other tokens are preserved. The event's version is incremented, so that recipients accept the correction.

use std::collections::BTreeSet;

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::{HeldReason, IdentifierRole, Tlp};

use super::labels::{TAG_KEYS, uuid_at};
use super::schema::MispModel;
use super::wrapper::strip_event_wrapper;
use crate::formats::correction::{CorrectedDocument, Correction, CorrectionError, format_kept_tags_advice};
use crate::values::json::{self, Kind, Value, quote_json_string};
use crate::values::labelling::{Label, StatedHandling, escape_for_display, lowercase_and_remove_whitespace};

/// Applies a correction to a document that contains one event.
///
/// # Errors
/// The correction cannot be applied here and must be made at the source.
pub fn correct(native: &[u8], correction: &Correction) -> Result<CorrectedDocument, CorrectionError> {
    let document = json::parse(native)?;
    let event = strip_event_wrapper(&document);
    let mut edits = TokenEdits { native, edits: Vec::new() };
    let at_the_source = match correction {
        Correction::Label(tlp) => edits.set_missing_or_unclear_tlp(event, *tlp)?,
        Correction::Role { elements, role } => edits.add_role_tags(event, elements, *role)?,
    };
    edits.increment_timestamp(event)?;
    Ok(CorrectedDocument { native: edits.apply(), at_the_source })
}

struct TokenEdits<'a> {
    native: &'a [u8],
    /// Start offset, end offset and replacement text.
    edits: Vec<(usize, usize, String)>,
}

impl TokenEdits<'_> {
    fn set_missing_or_unclear_tlp(&mut self, event: &Value<'_>, tlp: Tlp) -> Result<String, CorrectionError> {
        let label = tlp.label().to_lowercase();
        let mut elements = Vec::new();
        for_each_element(event, &mut |element| elements.extend(unclear_tag_names(element).next().map(|_| element)));
        let unclear = elements.iter().flat_map(|element| unclear_tag_names(element));
        let names: BTreeSet<String> =
            unclear.filter_map(|name| name.text()).map(|name| escape_for_display(&name)).collect();
        let listed = Vec::from_iter(names.iter().map(String::as_str)).join("`, `");

        match names.first() {
            None if tag_names(event).any(|name| read_tag_handling(name).tlp.is_some()) => {
                Err(CorrectionError::Labelled)
            }
            None => {
                self.add_tags(event, &[&label])?;
                Ok(format!("add the tag `{label}` to the event"))
            }
            // Different labels may mean different things, so only the strictest answer can stand for them all.
            Some(_) if names.len() > 1 && tlp != Tlp::Red => Err(CorrectionError::SeveralLabels(listed)),
            Some(_) => {
                let mut kept = BTreeSet::new();
                for element in elements {
                    kept.extend(self.replace_unclear_tags(element, &label)?);
                }
                Ok(format!("replace the label `{listed}` by `{label}`{}", format_kept_tags_advice(&kept)))
            }
        }
    }

    /// Replaces an element's unclear tags by `label`. A tag such as `TLP:AMBER PAP:RED` also states what no TLP label can, and
    /// that gets a tag of its own. Returns those tags.
    fn replace_unclear_tags(
        &mut self,
        element: &Value<'_>,
        label: &str,
    ) -> Result<BTreeSet<&'static str>, CorrectionError> {
        let mut kept = BTreeSet::new();
        for name in unclear_tag_names(element) {
            kept.extend(Label::find_non_tlp_tags(&name.text().unwrap_or_default()));
            self.replace(name, quote_json_string(label));
        }

        if !kept.is_empty() {
            self.add_tags(element, &Vec::from_iter(kept.iter().copied()))?;
        }
        Ok(kept)
    }

    /// Tags the elements with these UUIDs with `role`. Returns advice on how to make the same change at the source.
    fn add_role_tags(
        &mut self,
        event: &Value<'_>,
        elements: &BTreeSet<ObjectUuid>,
        role: IdentifierRole,
    ) -> Result<String, CorrectionError> {
        let tag = role.tag().ok_or(CorrectionError::NoRole)?;
        let targets = find_elements(event, elements)?;

        for (_, element) in &targets {
            self.add_tags(element, &[tag])?;
            // MISP accepts a tag change only if the attribute is newer. The caller updates the event's own timestamp.
            if !std::ptr::eq(*element, event) && element.get("timestamp").is_some() {
                self.increment_timestamp(element)?;
            }
        }

        Ok(format!("add the tag `{tag}` to {}", describe_element_counts(event, &targets)))
    }

    fn add_tags(&mut self, element: &Value<'_>, names: &[&str]) -> Result<(), CorrectionError> {
        let added =
            Vec::from_iter(names.iter().map(|name| format!("{{\"name\":{}}}", quote_json_string(name)))).join(",");
        match (element.get("Tag"), &element.kind) {
            (Some(Value { kind: Kind::Array(tags), raw }), _) => {
                let separator = if tags.is_empty() { "" } else { "," };
                self.insert_at_container_start(raw, format!("{added}{separator}"));
            }
            (None, Kind::Object(members)) if !members.is_empty() => {
                self.insert_at_container_start(element.raw, format!("\"Tag\":[{added}],"));
            }
            _ => return Err(CorrectionError::NoTags),
        }
        Ok(())
    }

    fn increment_timestamp(&mut self, element: &Value<'_>) -> Result<(), CorrectionError> {
        let timestamp = element.get("timestamp").ok_or(CorrectionError::NoVersion)?;
        let now: Option<u64> = timestamp.text_or_number().and_then(|text| text.parse().ok());
        let next = now.and_then(|now| now.checked_add(1)).ok_or(CorrectionError::NoVersion)?.to_string();
        self.replace(timestamp, if timestamp.raw.starts_with('"') { quote_json_string(&next) } else { next });
        Ok(())
    }

    fn replace(&mut self, token: &Value<'_>, text: String) {
        let start = json::find_token_offset(self.native, token.raw);
        self.edits.push((start, start + token.raw.len(), text));
    }

    fn insert_at_container_start(&mut self, container: &str, text: String) {
        let at = json::find_token_offset(self.native, container) + 1;
        self.edits.push((at, at, text));
    }

    fn apply(mut self) -> Vec<u8> {
        self.edits.sort_by_key(|(start, end, _)| (*start, *end));
        let mut out = Vec::with_capacity(self.native.len() + 256);
        let mut at = 0;
        for (start, end, text) in &self.edits {
            out.extend_from_slice(self.native.get(at..*start).unwrap_or_default());
            out.extend_from_slice(text.as_bytes());
            at = *end;
        }
        out.extend_from_slice(self.native.get(at..).unwrap_or_default());
        out
    }
}

/// Finds the elements of `event` with these UUIDs, which may include the event. Fails if a UUID is missing or ambiguous.
fn find_elements<'d, 'a>(
    event: &'d Value<'a>,
    uuids: &BTreeSet<ObjectUuid>,
) -> Result<Vec<(MispModel, &'d Value<'a>)>, CorrectionError> {
    // Match only list members, because a reference holds a copy of its target with the same UUID.
    let mut elements = vec![(MispModel::Event, event)];
    for_each_element(event, &mut |element| {
        for (key, field) in element.fields() {
            if let (Kind::Array(members), Some(model)) = (&field.kind, MispModel::from_list_key(key)) {
                elements.extend(members.iter().map(|member| (model, member)));
            }
        }
    });
    elements.retain(|(_, element)| uuid_at(element, "uuid").is_some_and(|uuid| uuids.contains(&uuid)));

    // Check that each UUID has one element, since a duplicate would be tagged without review. Only a proposal may share
    // its attribute's UUID.
    let mut seen = BTreeSet::new();
    for (model, element) in &elements {
        let is_proposal = *model == MispModel::Proposal;
        if !seen.insert((is_proposal, uuid_at(element, "uuid"))) {
            return Err(CorrectionError::NoElement);
        }
    }

    let found_uuids: BTreeSet<_> = seen.iter().map(|(_, uuid)| uuid).collect();
    if found_uuids.len() != uuids.len() {
        return Err(CorrectionError::NoElement);
    }

    Ok(elements)
}

/// Counts elements in words, such as "the event and 2 attributes".
fn describe_element_counts(event: &Value<'_>, elements: &[(MispModel, &Value<'_>)]) -> String {
    let has_event = elements.iter().any(|(_, element)| std::ptr::eq(*element, event));
    let attributes = elements.iter().filter(|(model, _)| *model == MispModel::Attribute).count();
    let others = elements.len().saturating_sub(attributes + usize::from(has_event));

    let mut phrases = Vec::new();
    if has_event {
        phrases.push("the event".to_owned());
    }
    if attributes > 0 {
        phrases.push(format!("{attributes} attributes"));
    }
    if others > 0 {
        phrases.push(format!("{others} other elements"));
    }
    phrases.join(" and ")
}

/// The tokens that name an element's own tags.
fn tag_names<'d, 'a>(element: &'d Value<'a>) -> impl Iterator<Item = &'d Value<'a>> {
    let tags = TAG_KEYS.into_iter().filter_map(|key| element.get(key)?.as_slice()).flatten();
    tags.map(|tag| tag.get("Tag").unwrap_or(tag)).map(|tag| tag.get("name").unwrap_or(tag))
}

fn unclear_tag_names<'d, 'a>(element: &'d Value<'a>) -> impl Iterator<Item = &'d Value<'a>> {
    tag_names(element).filter(|name| is_unclear_label_tag(name))
}

fn is_unclear_label_tag(name: &Value<'_>) -> bool {
    match read_tag_handling(name).held {
        Some(HeldReason::LookAlikeLabel) => true,
        // IEP policies and mistyped conditions are also held, but a TLP label cannot replace them.
        Some(HeldReason::UnknownLabel) => name.text().is_some_and(|name| {
            let name = lowercase_and_remove_whitespace(&name);
            name.contains("tlp") && !name.starts_with("iep")
        }),
        _ => false,
    }
}

fn read_tag_handling(name: &Value<'_>) -> StatedHandling {
    name.text().map(|name| StatedHandling::from_tag(&name)).unwrap_or_default()
}

fn for_each_element<'d, 'a>(value: &'d Value<'a>, visit: &mut impl FnMut(&'d Value<'a>)) {
    if value.is_object() {
        visit(value);
    }
    // `parse` never produces `Kind::Long`, for which `as_slice` gives nothing.
    let members = value.fields().map(|(_, member)| member).chain(value.as_slice().unwrap_or_default());
    members.for_each(|member| for_each_element(member, visit));
}

#[cfg(test)]
mod tests;
