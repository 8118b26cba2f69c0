//! Reads the fields that all kinds of MISP elements have.

use cresset_protocol::ids::ObjectUuid;
use serde_json::Value;

use super::Fields;

pub(super) fn uuid_of(element: &Fields) -> Option<ObjectUuid> {
    ObjectUuid::parse_hyphenated(element.get("uuid")?.as_str()?).ok()
}

/// Whether a flag is set, in any of the forms in which MISP writes it.
pub fn is_true(flag: Option<&Value>) -> bool {
    match flag {
        Some(Value::Bool(flag)) => *flag,
        Some(Value::Number(number)) => number.as_f64() != Some(0.0),
        Some(Value::String(text)) => text == "1" || text.eq_ignore_ascii_case("true"),
        _ => false,
    }
}

pub(super) fn timestamp_of(element: &Fields) -> u64 {
    element.get("timestamp").and_then(|time| time.as_u64().or_else(|| time.as_str()?.parse().ok())).unwrap_or_default()
}
