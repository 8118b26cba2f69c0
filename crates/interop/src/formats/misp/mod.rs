//! MISP events (core format, as MISP 2.5 and PyMISP write it).
//!
//! Accepted: `{"Event": {..}}`, a bare event, `{"response": [..]}` and a list of either. Units are the event's own
//! fields, each attribute, object, tag, galaxy and cluster, report, reference, proposal, sighting and analyst note.
//!
//! Where MISP rejects the id of a sharing group as a UUID, documents name the group by the mapped UUID that the hub
//! shows in MISP's API.
//!
//! A publisher's correction adds a tag, as if it had been set at the source. All other tokens are preserved. The
//! event's version is incremented, so that recipients accept the correction.

mod element_labels;
pub mod freetext;
pub mod intake;
pub mod labels;
pub mod portions;
mod schema;
pub mod served;
pub mod suricata;
#[cfg(test)]
mod tests;
mod types;
mod units;
pub mod warninglist;
pub mod wrapper;

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::{GroupId, ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{CtiObject, Unit, UnitKind};
use cresset_protocol::object::marking::{HeldReason, IdentifierRole, Marking, Tlp};
use cresset_protocol::object::schema::{MispSchema, Schema};
use cresset_protocol::object::view::VerifiedView;

use self::labels::{TAG_KEYS, uuid_at};
use self::portions::PortionPlan;
use self::schema::MispModel;
use self::served::portable_uuid;
use self::wrapper::{
    EVENT_FIELDS, GeneralisedValues, WRAPPER, build_event_document, has_event_wrapper, not_misp_error,
    require_single_event, strip_event_wrapper,
};
use super::format::{
    Format, Loss, ParseError, ParsedObject, RebuildError, TransferScope, Warning, check_media_type,
    format_kept_tags_advice, new_intelligence_object,
};
use super::intake::{Amendment, FileSample, IntakeContext, IntakeError, IntakeSummary, NormalisedDocument};
use crate::values::json::{self, Kind, Value, quote_json_string};
use crate::values::labelling::{
    Label, MarkedDocument, MarkedElement, StatedHandling, escape_for_display, lowercase_and_remove_whitespace,
};

pub(crate) use self::element_labels::UNKNOWN_ROLE_TAG;
pub use self::element_labels::{COPIES, embedded_uuids, object_references_attack_target};
pub(crate) use self::labels::non_tlp_marking_tags;
pub use self::labels::{Distribution, MispLabels, MispReceiver, SAYABLE, write_labels};
pub use self::types::default_category;
pub(crate) use self::types::find_known_type_name;
pub(crate) use self::wrapper::FOREIGN_JSON;
pub use super::format::{CorrectedDocument, Correction, CorrectionError};
pub use crate::values::labelling::states_pap_amber;

/// Media type of MISP events.
pub const MISP_MEDIA_TYPE: &str = "application/vnd.misp.event+json";

#[derive(Clone, Copy, Debug, Default)]
pub struct MispFormat;

impl Format for MispFormat {
    fn media_type(&self) -> &'static str {
        MISP_MEDIA_TYPE
    }

    fn transfer_scope(&self) -> TransferScope {
        TransferScope::Anywhere
    }

    fn recognises(&self, sample: &FileSample<'_>) -> bool {
        // STIX objects have a `type`, and custom properties of any name.
        let is_bare_event = !sample.has("type") && EVENT_FIELDS.iter().any(|field| sample.has(field));
        sample.has(WRAPPER) || sample.has("response") || is_bare_event
    }

    fn takes_sequence(&self) -> bool {
        true
    }

    fn parse_all(&self, native: &[u8]) -> Result<Vec<ParsedObject>, ParseError> {
        if native.trim_ascii_start().starts_with(b"<") {
            return Err(not_misp_error("it is XML"));
        }
        parse_document(&json::parse_large(native)?)
    }

    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
        require_misp_media_type(view)?;
        let document = build_event_document(view, has_event_wrapper(view.units()), view.units().iter())?;
        Ok(document.finish_or_empty())
    }

    fn handles_unknown_fields(&self) -> bool {
        true
    }

    fn losses(&self, view: &VerifiedView) -> Vec<Loss> {
        view.units()
            .iter()
            .flat_map(|unit| GeneralisedValues::from_unit(&unit).list_losses(&unit).collect::<Vec<_>>())
            .collect()
    }

    fn schema(&self) -> &dyn Schema {
        &MispSchema
    }

    fn check(&self, view: &VerifiedView) -> Result<(), RebuildError> {
        require_misp_media_type(view)?;
        let plan = PortionPlan::from_view(view)?;
        (0..plan.portion_count()).try_for_each(|portion| plan.build_document(view, portion).map(drop))
    }

    fn normalise(&self, mut text: Vec<u8>, hub: &IntakeContext<'_>) -> Result<NormalisedDocument, IntakeError> {
        resolve_groups(&mut text, hub.groups);
        intake::normalise(text, Some(hub.secret))
    }

    fn summarise(&self, document: &[u8]) -> Result<Vec<IntakeSummary>, IntakeError> {
        intake::summarise(document)
    }

    fn amend(&self, document: Vec<u8>, amendments: &[Amendment]) -> Result<Vec<u8>, IntakeError> {
        intake::amend(document, amendments)
    }

    fn correct(&self, native: &[u8], correction: &Correction) -> Result<CorrectedDocument, CorrectionError> {
        correct(native, correction)
    }

    fn split<'n>(&self, native: &'n [u8]) -> Result<BTreeMap<[u8; 32], &'n [u8]>, ParseError> {
        let mut texts = BTreeMap::new();
        for_each_event(&json::parse_large(native)?, &mut |event| {
            let text = event.raw.as_bytes();
            texts.insert(NATIVE.digest(&[text]), text);
            Ok(())
        })?;
        Ok(texts)
    }

    fn superseded(&self, uuid: ObjectUuid, version: ObjectVersion, marking: &Marking) -> Result<CtiObject, ParseError> {
        let uuid = uuid.hyphenated();
        let event = format!(
            r#"{{"Event":{{"uuid":"{uuid}","timestamp":"{version}","info":"{SUPERSEDED}","published":true}}}}"#
        );
        let mut object = self.parse(event.as_bytes())?;
        object.units.change(|unit| unit.marking = marking.clone());
        Ok(CtiObject { marking: marking.clone(), ..object })
    }
}

