//! Applies the editor's fields to a MISP event. Whatever the editor does not show stays as it is.

use cresset_alerts::cases::DESCRIPTION_REPORT;
use cresset_interop::alert::{TEXT_CHARS_MAX, TITLE_CHARS_MAX};
use cresset_interop::misp::served::is_true;
use cresset_interop::observable::plain_value;
use cresset_interop::typed_time;
use cresset_protocol::object::marking::{Pap, Tlp};
use cresset_ui::FormFields;
use serde_json::{Map, Value, json};

/// Maximum number of values that the editor lists, of an event and of a pasted text each.
pub(super) const ROWS_MAX: usize = 500;
const TAGS_MAX: usize = 500;
/// MISP's `analysis` levels.
pub(super) const PROGRESS: [(&str, &str); 3] = [("0", "Initial"), ("1", "Ongoing"), ("2", "Complete")];
/// The answers to whether recipients may block the values, each with the tag that it sets.
pub(super) const BLOCKING: [(&str, &str); 2] =
    [(Pap::Green.label(), "Yes (PAP:GREEN)"), (Pap::Amber.label(), "No, only watch for them (PAP:AMBER)")];

/// The fields of the editor, apart from the values.
pub(super) struct EventHeader {
    title: String,
    date: Option<String>,
    pub(super) tlp: Tlp,
    /// MISP's analysis level.
    progress: &'static str,
    description: String,
    pub(super) tags: Vec<String>,
}

/// An attribute of a stored event, as the form has it now.
pub(super) struct AttributeRow {
    pub(super) uuid: String,
    pub(super) kind: String,
    pub(super) value: String,
    pub(super) comment: String,
    pub(super) is_detected: bool,
    pub(super) is_removed: bool,
    /// Whether its value was changed to one that does not fit its type.
    pub(super) is_invalid: bool,
}

impl EventHeader {
    /// Reads an event's title, date, label, description and tags from the form, and adds any field errors to it.
    pub(super) fn from_form(form: &mut FormFields) -> Self {
        let title = form.require_text("title");
        let description = form.text_area("description");
        validate_new_event_field_length(form, "title", &title, TITLE_CHARS_MAX);
        validate_new_event_field_length(form, "description", &description, TEXT_CHARS_MAX);

        let date = form.parse_field("date", parse_date);
        let tlp = parse_tlp_tag(&format!("tlp:{}", form.text("label")));
        if tlp.is_none() {
            form.add_error("label", "Choose a label.");
        }

        let tags = read_tags(form);
        if tags.len() > TAGS_MAX {
            form.add_error("tags", format!("Give at most {TAGS_MAX} tags."));
        }

        // A form without a label is invalid, so the strictest one is only a placeholder.
        Self {
            title,
            date,
            tlp: tlp.unwrap_or(Tlp::Red),
            progress: PROGRESS.iter().find(|(level, _)| form.has("progress", level)).map_or("0", |(level, _)| level),
            description,
            tags,
        }
    }

    /// Fills the form with a stored event, which is marked `tlp`, and those of its tags that can be edited.
    pub(super) fn prefill_form(form: FormFields, event: &Value, mut tags: Vec<String>, tlp: Tlp) -> FormFields {
        let description = iter_undeleted(event, "EventReport").find(|report| is_description_report(report));
        tags.retain(|name| parse_tlp_tag(name).is_none());
        form.with_value("title", read_string(event, "info"))
            .with_value("date", read_string(event, "date"))
            .with_value("label", format_tlp_tag(tlp).trim_start_matches("tlp:"))
            .with_value("progress", event.get("analysis").map_or_default(|level| level.to_string().replace('"', "")))
            .with_value("description", description.map_or("", |report| read_string(report, "content")))
            .with_value("tags", tags.join("\n"))
    }

    /// Writes the fields to an event.
    pub(super) fn apply_to_event(&self, event: &mut Map<String, Value>, now: u64) {
        event.insert("info".into(), self.title.clone().into());
        event.insert("analysis".into(), self.progress.into());
        if let Some(date) = &self.date {
            event.insert("date".into(), date.clone().into());
        }
        self.write_tags(event);
        self.write_description(event, now);
    }

