//! Checks the mapping of an index that somebody else may have created.

use serde_json::Value;

/// The field types that match a whole string. `text` matches single words, so an indicator would also match unrelated domains.
const EXACT: &[&str] = &["keyword", "wildcard", "constant_keyword"];
/// The fields that rules query, with the types that work.
const FIELDS: [(&str, &[&str]); 12] = [
    ("@timestamp", &["date", "date_nanos"]),
    ("threat.indicator.ip", &["ip"]),
    ("cresset.network", &["ip_range"]),
    ("event.module", EXACT),
    ("threat.indicator.name", EXACT),
    ("threat.indicator.url.domain", EXACT),
    ("threat.indicator.url.full", EXACT),
    ("threat.indicator.url.original", EXACT),
    ("threat.indicator.email.address", EXACT),
    ("threat.indicator.file.hash.md5", EXACT),
    ("threat.indicator.file.hash.sha1", EXACT),
    ("threat.indicator.file.hash.sha256", EXACT),
];
const NAMED_MAX: usize = 3;

/// Names the fields on which rules cannot match.
pub(crate) fn describe_mismatches(mappings: &Value) -> Option<String> {
    let is_dynamic = mappings.get("dynamic").is_none_or(|dynamic| *dynamic == true || *dynamic == "true");
    // Without a template, a new string field becomes `text`.
    let adds_keywords = is_dynamic && mappings.get("dynamic_templates").is_some();

    let mismatches =
        FIELDS.iter().filter_map(|(path, types)| describe_field_mismatch(mappings, path, types, adds_keywords));
    let problems: Vec<String> = mismatches.take(NAMED_MAX).collect();
    if problems.is_empty() { None } else { Some(problems.join("; ")) }
}

/// Describes the field at `path` if it has none of the usable types, and will not get one automatically.
fn describe_field_mismatch(mappings: &Value, path: &str, usable_types: &[&str], adds_keywords: bool) -> Option<String> {
    let field = path.split('.').try_fold(mappings, |parent, name| parent.get("properties")?.get(name));
    let found = match field.and_then(|field| field.get("type")?.as_str()) {
        Some(found) if usable_types.contains(&found) => return None,
        None if adds_keywords && usable_types == EXACT => return None,
        // The name comes from the server, so it is quoted only if it is harmless.
        Some(found) if is_plain_type_name(found) => found,
        Some(_) => "another type",
        None => "unmapped",
    };

    let expected = usable_types.first()?;
    Some(format!("`{path}` is {found}, not {expected}"))
}

fn is_plain_type_name(name: &str) -> bool {
    name.len() <= 32 && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_')
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn mappings(name: &str) -> Value {
        let indicator = json!({ "properties": { "ip": { "type": "ip" }, "name": { "type": name } } });
        json!({ "dynamic_templates": [], "properties": {
            "@timestamp": { "type": "date" },
            "cresset": { "properties": { "network": { "type": "ip_range" } } },
            "threat": { "properties": { "indicator": indicator } },
        }})
    }

    #[test]
    fn fields_that_rules_cannot_match_are_named() {
        assert_eq!(describe_mismatches(&mappings("keyword")), None);
        assert_eq!(describe_mismatches(&mappings("text")).unwrap(), "`threat.indicator.name` is text, not keyword");
        assert!(describe_mismatches(&json!({})).unwrap().contains("`threat.indicator.ip` is unmapped, not ip"));
        let mut frozen = mappings("keyword");
        frozen["dynamic"] = json!("false");
        assert!(describe_mismatches(&frozen).unwrap().starts_with("`event.module` is unmapped"));
    }
}
