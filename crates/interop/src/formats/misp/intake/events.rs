//! Finds the events in a file. If it has none, or is invalid JSON, explains that to people who export from MISP.

use super::scalars::{is_blank, parse_unix_timestamp, parse_uuid};
use crate::formats::intake::IntakeError;
use crate::formats::misp::wrapper::strip_event_wrapper;
use crate::formats::misp::{not_misp_error, require_single_event};
use crate::values::json::{self, JsonError, JsonErrorKind, Kind, Value, find_token_offset};

type Visit<'v, 'a> = &'v mut dyn FnMut(&Value<'a>) -> Result<(), IntakeError>;

/// Visits each event, with its `Event` wrapper if it has one.
pub(super) fn for_each_event<'a>(text: &'a [u8], visit: Visit<'_, 'a>) -> Result<(), IntakeError> {
    match text.trim_ascii_start().first() {
        None => return Err(IntakeError::new("the file is empty", EXPORT_HINT)),
        Some(b'<') => return Err(IntakeError::new(not_misp_error("it is XML").to_string(), EXPORT_HINT)),
        Some(_) => {}
    }

    let invalid = |error| IntakeError::from_json_error(text, error);
    let mut is_empty = true;
    for value in json::parse_sequence(text).map_err(invalid)? {
        visit_nested_events(text, &value.map_err(invalid)?, &mut |event| {
            is_empty = false;
            visit(event)
        })?;
    }
    if is_empty { Err(IntakeError::new(not_misp_error("the list is empty").to_string(), EXPORT_HINT)) } else { Ok(()) }
}

fn visit_nested_events<'a>(text: &[u8], value: &Value<'a>, visit: Visit<'_, 'a>) -> Result<(), IntakeError> {
    match (&value.kind, value.get("response")) {
        (Kind::Array(_) | Kind::Long(_), _) => {
            value.members().try_for_each(|member| visit_nested_events(text, &member, visit))
        }
        (Kind::Object(members), Some(response)) if members.len() == 1 => visit_nested_events(text, response, visit),
        _ => {
            check_event(value).map_err(|(error, token)| error.with_position(text, find_token_offset(text, token)))?;
            visit(value)
        }
    }
}

/// Checks that a value is a complete event. An error includes the offending token.
fn check_event<'a>(document: &Value<'a>) -> Result<(), (IntakeError, &'a str)> {
    let event = strip_event_wrapper(document);

    // An index entry has the event's UUID and version, so publishing it would replace the real event.
    if is_event_index_entry(event) {
        let hint = "fetch the event itself, with /events/view/UUID or /events/restSearch without `metadata`";
        return fail_at_value("it is an event index entry, without the event's content", hint, document);
    }

    // If it is not an event at all, say what it is instead.
    if let Err(error) = require_single_event(document) {
        return match &document.kind {
            Kind::Scalar => fail_at_value(&not_misp_error("it is a single value").to_string(), EXPORT_HINT, document),
            Kind::Object(members) if is_feed_manifest(members) => {
                fail_at_value("it is the manifest of a MISP feed", "publish the feed's folder", document)
            }
            _ => fail_at_value(&error.to_string(), EXPORT_HINT, document),
        };
    }

    // Check an event's UUID and timestamp. The hub fills in a missing one, but does not replace an invalid one.
    if is_blank(event.get("uuid")) && is_blank(event.get("info")) {
        return fail_at_value("the event has neither a `uuid` nor a title", "give it a title in `info`", event);
    }
    if let Some(field) = event.get("uuid")
        && !is_blank(Some(field))
        && parse_uuid(field).is_none()
    {
        return fail_at_value(
            "the event has an invalid `uuid`",
            "correct it, or remove it and the hub makes one",
            field,
        );
    }
    if let Some(field) = event.get("timestamp")
        && !is_blank(Some(field))
        && parse_unix_timestamp(field).is_none()
    {
        let hint = "write seconds since 1970, or remove it and the hub sets it";
        return fail_at_value("the event has an invalid `timestamp`", hint, field);
    }
    Ok(())
}

/// Fails with the token of `value` as the place of the error.
fn fail_at_value<'a>(cause: &str, hint: &'static str, value: &Value<'a>) -> Result<(), (IntakeError, &'a str)> {
    Err((IntakeError::new(cause, hint), value.raw))
}

/// Whether this is an entry of MISP's event index, which has an event's metadata without its content.
fn is_event_index_entry(event: &Value<'_>) -> bool {
    if ["Attribute", "Object", "EventReport"].iter().any(|list| event.get(list).is_some()) {
        return false;
    }
    let count = event.get("attribute_count").and_then(Value::text_or_number);
    let counts_attributes = count.is_some_and(|count| count.parse::<u64>().is_ok_and(|count| count > 0));
    let is_minimal = event.get("orgc_uuid").is_some() && event.get("info").is_none();
    counts_attributes || is_minimal || (event.get("EventTag").is_some() && event.get("id").is_some())
}

fn is_feed_manifest(members: &[(std::borrow::Cow<'_, str>, Value<'_>)]) -> bool {
    members.first().is_some_and(|(key, line)| uuid::Uuid::try_parse(key).is_ok() && line.get("info").is_some())
}

const EXPORT_HINT: &str = "export the whole event from MISP (Download as > MISP JSON) and publish that";

impl IntakeError {
    /// Turns a syntax error in `text` into a message with its position, and a hint on how to correct the file.
    pub(crate) fn from_json_error(text: &[u8], error: JsonError) -> Self {
        // The offending character and the text before it tell the usual mistakes apart.
        let rest = text.get(error.offset..).unwrap_or_default();
        let before = text.get(..error.offset).unwrap_or_default().trim_ascii_end();
        let character = rest.utf8_chunks().next().and_then(|chunk| chunk.valid().chars().next());

        let cause = match (error.fault, character) {
            (JsonErrorKind::Unexpected, Some(character)) => {
                format!("invalid JSON: unexpected `{}`", character.escape_debug())
            }
            (fault, _) => format!("invalid JSON: {fault}"),
        };
        Self::new(cause, choose_syntax_error_hint(error.fault, character, before)).with_position(text, error.offset)
    }
}

/// Says how to correct a syntax error at `character`, which follows the text `before`.
fn choose_syntax_error_hint(fault: JsonErrorKind, character: Option<char>, before: &[u8]) -> &'static str {
    match (fault, character) {
        (JsonErrorKind::End, _) => "the file is cut off; export or copy it again",
        (JsonErrorKind::Utf8, _) => {
            "save the file as UTF-8; `iconv -f windows-1252 -t utf-8` converts the usual Windows encoding"
        }
        (JsonErrorKind::Unexpected, Some('}' | ']')) if before.ends_with(b",") => "remove the comma before it",
        (JsonErrorKind::Unexpected, Some('/' | '#')) => "JSON has no comments; remove it",
        (JsonErrorKind::Unexpected, Some('\'' | '\u{201c}' | '\u{201d}')) => "JSON allows only straight double quotes",
        (JsonErrorKind::Unexpected, _) if before.is_empty() => EXPORT_HINT,
        (JsonErrorKind::Control, _) => "close the string, or write a line break in it as \\n and a tab as \\t",
        (JsonErrorKind::Escape, _) => "write a backslash in a string as \\\\",
        (JsonErrorKind::DuplicateKey, _) => "keep one of the two; they could carry different labels",
        (JsonErrorKind::TooLarge | JsonErrorKind::Count | JsonErrorKind::Keys, _) => "publish it in parts",
        _ => "correct the file there, or export it again",
    }
}