    /// Replaces the event's tags. Of several TLP tags only the strictest is kept.
    fn write_tags(&self, event: &mut Map<String, Value>) {
        let tlp = self.tags.iter().filter_map(|name| parse_tlp_tag(name)).fold(self.tlp, Tlp::max);
        let others = self.tags.iter().filter(|name| parse_tlp_tag(name).is_none()).cloned();

        // A tag that the event already has keeps its other fields.
        let earlier = take_list(event, "Tag");
        let mut tags: Vec<Value> = Vec::new();
        for name in std::iter::once(format_tlp_tag(tlp)).chain(others) {
            if tags.iter().all(|tag| tag_name(tag) != name) {
                let known = earlier.iter().find(|tag| tag_name(tag) == name).cloned();
                tags.push(known.unwrap_or_else(|| json!({ "name": name })));
            }
        }
        event.insert("Tag".into(), tags.into());
    }

    /// Adds, changes or removes the report that holds the event's description.
    fn write_description(&self, event: &mut Map<String, Value>, now: u64) {
        let mut reports = take_list(event, "EventReport");
        match reports.iter().position(is_description_report) {
            Some(at) if self.description.is_empty() => drop(reports.remove(at)),
            Some(at) => {
                if let Some(report) = reports.get_mut(at) {
                    update_report_content(report, &self.description, now);
                }
            }
            None if self.description.is_empty() => {}
            None => reports.push(json!({ "name": DESCRIPTION_REPORT, "content": self.description })),
        }

        if !reports.is_empty() {
            event.insert("EventReport".to_owned(), reports.into());
        }
    }
}

/// Replaces a report's text, unless it differs only in line endings and surrounding whitespace.
fn update_report_content(report: &mut Value, content: &str, now: u64) {
    if read_string(report, "content").replace("\r\n", "\n").trim() == content {
        return;
    }

    let Some(fields) = report.as_object_mut() else { return };
    fields.insert("content".into(), content.into());
    advance_timestamp(fields, now);
}

/// Adds a field error if a new event's text has more than `max` characters.
fn validate_new_event_field_length(form: &mut FormFields, name: &'static str, text: &str, max: usize) {
    // What was imported may be longer, and must stay correctable.
    if text.chars().count() > max && form.optional_text("correct").is_none() {
        form.add_error(name, format!("Shorten it to {max} characters."));
    }
}

fn parse_date(text: &str) -> Result<String, &'static str> {
    let is_day = text.split('-').map(str::len).eq([4, 2, 2]) && typed_time(text, 0).is_some();
    if is_day { Ok(text.to_owned()) } else { Err("Write a day, such as 2027-01-15.") }
}

/// Returns the typed tags, followed by the chosen PAP and the galaxy tags for the form's actors and sectors.
fn read_tags(form: &FormFields) -> Vec<String> {
    let typed = form.text("tags").lines().map(str::trim).filter(|tag| !tag.is_empty());
    let mut tags: Vec<String> = typed.map(str::to_owned).collect();

    tags.extend(BLOCKING.iter().filter(|(tag, _)| form.has("blocking", tag)).map(|(tag, _)| (*tag).to_owned()));

    for actor in form.text("actors").split(',') {
        let name = actor.trim().replace('"', "");
        if !name.is_empty() {
            tags.push(format!("misp-galaxy:threat-actor=\"{name}\""));
        }
    }
    for name in form.get_all("sectors") {
        tags.push(format!("misp-galaxy:sector=\"{name}\""));
    }
    tags
}

impl AttributeRow {
    /// The first attributes of an event and of its objects, with the form's changes.
    pub(super) fn list_from_event(event: &Value, form: &FormFields) -> Vec<Self> {
        let nested = iter_undeleted(event, "Object").flat_map(|object| iter_undeleted(object, "Attribute"));
        let attributes = iter_undeleted(event, "Attribute")
            .chain(nested)
            .filter(|attribute| !read_string(attribute, "uuid").is_empty());
        attributes.take(ROWS_MAX).map(|attribute| Self::new(attribute, form)).collect()
    }

    /// Fills the form with the rows of a stored event.
    pub(super) fn prefill_form(form: FormFields, event: &Value) -> FormFields {
        Self::list_from_event(event, &FormFields::default()).into_iter().fold(form, |form, row| {
            form.with_value(&format!("value-{}", row.uuid), row.value)
                .with_value(&format!("comment-{}", row.uuid), row.comment)
                .with_values("detect", row.is_detected.then_some(row.uuid))
        })
    }

