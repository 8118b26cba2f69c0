//! Reads and writes the labels of IntelMQ events.

use cresset_protocol::limits::ATTRIBUTES_MAX;
use cresset_protocol::object::marking::{IdentifierRole, Marking, Tlp};

use super::harmonization::{TAGS, is_empty_or_placeholder};
use crate::formats::format::{ParseError, Warning};
use crate::formats::signs;
use crate::values::json::{self, JsonError, JsonErrorKind, Value};
use crate::values::labelling::{
    Label, LabelCollector, MarkedDocument, MarkedElement, MarkingPart, StatedHandling, WrittenLabels,
    choose_tlp_to_write, describe_four_level_tlp_loss, list_marking_losses, lowercase_and_remove_whitespace,
    to_four_level_tlp,
};

/// Reads the labels of one event, of a list of events, or of events in lines (ND-JSON).
///
/// # Errors
/// The input is not strict JSON, or contains a value that is not an event.
pub fn read_labels(native: &[u8]) -> Result<MarkedDocument, ParseError> {
    if has_event_per_line(native) { read_ndjson_markings(native) } else { read_document_labels(&json::parse(native)?) }
}

/// Whether a document looks like several events, one per line.
pub(crate) fn has_event_per_line(native: &[u8]) -> bool {
    let mut lines = native.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).filter(|line| !line.is_empty());
    let first = lines.next().unwrap_or_default();
    lines.next().is_some() && json::parse(first).is_ok_and(|event| is_event(&event))
}

pub(crate) fn is_intelmq(document: &Value<'_>) -> bool {
    is_event(document.as_slice().and_then(<[_]>::first).unwrap_or(document))
}

/// Whether a value has a flat or nested IntelMQ key that no other format has at the top level.
pub(super) fn is_event(value: &Value<'_>) -> bool {
    const GROUPS: [&str; 4] = ["feed", "source", "destination", "classification"];
    value.fields().any(|(key, member)| match key.split_once('.') {
        Some((group, _)) => GROUPS.contains(&group) || group == "time",
        None => key == "__type" || GROUPS.contains(&key) && member.is_object(),
    })
}

pub(crate) fn read_document_labels(document: &Value<'_>) -> Result<MarkedDocument, ParseError> {
    let mut warnings = Vec::new();
    if let Some(events) = document.as_slice() {
        let markings = events.iter().map(|event| read_event_marking(event, &mut warnings)).collect::<Result<_, _>>()?;
        return Ok(build_document_from_event_markings(markings, warnings));
    }
    let marking = Some(read_event_marking(document, &mut warnings)?);
    Ok(MarkedDocument { format: FORMAT, name: "event".to_owned(), marking, elements: Vec::new(), warnings })
}

pub(crate) fn read_ndjson_markings(native: &[u8]) -> Result<MarkedDocument, ParseError> {
    let mut markings = Vec::new();
    let mut warnings = Vec::new();
    let mut offset = 0;
    for line in native.split(|byte| *byte == b'\n') {
        let within = |error: JsonError| JsonError { offset: offset + error.offset, ..error };
        if !line.trim_ascii().is_empty() {
            if markings.len() == ATTRIBUTES_MAX {
                return Err(JsonError { offset, fault: JsonErrorKind::Count }.into());
            }
            markings.push(read_event_marking(&json::parse(line).map_err(within)?, &mut warnings)?);
        }
        offset += line.len() + 1;
    }
    Ok(build_document_from_event_markings(markings, warnings))
}

fn build_document_from_event_markings(markings: Vec<Marking>, warnings: Vec<Warning>) -> MarkedDocument {
    let name = format!("list of {}", markings.len());
    let element = |(number, marking)| MarkedElement { name: format!("event {number}"), marking };
    let elements = (1..).zip(markings).map(element).collect();
    MarkedDocument { format: FORMAT, name, marking: None, elements, warnings }
}

const FORMAT: &str = "IntelMQ";

pub(super) fn not_intelmq_error(reason: &'static str) -> ParseError {
    ParseError::NotThisFormat { format: FORMAT, reason }
}

fn read_event_marking(event: &Value<'_>, warnings: &mut Vec<Warning>) -> Result<Marking, ParseError> {
    if !is_event(event) {
        return Err(not_intelmq_error("no event field found"));
    }
    Ok(read_event_labels(event, warnings).to_marking()?)
}

