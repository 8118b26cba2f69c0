//! Applies the publisher's options to the MISP event made from a list.

use std::collections::BTreeMap;
use std::str::FromStr;

use jiff::Timestamp;
use serde_json::value::{RawValue, to_raw_value};

use super::date;
use crate::formats::intake::IntakeError;
use crate::values::labelling::HELD;
use crate::values::labelling::escape_for_display;

/// A JSON object whose members stay unparsed, because a list can have half a million attributes.
type RawJsonObject = BTreeMap<String, Box<RawValue>>;

/// When the values of a list were seen, as its publisher states it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListDate(Timestamp);

impl FromStr for ListDate {
    type Err = IntakeError;

    fn from_str(text: &str) -> Result<Self, IntakeError> {
        let hint = "write it like 2026-03-04 or 2026-03-04T12:00:00Z";
        date::parse_time(text)
            .map(Self)
            .ok_or_else(|| IntakeError::new(format!("invalid date `{}`", escape_for_display(text)), hint))
    }
}

/// Gives a date to the values of a list's event that have none.
///
/// # Errors
/// Fails if the document is not a MISP event imported from a list.
pub fn date_list(event: &[u8], seen: ListDate) -> Result<Vec<u8>, IntakeError> {
    edit_event_array(event, "Attribute", |attributes| {
        let time = to_raw_value(&seen.0.to_string())?;
        for attribute in attributes {
            let mut fields: RawJsonObject = serde_json::from_str(attribute.get())?;
            fields.entry("last_seen".to_owned()).or_insert_with(|| time.clone());
            *attribute = to_raw_value(&fields)?;
        }
        Ok(())
    })
}

/// Marks a list's event so that all of it waits until a reviewer gives it a label.
///
/// # Errors
/// Fails if the document is not a MISP event imported from a list.
pub fn hold_list(event: &[u8]) -> Result<Vec<u8>, IntakeError> {
    edit_event_array(event, "Tag", |tags| {
        let held = to_raw_value(&serde_json::json!({ "name": HELD }))?;
        tags.retain(|tag| tag.get() != held.get());
        tags.push(held);
        Ok(())
    })
}

fn edit_event_array(
    document: &[u8],
    key: &str,
    change: impl FnOnce(&mut Vec<Box<RawValue>>) -> serde_json::Result<()>,
) -> Result<Vec<u8>, IntakeError> {
    let edited = serde_json::from_slice(document).and_then(|mut wrapper: BTreeMap<String, RawJsonObject>| {
        let event =
            wrapper.get_mut("Event").ok_or_else(|| <serde_json::Error as serde::de::Error>::missing_field("Event"))?;
        let mut members = serde_json::from_str(event.get(key).map_or("[]", |list| list.get()))?;
        change(&mut members)?;
        event.insert(key.to_owned(), to_raw_value(&members)?);
        serde_json::to_vec(&wrapper)
    });
    edited.map_err(|error| {
        IntakeError::new(format!("it is not a MISP event imported from a list: {error}"), "import the list first")
    })
}
