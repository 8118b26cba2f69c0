//! Events that a MISP server pushes.
//!
//! Before pushing, MISP lowers "connected communities" (2) to "this community only" (1), and omits levels 0 and 1. The hub expects
//! labels as the author set them, so it undoes this step. Otherwise the level would be lowered twice, and the event would reach no
//! other hub.

use cresset_interop::json::{Value, parse_large};
use cresset_interop::misp::served::DELETABLE;
use cresset_interop::misp::wrapper::strip_event_wrapper;

use crate::revision::contains_text;

/// Whether a document bears the mark of MISP's push: `"locked": 1`. Exports and API responses have a boolean there.
pub fn has_push_mark(document: &[u8]) -> bool {
    let is_locked =
        |parsed: Value<'_>| strip_event_wrapper(&parsed).get("locked").is_some_and(|locked| locked.raw == "1");
    contains_text(document, "\"locked\"") && parse_large(document).is_ok_and(is_locked)
}

/// Restores the distribution that a pushed event, its attributes, objects and reports have on the server that pushes. Invalid JSON is left
/// as it is, for the parser to reject.
pub fn restore_pushed_distribution(document: &mut [u8]) {
    let mut offsets = Vec::new();
    if let Ok(parsed) = parse_large(document) {
        find_lowered_distributions(strip_event_wrapper(&parsed), document, &mut offsets);
    }
    // Edit in place, because an event can be 128 MiB.
    for offset in offsets {
        if let Some(digit) = document.get_mut(offset) {
            *digit = b'2';
        }
    }
}

fn find_lowered_distributions(element: &Value<'_>, document: &[u8], offsets: &mut Vec<usize>) {
    let digit = element.get("distribution").map(|level| level.raw.trim_matches('"')).filter(|digit| *digit == "1");
    // Tokens are slices of the document.
    offsets.extend(digit.and_then(|digit| digit.as_ptr().addr().checked_sub(document.as_ptr().addr())));
    for member in DELETABLE.iter().filter_map(|list| element.get(list)).flat_map(Value::members) {
        find_lowered_distributions(&member, document, offsets);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_levels_that_misp_lowers_are_restored() {
        let event = |level: u8| {
            // Long enough to be parsed member by member.
            let attribute = json!({ "distribution": level.to_string(), "value": "1", "comment": "x".repeat(100_000) });
            json!({ "Event": {
                "distribution": level, "Note": [{ "distribution": "1" }],
                "Attribute": [attribute, { "distribution": "0" }, { "distribution": "5" }, { "distribution": "11" }],
                "Object": [{ "distribution": "3", "Attribute": [attribute] }], "EventReport": [{ "distribution": level }],
            }})
            .to_string()
            .into_bytes()
        };
        let mut pushed = event(1);
        restore_pushed_distribution(&mut pushed);
        assert!(pushed == event(2));
    }

    #[test]
    fn an_export_is_not_a_push() {
        assert!(has_push_mark(br#"{"Event":{"locked":1}}"#));
        for other in [r#"{"Event":{"locked":true}}"#, r#"{"Event":{"locked":"1"}}"#, r#"{"Event":{}}"#, "{"] {
            assert!(!has_push_mark(other.as_bytes()), "{other}");
        }
    }
}
