//! Hub names in log lines. Code logs ids, which never change; people need the domain.

use std::collections::BTreeMap;
use std::fmt::Write;

use cresset_protocol::membership::roster::RosterBody;
use parking_lot::RwLock;

/// Hexadecimal hub and log ids, with the hub's domain.
type HubNamesById = BTreeMap<String, String>;

static NAMES: RwLock<HubNamesById> = RwLock::new(HubNamesById::new());

/// Registers the names of a roster's hubs. Names from earlier rosters are kept.
pub(crate) fn register_hub_names(roster: &RosterBody) {
    let mut names = NAMES.write();
    for hub in &roster.hubs {
        names.insert(hub.id.to_string(), hub.domain.clone());
        names.extend(hub.current_log().map(|log| (log.id.to_string(), hub.domain.clone())));
    }
}

/// Adds a field `FIELD_name` for each field whose value is a known id.
pub(super) fn add_hub_names(line: &str) -> String {
    append_hub_name_fields(&NAMES.read(), line)
}

fn append_hub_name_fields(names: &HubNamesById, line: &str) -> String {
    match line.strip_suffix('}') {
        Some(object) if line.starts_with('{') => add_names_to_json(names, object),
        _ => add_names_to_text(names, line),
    }
}

/// Adds the names to a JSON `object` that lacks its closing brace, and closes it.
fn add_names_to_json(names: &HubNamesById, object: &str) -> String {
    let mut added = String::new();
    // Quotes inside strings are escaped, so text from a peer cannot look like a field.
    for (field, value) in object.split(",\"").filter_map(|member| member.split_once("\":\"")) {
        if let Some(name) = value.strip_suffix('"').and_then(|id| names.get(id)) {
            let _ = write!(added, ",\"{field}_name\":{}", serde_json::Value::from(name.as_str()));
        }
    }
    format!("{object}{added}}}")
}

/// Adds the names to a line with fields of the form `field=value`.
fn add_names_to_text(names: &HubNamesById, line: &str) -> String {
    let mut added = String::new();
    for (field, value) in line.split(' ').filter_map(|word| word.split_once('=')) {
        if let Some(name) = names.get(value) {
            let _ = write!(added, " {field}_name={name}");
        }
    }
    format!("{line}{added}")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn annotated(line: &str) -> String {
        append_hub_name_fields(&[("c8cb".to_owned(), "hub-ee.example".to_owned())].into(), line)
    }

    #[test]
    fn known_ids_get_a_name_in_both_formats() {
        assert_eq!(annotated("peer gone hub=c8cb to=ffff"), "peer gone hub=c8cb to=ffff hub_name=hub-ee.example");
        assert_eq!(
            annotated(r#"{"level":"INFO","hub":"c8cb","to":"ffff"}"#),
            r#"{"level":"INFO","hub":"c8cb","to":"ffff","hub_name":"hub-ee.example"}"#
        );
    }

    #[test]
    fn text_that_imitates_a_field_is_left_alone() {
        for text in [r#"x","hub":"c8cb","y":""#, r#","hub":"c8cb"#, "x,"] {
            let line = json!({ "a": 1, "reason": text, "z": "end" });
            assert_eq!(serde_json::from_str::<Value>(&annotated(&line.to_string())).unwrap(), line);
        }
    }
}
