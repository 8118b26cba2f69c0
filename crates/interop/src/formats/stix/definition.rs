//! Marking definitions: those whose ids are fixed, so that producers need not send them, and how a marking is written.
//!
//! Restrictions other than TLP become statement markings that contain MISP tags, which MISP converts back to tags.

use std::collections::BTreeSet;

use cresset_protocol::object::marking::{Marking, Pap, Tlp};
use serde_json::json;
use uuid::Uuid;

use crate::formats::misp::non_tlp_marking_tags;
use crate::values::labelling::{
    MarkingPart, StatedHandling, WrittenLabels, choose_tlp_to_write, describe_four_level_tlp_loss, list_marking_losses,
    to_four_level_tlp,
};

pub(super) const TLP_2_EXTENSION: &str = "extension-definition--60a3c5c5-0d10-413e-aab3-9e08dde9e88d";

/// A marking expressed as STIX marking definitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StixLabels {
    /// For the object's `object_marking_refs`.
    pub object_marking_refs: Vec<String>,
    /// The definitions themselves, to be shipped in the same bundle.
    pub definitions: Vec<serde_json::Value>,
}

/// The parts of a marking, other than TLP, that STIX can express.
pub const SAYABLE: [MarkingPart; 4] =
    [MarkingPart::Pap, MarkingPart::Exercise, MarkingPart::Terms, MarkingPart::Attribution];

/// Writes a marking as marking definitions.
pub fn write_labels(marking: &Marking, version: TlpVersion) -> WrittenLabels<StixLabels> {
    let tlp = choose_tlp_to_write(marking, &SAYABLE);
    let mut losses = list_marking_losses(marking, &SAYABLE);
    let mut definitions = vec![match version {
        TlpVersion::Two => build_tlp_2_definition(tlp),
        TlpVersion::One => {
            losses.extend(describe_four_level_tlp_loss(tlp));
            build_tlp_1_definition(if tlp == Tlp::AmberStrict { Tlp::Red } else { tlp })
        }
    }];
    definitions.extend(
        non_tlp_marking_tags(marking).iter().chain(&marking.licences).map(|text| build_statement_marking(text)),
    );
    let ids = definitions.iter().filter_map(|definition| definition.get("id")?.as_str().map(str::to_owned)).collect();
    WrittenLabels { labels: StixLabels { object_marking_refs: ids, definitions }, losses }
}

/// Merges marking references, keeping only the strictest TLP level.
pub(super) fn merge_marking_refs<'r>(references: impl Iterator<Item = &'r str>) -> Vec<String> {
    let all: BTreeSet<&str> = references.collect();
    let strictest = all.iter().filter_map(|id| tlp_for_definition_id(id)).max();
    let counts = |id: &&str| tlp_for_definition_id(id).is_none_or(|colour| Some(colour) == strictest);
    all.into_iter().filter(counts).map(str::to_owned).collect()
}

/// The marking definition id of a TLP level for a STIX 2.0 or 2.1 object. TLP 1 has no AMBER+STRICT.
pub(super) fn tlp_marking_ref(tlp: Tlp, is_2_1: bool) -> &'static str {
    tlp_definition_id(tlp, if is_2_1 || tlp == Tlp::AmberStrict { TlpVersion::Two } else { TlpVersion::One })
}

pub(crate) fn render_tlp_definition(id: &str) -> Option<String> {
    let (version, tlp, _) = TLP_DEFINITIONS.into_iter().find(|(_, _, known)| *known == id)?;
    Some(if version == TlpVersion::One { build_tlp_1_definition(tlp) } else { build_tlp_2_definition(tlp) }.to_string())
}

fn tlp_definition_id(tlp: Tlp, version: TlpVersion) -> &'static str {
    let found = TLP_DEFINITIONS.into_iter().find(|(of, colour, _)| (*of, *colour) == (version, tlp));
    found.map_or("", |(_, _, id)| id)
}

fn build_tlp_1_definition(tlp: Tlp) -> serde_json::Value {
    let colour = to_four_level_tlp(tlp);
    json!({
        "type": "marking-definition", "spec_version": "2.1", "id": tlp_definition_id(tlp, TlpVersion::One),
        "created": "2017-01-20T00:00:00.000Z", "name": format!("TLP:{colour}"),
        "definition_type": "tlp", "definition": { "tlp": colour.to_lowercase() },
    })
}

fn build_tlp_2_definition(tlp: Tlp) -> serde_json::Value {
    let colour = tlp.label().trim_start_matches("TLP:").to_lowercase();
    json!({
        "type": "marking-definition", "spec_version": "2.1", "id": tlp_definition_id(tlp, TlpVersion::Two),
        "created": "2022-10-01T00:00:00.000Z", "name": tlp.label(),
        "extensions": { TLP_2_EXTENSION: { "extension_type": "property-extension", "tlp_2_0": colour } },
    })
}

/// A statement marking whose id is derived from its text, so that it is the same at every hub.
pub(super) fn build_statement_marking(text: &str) -> serde_json::Value {
    json!({
        "type": "marking-definition", "spec_version": "2.1",
        "id": format!("marking-definition--{}", Uuid::new_v5(&STATEMENT_NAMESPACE, text.as_bytes())),
        "created": "2026-01-01T00:00:00.000Z", "definition_type": "statement", "definition": { "statement": text },
    })
}

/// Namespace of the ids of statements: UUIDv5 of `cresset/stix-statement` in the namespace for URLs.
const STATEMENT_NAMESPACE: Uuid = Uuid::from_u128(0xa1eb_a498_94dc_5c1d_b22b_4a12_e292_c49b);

const PREFIX: &str = "marking-definition--";

/// The TLP version that a STIX consumer supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlpVersion {
    /// The four colours that STIX 2.1 has built in.
    One,
    /// TLP 2.0, through its extension.
    Two,
}

