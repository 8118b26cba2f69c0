//! Marking definitions: TLP 1 and TLP 2.0 by their fixed ids, statements, IEP 2.0; both ways.
//!
//! STIX 2.1 section 7.2.1 fixes the ids of TLP 1. Those of TLP 2.0 are OASIS's common objects. What is not TLP travels as
//! statements in the words of MISP's tags, which is what MISP makes of them as well.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::object::marking::{Marking, Tlp};
use serde_json::json;
use uuid::Uuid;

use crate::format::Warning;
use crate::iep;
use crate::json::{Kind, Value};
use crate::labels::{
    Label, Part, Reading, Stated, Written, colour_loss, four_colours, losses, narrowest_tlp, printable,
};
use crate::misp::tags_beside_tlp;

/// The TLP marking definitions of STIX, each with its colour.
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

/// OpenCTI's own definition of AMBER+STRICT, older than OASIS's.
const OPENCTI_AMBER_STRICT: &str = "marking-definition--826578e1-40ad-459f-bc73-ede076f81f37";
/// Where OpenCTI's connectors put a label for which STIX 2.1 has no definition; the definition itself then says `custom`.
const OPENCTI_LABEL: &str = "x_opencti_definition";
const OPENCTI_PLACEHOLDER: &str = "custom";

const TLP_2_EXTENSION: &str = "extension-definition--60a3c5c5-0d10-413e-aab3-9e08dde9e88d";
const IEP_2_EXTENSION: &str = "extension-definition--762e2e97-ee51-43e5-a9ea-165fbb862c4a";

/// What the marking definitions of one document state, by id.
pub(super) struct Definitions {
    known: BTreeMap<String, Stated>,
}

impl Definitions {
    pub(super) fn of(objects: &[Value<'_>], warnings: &mut Vec<Warning>) -> Self {
        let mut known = BTreeMap::new();
        for object in objects {
            let text = |key: &str| object.get(key).and_then(Value::text);
            if let (Some("marking-definition"), Some(id)) = (text("type").as_deref(), text("id")) {
                // One id with two meanings has both.
                let stated: &mut Stated = known.entry(id.clone().into_owned()).or_default();
                *stated = stated.and(&read(object, &id, warnings));
            }
        }
        Self { known }
    }

    /// What a reference to a definition states. One that is nowhere could say anything.
    pub(super) fn resolve(&mut self, id: &str, warnings: &mut Vec<Warning>) -> Stated {
        if let Some(stated) = self.known.get(id) {
            return stated.clone();
        }
        let stated = match colour_of(id) {
            Some(tlp) => Stated { tlp: Some(tlp), ..Stated::default() },
            None => {
                warnings.push(Warning::MissingDefinition { id: printable(id) });
                Stated::held()
            }
        };
        self.known.insert(id.to_owned(), stated.clone());
        stated
    }
}

pub(crate) fn colour_of(id: &str) -> Option<Tlp> {
    if id == OPENCTI_AMBER_STRICT {
        return Some(Tlp::AmberStrict);
    }
    TLP_DEFINITIONS.into_iter().find(|(_, _, known)| *known == id).map(|(_, tlp, _)| tlp)
}

/// Everything that a definition says counts, and so does what its id stands for: nobody redefines RED as white.
fn read(definition: &Value<'_>, id: &str, warnings: &mut Vec<Warning>) -> Stated {
    let place = format!("marking definition {}", printable(id));
    let mut reading = Reading::new(&place, warnings);
    if let Some(tlp) = colour_of(id) {
        reading.label(Label::Tlp(tlp), id);
    }
    if let Some(name) = definition.get("name").and_then(Value::text)
        && let label @ (Label::Tlp(_) | Label::Held(_)) = Label::of_text(&name)
    {
        reading.label(label, &name);
    }
    match definition.get(OPENCTI_LABEL).map(Value::text) {
        Some(Some(label)) => reading.text(&label),
        Some(None) => reading.malformed(OPENCTI_LABEL),
        None => {}
    }
    let kind = definition.get("definition_type").and_then(Value::text);
    let content = kind.is_some_and(|kind| read_content(definition, &kind, &mut reading));
    let extensions = match definition.get("extensions") {
        Some(Value { kind: Kind::Object(extensions), .. }) => extensions.as_slice(),
        _ => &[],
    };
    let unknown = extensions.iter().filter(|(key, extension)| !read_extension(key, extension, &mut reading)).count();
    if unknown > 0 || !content && extensions.is_empty() {
        reading.add(&Stated::held());
        reading.warn(Warning::UnknownDefinition { id: printable(id) });
    }
    reading.finish()
}

/// `definition`, in the form of its type; says whether it was understood.
fn read_content(definition: &Value<'_>, kind: &str, reading: &mut Reading<'_>) -> bool {
    let content = definition.get("definition").and_then(|content| content.get(kind)).and_then(Value::text);
    match (kind, content) {
        ("tlp", Some(colour)) => reading.label(Label::of_colour(&colour), &colour),
        ("pap", Some(colour)) => reading.label(Label::of_tag(&colour.to_ascii_uppercase()), &colour),
        ("statement", Some(text)) if text == OPENCTI_PLACEHOLDER && definition.get(OPENCTI_LABEL).is_some() => {}
        ("statement", Some(text)) => reading.text(&text),
        _ => return false,
    }
    true
}

/// Says whether it was understood.
fn read_extension(key: &str, extension: &Value<'_>, reading: &mut Reading<'_>) -> bool {
    match (key, extension.get("tlp_2_0").and_then(Value::text)) {
        (TLP_2_EXTENSION, Some(colour)) => reading.label(Label::of_colour(&colour), &colour),
        (IEP_2_EXTENSION, _) => iep::read_policy(extension, reading),
        _ => return false,
    }
    true
}

/// Which TLP a receiver of STIX knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlpVersion {
    /// The four colours that STIX 2.1 has built in.
    One,
    /// TLP 2.0, through its extension.
    Two,
}

