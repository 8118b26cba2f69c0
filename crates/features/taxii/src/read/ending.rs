//! The version of a STIX object that says that it has ended. It has the id and the TLP, and placeholders where STIX requires more.

use std::sync::LazyLock;

use cresset_gateway::endings::{Notice, ServedElement};
use cresset_interop::stix::{TlpVersion, write_labels};
use cresset_protocol::codec;
use cresset_protocol::object::marking::{Marking, Tlp};
use minicbor::{Decode, Encode};
use serde::Deserialize;
use serde_json::{Value, json};

use super::document::ServedStixObject;
use super::upgrade::upgrade_object;
use crate::time::{MICROS_PER_SECOND, UnixMicros};

const LABEL: &str = "ended";
/// Stands in for the objects that an ended one named, whose ids may be derived from their values.
const PLACEHOLDER_UUID: &str = "00000000-0000-4000-8000-000000000000";

/// The id of each TLP definition. Those of TLP 1 come first, because every consumer knows them without being sent them.
static TLP_DEFINITIONS: LazyLock<Vec<(Tlp, String)>> = LazyLock::new(|| {
    let old = [Tlp::Clear, Tlp::Green, Tlp::Amber, Tlp::Red].map(|tlp| (tlp, TlpVersion::One));
    let mut definitions = Vec::new();
    for (tlp, version) in old.into_iter().chain(Tlp::ALL.map(|tlp| (tlp, TlpVersion::Two))) {
        let ids = write_labels(&Marking::new(tlp), version).labels.object_marking_refs;
        definitions.extend(ids.into_iter().next().map(|id| (tlp, id)));
    }
    definitions
});

/// What is kept of a served object, to write its ending.
#[derive(Encode, Decode)]
struct EndingNote {
    #[n(0)]
    tlp: Tlp,
    #[n(1)]
    is_2_1: bool,
    /// `None` for a converted object, whose `created` always equals its `modified`.
    #[n(2)]
    created: Option<String>,
    #[n(3)]
    is_revoked: bool,
    /// The TLP in its markings, which is stricter where STIX cannot name the audience.
    #[n(4)]
    stated_tlp: Tlp,
}

#[derive(Deserialize)]
struct Versioning {
    created: String,
    #[serde(rename = "modified")]
    _modified: serde::de::IgnoredAny,
    #[serde(default)]
    revoked: Value,
    #[serde(default)]
    object_marking_refs: Value,
}

/// Describes an object for the ledger; `None` if it never ends. STIX cannot end what has no versions, and definitions and the
/// creators of converted documents are shared with documents that no index finds.
pub(super) fn to_served_element(object: &ServedStixObject, is_converted: bool) -> Option<ServedElement> {
    let version = UnixMicros::from(object.time?).0;
    let is_definition = matches!(object.type_name(), "marking-definition" | "extension-definition");
    if is_definition || (is_converted && object.type_name() == "identity") {
        return None;
    }

    let Versioning { created, revoked, object_marking_refs, .. } = serde_json::from_str(&object.json).ok()?;
    let markings = object_marking_refs.as_array().map_or_default(Vec::as_slice);
    let stated = TLP_DEFINITIONS.iter().filter(|(_, id)| markings.iter().any(|marking| marking == id));
    let note = EndingNote {
        tlp: object.marking.tlp,
        is_2_1: object.spec_version == "2.1",
        created: if is_converted { None } else { Some(created) },
        is_revoked: revoked == true,
        stated_tlp: stated.map(|(tlp, _)| *tlp).fold(object.marking.tlp, Tlp::max),
    };
    Some(ServedElement { id: object.id.to_string(), version, note: codec::encode(&note) })
}

