//! Exports any object as IntelMQ events: the events of a batch, or else one event per indicator.

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::cti::{PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::view::VerifiedView;
use jiff::Timestamp;

use super::batch::EVENTS;
use super::harmonization::{FEED, HUB, OBJECT, TAGS, TYPE};
use super::labels::write_labels;
use super::line::{EventLineWriter, to_extra_key};
use super::schema::INTELMQ_MEDIA_TYPE;
use super::victims::is_notification;
use crate::formats::format::RebuildError;
use crate::formats::indicator::{Indicator, indicators};
use crate::formats::registry::Formats;
use crate::values::fields::texts;
use crate::values::json::{self, RebuiltMember, quote_json_string};
use crate::values::labelling::{format_condition_tags, to_four_level_tlp};
use crate::values::observable::Observable;

/// Emits each event of a view as one line of JSON, in a stable order. `hub` is the origin, if it may be disclosed.
///
/// Returns the number of skipped indicators: those not meant for detection, and those without an IntelMQ field.
///
/// # Errors
/// The fields of a batch cannot be rebuilt into events.
pub fn export(
    formats: &Formats,
    view: &VerifiedView,
    hub: Option<&str>,
    mut emit: impl FnMut(String),
) -> Result<usize, RebuildError> {
    export_identified(formats, view, hub, |_, event| emit(event))
}

/// Emits each event of a view as one line of JSON, like [`export`], together with the UUID of its [`Indicator`], if
/// any.
///
/// Returns the number of skipped indicators.
pub fn export_identified(
    formats: &Formats,
    view: &VerifiedView,
    hub: Option<&str>,
    mut emit: impl FnMut(Option<ObjectUuid>, String),
) -> Result<usize, RebuildError> {
    let mut emit_with_origin = |indicator: Option<ObjectUuid>, mut event: EventLineWriter| {
        event.add_string_field(OBJECT, &view.share().uuid.hyphenated());
        if let Some(hub) = hub {
            event.add_string_field(HUB, hub);
        }
        emit(indicator, event.finish());
    };

    // A batch holds IntelMQ events already, so none is skipped.
    if view.share().media_type == INTELMQ_MEDIA_TYPE {
        export_stored_events(view, &mut emit_with_origin)?;
        return Ok(0);
    }
    Ok(export_indicators(formats.schema(&view.share().media_type), view, &mut emit_with_origin))
}

/// Receives an event, with the UUID of its indicator.
type EmitEvent<'e> = &'e mut dyn FnMut(Option<ObjectUuid>, EventLineWriter);

/// Emits the events of an IntelMQ batch.
fn export_stored_events(view: &VerifiedView, emit: EmitEvent<'_>) -> Result<(), RebuildError> {
    let container = view.units().of_kind(UnitKind::Container).next();
    let is_notification = container.as_deref().is_some_and(is_notification);
    json::each_member(view.units(), &[EVENTS], |member: RebuiltMember| {
        let uuid = if let PathStep::Uuid(uuid) = member.step { Some(ObjectUuid(uuid)) } else { None };
        emit(uuid, convert_stored_event(&member, is_notification)?);
        Ok(())
    })?;
    Ok(())
}

/// Emits an event for each indicator that can become one, and returns the number of the others.
fn export_indicators(schema: &dyn Schema, view: &VerifiedView, emit: EmitEvent<'_>) -> usize {
    let container = view.units().of_kind(UnitKind::Container).next();

    // Read only the container: a title in a separate unit can be marked more strictly than the exported event.
    let title = read_first_text_with_role(schema, container.as_deref(), FieldRoles::TITLE);
    let creator = read_first_text_with_role(schema, container.as_deref(), FieldRoles::CREATOR_NAME);

    let mut skipped = 0;
    for indicator in indicators(schema, view) {
        let Some(mut event) = convert_indicator_to_event(&indicator) else {
            skipped += 1;
            continue;
        };
        if let Some(title) = &title {
            event.add_string_field("event_description.text", title);
        }
        if let Some(creator) = &creator {
            event.add_string_field(FEED, creator);
        }
        emit(Some(indicator.uuid), event);
    }
    skipped
}

fn read_first_text_with_role(schema: &dyn Schema, unit: Option<&Unit>, role: FieldRoles) -> Option<String> {
    let text = texts(schema, unit?, role).next()?;
    Some(text.into_owned())
}

fn convert_stored_event(member: &RebuiltMember, is_notification: bool) -> Result<EventLineWriter, RebuildError> {
    let stored = json::parse(member.json.as_bytes()).map_err(RebuildError::Value)?;
    let mut event = EventLineWriter::default();
    for (key, value) in stored.fields() {
        // The hub sets these fields itself.
        if key != "tlp" && ![OBJECT, HUB].contains(&to_extra_key(key).as_str()) {
            event.add_json_field(key, value.raw);
        }
    }

    for (path, form, token) in &member.generalised {
        let Some(PathStep::Key(key)) = path.first() else { continue };
        let (key, token) = convert_generalised_field(key, *form, token);
        event.add_json_field(&key, &token);
    }
    event.add_string_field("tlp", choose_tlp_colour(&member.marking, is_notification));
    Ok(event)
}

/// The event's TLP. A notification must reach its victims, so its country restriction alone does not make it RED.
fn choose_tlp_colour(marking: &Marking, is_notification: bool) -> &'static str {
    let is_plain = marking.tlp == Tlp::Amber && marking.groups.is_none() && marking.releasable_to_hubs.is_none();
    if is_notification && is_plain { to_four_level_tlp(marking.tlp) } else { write_labels(marking).labels }
}

