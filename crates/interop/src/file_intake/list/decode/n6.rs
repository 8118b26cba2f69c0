//! Events of CERT Polska's n6, as a JSON array or one a line. They become rows under the headers of its CSV export.

use std::collections::BTreeSet;

use super::document::RecordTable;
use crate::formats::extract::TextFragment;
use crate::formats::intake::{FileSample, IntakeError};
use crate::values::json::{self, Value};

const HEADER: [&str; 13] = [
    "time",
    "category",
    "restriction",
    "tlp",
    "name",
    "ip",
    "fqdn",
    "url",
    "md5",
    "sha1",
    "sha256",
    "expires",
    "to_ids",
];
/// Members that differ in each event and have no text for people.
const TECHNICAL: [&str; 9] = ["id", "rid", "replaces", "modified", "until", "address", "adip", "dip", "sport"];
/// Maximum distinct values of other members, which are scanned for labels.
const OTHER_VALUES_MAX: usize = 1_000_000;

pub(super) fn is_n6(text: &[u8]) -> bool {
    matches!(text.trim_ascii_start().first(), Some(b'[' | b'{')) && FileSample::of(text).object().is_some_and(is_event)
}

fn is_event(value: &Value<'_>) -> bool {
    let has = |key| value.get(key).is_some();
    value.text_at("category").is_some_and(|category| !category.trim().is_empty())
        && (has("restriction") || has("source") && has("confidence") && has("time"))
}

/// Converts n6 events to a table. Members without a column are kept only for the search for labels.
pub(super) fn convert_events_to_table(text: &[u8]) -> Result<RecordTable<13>, IntakeError> {
    let json_error = |error| IntakeError::from_json_error(text, error);
    let mut table = EventTable { records: RecordTable::new(HEADER), other_members: BTreeSet::new(), events: 0 };
    for value in json::parse_sequence(text).map_err(json_error)? {
        let value = value.map_err(json_error)?;
        if value.is_array() {
            value.members().try_for_each(|event| table.add_event(&event))?;
        } else {
            table.add_event(&value)?;
        }
    }

    table.records.metadata.extend(table.other_members.iter().map(|(key, value)| TextFragment::property(key, value)));
    Ok(table.records)
}

struct EventTable {
    records: RecordTable<13>,
    other_members: BTreeSet<(String, String)>,
    events: usize,
}

impl EventTable {
    fn add_event(&mut self, event: &Value<'_>) -> Result<(), IntakeError> {
        self.events += 1;
        if !is_event(event) {
            let cause = format!("n6 event {number} lacks its `category` or `restriction`", number = self.events);
            return Err(IntakeError::new(cause, "download the events again"));
        }

        for (key, value) in event.fields().filter(|(key, _)| !HEADER.contains(key) && !TECHNICAL.contains(key)) {
            self.other_members.insert((key.to_owned(), value_to_text(value)));
        }
        if self.other_members.len() > OTHER_VALUES_MAX {
            return Err(IntakeError::limit_error(OTHER_VALUES_MAX, "distinct values in other n6 fields"));
        }

        self.records.add_row(HEADER.map(|column| format_cell(event, column)).each_ref().map(String::as_str))
    }
}

fn format_cell(event: &Value<'_>, column: &str) -> String {
    let member = |key| event.get(key).map(value_to_text).unwrap_or_default();
    match (column, event.get("address")) {
        ("tlp", _) if member("tlp").is_empty() && member("restriction").trim().eq_ignore_ascii_case("public") => {
            "clear".to_owned()
        }
        // An event that is delisted, expired or replaced is not for detection.
        ("to_ids", _) if !["", "active"].contains(&member("status").as_str()) => "false".to_owned(),
        ("ip", Some(addresses)) if addresses.is_array() => {
            addresses.members().map(|it| format_address(&it)).collect::<Vec<_>>().join(" ")
        }
        ("ip", Some(one)) => format_address(one),
        _ => member(column),
    }
}

fn format_address(value: &Value<'_>) -> String {
    value.get("ip").or_else(|| value.get("ipv6")).unwrap_or(value).text().unwrap_or_default().into_owned()
}

fn value_to_text(value: &Value<'_>) -> String {
    if value.raw == "null" { String::new() } else { value.text().map_or_else(|| value.raw.to_owned(), Into::into) }
}