/// Title of the version that [`Format::superseded`] makes.
pub const SUPERSEDED: &str = "Superseded by a version that is not shared with this hub";

pub fn require_misp_media_type(view: &VerifiedView) -> Result<(), RebuildError> {
    check_media_type(view, MISP_MEDIA_TYPE)
}

/// Reads the labels of each event in a document.
pub(crate) fn read_labels(document: &Value<'_>) -> Result<Vec<MarkedDocument>, ParseError> {
    Ok(parse_document(document)?.into_iter().map(to_marked_document).collect())
}

fn parse_document(document: &Value<'_>) -> Result<Vec<ParsedObject>, ParseError> {
    let mut events = Vec::new();
    for_each_event(document, &mut |event| parse_event(event).map(|parsed| events.push(parsed)))?;
    Ok(events)
}

fn to_marked_document(ParsedObject { object, warnings }: ParsedObject) -> MarkedDocument {
    let inside = object.units.into_iter().filter(|unit| !matches!(unit.kind, UnitKind::Container | UnitKind::Tag));
    let elements = inside.map(|unit| MarkedElement { name: describe_unit(&unit), marking: unit.marking });
    MarkedDocument {
        format: "MISP",
        name: format!("event {}", object.uuid.hyphenated()),
        marking: Some(object.marking),
        elements: elements.collect(),
        warnings,
    }
}

fn describe_unit(unit: &Unit) -> String {
    let kind = match unit.kind {
        UnitKind::Attribute => "attribute ",
        UnitKind::Object => "object ",
        _ => "",
    };
    let uuid = unit.uuid.map_or_default(|uuid| format!(" {}", uuid.hyphenated()));
    format!("{kind}{}{uuid}", unit.type_name)
}