    /// Takes the values from the form if it has this row, and otherwise from the stored attribute.
    fn new(attribute: &Value, form: &FormFields) -> Self {
        let uuid = read_string(attribute, "uuid").to_owned();
        let is_sent = form.has("row", &uuid);
        let text = |key: &str| {
            if is_sent {
                form.text(&format!("{key}-{uuid}")).to_owned()
            } else {
                strip_line_breaks(read_string(attribute, key))
            }
        };

        // A value that was not touched stays as it is, even if it was imported defanged or invalid.
        let kind = read_string(attribute, "type").to_owned();
        let typed = text("value");
        let is_changed = typed != strip_line_breaks(read_string(attribute, "value"));
        let plain = if is_changed { plain_value(&kind, &typed) } else { Some(typed.clone()) };

        Self {
            kind,
            is_invalid: plain.is_none(),
            value: plain.unwrap_or(typed),
            comment: text("comment"),
            is_detected: if is_sent { form.has("detect", &uuid) } else { is_for_detection(attribute) },
            is_removed: form.has("remove", &uuid),
            uuid: uuid.clone(),
        }
    }

    /// Writes rows to the attributes of an event or object, and of its objects. Returns whether one of the parent's
    /// own attributes has changed.
    pub(super) fn apply_edits_recursively(rows: &[Self], parent: &mut Map<String, Value>, now: u64) -> bool {
        let attributes = parent.get_mut("Attribute").and_then(Value::as_array_mut);
        let is_changed = attributes.is_some_and(|attributes| Self::edit_or_remove_attributes(rows, attributes, now));

        let objects = parent.get_mut("Object").and_then(Value::as_array_mut).into_iter().flatten();
        for object in objects.filter_map(Value::as_object_mut) {
            if Self::apply_edits_recursively(rows, object, now) {
                advance_timestamp(object, now);
            }
        }
        is_changed
    }

    /// Edits or removes each attribute as its row says. Returns whether the list has changed.
    fn edit_or_remove_attributes(rows: &[Self], attributes: &mut Vec<Value>, now: u64) -> bool {
        let mut is_changed = false;
        attributes.retain_mut(|attribute| {
            let Some(row) = rows.iter().find(|row| row.uuid == read_string(attribute, "uuid")) else { return true };
            is_changed |= row.is_removed || row.apply_to_attribute(attribute, now);
            !row.is_removed
        });
        is_changed
    }

    fn apply_to_attribute(&self, attribute: &mut Value, now: u64) -> bool {
        let mut changes = Vec::new();
        for (key, text) in [("value", &self.value), ("comment", &self.comment)] {
            if *text != strip_line_breaks(read_string(attribute, key)) {
                changes.push((key.to_owned(), Value::from(text.as_str())));
            }
        }
        if self.is_detected != is_for_detection(attribute) {
            changes.push(("to_ids".to_owned(), self.is_detected.into()));
        }

        if changes.is_empty() {
            return false;
        }

        let Some(fields) = attribute.as_object_mut() else { return false };
        // These repeat the parts of the former value.
        fields.retain(|key, _| key != "value1" && key != "value2");
        fields.extend(changes);
        advance_timestamp(fields, now);
        true
    }
}

pub(super) fn iter_undeleted<'v>(parent: &'v Value, key: &str) -> impl Iterator<Item = &'v Value> + use<'v> {
    parent.get(key).and_then(Value::as_array).into_iter().flatten().filter(|member| !is_flag_true(member, "deleted"))
}

pub(super) fn read_string<'v>(element: &'v Value, key: &str) -> &'v str {
    element.get(key).and_then(Value::as_str).unwrap_or_default()
}

pub(super) fn is_flag_true(element: &Value, key: &str) -> bool {
    is_true(element.get(key))
}

pub(super) fn list_tag_names(element: &Value) -> Vec<String> {
    iter_undeleted(element, "Tag").map(|tag| tag_name(tag).to_owned()).collect()
}

/// Appends to a list of an element, which need not exist yet.
pub(super) fn append_to_list(element: &mut Map<String, Value>, key: &str, added: impl IntoIterator<Item = Value>) {
    let mut list = take_list(element, key);
    list.extend(added);
    element.extend((!list.is_empty()).then(|| (key.to_owned(), list.into())));
}

fn take_list(element: &mut Map<String, Value>, key: &str) -> Vec<Value> {
    match element.remove(key) {
        Some(Value::Array(list)) => list,
        None | Some(Value::Null) => Vec::new(),
        Some(single) => vec![single],
    }
}

fn tag_name(tag: &Value) -> &str {
    let tag = tag.get("Tag").unwrap_or(tag);
    tag.get("name").unwrap_or(tag).as_str().unwrap_or_default().trim()
}

