//! A batch of events from one feed, which is shared as one object (`protocol-spec/04-object.md`).
//!
//! The input is one event, an array or ND-JSON, with flat or nested keys. An invalid event does not affect the others.

use std::borrow::Cow;
use std::collections::BTreeMap;

use cresset_protocol::ids::{Country, ObjectUuid};
use cresset_protocol::object::marking::Tlp;
use serde_json::json;

use super::harmonization::{FEED, FieldType, HostRole, OBJECT};
use super::labels::{is_event, may_route_event_automatically, not_intelmq_error};
use crate::formats::format::ParseError;
use crate::formats::intake::IntakeError;
use crate::values::json::{self, JsonError, Kind, Value, quote_json_string, write_key};
use crate::values::labelling::{Label, escape_for_display};
use crate::values::uuids::derive_name_based_uuid;

/// Maximum number of events in a batch that this hub creates.
pub const BATCH_EVENTS_MAX: usize = 10_000;
/// A batch is closed once it reaches this size.
pub const BATCH_BYTES_MAX: usize = 8 << 20;
/// Maximum number of invalid events skipped in a file. More suggests that the file has another format.
const SKIPPED_MAX: usize = 1_000;

pub(super) const EVENTS: &str = "events";
pub(super) const SKIPPED: &str = "skipped";
const KEYS: [&str; 10] =
    ["__type", "uuid", "timestamp", "title", "feed", "default_tlp", "notify", "tags", SKIPPED, EVENTS];

/// The metadata of a batch of events.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    pub uuid: ObjectUuid,
    /// Its version, in POSIX seconds.
    pub timestamp: Option<u64>,
    /// The `feed.name` of its events.
    pub feed: Option<String>,
    /// The label of events that have none.
    pub default_tlp: Option<Tlp>,
    /// For a victim notification, the victims' country. Only that country's hubs can receive the batch.
    pub notify: Option<Country>,
}

impl Batch {
    /// The title shown in object lists.
    pub fn title(&self) -> String {
        let subject = self.notify.map_or("IntelMQ events".to_owned(), |country| format!("Victims in {country}"));
        self.feed.as_ref().map_or(subject.clone(), |feed| format!("{subject} from {feed}"))
    }

    /// Serialises the batch. `events` is a comma-separated list of JSON objects.
    pub fn write(&self, events: &str) -> String {
        self.serialise_with_skipped_events(events, None)
    }

    /// Writes a batch of IntelMQ events as one JSON document: first the batch's metadata, then the events. `events`
    /// holds their JSON objects, already joined by commas. `skipped` is a JSON array that lists the invalid events
    /// of the imported file. Both are copied as they are.
    pub(super) fn serialise_with_skipped_events(&self, events: &str, skipped: Option<&str>) -> String {
        let mut document = ObjectWriter::default();
        document.write_string_field("__type", "Batch");
        document.write_string_field("uuid", &self.uuid.hyphenated());
        if let Some(seconds) = self.timestamp {
            document.write_raw_field("timestamp", &seconds.to_string());
        }
        document.write_string_field("title", &self.title());
        if let Some(feed) = &self.feed {
            document.write_string_field("feed", feed);
        }

        // The label for events that have none, written as `AMBER` instead of `TLP:AMBER`.
        if let Some(tlp) = self.default_tlp {
            document.write_string_field("default_tlp", tlp.label().trim_start_matches("TLP:"));
        }

        // A batch that reports victims names their country, whose hubs alone can receive it.
        if let Some(country) = self.notify {
            document.write_string_field("notify", country.as_str());
            // Recipients derive an object's kind from its tags.
            document.write_raw_field("tags", r#"["cresset:information=\"victim-notification\""]"#);
        }

        if let Some(skipped) = skipped {
            document.write_raw_field(SKIPPED, skipped);
        }
        document.write_raw_field(EVENTS, &format!("[{events}]"));
        document.finish()
    }

    pub(super) fn read<'v, 'a>(document: &'v Value<'a>) -> Result<(Self, &'v Value<'a>), ParseError> {
        if !is_batch(document) || document.fields().any(|(key, _)| !KEYS.contains(&key)) {
            return Err(not_intelmq_error("expected a batch without unknown fields"));
        }

        let events = document.get(EVENTS).filter(|events| events.is_array());
        let colour = |text: &str| if let Label::Tlp(tlp) = Label::from_colour(text) { Some(tlp) } else { None };
        let uuid = parse_optional_member(document, "uuid", |text| ObjectUuid::parse_hyphenated(text).ok());
        let batch = Self {
            uuid: uuid.flatten().ok_or(ParseError::NoUuid("batch"))?,
            timestamp: parse_optional_member(document, "timestamp", |text| text.parse().ok())
                .ok_or(not_intelmq_error("invalid `timestamp`"))?,
            feed: parse_optional_member(document, "feed", |text| Some(text.to_owned()))
                .ok_or(not_intelmq_error("invalid `feed`"))?,
            default_tlp: parse_optional_member(document, "default_tlp", colour)
                .ok_or(not_intelmq_error("invalid `default_tlp`"))?,
            notify: parse_optional_member(document, "notify", |text| Country::parse(text).ok())
                .ok_or(not_intelmq_error("invalid `notify`"))?,
        };
        Ok((batch, events.ok_or(not_intelmq_error("`events` must be an array"))?))
    }
}

/// `None` if the member is there but invalid.
fn parse_optional_member<T>(
    document: &Value<'_>,
    key: &str,
    parse: impl FnOnce(&str) -> Option<T>,
) -> Option<Option<T>> {
    document.get(key).map_or(Some(None), |value| parse(&value.text_or_number()?).map(Some))
}

pub(super) fn is_batch(document: &Value<'_>) -> bool {
    document.get("__type").is_some_and(|name| name.raw == "\"Batch\"")
}

pub(super) fn strip_brackets<'a>(array: &Value<'a>) -> &'a str {
    array.raw.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or_default()
}

