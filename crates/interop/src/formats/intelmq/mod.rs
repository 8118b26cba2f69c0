//! IntelMQ: flat events with a field `tlp` of four colours. A batch of them is one object.

mod batch;
mod export;
mod harmonization;
mod labels;
mod schema;
mod units;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::domain::NATIVE;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::PathStep;
use cresset_protocol::object::marking::{IdentifierRole, Tlp};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::view::VerifiedView;

use self::batch::{
    EVENTS, ObjectWriter, SKIPPED, check_event, group_into_batches, invalid_json_error, is_batch, strip_brackets,
};
use self::harmonization::{TAGS, is_empty_or_placeholder};
use self::labels::read_event_labels;
use self::schema::IntelMqSchema;
use self::units::{EventLabeller, parse_batch};
use super::format::{
    CorrectedDocument, Correction, CorrectionError, Format, Loss, ParseError, ParsedObject, RebuildError,
    TransferScope, format_kept_tags_advice, split_json_sequence,
};
use super::intake::{
    Amendment, FileSample, IntakeContext, IntakeError, IntakeSummary, NormalisedDocument, StatedLabel,
};
use crate::values::json::{self, Value, quote_json_string};
use crate::values::labelling::{Label, to_four_level_tlp};

pub use self::batch::{BATCH_BYTES_MAX, BATCH_EVENTS_MAX, Batch, EVENT_BYTES_MAX, Event, read_events};
pub use self::export::export_identified;
pub(crate) use self::harmonization::is_dotted_field;
pub use self::labels::{SAYABLE, read_labels, write_labels};
pub(crate) use self::labels::{has_event_per_line, is_intelmq, read_document_labels, read_ndjson_markings};
pub use self::schema::INTELMQ_MEDIA_TYPE;
pub(crate) use self::schema::{belongs_to_event, is_notification, read_endpoint_identifiers};

/// Batches of IntelMQ events.
#[derive(Clone, Copy, Debug, Default)]
pub struct IntelMqFormat;

