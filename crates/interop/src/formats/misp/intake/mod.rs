//! Input handling for all MISP documents, whether from the command line, the HTTPS API or a connector.
//!
//! [`decode`] turns a file as it was saved into UTF-8, [`normalise`] turns that into events as a MISP server would
//! write them, and [`amend`] applies what the operator or the hub adds. Only the tokens that need it are rewritten, in
//! place: an event that is clean already keeps its bytes, and a large one is never in memory twice.
//!
//! If a file has no events, or is invalid JSON, the error explains that to people who export from MISP.

mod fields;
#[cfg(test)]
mod tests;

use cresset_protocol::object::marking::Tlp;

use self::fields::{
    EditCollector, NormaliseScope, Normaliser, extract_integer_digits, hash_ignoring_whitespace, is_blank,
    parse_unix_timestamp, parse_uuid,
};
use super::wrapper::strip_event_wrapper;
use super::{labels, not_misp_error, require_single_event};
use crate::formats::signs;
use crate::values::json::{self, JsonError, JsonErrorKind, Kind, Value, find_token_offset};
use crate::values::labelling::StatedHandling;

pub use crate::formats::intake::{
    Amendment, IntakeError, IntakeSummary as EventSummary, NormalisedDocument, Position, StatedLabel, decode,
};

/// Counts the events of a decoded file without changing it.
///
/// # Errors
/// See [`normalise`].
pub fn check(text: &[u8]) -> Result<usize, IntakeError> {
    let mut count = 0;
    for_each_event(text, &mut |_| {
        count += 1;
        Ok(())
    })?;
    Ok(count)
}

/// Normalises the events of a decoded file: one event, a list, a `response`, or JSON Lines of these.
///
/// With a `secret`, events and elements without a UUID get a deterministic one. The secret prevents anyone from using such a UUID
/// to confirm a guess about the content.
///
/// # Errors
/// Fails for invalid JSON, or JSON that contains anything other than complete events.
pub fn normalise(mut text: Vec<u8>, secret: Option<&[u8; 32]>) -> Result<NormalisedDocument, IntakeError> {
    let mut splice = EditCollector::new(&text);
    let mut count = 0usize;
    let mut lacks_timestamp = false;
    let mut derived_uuids = Vec::new();

    for_each_event(&text, &mut |document| {
        splice.replace_text_before_token(document.raw, if count == 0 { "" } else { "," });
        let event = strip_event_wrapper(document);
        lacks_timestamp |= is_blank(event.get("timestamp"));
        derived_uuids.extend(Normaliser::new(&mut splice, NormaliseScope::Whole, secret).normalise_event(event));
        splice.advance_past_token(document.raw);
        count += 1;
        Ok(())
    })?;

    splice.remove_remaining_text();
    splice.finish().apply(&mut text);
    if count > 1 {
        text.insert(0, b'[');
        text.push(b']');
    }
    Ok(NormalisedDocument { document: text, lacks_timestamp, derived_uuids })
}

/// Normalises a partial update of an event. Omitted and `null` fields are not filled in, because the event may have them.
///
/// # Errors
/// Invalid JSON.
pub fn normalise_change(mut text: Vec<u8>) -> Result<Vec<u8>, IntakeError> {
    let mut splice = EditCollector::new(&text);
    let change = json::parse_large(&text).map_err(|error| IntakeError::from_json_error(&text, error))?;
    Normaliser::new(&mut splice, NormaliseScope::Change, None).normalise_event(strip_event_wrapper(&change));
    splice.finish().apply(&mut text);
    Ok(text)
}

const ELEMENT_LISTS: [&str; 3] = ["Attribute", "Object", "EventReport"];

impl EventSummary {
    fn without_digest(event: &Value<'_>) -> Self {
        let label = match labels::read_element_labels(event, "event", &StatedHandling::default(), &mut Vec::new()) {
            Ok(handling) if handling.held.is_none() => match handling.tlp {
                Some(tlp) => StatedLabel::Tag(tlp),
                None => find_strictest_tlp_in_texts(event).map_or(StatedLabel::Absent, StatedLabel::InText),
            },
            _ => StatedLabel::Unreadable,
        };

        let timestamp = event.get("timestamp").and_then(parse_unix_timestamp);
        Self {
            uuid: event.get("uuid").and_then(parse_uuid),
            timestamp,
            digest: None,
            label,
            distribution: read_distribution_level(event),
        }
    }
}

/// Summarises the events of a normalised document, in order.
///
/// # Errors
/// See [`normalise`].
pub fn summarise(document: &[u8]) -> Result<Vec<EventSummary>, IntakeError> {
    let mut summaries = Vec::new();
    for_each_event(document, &mut |event| {
        let event = strip_event_wrapper(event);
        let summary = EventSummary::without_digest(event);
        let digest = summary.timestamp.is_none().then(|| hash_ignoring_whitespace(event));
        summaries.push(EventSummary { digest, ..summary });
        Ok(())
    })?;
    Ok(summaries)
}

/// Amends the events of a normalised document, in the order of [`summarise`].
///
/// # Errors
/// See [`normalise`].
pub fn amend(mut document: Vec<u8>, amendments: &[Amendment]) -> Result<Vec<u8>, IntakeError> {
    let mut splice = EditCollector::new(&document);
    let mut amendments = amendments.iter();
    for_each_event(&document, &mut |event| {
        if let Some(amendment) = amendments.next() {
            amend_event(strip_event_wrapper(event), amendment, &mut splice);
        }
        Ok(())
    })?;
    splice.finish().apply(&mut document);
    Ok(document)
}