/// Groups a file's events into unversioned batches, one batch per line. The first batch lists the invalid events.
pub(super) fn group_into_batches(text: &[u8], secret: &[u8; 32]) -> Result<String, IntakeError> {
    let mut events = GroupedEvents::default();
    read_events(text, |line, event| match event {
        Ok(event) if event.is_served => {
            events.record_skipped_event(line, "this event was exported from a hub, so it is already shared".to_owned())
        }
        Ok(event) => events.add_event(event),
        Err(cause) => events.record_skipped_event(line, cause),
    })?;

    if events.feeds.is_empty() || events.skipped.len() > SKIPPED_MAX {
        let cause = match events.skipped.first() {
            Some((line, cause)) => format!("invalid IntelMQ event in line {line}: {cause}"),
            None => "the file has no event".to_owned(),
        };
        return Err(IntakeError::new(cause, "publish events as IntelMQ's file output writes them"));
    }

    let namespace = ObjectUuid(secret.first_chunk().copied().unwrap_or_default());
    Ok(events.write_batches(namespace))
}

/// The events of a file, by feed and batch.
#[derive(Default)]
struct GroupedEvents {
    feeds: BTreeMap<Option<String>, Vec<EventList>>,
    /// The line and the fault of each invalid event.
    skipped: Vec<(usize, String)>,
}

/// The events of one batch.
struct EventList {
    count: usize,
    /// JSON objects, separated by commas.
    json: String,
}

impl GroupedEvents {
    fn add_event(&mut self, event: Event) {
        let lists = self.feeds.entry(event.feed).or_default();
        match lists.last_mut() {
            Some(list) if list.count < BATCH_EVENTS_MAX && list.json.len() < BATCH_BYTES_MAX => {
                list.count += 1;
                list.json.extend([",", &event.json]);
            }
            _ => lists.push(EventList { count: 1, json: event.json }),
        }
    }

    fn record_skipped_event(&mut self, line: usize, cause: String) {
        // One entry beyond the limit shows that it was exceeded.
        if self.skipped.len() <= SKIPPED_MAX {
            self.skipped.push((line, cause));
        }
    }

    fn write_batches(self, namespace: ObjectUuid) -> String {
        let mut skipped = None;
        if !self.skipped.is_empty() {
            let entries = self.skipped.iter().map(|(line, cause)| json!({ "line": line, "cause": cause }));
            skipped = Some(serde_json::Value::from_iter(entries).to_string());
        }

        let mut document = String::new();
        for (feed, lists) in self.feeds {
            // Chain the UUIDs, because two batches of a file can have identical events.
            let mut uuid = namespace;
            for events in lists {
                uuid = derive_name_based_uuid(&uuid, &events.json);
                let batch = Batch { uuid, timestamp: None, feed: feed.clone(), default_tlp: None, notify: None };
                document.extend([
                    batch.serialise_with_skipped_events(&events.json, skipped.take().as_deref()).as_str(),
                    "\n",
                ]);
            }
        }
        document
    }
}