/// Reads an event's labels: `tlp`, tags, and restrictions in free-text fields.
pub(super) fn read_event_labels(event: &Value<'_>, warnings: &mut Vec<Warning>) -> StatedHandling {
    let mut collector = LabelCollector::new("event", warnings);
    if let Some(tlp) = event.get("tlp").filter(|tlp| tlp.raw != "null") {
        match tlp.text() {
            Some(colour) => collector.add_label(Label::from_colour(&colour), &colour),
            None => collector.hold_as_malformed("tlp"),
        }
    }

    match event.get(TAGS).filter(|tags| !is_empty_or_placeholder(tags)) {
        Some(tags) if tags.is_array() => tags.members().for_each(|tag| collect_tag_and_role(&mut collector, &tag)),
        Some(_) => collector.hold_as_malformed(TAGS),
        None => {}
    }

    for (key, field) in event.fields() {
        let is_free_text = key.starts_with("extra.") || matches!(key, "comment" | "event_description.text");
        if is_free_text && key != TAGS {
            collect_free_text_restrictions(&mut collector, key, field);
        }
    }
    collector.finish()
}

/// Reads the restrictions in a field that holds a text or a list of texts.
fn collect_free_text_restrictions(collector: &mut LabelCollector<'_>, key: &str, field: &Value<'_>) {
    let texts = field.text().into_iter().chain(field.members().filter_map(|member| member.text()));
    for text in texts {
        // Only clear labels for this event are read here. `signs::restrict` handles unclear and batch-wide ones later.
        let signs = signs::in_field(key, &text);
        if signs.is_about_document {
            continue;
        }
        for label in signs.to_restricting_labels() {
            collector.add_label(label, key);
        }
    }
}

fn collect_tag_and_role(reading: &mut LabelCollector<'_>, tag: &Value<'_>) {
    let Some(name) = tag.text() else { return reading.hold_as_malformed(TAGS) };
    reading.add_tag(&name);
    let role = IdentifierRole::of_tag(&lowercase_and_remove_whitespace(&name));
    reading.merge_handling(&StatedHandling { role, ..StatedHandling::default() });
}

/// Whether an event may be routed to a hub automatically. For TLP:RED, a person must name the recipient.
pub(super) fn may_route_event_automatically(event: &Value<'_>) -> bool {
    let stated = read_event_labels(event, &mut Vec::new());
    stated.held.is_none() && stated.role.is_none() && stated.tlp.max(stated.floor) <= Some(Tlp::Amber)
}

/// The parts of a marking, other than TLP, that IntelMQ can express.
pub const SAYABLE: [MarkingPart; 0] = [];

/// Writes a marking for an event's `tlp`.
pub fn write_labels(marking: &Marking) -> WrittenLabels<&'static str> {
    let tlp = choose_tlp_to_write(marking, &SAYABLE);
    let mut losses = list_marking_losses(marking, &SAYABLE);
    losses.extend(describe_four_level_tlp_loss(tlp));
    WrittenLabels { labels: to_four_level_tlp(tlp), losses }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::object::marking::{HeldReason, Tlp};

    use super::*;

    #[test]
    fn an_event_a_list_and_lines_are_read_alike() {
        let event = |tlp: &str| format!(r#"{{"source.ip":"192.0.2.1","tlp":{tlp}}}"#);
        let green = event(r#""GREEN""#);
        let odd = event(r#""gr\u0435en""#);
        let one = read_labels(green.as_bytes()).unwrap();
        assert_eq!((one.marking, one.elements.len()), (Some(Marking::new(Tlp::Green)), 0));
        for several in [format!("[{green},{odd}]"), format!("{green}\n\n{odd}\n")] {
            let marked = read_labels(several.as_bytes()).unwrap();
            assert_eq!((marked.marking, marked.warnings.len(), marked.elements.len()), (None, 1, 2));
            assert_eq!(marked.elements[1].marking, Marking::held(HeldReason::LookAlikeLabel));
        }
        assert_eq!(read_labels(event("5").as_bytes()).unwrap().marking, Some(Marking::held(HeldReason::UnknownLabel)));
        assert_eq!(read_labels(event("null").as_bytes()).unwrap().marking, Some(Marking::unlabelled()));
    }

    #[test]
    fn a_fault_in_a_line_is_found_at_its_offset() {
        let error = read_labels(b"{\"source.ip\":1}\n{\"source.ip\":}").unwrap_err();
        assert_eq!(error, JsonError { offset: 29, fault: JsonErrorKind::Unexpected }.into());
    }

    #[test]
    fn amber_strict_is_never_written_as_amber() {
        let written = Tlp::ALL.map(|tlp| write_labels(&Marking::new(tlp)).labels);
        assert_eq!(written, ["WHITE", "GREEN", "AMBER", "RED", "RED"]);
    }
}
