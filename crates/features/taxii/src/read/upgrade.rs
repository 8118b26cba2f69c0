//! STIX 2.0 objects as STIX 2.1. Ids, times, labels and markings stay.

use serde_json::{Map, Value};

use super::document::ServedStixObject;

type Properties = Map<String, Value>;

/// The types whose `labels` came from a vocabulary, with the property that has it in 2.1.
const VOCABULARIES: [(&str, &str); 5] = [
    ("indicator", "indicator_types"),
    ("malware", "malware_types"),
    ("report", "report_types"),
    ("threat-actor", "threat_actor_types"),
    ("tool", "tool_types"),
];

/// Properties of observables and their extensions that 2.1 has renamed. Those that it has dropped become custom ones.
const RENAMED: [(&str, &str, &str); 19] = [
    ("archive-ext", "version", "x_version"),
    ("directory", "accessed", "atime"),
    ("directory", "created", "ctime"),
    ("directory", "modified", "mtime"),
    ("file", "accessed", "atime"),
    ("file", "created", "ctime"),
    ("file", "decryption_key", "x_decryption_key"),
    ("file", "encryption_algorithm", "x_encryption_algorithm"),
    ("file", "is_encrypted", "x_is_encrypted"),
    ("file", "modified", "mtime"),
    ("process", "arguments", "x_arguments"),
    ("process", "binary_ref", "image_ref"),
    ("process", "created", "created_time"),
    ("process", "name", "x_name"),
    ("raster-image-ext", "image_compression_algorithm", "x_image_compression_algorithm"),
    ("socket-ext", "protocol_family", "x_protocol_family"),
    ("user-account", "password_last_changed", "credential_last_changed"),
    ("windows-registry-key", "created", "x_created"),
    ("windows-registry-key", "modified", "modified_time"),
];

/// The object as STIX 2.1; `None` if it says that already. An observable need not, but clients then take it for 2.0.
pub(super) fn upgrade_object(object: &ServedStixObject) -> Option<ServedStixObject> {
    let is_2_1 = object.spec_version == "2.1";
    if is_2_1 && object.json.contains("\"spec_version\"") {
        return None;
    }

    let upgraded = object.with_properties(|properties| {
        properties.insert("spec_version".into(), "2.1".into());
        if !is_2_1 {
            upgrade_properties(object.type_name(), properties);
        }
    })?;
    Some(ServedStixObject { spec_version: "2.1", ..upgraded })
}

fn upgrade_properties(type_name: &str, properties: &mut Properties) {
    // A granular marking on a label would not cover its copy.
    if let Some((_, vocabulary)) = VOCABULARIES.iter().find(|(name, _)| *name == type_name)
        && !properties.contains_key("granular_markings")
        && let Some(labels) = properties.get("labels").cloned()
    {
        properties.entry(*vocabulary).or_insert(labels);
    }

    match type_name {
        "indicator" => {
            let is_stix = *properties.entry("pattern_type").or_insert("stix".into()) == "stix";
            if is_stix && let Some(Value::String(pattern)) = properties.get_mut("pattern") {
                *pattern = upgrade_pattern(pattern);
            }
        }
        "malware" => {
            properties.entry("is_family").or_insert(false.into());
        }
        "marking-definition" => {
            if let Some(colour) = properties.get("definition").and_then(|definition| definition.get("tlp")?.as_str()) {
                let name = format!("TLP:{}", colour.to_uppercase());
                properties.entry("name").or_insert(name.into());
            }
        }
        "observed-data" => upgrade_observation(properties),
        _ => {}
    }
}

/// Writes the times after `START` and `STOP` as timestamp literals, which were plain strings in 2.0.
fn upgrade_pattern(pattern: &str) -> String {
    let mut upgraded = String::with_capacity(pattern.len());
    let mut is_quoted = false;
    let mut is_escaped = false;
    for character in pattern.chars() {
        if character == '\'' && !is_escaped {
            if !is_quoted && ["START", "STOP"].iter().any(|keyword| upgraded.trim_end().ends_with(keyword)) {
                upgraded.push('t');
            }
            is_quoted = !is_quoted;
        }
        is_escaped = character == '\\' && !is_escaped;
        upgraded.push(character);
    }
    upgraded
}

/// Renames the properties of embedded observables, which 2.1 still allows, and the selectors of markings on them.
fn upgrade_observation(observation: &mut Properties) {
    let mut renamed = Map::new();
    for (key, observable) in observation.get_mut("objects").and_then(Value::as_object_mut).into_iter().flatten() {
        let type_name = observable.get("type").and_then(Value::as_str).unwrap_or_default().to_owned();
        rename_properties(&type_name, observable, &format!("objects.{key}"), &mut renamed);
        for (name, extension) in observable.get_mut("extensions").and_then(Value::as_object_mut).into_iter().flatten() {
            rename_properties(name, extension, &format!("objects.{key}.extensions.{name}"), &mut renamed);
        }
    }

    for marking in observation.get_mut("granular_markings").and_then(Value::as_array_mut).into_iter().flatten() {
        for selector in marking.get_mut("selectors").and_then(Value::as_array_mut).into_iter().flatten() {
            // A marking on a member of a renamed list moves to the whole list.
            if let Some(path) = selector.as_str().and_then(|path| renamed.get(path.split(".[").next()?)) {
                *selector = path.clone();
            }
        }
    }
}

/// Applies [`RENAMED`] to the value at `path`, and adds each old path with its new one to `renamed`.
fn rename_properties(type_name: &str, value: &mut Value, path: &str, renamed: &mut Properties) {
    let Some(properties) = value.as_object_mut() else { return };
    for (_, old, new) in RENAMED.iter().filter(|(name, ..)| *name == type_name) {
        if let Some(moved) = properties.remove(*old) {
            properties.entry(*new).or_insert(moved);
            renamed.insert(format!("{path}.{old}"), format!("{path}.{new}").into());
        }
    }
}
