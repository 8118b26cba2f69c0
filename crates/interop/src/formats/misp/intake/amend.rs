//! Amends a normalised event with a label, a wider distribution or a version.

use cresset_protocol::object::marking::Tlp;

use super::events::for_each_event;
use super::fields::hash_ignoring_whitespace;
use super::scalars::{extract_integer_digits, parse_unix_timestamp, parse_uuid};
use super::splice::EditCollector;
use super::{Amendment, EventSummary, IntakeError, StatedLabel};
use crate::formats::misp::labels;
use crate::formats::misp::wrapper::strip_event_wrapper;
use crate::formats::signs;
use crate::values::json::{Kind, Value};
use crate::values::labelling::StatedHandling;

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
/// See [`normalise`](super::normalise).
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
/// See [`normalise`](super::normalise).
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