/// The key and JSON value for a field that is disclosed only in generalised form.
fn convert_generalised_field(key: &str, form: CoarserForm, token: &str) -> (String, String) {
    match (key.strip_suffix(".ip").filter(|side| ["source", "destination"].contains(side)), form) {
        (Some(side), CoarserForm::Network) => (format!("{side}.network"), token.to_owned()),
        (Some(side), CoarserForm::AutonomousSystem) => (format!("{side}.asn"), token.replacen("AS", "", 1)),
        (Some(side), CoarserForm::Country) => (format!("{side}.geolocation.cc"), token.to_owned()),
        _ => (to_extra_key(&format!("generalised.{key}")), token.to_owned()),
    }
}

/// Converts an indicator to an IntelMQ event. Returns `None` if it is not for detection, or IntelMQ has no field
/// for it.
fn convert_indicator_to_event(indicator: &Indicator) -> Option<EventLineWriter> {
    let fields: Vec<_> = indicator.observables.iter().flat_map(observable_to_fields).collect();
    if fields.is_empty() || !indicator.to_detect {
        return None;
    }

    let mut event = EventLineWriter::default();
    event.add_string_field("__type", "Event");
    event.add_string_field(TYPE, choose_classification(&indicator.marking, &fields));
    for (key, json) in fields {
        event.add_json_field(key, &json);
    }
    write_times_and_comment(&mut event, indicator);
    write_marking(&mut event, &indicator.marking);
    Some(event)
}

/// Chooses IntelMQ's `classification.type` for an indicator with these fields.
fn choose_classification(marking: &Marking, fields: &[(&str, String)]) -> &'static str {
    let has_only_hashes = fields.iter().all(|(key, _)| key.starts_with("malware."));
    if marking.exercise {
        "test"
    } else if has_only_hashes {
        "malware"
    } else {
        "blacklist"
    }
}

fn write_times_and_comment(event: &mut EventLineWriter, indicator: &Indicator) {
    let first_seen = indicator.first_seen.unwrap_or(indicator.modified);
    if let Some(time) = format_utc_time(first_seen) {
        event.add_string_field("time.source", &time);
    }
    if let Some(time) = indicator.valid_until.and_then(format_utc_time) {
        event.add_string_field("extra.valid_until", &time);
    }
    if let Some(comment) = &indicator.comment {
        event.add_string_field("comment", comment);
    }
}

/// IntelMQ has a field for TLP only, so PAP and other conditions become tags.
fn write_marking(event: &mut EventLineWriter, marking: &Marking) {
    event.add_string_field("tlp", write_labels(marking).labels);
    let tags = [marking.pap.label().to_owned()].into_iter().chain(format_condition_tags(marking));
    event.add_json_field(TAGS, &serde_json::Value::from_iter(tags).to_string());
}

fn format_utc_time(seconds: u64) -> Option<String> {
    let time = Timestamp::from_second(seconds.try_into().ok()?).ok()?;
    Some(time.strftime("%Y-%m-%dT%H:%M:%S+00:00").to_string())
}

/// The IntelMQ fields for an observable, as keys and JSON values.
fn observable_to_fields(observable: &Observable) -> Vec<(&'static str, String)> {
    let written = observable.to_string();
    let key = match observable {
        Observable::Address(address) if !address.is_unspecified() => "source.ip",
        Observable::Network(_) => "source.network",
        Observable::Domain(_) => "source.fqdn",
        Observable::Url(url) if url.host().is_some() => "source.url",
        Observable::Mailbox(_) => "source.account",
        Observable::Digest(_) if written.len() == 32 => "malware.hash.md5",
        Observable::Digest(_) if written.len() == 40 => "malware.hash.sha1",
        Observable::Digest(_) if written.len() == 64 => "malware.hash.sha256",
        Observable::Service(host, port) => {
            let mut fields = observable_to_fields(&host.clone().into());
            if !fields.is_empty() {
                fields.push(("source.port", port.to_string()));
            }
            return fields;
        }
        _ => return Vec::new(),
    };
    vec![(key, quote_json_string(&written))]
}