/// TLP 1 (STIX 2.1 section 7.2.1) and TLP 2.0 (OASIS's common objects).
const TLP_DEFINITIONS: [(TlpVersion, Tlp, &str); 9] = [
    (TlpVersion::One, Tlp::Clear, "marking-definition--613f2e26-407d-48c7-9eca-b8e91df99dc9"),
    (TlpVersion::One, Tlp::Green, "marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da"),
    (TlpVersion::One, Tlp::Amber, "marking-definition--f88d31f6-486f-44da-b317-01333bde0b82"),
    (TlpVersion::One, Tlp::Red, "marking-definition--5e57c739-391a-4eb3-b6be-7d15ca92d5ed"),
    (TlpVersion::Two, Tlp::Clear, "marking-definition--94868c89-83c2-464b-929b-a1a8aa3c8487"),
    (TlpVersion::Two, Tlp::Green, "marking-definition--bab4a63c-aed9-4cf5-a766-dfca5abac2bb"),
    (TlpVersion::Two, Tlp::Amber, "marking-definition--55d920b0-5e8b-4f79-9ee9-91f868d9b421"),
    (TlpVersion::Two, Tlp::AmberStrict, "marking-definition--939a9414-2ddd-4d32-a0cd-375ea402b003"),
    (TlpVersion::Two, Tlp::Red, "marking-definition--e828b379-4e03-4974-9ac4-e53a884c97c1"),
];

/// OpenCTI's own definition of AMBER+STRICT, older than OASIS's. For the other colours it uses the ids of TLP 1.
const OPENCTI_AMBER_STRICT: &str = "marking-definition--826578e1-40ad-459f-bc73-ede076f81f37";

const PAP_DEFINITIONS: [(Pap, &str); 9] = [
    // OASIS's common objects; the second is PAP:WHITE.
    (Pap::Clear, "ad15a0cd-55b6-4588-a14c-a66105329b92"),
    (Pap::Clear, "a3bea94c-b469-41dc-9cfe-d6e7daba7730"),
    (Pap::Green, "c43594d1-4b11-4c59-93ab-1c9b14d53ce9"),
    (Pap::Amber, "60f8932b-e51e-4458-b265-a2e8be9a80ab"),
    (Pap::Red, "740d36e5-7714-4c30-961a-3ae632ceee0e"),
    // OpenCTI.
    (Pap::Clear, "4cdff7eb-acb8-543f-8573-829eb9fe8b34"),
    (Pap::Green, "89484dde-e3d2-547f-a6c6-d14824429eb1"),
    (Pap::Amber, "a6f20d4d-0360-59b6-ba22-3b48707828b1"),
    (Pap::Red, "4e4e3b84-de45-53df-9d9b-b21207699fd8"),
];

const MITRE: &str = "Copyright The MITRE Corporation";

/// The terms of use of public catalogues, for documents that lack the statement itself.
const STATEMENTS: [(&str, &str); 6] = [
    // ATT&CK, the same under two ids of OpenCTI, and CAPEC.
    (MITRE, "fa42a846-8d90-4e51-bc29-71d5b4802168"),
    (MITRE, "934134c7-9679-56d5-a8c9-4fb76064a41a"),
    (MITRE, "e8afcdc4-be08-5e57-a3b6-c24d2396d3de"),
    (MITRE, "17d82bb2-eeeb-4898-bda5-3ddbcd2b799d"),
    // OASIS's common objects.
    (MITRE, "3cd55916-d34b-4747-a8e0-dedec14b711b"),
    ("BSD-3-Clause", "62fd3f9b-15f3-4ebc-802c-91fce9536bcf"),
];

/// Whether the hub knows a marking definition's meaning from its id alone.
pub fn is_well_known(id: &str) -> bool {
    handling_for_id(id).is_some()
}

pub(super) fn handling_for_id(id: &str) -> Option<StatedHandling> {
    if let Some(tlp) = tlp_for_definition_id(id) {
        return Some(StatedHandling { tlp: Some(tlp), ..StatedHandling::default() });
    }
    if let Some(pap) = find_by_id(&PAP_DEFINITIONS, id) {
        return Some(StatedHandling { pap: Some(pap), ..StatedHandling::default() });
    }
    find_by_id(&STATEMENTS, id)
        .map(|terms| StatedHandling { terms: [terms.to_owned()].into(), ..StatedHandling::default() })
}

pub(crate) fn tlp_for_definition_id(id: &str) -> Option<Tlp> {
    if id == OPENCTI_AMBER_STRICT {
        return Some(Tlp::AmberStrict);
    }
    TLP_DEFINITIONS.into_iter().find(|(_, _, known)| *known == id).map(|(_, tlp, _)| tlp)
}

fn find_by_id<T: Copy>(table: &[(T, &str)], id: &str) -> Option<T> {
    let uuid = id.strip_prefix(PREFIX)?;
    table.iter().find(|(_, known)| *known == uuid).map(|(meaning, _)| *meaning)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_namespace_of_statements_is_what_its_comment_says() {
        assert_eq!(STATEMENT_NAMESPACE, Uuid::new_v5(&Uuid::NAMESPACE_URL, b"cresset/stix-statement"));
    }

    #[test]
    fn every_colour_has_its_definition() {
        for tlp in Tlp::ALL {
            assert_eq!(tlp_for_definition_id(tlp_definition_id(tlp, TlpVersion::Two)), Some(tlp));
            let old = write_labels(&Marking::new(tlp), TlpVersion::One).labels.object_marking_refs;
            let expected = if tlp == Tlp::AmberStrict { Tlp::Red } else { tlp };
            assert_eq!(tlp_for_definition_id(&old[0]), Some(expected));
        }
    }
}