/// A marking in STIX's words.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StixLabels {
    /// For the object's `object_marking_refs`.
    pub object_marking_refs: Vec<String>,
    /// The definitions themselves, to be shipped in the same bundle.
    pub definitions: Vec<serde_json::Value>,
}

/// What STIX can say beside TLP.
pub const SAYABLE: [Part; 4] = [Part::Pap, Part::Exercise, Part::Terms, Part::Attribution];

/// Writes a marking as marking definitions.
pub fn write_labels(marking: &Marking, version: TlpVersion) -> Written<StixLabels> {
    let tlp = narrowest_tlp(marking, &SAYABLE);
    let mut losses = losses(marking, &SAYABLE);
    let mut definitions = vec![match version {
        TlpVersion::Two => tlp_2(tlp),
        TlpVersion::One => {
            losses.extend(colour_loss(tlp));
            tlp_1(if tlp == Tlp::AmberStrict { Tlp::Red } else { tlp })
        }
    }];
    definitions.extend(tags_beside_tlp(marking).iter().chain(&marking.licences).map(|text| statement(text)));
    let ids = definitions.iter().filter_map(|definition| definition.get("id")?.as_str().map(str::to_owned)).collect();
    Written { labels: StixLabels { object_marking_refs: ids, definitions }, losses }
}

/// References for something that stands under all of these: of several colours the strictest.
pub(super) fn under_all<'r>(references: impl Iterator<Item = &'r str>) -> Vec<String> {
    let all: BTreeSet<&str> = references.collect();
    let strictest = all.iter().filter_map(|id| colour_of(id)).max();
    let counts = |id: &&str| colour_of(id).is_none_or(|colour| Some(colour) == strictest);
    all.into_iter().filter(counts).map(str::to_owned).collect()
}

/// The id of a colour for an object of either version of STIX. TLP 1 has no AMBER+STRICT.
pub(super) fn id_of_colour(tlp: Tlp, is_2_1: bool) -> &'static str {
    id_of(tlp, if is_2_1 || tlp == Tlp::AmberStrict { TlpVersion::Two } else { TlpVersion::One })
}

/// The text of a TLP definition, as STIX 2.1.
pub(crate) fn definition_of(id: &str) -> Option<String> {
    let (version, tlp, _) = TLP_DEFINITIONS.into_iter().find(|(_, _, known)| *known == id)?;
    Some(if version == TlpVersion::One { tlp_1(tlp) } else { tlp_2(tlp) }.to_string())
}

fn id_of(tlp: Tlp, version: TlpVersion) -> &'static str {
    let found = TLP_DEFINITIONS.into_iter().find(|(of, colour, _)| (*of, *colour) == (version, tlp));
    found.map_or("", |(_, _, id)| id)
}

fn tlp_1(tlp: Tlp) -> serde_json::Value {
    let colour = four_colours(tlp);
    json!({
        "type": "marking-definition", "spec_version": "2.1", "id": id_of(tlp, TlpVersion::One),
        "created": "2017-01-20T00:00:00.000Z", "name": format!("TLP:{colour}"),
        "definition_type": "tlp", "definition": { "tlp": colour.to_lowercase() },
    })
}

fn tlp_2(tlp: Tlp) -> serde_json::Value {
    let colour = tlp.label().trim_start_matches("TLP:").to_lowercase();
    json!({
        "type": "marking-definition", "spec_version": "2.1", "id": id_of(tlp, TlpVersion::Two),
        "created": "2022-10-01T00:00:00.000Z", "name": tlp.label(),
        "extensions": { TLP_2_EXTENSION: { "extension_type": "property-extension", "tlp_2_0": colour } },
    })
}

/// The same text is the same definition at every hub.
fn statement(text: &str) -> serde_json::Value {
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
            assert_eq!(colour_of(id_of(tlp, TlpVersion::Two)), Some(tlp));
            let old = write_labels(&Marking::new(tlp), TlpVersion::One).labels.object_marking_refs;
            let expected = if tlp == Tlp::AmberStrict { Tlp::Red } else { tlp };
            assert_eq!(colour_of(&old[0]), Some(expected));
        }
    }
}