/// Maximum size of an event. `raw` can hold a whole email.
pub const EVENT_BYTES_MAX: usize = 1 << 20;
/// Maximum number of fields in a flattened event. IntelMQ defines 82, plus `extra.*`.
const FIELDS_MAX: usize = 1_000;
const FEED_BYTES_MAX: usize = 500;

/// A valid event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The event as one line of JSON with flat keys.
    pub json: String,
    /// Its `feed.name`.
    pub feed: Option<String>,
    /// The victim's country, if the event names one and its labels allow automatic routing to that country's hub.
    pub victim_country: Option<Country>,
    /// Whether the event was exported from a hub. Publishing it again would drop its origin and markings.
    pub is_served: bool,
}

/// Calls `visit` with the line on which each event begins, and with the event or the reason why it is invalid.
///
/// # Errors
/// Fails for invalid JSON (unless each line is one event), or if an invalid event restricts the whole file.
pub fn read_events(text: &[u8], mut visit: impl FnMut(usize, Result<Event, String>)) -> Result<(), IntakeError> {
    let mut restricting = None;
    for_each_event_with_text(text, |line, raw, event| {
        if let (Err(cause), None) = (&event, &restricting)
            && restricts_document(raw)
        {
            restricting = Some(format!("the event in line {line} restricts the whole file, and is invalid: {cause}"));
        }
        visit(line, event);
    })?;

    match restricting {
        Some(cause) => Err(IntakeError::new(cause, "correct that event, so that its restriction applies")),
        None => Ok(()),
    }
}

/// Whether an event's text restricts the whole file. Skipping such an event would lose the restriction.
fn restricts_document(raw: &[u8]) -> bool {
    let signs = crate::formats::signs::in_text(&String::from_utf8_lossy(raw));
    signs.is_about_document && (signs.suspected.is_some() || signs.tlp > Some(Tlp::Clear))
}

fn for_each_event_with_text(
    text: &[u8],
    mut visit: impl FnMut(usize, &[u8], Result<Event, String>),
) -> Result<(), IntakeError> {
    if is_nd_json(text) {
        for (number, line) in (1..).zip(text.split(|byte| *byte == b'\n')) {
            if let Err(error) = for_each_value(line, |value| visit(number, value.raw.as_bytes(), Event::read(value))) {
                visit(number, line, Err(format!("invalid JSON: {}", error.fault)));
            }
        }
        return Ok(());
    }

    let mut line = 1;
    let mut counted = 0;
    let read = for_each_value(text, |value| {
        let offset = json::find_token_offset(text, value.raw);
        line += text.get(counted..offset).unwrap_or_default().iter().filter(|byte| **byte == b'\n').count();
        counted = offset;
        visit(line, value.raw.as_bytes(), Event::read(value));
    });
    read.map_err(|error| invalid_json_error(text, error))
}

pub(super) fn invalid_json_error(text: &[u8], error: JsonError) -> IntakeError {
    let hint = "write one event, an array of events, or one event per line";
    IntakeError::new(format!("invalid JSON: {}", error.fault), hint).with_position(text, error.offset)
}

/// Detects ND-JSON: one of the first two lines is a complete object, which is never true of an indented document.
fn is_nd_json(text: &[u8]) -> bool {
    let lines = text.split(|byte| *byte == b'\n').filter(|line| !line.trim_ascii().is_empty());
    let first: Vec<&[u8]> = lines.take(2).collect();
    let is_object = |line: &&[u8]| line.starts_with(b"{") && line.len() <= EVENT_BYTES_MAX && json::parse(line).is_ok();
    first.len() == 2 && !text.trim_ascii_start().starts_with(b"[") && first.iter().any(is_object)
}

