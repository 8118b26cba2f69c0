//! Reference data for the benchmarks: an invented catalogue of the size of all of ATT&CK, or given files.

use std::path::PathBuf;

use anyhow::{Context, Result};
use serde_json::{Value, json};

use super::events;
use crate::figures;
use crate::hub::Hub;

// Somewhat more than Enterprise, Mobile and ICS ATT&CK 17 have together.
const GROUPS: usize = 200;
const SOFTWARE: usize = 1_000;
const TECHNIQUES: usize = 350;
const SUB_TECHNIQUES: usize = 3;
const USES_PER_GROUP: usize = 60;
const USES_PER_SOFTWARE: usize = 15;
const TACTICS: usize = 14;
const ALIASES: usize = 12;
/// The first technique is T1300, so that those of the events are among them.
const FIRST_TECHNIQUE: usize = 1_300;
/// The exit code of a look-up that finds no object.
const NOT_FOUND: i32 = 5;

/// Imports the files, or else the invented catalogue. Returns the growth of the hub's resident memory in MiB.
pub(super) fn import_and_measure_memory(hub: Hub<'_>, pid: Option<u32>, files: &[PathBuf]) -> Result<Option<u64>> {
    let invented = [hub.site.directory.join("attack.json")];
    if files.is_empty() {
        std::fs::write(&invented[0], build_bundle().to_string())?;
    }
    let resident = || pid.and_then(figures::read_resident_mib);
    let before = resident();
    for file in if files.is_empty() { invented.as_slice() } else { files } {
        let file = std::path::absolute(file)?;
        hub.run_cli(&["reference", "import", file.to_str().context("the catalogue's path is not UTF-8")?], &[0])?;
    }
    // The hub builds its tables when they are first used.
    hub.run_cli(&["lookup", "--topic", "actor:G0007"], &[0, NOT_FOUND])?;
    Ok(resident().zip(before).map(|(after, before)| after.saturating_sub(before)))
}

/// Builds an invented STIX bundle in the shape of ATT&CK. Each actor of the benchmark's events is an alias of a
/// group.
fn build_bundle() -> Value {
    let tactics = Vec::from_iter((0..TACTICS).map(build_tactic));
    let columns = Value::from_iter(tactics.iter().map(|tactic| tactic["id"].clone()));
    let matrix = build_entry("x-mitre-matrix", "enterprise-attack", json!({ "tactic_refs": columns }));
    let techniques =
        Vec::from_iter((0..TECHNIQUES).flat_map(|n| (0..=SUB_TECHNIQUES).map(move |sub| build_technique(n, sub))));

    // Groups and software, each with the number of techniques that it uses.
    let groups = (0..GROUPS).map(|n| (build_group(n), USES_PER_GROUP));
    let software = (0..SOFTWARE).map(|n| (build_software(n), USES_PER_SOFTWARE));

    let mut objects = vec![matrix];
    for (number, (user, count)) in groups.chain(software).enumerate() {
        for used in techniques.iter().cycle().skip(number).step_by(17).take(count) {
            objects.push(build_uses_relationship(objects.len(), &user, used));
        }
        objects.push(user);
    }

    objects.extend(techniques.into_iter().chain(tactics));
    json!({ "type": "bundle", "id": format!("bundle--{}", events::derive_event_uuid(0)), "objects": objects })
}

fn build_tactic(n: usize) -> Value {
    build_entry("x-mitre-tactic", &format!("TA{n:04}"), json!({ "x_mitre_shortname": format!("tactic-{n}") }))
}

/// Builds a group. The first ones have an actor of the benchmark's events among their aliases.
fn build_group(n: usize) -> Value {
    let mut aliases = Vec::from_iter((0..ALIASES).map(|alias| format!("Group {n} alias {alias}")));
    if n < events::ACTORS {
        aliases.push(events::actor_name(n * events::CLUSTER));
    }
    build_entry("intrusion-set", &format!("G{n:04}"), json!({ "aliases": aliases }))
}

fn build_software(n: usize) -> Value {
    build_entry("malware", &format!("S{n:04}"), json!({ "x_mitre_aliases": [format!("Tool {n}")] }))
}

fn build_uses_relationship(number: usize, user: &Value, used: &Value) -> Value {
    json!({
        "type": "relationship", "id": format!("relationship--{}", events::derive_event_uuid(number)),
        "relationship_type": "uses", "source_ref": user["id"], "target_ref": used["id"], "description": filler_description(),
    })
}

fn build_technique(number: usize, sub: usize) -> Value {
    let parent = format!("T{}", FIRST_TECHNIQUE + number);
    let id = if sub == 0 { parent } else { format!("{parent}.{sub:03}") };
    let phase = json!({ "kill_chain_name": "mitre-attack", "phase_name": format!("tactic-{}", number % TACTICS) });
    build_entry("attack-pattern", &id, json!({ "kill_chain_phases": [phase] }))
}

fn build_entry(type_name: &str, id: &str, mut fields: Value) -> Value {
    let number = id.bytes().fold(0_usize, |number, byte| number.wrapping_mul(131).wrapping_add(byte.into()));
    fields["type"] = type_name.into();
    fields["id"] = format!("{type_name}--{}", events::derive_event_uuid(number)).into();
    fields["name"] = format!("Invented entry {}", number % 1_000_000).into();
    fields["description"] = filler_description().into();
    fields["modified"] = "2025-01-01T00:00:00.000Z".into();
    fields["x_mitre_domains"] = json!(["enterprise-attack"]);
    fields["external_references"] = json!([{ "source_name": "mitre-attack", "external_id": id }]);
    fields
}

/// About as long as ATT&CK's objects are on average.
fn filler_description() -> String {
    "Adversaries may do what this invented entry describes. ".repeat(22)
}