/// Gives a MISP event the timestamp, TLP tag and distribution level that `amendment` asks for. The level is MISP's
/// number for how far an event may spread, where 0 means its own organisation only. The JSON is not rewritten here:
/// the changes are recorded in `splice` as text edits, so everything else keeps its exact bytes.
fn amend_event(event: &Value<'_>, amendment: &Amendment, splice: &mut EditCollector<'_>) {
    let Kind::Object(fields) = &event.kind else { return };

    // Ignore a label or distribution that the event's own labels rule out.
    let summary = EventSummary::without_digest(event);
    let label = amendment.label.filter(|label| summary.takes_label(*label));
    let tag = label.map(|label| format!("{{\"name\":\"{}\"}}", label.label().to_lowercase()));
    let distribution = amendment.distribution.filter(|level| summary.takes_distribution(*level));

    // If the level changes, remember the old one for the event's members. Those at level 0 are never widened.
    let replaced_level = summary.distribution.filter(|level| *level > 0 && distribution.is_some());

    // Edits must come in document order, so missing fields are added first, at the start of the event.
    if let Some(timestamp) = amendment.timestamp
        && event.get("timestamp").is_none()
    {
        splice.insert_at_container_start(event.raw, &format!("\"timestamp\":\"{timestamp}\","));
    }
    if let Some(tag) = &tag
        && event.get("Tag").is_none()
    {
        splice.insert_at_container_start(event.raw, &format!("\"Tag\":[{tag}],"));
    }

    // Then edit the fields that the event already has.
    for (key, value) in fields {
        if key == "timestamp"
            && let Some(timestamp) = amendment.timestamp
        {
            splice.replace(value.raw, &format!("\"{timestamp}\""));
        } else if key == "uuid"
            && let Some(uuid) = amendment.uuid
        {
            splice.replace(value.raw, &format!("\"{}\"", uuid.hyphenated()));
        } else if key == "Tag"
            && let Some(tag) = &tag
        {
            prepend_tag(value, tag, splice);
        } else if key == "distribution"
            && let Some(level) = distribution
        {
            splice.replace(value.raw, &format!("\"{level}\""));
        } else if let Some(level) = replaced_level {
            // Members that only repeat the event's old level follow it to the new one.
            set_repeated_distribution_to_inherit(key, value, level, splice);
        }
    }
}

fn prepend_tag(tags: &Value<'_>, tag: &str, splice: &mut EditCollector<'_>) {
    if tags.members().next().is_some() {
        splice.insert_at_container_start(tags.raw, &format!("{tag},"));
    } else {
        splice.replace(tags.raw, &format!("[{tag}]"));
    }
}

/// Sets members with distribution `repeated` to "inherit". Older MISP versions copy the event's level to each member.
fn set_repeated_distribution_to_inherit(key: &str, list: &Value<'_>, repeated: u8, splice: &mut EditCollector<'_>) {
    if !ELEMENT_LISTS.contains(&key) {
        return;
    }
    for element in list.members() {
        for (key, value) in element.fields() {
            if key == "distribution" && read_distribution_level(&element) == Some(repeated) {
                splice.replace(value.raw, "\"5\"");
            }
            set_repeated_distribution_to_inherit(key, value, repeated, splice);
        }
    }
}

fn read_distribution_level(element: &Value<'_>) -> Option<u8> {
    extract_integer_digits(element.get("distribution")?)?.parse().ok()
}

/// The TLP level that a field mentions, unless it is a comment that only repeats the tag of its own element.
fn find_tlp_in_field(element: &Value<'_>, key: &str) -> Option<Tlp> {
    let signs = signs::in_text(&element.get(key)?.text()?);
    let tlp = signs.tlp?;
    if key != "comment" || signs.is_about_document {
        return Some(tlp);
    }

    let own = labels::read_element_labels(element, "", &StatedHandling::default(), &mut Vec::new());
    if own.is_ok_and(|own| own.held.is_none() && own.tlp >= Some(tlp)) { None } else { Some(tlp) }
}

/// The strictest TLP level mentioned in the free text of an element or its children.
fn find_strictest_tlp_in_texts(element: &Value<'_>) -> Option<Tlp> {
    let is_prose = element.text_at("type").is_some_and(|name| name == "comment" || name == "text");
    let keys = ["info", "comment", "name", "content"].into_iter().chain(is_prose.then_some("value"));
    let own = keys.filter_map(|key| find_tlp_in_field(element, key));
    let lists = ELEMENT_LISTS.into_iter().filter_map(|list| element.get(list));
    own.chain(lists.flat_map(Value::members).filter_map(|member| find_strictest_tlp_in_texts(&member))).max()
}

type Visit<'v, 'a> = &'v mut dyn FnMut(&Value<'a>) -> Result<(), IntakeError>;

/// Visits each event, with its `Event` wrapper if it has one.
fn for_each_event<'a>(text: &'a [u8], visit: Visit<'_, 'a>) -> Result<(), IntakeError> {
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
            check_event(text, value)?;
            visit(value)
        }
    }
}

/// Checks that a value in `text` is a complete event.
fn check_event(text: &[u8], document: &Value<'_>) -> Result<(), IntakeError> {
    let fail_at_value = |cause: &str, hint, value: &Value<'_>| {
        Err(IntakeError::new(cause, hint).with_position(text, find_token_offset(text, value.raw)))
    };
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

/// Whether this is an entry of MISP's event index, which has an event's metadata without its content.
fn is_event_index_entry(event: &Value<'_>) -> bool {
    if ELEMENT_LISTS.iter().any(|list| event.get(list).is_some()) {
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