impl Format for IntelMqFormat {
    fn media_type(&self) -> &'static str {
        INTELMQ_MEDIA_TYPE
    }

    fn transfer_scope(&self) -> TransferScope {
        TransferScope::Anywhere
    }

    fn recognises(&self, sample: &FileSample<'_>) -> bool {
        sample.object().is_some_and(is_intelmq)
    }

    fn schema(&self) -> &dyn Schema {
        &IntelMqSchema
    }

    fn handles_unknown_fields(&self) -> bool {
        true
    }

    fn parse_all(&self, native: &[u8]) -> Result<Vec<ParsedObject>, ParseError> {
        json::parse_sequence(native)?.map(|batch| parse_batch(&batch?)).collect()
    }

    fn rebuild(&self, view: &VerifiedView) -> Result<Vec<u8>, RebuildError> {
        let mut document = json::rebuild(view.units())?;
        let events = [PathStep::Key(EVENTS.into())];
        if !document.contains(&events) {
            document.insert(&events, "[]")?;
        }
        Ok(document.finish().unwrap_or_default())
    }

    fn losses(&self, view: &VerifiedView) -> Vec<Loss> {
        json::generalised_losses(view.units())
    }

    fn normalise(&self, text: Vec<u8>, hub: &IntakeContext<'_>) -> Result<NormalisedDocument, IntakeError> {
        if !starts_with_batch(&text) {
            let document = group_into_batches(&text, hub.secret)?.into();
            return Ok(NormalisedDocument { document, lacks_timestamp: true, ..Default::default() });
        }

        let mut lacks_timestamp = false;
        for_each_batch(&text, |_, batch, events| {
            lacks_timestamp |= batch.timestamp.is_none();
            events
                .members()
                .try_for_each(|event| check_event(&event).map_err(|cause| invalid_batch_error(&text, &event, cause)))
        })?;
        Ok(NormalisedDocument { document: text, lacks_timestamp, ..Default::default() })
    }

    fn summarise(&self, document: &[u8]) -> Result<Vec<IntakeSummary>, IntakeError> {
        let mut summaries = Vec::new();
        for_each_batch(document, |whole, batch, events| {
            let digest = batch.timestamp.is_none().then(|| NATIVE.digest(&[whole.raw.as_bytes()]));
            let uuid = Some(batch.uuid);
            let label = find_least_restrictive_label(&batch, events);
            summaries.push(IntakeSummary { uuid, timestamp: batch.timestamp, digest, label, distribution: None });
            Ok(())
        })?;
        Ok(summaries)
    }

    fn amend(&self, document: Vec<u8>, amendments: &[Amendment]) -> Result<Vec<u8>, IntakeError> {
        let mut amended = String::with_capacity(document.len());
        let mut amendments = amendments.iter();
        for_each_batch(&document, |whole, batch, events| {
            let Amendment { label, timestamp, .. } = amendments.next().copied().unwrap_or_default();
            let default_tlp = batch.default_tlp.or(label);
            let timestamp = timestamp.or(batch.timestamp);
            let batch = Batch { default_tlp, timestamp, ..batch };
            amended.extend([
                batch
                    .serialise_with_skipped_events(strip_brackets(events), whole.get(SKIPPED).map(|list| list.raw))
                    .as_str(),
                "\n",
            ]);
            Ok(())
        })?;
        Ok(amended.into())
    }

    /// Applies a publisher's correction to the events of a batch, and increments the batch's version.
    fn correct(&self, native: &[u8], correction: &Correction) -> Result<CorrectedDocument, CorrectionError> {
        let document = json::parse_large(native)?;
        let (batch, events) = Batch::read(&document).map_err(|_| CorrectionError::Unsupported)?;
        let timestamp = batch.timestamp.and_then(|version| version.checked_add(1)).ok_or(CorrectionError::NoVersion)?;

        let (corrected, at_the_source) = match correction {
            Correction::Label(tlp) => {
                let (corrected, kept) = label_unlabelled_events(&batch, events, *tlp)?;
                (corrected, format!("set `tlp` to {}{}", to_four_level_tlp(*tlp), format_kept_tags_advice(&kept)))
            }
            Correction::Role { elements, role } => {
                let tag = IdentifierRole::tag(*role).ok_or(CorrectionError::NoRole)?;
                let corrected = tag_events(&batch, events, elements, tag)?;
                (corrected, format!("set `classification.type`, or add `{tag}` to `{TAGS}`"))
            }
        };

        let native = Batch { timestamp: Some(timestamp), ..batch }.write(&corrected).into();
        Ok(CorrectedDocument { native, at_the_source })
    }

    fn split<'n>(&self, native: &'n [u8]) -> Result<BTreeMap<[u8; 32], &'n [u8]>, ParseError> {
        split_json_sequence(native)
    }
}

/// Whether a file begins with a batch, as opposed to bare events.
fn starts_with_batch(text: &[u8]) -> bool {
    // Parsing the start of a large array would mean parsing all of it.
    if !text.trim_ascii_start().starts_with(b"{") {
        return false;
    }

    let Ok(mut values) = json::parse_sequence(text) else { return false };
    matches!(values.next(), Some(Ok(first)) if is_batch(&first))
}

/// Sets `tlp` in each event that has no readable label. Returns all events, separated by commas, and the tags that keep what
/// the replaced labels also stated.
fn label_unlabelled_events(
    batch: &Batch,
    events: &Value<'_>,
    tlp: Tlp,
) -> Result<(String, BTreeSet<&'static str>), CorrectionError> {
    let label = quote_json_string(tlp.label().trim_start_matches("TLP:"));
    let mut all_kept = BTreeSet::new();
    let corrected = rewrite_events(events, |event| {
        let stated = read_event_labels(event, &mut Vec::new());
        let has_own_field = event.get("tlp").is_some_and(|field| field.raw != "null");
        if stated.tlp.is_some() || (batch.default_tlp.is_some() && !has_own_field) {
            return Ok(Vec::new());
        }

        let mut fields = vec![("tlp", label.clone())];
        let kept = Label::find_non_tlp_tags(&event.get("tlp").map_or_default(Value::join_keys_and_texts));
        if !kept.is_empty() {
            fields.push((TAGS, append_to_tag_list(event, &kept)));
        }
        all_kept.extend(kept);
        Ok(fields)
    })?;
    Ok((corrected.ok_or(CorrectionError::Labelled)?, all_kept))
}