fn for_each_event<'a>(
    document: &Value<'a>,
    visit: &mut dyn FnMut(&Value<'a>) -> Result<(), ParseError>,
) -> Result<(), ParseError> {
    match &document.kind {
        Kind::Scalar => Err(not_misp_error("it is a single value")),
        Kind::Array(members) if members.is_empty() => Err(not_misp_error("the list is empty")),
        Kind::Array(_) | Kind::Long(_) => {
            document.members().try_for_each(|member| visit(require_single_event(&member)?))
        }
        Kind::Object(members) => match (document.get("response"), members.len()) {
            (Some(Value { kind: Kind::Scalar, .. }), 1) => {
                Err(not_misp_error("`response` is neither a list nor an event"))
            }
            (Some(response), 1) => for_each_event(response, visit),
            _ => visit(require_single_event(document)?),
        },
    }
}

fn parse_event(document: &Value<'_>) -> Result<ParsedObject, ParseError> {
    let event = strip_event_wrapper(document);
    let uuid = uuid_at(event, "uuid").ok_or(ParseError::NoUuid("event"))?;
    let identity = element_labels::EventIdentity::from_event(event, served::number_of(&uuid).to_string());

    let mut splitter = units::EventSplitter::default();
    let marking = splitter.split_document(document, event, uuid, identity)?;
    let (units, mut warnings) = splitter.finish();

    let version = event.get("timestamp").and_then(Value::text_or_number).and_then(|text| text.parse().ok());
    if version.is_none() {
        warnings.push(Warning::NoVersion);
    }
    let version = ObjectVersion(version.unwrap_or(0));

    let mut object = new_intelligence_object(MISP_MEDIA_TYPE, uuid, version, marking, units, document.raw.as_bytes());
    object.source = event.get("Orgc").and_then(|org| org.text_at("uuid")).map(Into::into);
    Ok(ParsedObject { object, warnings })
}

/// Characters of a hyphenated UUID.
const UUID_CHARS: usize = 36;

/// Replaces the mapped UUIDs of these groups in a JSON document with the group IDs that markings and rosters use.
pub fn resolve_groups(document: &mut [u8], groups: &[GroupId]) {
    let ids = groups
        .iter()
        .map(|id| ObjectUuid(id.0))
        .map(|id| (portable_uuid(&id).hyphenated().into_bytes(), id.hyphenated()));
    let ids: HashMap<Vec<u8>, String> = ids.filter(|(mapped, id)| mapped != id.as_bytes()).collect();
    if ids.is_empty() {
        return;
    }

    // Replace in place each string that follows a key ending in `uuid`. Both UUIDs have the same length.
    for start in 0..document.len() {
        let (before, rest) = document.split_at_mut(start);
        if ends_before_uuid_value(before)
            && let Some(value) = rest.get_mut(..UUID_CHARS)
            && let Some(id) = ids.get(&*value)
        {
            value.copy_from_slice(id.as_bytes());
        }
    }
}

/// Whether a JSON text ends with a key such as `"event_uuid"`, its colon and the opening quote of its value.
fn ends_before_uuid_value(text: &[u8]) -> bool {
    let Some(before_quote) = text.strip_suffix(b"\"") else { return false };
    let Some(key) = before_quote.trim_ascii_end().strip_suffix(b":") else { return false };
    key.trim_ascii_end().ends_with(b"uuid\"")
}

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

    let phrases = [
        has_event.then(|| "the event".to_owned()),
        (attributes > 0).then(|| format!("{attributes} attributes")),
        (others > 0).then(|| format!("{others} other elements")),
    ];
    Vec::from_iter(phrases.into_iter().flatten()).join(" and ")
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
    name.text().map_or_default(|name| StatedHandling::from_tag(&name))
}

fn for_each_element<'d, 'a>(value: &'d Value<'a>, visit: &mut impl FnMut(&'d Value<'a>)) {
    if value.is_object() {
        visit(value);
    }
    // `parse` never produces `Kind::Long`, for which `as_slice` gives nothing.
    let members = value.fields().map(|(_, member)| member).chain(value.as_slice().unwrap_or_default());
    members.for_each(|member| for_each_element(member, visit));
}
