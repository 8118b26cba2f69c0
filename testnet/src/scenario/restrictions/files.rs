//! The files that the cases name. The sample `NAME` is in `NAME.json`, and has the value `NAME.example`.

use std::fs;
use std::path::Path;

use anyhow::Result;
use serde_json::{Value, json};

/// Events by name, with their tags.
const EVENTS: [(&str, &[&str]); 17] = [
    ("answered", &[]),
    ("audited", GREEN),
    ("confirmed", GREEN),
    ("dropped", &[]),
    ("erased", GREEN),
    ("growth", BLOCKABLE),
    ("kept", &["tlp:amber"]),
    ("later", GREEN),
    ("public", &["tlp:clear"]),
    ("received", GREEN),
    ("released", GREEN),
    ("shared", GREEN),
    ("submitted", GREEN),
    ("tightened", GREEN),
    ("undone", GREEN),
    ("untouched", BLOCKABLE),
    ("wrong", GREEN),
];
const GREEN: &[&str] = &["tlp:green"];
const BLOCKABLE: &[&str] = &["tlp:green", "PAP:GREEN"];
/// TLP:AMBER indicators in STIX, which stay at their hub unless they are addressed.
const INDICATORS: [&str; 4] = ["unshared-error", "unshared-personal", "unshared-source", "unshared-legal"];

const POLICY: &str = r#"@id("no-public-data") @except("stricter")
@words("an exercise: constituents get nothing that is TLP:CLEAR")
forbid (principal, action in [Action::"serve", Action::"export"], resource)
when { principal.kind == "constituent" && resource.tlp == "CLEAR" };
"#;
const CONTACTS: &str = r#"[[contact]]
role = "duty-officer"
name = "Duty desk"
phones = ["+43 1 555 0100"]
emails = ["duty@at.hub.example"]
hours = "24/7"
languages = ["en"]
"#;

pub(super) fn sample_names() -> impl Iterator<Item = &'static str> {
    EVENTS.into_iter().map(|(name, _)| name).chain(INDICATORS)
}

/// Writes them all. `NAME-2.json` is the next version of an event, under TLP:AMBER+STRICT.
pub(super) fn write_sample_files(directory: &Path) -> Result<()> {
    let write_json =
        |name: &str, content: Value| fs::write(directory.join(format!("{name}.json")), content.to_string());

    let now = jiff::Timestamp::now().as_second();
    for (number, (name, tags)) in EVENTS.into_iter().enumerate() {
        write_json(name, build_event(number, name, tags, now - 60))?;
        write_json(&format!("{name}-2"), build_event(number, name, &["tlp:amber+strict"], now))?;
    }
    for (number, name) in INDICATORS.into_iter().enumerate() {
        write_json(name, build_bundle(number, name))?;
    }

    let list = json!({ "name": "Popular", "version": 1, "description": "Sites", "type": "hostname",
        "matching_attributes": ["domain"], "list": ["popular.example"] });
    write_json("warninglist", list)?;
    fs::write(directory.join("national.cedar"), POLICY)?;
    fs::write(directory.join("contacts.toml"), CONTACTS)?;
    Ok(fs::write(directory.join("narrowed.csv"), "name,organisation,need_to_know\ngrid,Grid,no\n")?)
}

fn format_uuid(kind: u8, number: usize) -> String {
    format!("6e2a7c10-5b3d-4e8f-9a0{kind}-{number:012}")
}

fn build_event(number: usize, name: &str, tags: &[&str], timestamp: i64) -> Value {
    let attributes = json!([{ "uuid": format_uuid(1, number), "type": "domain", "category": "Network activity", "to_ids": true,
        "value": format!("{name}.example") }]);
    json!({ "Event": { "uuid": format_uuid(0, number), "info": format!("Sample {name}"), "timestamp": timestamp.to_string(),
        "distribution": "3", "published": true, "Attribute": attributes,
        "Tag": tags.iter().map(|name| json!({ "name": name })).collect::<Vec<_>>() } })
}

fn build_bundle(number: usize, name: &str) -> Value {
    let time = "2026-01-01T00:00:00.000Z";
    let indicator = json!({ "type": "indicator", "spec_version": "2.1", "id": format!("indicator--{}", format_uuid(3, number)),
        "created": time, "modified": time, "valid_from": time, "name": format!("Sample {name}"), "pattern_type": "stix",
        "pattern": format!("[domain-name:value = '{name}.example']"),
        "object_marking_refs": ["marking-definition--f88d31f6-486f-44da-b317-01333bde0b82"] });
    json!({ "type": "bundle", "id": format!("bundle--{}", format_uuid(4, number)), "objects": [indicator] })
}