fn format_tlp_tag(tlp: Tlp) -> String {
    tlp.label().to_lowercase()
}

/// Parses a TLP tag. Other spellings, such as a bare `green`, are ordinary tags.
fn parse_tlp_tag(tag: &str) -> Option<Tlp> {
    let tag = tag.to_lowercase().replace("white", "clear");
    Tlp::ALL.into_iter().find(|tlp| format_tlp_tag(*tlp) == tag)
}

fn is_description_report(report: &Value) -> bool {
    read_string(report, "name") == DESCRIPTION_REPORT && !is_flag_true(report, "deleted")
}

fn is_for_detection(attribute: &Value) -> bool {
    attribute.get("to_ids").is_none() || is_flag_true(attribute, "to_ids")
}

/// A text as a browser returns it from a one-line field.
fn strip_line_breaks(text: &str) -> String {
    text.replace(['\r', '\n'], "").trim().to_owned()
}

/// MISP accepts a changed element only if it is newer.
fn advance_timestamp(element: &mut Map<String, Value>, now: u64) {
    let before = element.get("timestamp").and_then(|time| time.to_string().replace('"', "").parse::<u64>().ok());
    element.insert("timestamp".into(), before.map_or(now, |time| now.max(time.saturating_add(1))).to_string().into());
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored() -> Value {
        json!({
            "info": "Heron", "date": "2026-03-01", "analysis": 1, "threat_level_id": "2",
            "Tag": [{ "name": "tlp:white" }, { "name": "phishing", "colour": "#fff" }],
            "Attribute": [
                { "uuid": "a", "type": "domain", "value": "lure.exmaple", "to_ids": true, "timestamp": "900" },
                { "uuid": "b", "type": "text", "value": "two\nlines", "to_ids": false },
            ],
            "Object": [{ "timestamp": "5", "Attribute": [{ "uuid": "c", "type": "ip-dst", "value": "192.0.2.1" }] }],
        })
    }

    fn edited(change: impl FnOnce(FormFields) -> FormFields) -> Value {
        let mut event = stored();
        let mut form =
            EventHeader::prefill_form(change(FormFields::default()), &event, list_tag_names(&event), Tlp::Clear);
        let rows = AttributeRow::list_from_event(&event, &form);
        let fields = event.as_object_mut().unwrap();
        EventHeader::from_form(&mut form).apply_to_event(fields, 100);
        AttributeRow::apply_edits_recursively(&rows, fields, 100);
        assert!(form.is_valid(), "{:?}", form.errors());
        event
    }

    #[test]
    fn a_correction_changes_only_what_was_edited() {
        let event = edited(|form| {
            let form = form.with_value("row", "a").with_value("value-a", "lure.example").with_value("remove", "c");
            form.with_value("row", "b").with_value("value-b", "twolines").with_value("actors", "Grey Heron")
        });
        let corrected =
            json!({ "uuid": "a", "type": "domain", "value": "lure.example", "to_ids": false, "timestamp": "901" });
        assert_eq!(event["Attribute"], json!([corrected, stored()["Attribute"][1]]));
        assert_eq!(event["Object"], json!([{ "timestamp": "100", "Attribute": [] }]));
        assert_eq!(list_tag_names(&event), ["tlp:clear", "phishing", "misp-galaxy:threat-actor=\"Grey Heron\""]);
        assert_eq!((&event["Tag"][1], &event["threat_level_id"]), (&stored()["Tag"][1], &json!("2")));
    }

    #[test]
    fn a_corrected_value_is_refanged_and_must_fit_its_type() {
        for (uuid, typed, value, is_invalid) in [
            ("a", "Lure[.]example", "lure.example", false),
            ("a", "lure example", "lure example", true),
            ("c", "192.0.2[.]30", "192.0.2.30", false),
            ("c", "192.0.2.300", "192.0.2.300", true),
            ("c", "", "", true),
        ] {
            let form = FormFields::default().with_value("row", uuid).with_value(&format!("value-{uuid}"), typed);
            let row = AttributeRow::list_from_event(&stored(), &form).into_iter().find(|row| row.uuid == uuid).unwrap();
            assert_eq!((row.value.as_str(), row.is_invalid), (value, is_invalid));
        }
    }

    #[test]
    fn the_strictest_label_is_kept() {
        assert_eq!(list_tag_names(&edited(|form| form.with_value("tags", "TLP:AMBER\ntlp:green"))), ["tlp:amber"]);
    }
}
