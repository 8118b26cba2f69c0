//! Invented catalogues, in the shapes that MITRE and MISP publish.

use serde_json::{Value, json};

/// The UUID of the galaxy's cluster `Marsh Owl`.
pub(crate) const OWL_CLUSTER: u8 = 52;

pub(crate) fn entry_uuid(number: u8) -> String {
    format!("7e570000-0000-4000-8000-{number:012}")
}

/// A STIX 2.0 object.
pub(crate) fn build_stix_object(type_name: &str, number: u8, fields: &Value) -> Value {
    let mut object = json!({
        "type": type_name, "id": format!("{type_name}--{}", entry_uuid(number)),
        "created": "2020-03-01T12:00:00.000Z", "modified": "2024-03-01T12:00:00.000Z",
    });
    object.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
    object
}

pub(crate) fn build_bundle(number: u8, objects: &[Value]) -> String {
    let id = format!("bundle--0b1c2d3e-0000-4000-8000-{number:012}");
    json!({ "type": "bundle", "id": id, "spec_version": "2.0", "objects": objects }).to_string()
}

fn build_attack_entry(type_name: &str, number: u8, id: &str, name: &str, fields: &Value) -> Value {
    let mut entry = build_stix_object(type_name, number, fields);
    entry["name"] = name.into();
    entry["external_references"] = json!([{ "source_name": "mitre-attack", "external_id": id }]);
    entry["x_mitre_version"] = "1.0".into();
    entry
}

pub(crate) fn build_technique(number: u8, id: &str, name: &str, tactic: &str) -> Value {
    let description =
        "As with CVE-2014-90001 on docs.example, or [Relays](https://attack.mitre.org/techniques/T1690).(Citation: A)";
    let phases = json!([{ "kill_chain_name": "mitre-attack", "phase_name": tactic }]);
    build_attack_entry(
        "attack-pattern",
        number,
        id,
        name,
        &json!({ "description": description, "kill_chain_phases": phases }),
    )
}

fn build_relationship(number: u8, from: &Value, kind: &str, to: &Value) -> Value {
    let fields = json!({ "relationship_type": kind, "source_ref": from["id"], "target_ref": to["id"], "x_mitre_version": "1.0" });
    build_stix_object("relationship", number, &fields)
}

/// Builds a small, invented ATT&CK catalogue for tests, without the collection object that marks a whole release.
///
/// Each builder takes a small number from which the object's UUID is made. Ids such as `G9001` for a group and
/// `T1601` for a technique imitate those of ATT&CK.
pub(crate) fn build_attack_objects() -> Vec<Value> {
    // Four threat groups, two of which share an alias.
    let group = |number, id, name, aliases: Value| {
        build_attack_entry("intrusion-set", number, id, name, &json!({ "aliases": aliases }))
    };
    let heron = group(1, "G9001", "APT91", json!(["APT91", "Grey Heron", "Wet Steppe"]));
    let owl = group(2, "G9002", "Marsh Owl", json!(["Wet Steppe"]));
    let tribe = group(3, "G9003", "Glass Tribe", json!(["APT93"]));
    let branch = group(4, "G9004", "Heron Finance", json!([]));

    // A sub-technique, and the revoked technique that it replaces.
    let shell = build_technique(11, "T1601.001", "Shell", "execution");
    let former = build_technique(12, "T1686", "Shell", "execution");

    // Two tactics, which are the columns of the matrix.
    let tactic = |number, name, short| {
        build_attack_entry("x-mitre-tactic", number, "TA9000", name, &json!({ "x_mitre_shortname": short }))
    };
    let tactics = [tactic(5, "Initial Access", "initial-access"), tactic(6, "Execution", "execution")];
    let columns = json!({ "tactic_refs": [tactics[0]["id"], tactics[1]["id"]] });

    // The matrix, the parent of the sub-technique, and the links between the objects above.
    let mut objects = vec![
        build_attack_entry("x-mitre-matrix", 7, "enterprise-attack", "Enterprise", &columns),
        build_technique(10, "T1601", "Interpreter", "execution"),
        build_relationship(100, &former, "revoked-by", &shell),
        build_relationship(101, &owl, "uses", &shell),
    ];

    // With these, `Marsh Owl` uses 15 techniques, more than a short list holds.
    for number in 20..34 {
        let used = build_technique(number, &format!("T16{number}"), "Lure", "initial-access");
        objects.extend([build_relationship(100 + number, &owl, "uses", &used), used]);
    }

    objects.extend([heron, owl, tribe, branch, shell, former].into_iter().chain(tactics));
    objects
}

/// Its idea of `APT91` includes a group that ATT&CK keeps apart, and it knows `Glass Tribe` under another name.
pub(crate) fn build_galaxy(version: u32) -> Value {
    let cluster = |number, name: &str, synonyms: Value| json!({ "value": name, "uuid": entry_uuid(number), "description": "Invented.", "meta": { "synonyms": synonyms } });
    let clusters = [
        cluster(51, "APT91", json!(["Sedge", "Wading Ursa", "G9001", "Wet Steppe", "Heron Finance"])),
        cluster(OWL_CLUSTER, "Marsh Owl", json!(["Wet Steppe"])),
        cluster(53, "Operation Minor", json!(["Glass Tribe", "APT 93"])),
        cluster(54, "Lone Crane", json!("Crane Panda")),
    ];
    json!({ "values": clusters, "type": "threat-actor", "version": version, "uuid": entry_uuid(50) })
}
