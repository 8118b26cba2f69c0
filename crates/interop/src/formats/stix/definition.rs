//! Writes a marking as marking definitions.
//!
//! Restrictions other than TLP become statement markings that contain MISP tags, which MISP converts back to tags.

use std::collections::BTreeSet;

use cresset_protocol::object::marking::{Marking, Tlp};
use serde_json::json;
use uuid::Uuid;

use super::well_known::{TLP_DEFINITIONS, TlpVersion, tlp_for_definition_id};
use crate::formats::misp::non_tlp_marking_tags;
use crate::values::labelling::{
    MarkingPart, WrittenLabels, choose_tlp_to_write, describe_four_level_tlp_loss, list_marking_losses,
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
        "id": format!("marking-definition--{}", Uuid::new_v5(&STATEMENTS, text.as_bytes())),
        "created": "2026-01-01T00:00:00.000Z", "definition_type": "statement", "definition": { "statement": text },
    })
}

/// Namespace of the ids of statements: UUIDv5 of `cresset/stix-statement` in the namespace for URLs.
const STATEMENTS: Uuid = Uuid::from_u128(0xa1eb_a498_94dc_5c1d_b22b_4a12_e292_c49b);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_namespace_of_statements_is_what_its_comment_says() {
        assert_eq!(STATEMENTS, Uuid::new_v5(&Uuid::NAMESPACE_URL, b"cresset/stix-statement"));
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