/// Adds `tag` to the events with these UUIDs. Returns all events, separated by commas.
fn tag_events(
    batch: &Batch,
    events: &Value<'_>,
    uuids: &BTreeSet<ObjectUuid>,
    tag: &str,
) -> Result<String, CorrectionError> {
    // Events do not store their UUIDs, so derive them again as parsing did.
    let mut labeller = EventLabeller::new(batch).map_err(|_| CorrectionError::Unsupported)?;
    let corrected = rewrite_events(events, |event| {
        let (uuid, _) = labeller.derive_next_uuid_and_marking(event).map_err(|_| CorrectionError::Unsupported)?;
        Ok(if uuids.contains(&uuid) { vec![(TAGS, append_to_tag_list(event, &[tag]))] } else { Vec::new() })
    })?;
    corrected.ok_or(CorrectionError::NoElement)
}

/// Calls `visit` with each batch's JSON value, metadata and events.
fn for_each_batch(
    text: &[u8],
    mut visit: impl FnMut(&Value<'_>, Batch, &Value<'_>) -> Result<(), IntakeError>,
) -> Result<(), IntakeError> {
    for whole in json::parse_sequence(text).map_err(|error| invalid_json_error(text, error))? {
        let whole = whole.map_err(|error| invalid_json_error(text, error))?;
        let (batch, events) =
            Batch::read(&whole).map_err(|error| invalid_batch_error(text, &whole, error.to_string()))?;
        visit(&whole, batch, events)?;
    }
    Ok(())
}

fn invalid_batch_error(text: &[u8], value: &Value<'_>, cause: String) -> IntakeError {
    let offset = json::find_token_offset(text, value.raw);
    IntakeError::new(cause, "correct it there, or publish the events without their batch").with_position(text, offset)
}

/// The least restrictive label of the events, or `Absent` if any event has none, so that a label can be added.
fn find_least_restrictive_label(batch: &Batch, events: &Value<'_>) -> StatedLabel {
    let mut widest = None;
    for event in events.members() {
        let handling = read_event_labels(&event, &mut Vec::new());
        if handling.held.is_some() {
            continue;
        }

        let Some(tlp) = handling.tlp.or(batch.default_tlp) else { return StatedLabel::Absent };
        if widest.is_none_or(|widest| tlp < widest) {
            widest = Some(tlp);
        }
    }
    widest.map_or(StatedLabel::Unreadable, StatedLabel::Tag)
}

/// Sets the fields that `change` returns in each event, and joins the events with commas. `None` if nothing changed.
fn rewrite_events(
    events: &Value<'_>,
    mut change: impl FnMut(&Value<'_>) -> Result<Vec<(&'static str, String)>, CorrectionError>,
) -> Result<Option<String>, CorrectionError> {
    let mut written = Vec::new();
    let mut is_changed = false;
    for event in events.members() {
        let changed = change(&event)?;
        if changed.is_empty() {
            written.push(Cow::Borrowed(event.raw));
            continue;
        }

        let mut writer = ObjectWriter::default();
        for (key, value) in event.fields().filter(|(key, _)| changed.iter().all(|(other, _)| key != other)) {
            writer.write_raw_field(key, value.raw);
        }
        for (key, json) in &changed {
            writer.write_raw_field(key, json);
        }
        written.push(writer.finish().into());
        is_changed = true;
    }
    Ok(is_changed.then(|| written.join(",")))
}

/// Returns the event's tags and `added`, as a JSON list.
fn append_to_tag_list(event: &Value<'_>, added: &[&str]) -> String {
    let mut tags = Vec::new();
    match event.get(TAGS).filter(|known| !is_empty_or_placeholder(known)) {
        Some(known) if known.raw.starts_with('[') => tags.extend(known.members().map(|tag| tag.raw.to_owned())),
        // A value that is not a list could mean anything. As a nested list, it keeps the event held.
        known => tags.extend(known.map(|malformed| format!("[{}]", malformed.raw))),
    }

    tags.extend(added.iter().map(|tag| quote_json_string(tag)));
    format!("[{}]", tags.join(","))
}
