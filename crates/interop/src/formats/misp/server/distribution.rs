//! One hop of MISP's distribution levels.

use serde_json::Value;

use super::Fields;
use super::tree::scalar_to_string;

/// Recursively lowers an element's distribution by one hop, as a pulling server does. For pushes and feeds, the sender must.
pub fn lower_distribution(element: &mut Fields) {
    let lowered = match scalar_to_string(element.get("distribution")).as_str() {
        "2" => Some("1"),
        "1" => Some("0"),
        _ => None,
    };
    element.extend(lowered.map(|level| ("distribution".to_owned(), level.into())));
    element.values_mut().for_each(lower_nested_distributions);
}

fn lower_nested_distributions(value: &mut Value) {
    match value {
        Value::Object(element) => lower_distribution(element),
        Value::Array(members) => members.iter_mut().for_each(lower_nested_distributions),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn one_hop_lowers_the_distribution() {
        let mut event = json!({ "Event": { "distribution": "2", "Attribute": [{ "distribution": "5" }, { "distribution": 1 }],
            "Object": [{ "distribution": "3", "Attribute": [{ "distribution": "0" }] }] } });
        lower_nested_distributions(&mut event);
        let expected = json!({ "Event": { "distribution": "1", "Attribute": [{ "distribution": "5" }, { "distribution": "0" }],
            "Object": [{ "distribution": "3", "Attribute": [{ "distribution": "0" }] }] } });
        assert_eq!(event, expected);
    }
}
