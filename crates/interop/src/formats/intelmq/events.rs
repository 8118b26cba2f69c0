//! Reads one event, an array or ND-JSON, with flat or nested keys. An invalid event does not affect the others.

use std::borrow::Cow;

use cresset_protocol::ids::Country;
use cresset_protocol::object::marking::Tlp;

use super::harmonization::{FEED, FieldType, HostRole, OBJECT};
use super::labels::{is_event, may_route_event_automatically};
use crate::formats::intake::IntakeError;
use crate::values::json::{self, JsonError, Kind, Value, quote_json_string, write_key};
use crate::values::labelling::escape_for_display;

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

    pub(super) fn write_string_field(&mut self, key: &str, text: &str) {
        self.write_raw_field(key, &quote_json_string(text));
    }

    pub(super) fn finish(self) -> String {
        if self.text.is_empty() { "{}".to_owned() } else { self.text + "}" }
    }
}
