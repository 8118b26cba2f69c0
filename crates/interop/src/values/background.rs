//! Background: what a document copies from a catalogue such as ATT&CK, as opposed to what it reports.
//!
//! Background is kept, shown and found by its words, but yields no topics and hardly any values.

use cresset_protocol::object::cti::{Attribute, Unit, UnitKind};
use cresset_protocol::object::units::Units;

use super::json::keys;

/// The creator of every object of ATT&CK, as a JSON string.
const MITRE: &str = "\"identity--c78cb6e5-0c4b-4611-8297-d1b8b55e40b5\"";
const CITATION: &str = "(Citation: ";
/// The standard STIX types that ATT&CK consists of.
const ENTRY_TYPES: [&str; 7] =
    ["attack-pattern", "campaign", "course-of-action", "intrusion-set", "malware", "relationship", "tool"];
/// The types that give a catalogue its structure. No report needs them.
const STRUCTURE_TYPES: [&str; 3] = ["x-mitre-collection", "x-mitre-matrix", "x-mitre-tactic"];

/// Whether an object is a bundle of ATT&CK, whole or partial, with nothing that reports an observation.
///
/// `units` must be all that the reader sees of the object: a few elements of a report can look like a catalogue.
pub fn is_catalogue(units: &Units) -> bool {
    let mut has_structure = false;
    let mut has_entries = false;
    let mut has_additions = false;
    for unit in units.of_kind(UnitKind::Object) {
        match unit.type_name.as_str() {
            _ if !is_stix(&unit) => return false,
            "identity" => {}
            name if STRUCTURE_TYPES.contains(&name) => has_structure = true,
            name if name.starts_with("x-mitre-") => has_entries = true,
            name if !ENTRY_TYPES.contains(&name) => return false,
            _ if unit.attributes.iter().any(is_mitre_field) => has_entries = true,
            // A catalogue's structure vouches for relationships and for entries with an ATT&CK id, but not for anything else.
            name if name == "relationship" || unit.attributes.iter().any(is_mitre_source_name) => has_additions = true,
            _ => return false,
        }
    }
    has_structure || (has_entries && !has_additions)
}

/// Whether the descriptions and citations of a unit come from a catalogue: those of a technique, a mitigation, a galaxy cluster or
/// another entry of ATT&CK. Its name is still the report's own statement.
pub fn is_background(unit: &Unit) -> bool {
    match unit.type_name.as_str() {
        "GalaxyCluster" => unit.kind == UnitKind::Other,
        "attack-pattern" | "course-of-action" => is_stix(unit),
        "campaign" | "intrusion-set" | "malware" | "relationship" | "threat-actor" | "tool" => {
            is_stix(unit)
                && unit.attributes.iter().any(|field| is_mitre_field(field) || is_mitre_or_galaxy_text(unit, field))
        }
        name => name.starts_with("x-mitre-") && is_stix(unit),
    }
}

/// Whether a unit bears the marks of ATT&CK. A technique or mitigation without them may be the author's own.
pub(crate) fn is_from_mitre_attack(unit: &Unit) -> bool {
    let is_cited = |field: &Attribute| field.value.contains(CITATION);
    unit.attributes.iter().any(|field| is_mitre_field(field) || is_mitre_source_name(field) || is_cited(field))
}

fn is_mitre_source_name(field: &Attribute) -> bool {
    field.last_key() == "source_name" && field.value.starts_with("\"mitre-")
}

fn is_stix(unit: &Unit) -> bool {
    unit.attributes.first().is_some_and(|field| keys(field).next() == Some("objects"))
}

fn is_mitre_field(field: &Attribute) -> bool {
    keys(field)
        .nth(1)
        .is_some_and(|key| key.starts_with("x_mitre_") || (key == "created_by_ref" && field.value == MITRE))
}

/// Recognises ATT&CK's citations, and the forms in which MISP converts a galaxy cluster to STIX.
fn is_mitre_or_galaxy_text(unit: &Unit, field: &Attribute) -> bool {
    // MISP writes the galaxy's description, a bar, and the cluster's. Only software also gets a phase.
    let is_joined = || field.value.split("\\n").next().is_some_and(|line| line.matches(" | ").count() == 1);
    let is_actor = matches!(unit.type_name.as_str(), "intrusion-set" | "threat-actor");
    match keys(field).nth(1) {
        Some("description") => field.value.contains(CITATION) || (is_actor && is_joined()),
        Some("kill_chain_phases") => field.value == "\"misp-category\"",
        _ => false,
    }
}