fn for_each_value(text: &[u8], mut visit: impl FnMut(&Value<'_>)) -> Result<(), JsonError> {
    for value in json::parse_sequence(text)? {
        let value = value?;
        if value.is_array() { value.members().for_each(|member| visit(&member)) } else { visit(&value) }
    }
    Ok(())
}

impl Event {
    fn read(value: &Value<'_>) -> Result<Self, String> {
        if value.raw.len() > EVENT_BYTES_MAX {
            return Err(format!("the event has more than {EVENT_BYTES_MAX} bytes"));
        }
        let Kind::Object(fields) = &value.kind else { return Err("an event must be a JSON object".to_owned()) };
        if !is_event(value) {
            return Err("no IntelMQ event field found".to_owned());
        }

        if !fields.iter().any(|(key, member)| holds_nested_fields(key, member)) {
            return Self::from_flat_object(value);
        }

        let mut flat = ObjectWriter::default();
        write_flattened_fields("", value, &mut flat)?;
        let flat = flat.finish();
        let event = json::parse(flat.as_bytes());
        Self::from_flat_object(&event.map_err(|error| format!("invalid after flattening its keys: {}", error.fault))?)
    }

    fn from_flat_object(event: &Value<'_>) -> Result<Self, String> {
        check_event(event)?;
        let feed = read_feed_name(event).map(Cow::into_owned);
        let mut victim_country = read_victim_country(event);
        if victim_country.is_some() && !may_route_event_automatically(event) {
            victim_country = None;
        }

        // Line breaks inside strings are escaped, so raw line breaks are only whitespace.
        let json = event.raw.replace(['\n', '\r'], "");
        Ok(Self { json, feed, victim_country, is_served: event.get(OBJECT).is_some() })
    }
}

pub(super) fn check_event(event: &Value<'_>) -> Result<(), String> {
    if !(1..=FIELDS_MAX).contains(&event.fields().count()) {
        return Err(format!("an event must have 1 to {FIELDS_MAX} fields"));
    }
    if event.get("__type").is_some_and(|name| name.raw != "\"Event\"") {
        return Err("`__type` must be `Event`; send a report through its parser first".to_owned());
    }
    if read_feed_name(event).is_some_and(|name| name.len() > FEED_BYTES_MAX) {
        return Err(format!("`{FEED}` has more than {FEED_BYTES_MAX} bytes"));
    }

    for (key, value) in event.fields() {
        check_field(key, value).map_err(|expected| format!("`{}` must be {expected}", escape_for_display(key)))?;
    }
    Ok(())
}

/// Checks one field of an event. The error says what the field must be.
fn check_field(key: &str, value: &Value<'_>) -> Result<(), &'static str> {
    // A nested victim address or label would not be recognised.
    if holds_nested_fields(key, value) {
        return Err("written with flat keys");
    }

    match FieldType::from_key(key) {
        Some(field_type) => field_type.validate_value(value),
        None => Ok(()),
    }
}

pub(super) fn read_feed_name<'a>(event: &Value<'a>) -> Option<Cow<'a, str>> {
    event.get(FEED)?.text_or_number().filter(|name| !name.is_empty())
}

/// The country of the source, if that is a victim.
pub(super) fn read_victim_country(event: &Value<'_>) -> Option<Country> {
    let code = event.text_at("source.geolocation.cc")?;
    if HostRole::from_event(event) != HostRole::Victim {
        return None;
    }

    Country::parse(&code.to_ascii_uppercase()).ok()
}

/// Whether a member holds fields: `"source": {"ip": ...}`, or all of `extra` in one string.
fn holds_nested_fields(key: &str, member: &Value<'_>) -> bool {
    const GROUPS: [&str; 9] =
        ["classification", "destination", "event_description", "feed", "malware", "misp", "protocol", "source", "time"];
    let is_object = member.is_object();
    let is_in_group =
        || GROUPS.contains(&key.split('.').next().unwrap_or_default()) && FieldType::from_key(key).is_none();
    if key == "extra" { is_object || member.raw.starts_with("\"{") } else { is_object && is_in_group() }
}

fn write_flattened_fields(prefix: &str, group: &Value<'_>, flat: &mut ObjectWriter) -> Result<(), String> {
    for (key, member) in group.fields() {
        let key = format!("{prefix}{key}");
        match (holds_nested_fields(&key, member), member.text()) {
            (false, _) => flat.write_raw_field(&key, member.raw),
            (true, None) => write_flattened_fields(&format!("{key}."), member, flat)?,
            (true, Some(text)) => {
                let extra = json::parse(text.as_bytes()).map_err(|error| format!("`extra`: {}", error.fault))?;
                write_flattened_fields("extra.", &extra, flat)?;
            }
        }
        // Flattening repeats a key for each field below it, so the text can grow.
        if flat.text.len() > 2 * EVENT_BYTES_MAX {
            return Err(format!("the event has more than {EVENT_BYTES_MAX} bytes"));
        }
    }
    Ok(())
}

#[derive(Default)]
pub(super) struct ObjectWriter {
    text: String,
}

impl ObjectWriter {
    pub(super) fn write_raw_field(&mut self, key: &str, json: &str) {
        self.text.push(if self.text.is_empty() { '{' } else { ',' });
        write_key(key, &mut self.text);
        self.text.extend([":", json]);
    }

    fn write_string_field(&mut self, key: &str, text: &str) {
        self.write_raw_field(key, &quote_json_string(text));
    }

    pub(super) fn finish(self) -> String {
        if self.text.is_empty() { "{}".to_owned() } else { self.text + "}" }
    }
}
