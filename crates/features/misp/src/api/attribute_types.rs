//! The attribute types and categories that clients offer to their users.

use std::collections::BTreeMap;

use cresset_interop::misp::default_category;
use serde_json::{Value, json};

/// It must be complete, because PyMISP uses it in place of its own list.
const TABLE: &str = include_str!("attribute_types.txt");

/// Builds the `result` of MISP's `describeTypes`, from which clients learn the attribute types (such as `ip-dst`),
/// the categories that allow each (such as "Network activity"), and each type's defaults. The data comes from a
/// table that is compiled into the program.
pub(super) fn describe_attribute_types() -> Value {
    let mut defaults: BTreeMap<&str, Value> = BTreeMap::new();
    let mut by_category: BTreeMap<&str, Vec<&str>> = BTreeMap::new();

    // A line reads `category, category: type, type*`. A star marks a type that is used for detection by default.
    for line in TABLE.lines().filter(|line| !line.starts_with('#')) {
        let Some((categories, entries)) = line.split_once(": ") else { continue };

        for entry in entries.split(", ") {
            // `to_ids` is MISP's flag, 0 or 1, for "use this in intrusion detection".
            let name = entry.trim_end_matches('*');
            let to_ids = u8::from(entry.ends_with('*'));
            defaults.insert(name, json!({ "default_category": default_category(name), "to_ids": to_ids }));
            for category in categories.split(", ") {
                by_category.entry(category).or_default().push(name);
            }
        }
    }

    json!({
        "types": Vec::from_iter(defaults.keys()),
        "categories": Vec::from_iter(by_category.keys()),
        "category_type_mappings": by_category,
        "sane_defaults": defaults,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_is_allowed_in_its_default_category() {
        let result = describe_attribute_types();
        let types = result["types"].as_array().unwrap();
        assert_eq!((types.len(), result["categories"].as_array().unwrap().len()), (194, 16));
        for name in types {
            let category = result["sane_defaults"][name.as_str().unwrap()]["default_category"].as_str().unwrap();
            assert!(result["category_type_mappings"][category].as_array().unwrap().contains(name), "{name}");
        }
        assert_eq!(result["sane_defaults"]["ip-dst"], json!({ "default_category": "Network activity", "to_ids": 1 }));
        assert_eq!(result["sane_defaults"]["named pipe"]["to_ids"], 0);
    }
}