/// Writes an ending, in the STIX version of the object.
pub(super) fn build_ending(notice: &Notice, revokes: bool) -> Option<ServedStixObject> {
    let ServedElement { id, version, note } = &notice.element;
    let note: EndingNote = minicbor::decode(note).ok()?;
    let (type_name, uuid) = id.rsplit_once("--")?;
    let modified = UnixMicros(*version).to_stix_time();

    let (_, definition) = TLP_DEFINITIONS.iter().find(|(tlp, _)| *tlp == note.stated_tlp)?;
    let mut ending = json!({
        "type": type_name, "id": id, "created": note.created.as_ref().unwrap_or(&modified), "modified": modified,
        "labels": [LABEL], "object_marking_refs": [definition],
    });

    let properties = ending.as_object_mut()?;
    properties.append(build_placeholders(type_name, uuid, notice.noticed, note.is_2_1).as_object_mut()?);
    // STIX makes a revocation final, but an indicator may return even after a withdrawal, from another document.
    if (revokes && type_name != "indicator") || note.is_revoked {
        properties.insert("revoked".into(), true.into());
    }

    let object = ServedStixObject {
        id: id.as_str().into(),
        spec_version: "2.0",
        time: modified.parse().ok(),
        version: Some(modified.into()),
        marking: Marking::new(note.tlp),
        is_derived: false,
        json: ending.to_string().into(),
    };
    if note.is_2_1 { upgrade_object(&object) } else { Some(object) }
}

/// The properties that a type requires. Texts differ for each id, because platforms merge objects with the same name or pattern.
fn build_placeholders(type_name: &str, uuid: &str, noticed: u64, is_2_1: bool) -> Value {
    let text = format!("Ended {uuid}");
    let other = format!("indicator--{PLACEHOLDER_UUID}");
    // The clock may have been set back since.
    let end = UnixMicros(noticed).min(UnixMicros::now());
    let start = UnixMicros(end.0.saturating_sub(MICROS_PER_SECOND)).to_stix_time();
    let end = end.to_stix_time();

    match type_name {
        "indicator" => json!({
            "name": text, "pattern": format!("[x-ended:uuid = '{uuid}']"), "valid_from": start, "valid_until": end,
        }),
        "observed-data" if is_2_1 => json!({
            "first_observed": end, "last_observed": end, "number_observed": 1,
            "object_refs": [format!("file--{PLACEHOLDER_UUID}")],
        }),
        "observed-data" => json!({
            "first_observed": end, "last_observed": end, "number_observed": 1,
            "objects": { "0": { "type": "software", "name": text } },
        }),
        "grouping" => json!({ "name": text, "context": "unspecified", "object_refs": [other] }),
        "identity" => json!({ "name": text, "identity_class": "unknown" }),
        "language-content" => json!({ "object_ref": other, "contents": { "en": { "name": text } } }),
        "location" => json!({ "name": text, "region": "unknown" }),
        "malware-analysis" => json!({ "product": LABEL, "result_name": text, "result": "unknown" }),
        "note" => json!({ "content": text, "object_refs": [other] }),
        "opinion" => json!({ "opinion": "neutral", "object_refs": [other] }),
        "relationship" => json!({ "relationship_type": "related-to", "source_ref": other, "target_ref": other }),
        "report" => json!({ "name": text, "published": end, "object_refs": [other] }),
        "sighting" => json!({ "sighting_of_ref": other }),
        "x-misp-attribute" => json!({ "x_misp_type": "comment", "x_misp_category": "Other", "x_misp_value": text }),
        _ => json!({ "name": text }),
    }
}

/// The object with a later `modified`, so that it replaces its ending at a client; `None` if its own is late enough.
pub(super) fn raise_version(
    object: &ServedStixObject,
    least: UnixMicros,
    is_converted: bool,
) -> Option<ServedStixObject> {
    if UnixMicros::from(object.time?) >= least {
        return None;
    }

    let modified = least.to_stix_time();
    let raised = object.with_properties(|properties| {
        properties.insert("modified".into(), modified.as_str().into());
        if is_converted {
            properties.insert("created".into(), modified.as_str().into());
        }
    })?;
    Some(ServedStixObject { time: modified.parse().ok(), version: Some(modified.into()), ..raised })
}
