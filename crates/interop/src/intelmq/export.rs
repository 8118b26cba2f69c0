//! Exports any object as IntelMQ events: the events of a batch, or else one event per indicator.

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::cti::{PathStep, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::view::VerifiedView;
use jiff::Timestamp;

use super::batch::EVENTS;
use super::harmonization::{FEED, HUB, OBJECT, TAGS, TYPE};
use super::labels::write_labels;
use super::line::{EventLineWriter, extra_key};
use super::schema::INTELMQ_MEDIA_TYPE;
use super::victims::is_notification;
use crate::fields::texts;
use crate::format::RebuildError;
use crate::indicator::{Indicator, indicators};
use crate::json::{self, RebuiltMember, quoted};
use crate::labelling::{condition_tags, four_colours};
use crate::observable::Observable;
use crate::registry::Formats;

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

/// Like [`export`], but also passes the UUID of each event's [`Indicator`], if any.
pub fn export_identified(
    formats: &Formats,
    view: &VerifiedView,
    hub: Option<&str>,
    mut emit: impl FnMut(Option<ObjectUuid>, String),
) -> Result<usize, RebuildError> {
    let mut finish = |indicator: Option<ObjectUuid>, mut event: EventLineWriter| {
        event.put_text(OBJECT, &view.share().uuid.hyphenated());
        hub.inspect(|hub| event.put_text(HUB, hub));
        emit(indicator, event.finish());
    };
    let schema = formats.schema(&view.share().media_type);
    let container = view.units().of_kind(UnitKind::Container).next();
    if view.share().media_type == INTELMQ_MEDIA_TYPE {
        let is_notification = container.as_deref().is_some_and(is_notification);
        let visit = |member: RebuiltMember| {
            let uuid = if let PathStep::Uuid(uuid) = member.step { Some(ObjectUuid(uuid)) } else { None };
            of_member(&member, is_notification).map(|event| finish(uuid, event))
        };
        return json::each_member(view.units(), &[EVENTS], visit).map(|()| 0);
    }
    // Read only the container: a title in a separate unit can be marked more strictly than the exported event.
    let of_container = |schema: &dyn Schema, role| Some(texts(schema, container.as_ref()?, role).next()?.into_owned());
    let title = of_container(schema, FieldRoles::TITLE);
    let creator = of_container(schema, FieldRoles::CREATOR_NAME);
    let mut skipped = 0;
    for indicator in indicators(schema, view) {
        let Some(mut event) = of_indicator(&indicator) else {
            skipped += 1;
            continue;
        };
        title.as_ref().inspect(|title| event.put_text("event_description.text", title));
        creator.as_ref().inspect(|creator| event.put_text(FEED, creator));
        finish(Some(indicator.uuid), event);
    }
    Ok(skipped)
}

fn of_member(member: &RebuiltMember, is_notification: bool) -> Result<EventLineWriter, RebuildError> {
    let stored = json::parse(member.json.as_bytes()).map_err(RebuildError::Value)?;
    let mut event = EventLineWriter::default();
    for (key, value) in stored.fields() {
        // The hub sets these fields itself.
        if key != "tlp" && ![OBJECT, HUB].contains(&extra_key(key).as_str()) {
            event.put(key, value.raw);
        }
    }
    for (path, form, token) in &member.generalised {
        let Some(PathStep::Key(key)) = path.first() else { continue };
        let (key, token) = generalised(key, *form, token);
        event.put(&key, &token);
    }
    event.put_text("tlp", colour(&member.marking, is_notification));
    Ok(event)
}

/// The event's TLP. A notification must reach its victims, so its country restriction alone does not make it RED.
fn colour(marking: &Marking, is_notification: bool) -> &'static str {
    let is_plain = marking.tlp == Tlp::Amber && marking.groups.is_none() && marking.releasable_to_hubs.is_none();
    if is_notification && is_plain { four_colours(marking.tlp) } else { write_labels(marking).labels }
}

/// The key and JSON value for a field that is disclosed only in generalised form.
fn generalised(key: &str, form: CoarserForm, token: &str) -> (String, String) {
    match (key.strip_suffix(".ip").filter(|side| ["source", "destination"].contains(side)), form) {
        (Some(side), CoarserForm::Network) => (format!("{side}.network"), token.to_owned()),
        (Some(side), CoarserForm::AutonomousSystem) => (format!("{side}.asn"), token.replacen("AS", "", 1)),
        (Some(side), CoarserForm::Country) => (format!("{side}.geolocation.cc"), token.to_owned()),
        _ => (extra_key(&format!("generalised.{key}")), token.to_owned()),
    }
}

fn of_indicator(indicator: &Indicator) -> Option<EventLineWriter> {
    let fields: Vec<_> = indicator.observables.iter().flat_map(fields_for).collect();
    if fields.is_empty() || !indicator.to_detect {
        return None;
    }
    let marking = &indicator.marking;
    let mut event = EventLineWriter::default();
    let classification = match fields.iter().all(|(key, _)| key.starts_with("malware.")) {
        _ if marking.exercise => "test",
        true => "malware",
        false => "blacklist",
    };
    event.put_text("__type", "Event");
    event.put_text(TYPE, classification);
    fields.into_iter().for_each(|(key, json)| event.put(key, &json));
    let seen = indicator.first_seen.or(Some(indicator.modified));
    for (key, seconds) in [("time.source", seen), ("extra.valid_until", indicator.valid_until)] {
        let time = seconds.and_then(|seconds| Timestamp::from_second(seconds.try_into().ok()?).ok());
        time.inspect(|time| event.put_text(key, &time.strftime("%Y-%m-%dT%H:%M:%S+00:00").to_string()));
    }
    indicator.comment.as_ref().inspect(|comment| event.put_text("comment", comment));
    event.put_text("tlp", write_labels(marking).labels);
    let tags = [marking.pap.label().to_owned()].into_iter().chain(condition_tags(marking));
    event.put(TAGS, &serde_json::Value::from_iter(tags).to_string());
    Some(event)
}

/// The IntelMQ fields for an observable, as keys and JSON values.
fn fields_for(observable: &Observable) -> Vec<(&'static str, String)> {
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
            let mut fields = fields_for(&host.clone().into());
            fields.extend((!fields.is_empty()).then(|| ("source.port", port.to_string())));
            return fields;
        }
        _ => return Vec::new(),
    };
    vec![(key, quoted(&written))]
}
