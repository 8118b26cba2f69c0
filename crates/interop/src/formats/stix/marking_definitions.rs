//! Reads and writes marking definitions: TLP, PAP, statements, IEP 2.0, ACS, and the forms in which OpenCTI writes
//! them.
//!
//! CISA puts markings of the US Access Control Specification (ACS 3.0) on its advisories and its AIS feed. Only
//! unrestricted ones are supported. All others name US agencies and sectors, which a hub's marking cannot express.
//!
//! Some definitions have fixed ids, so that producers need not send them. Restrictions other than TLP become statement
//! markings that contain MISP tags, which MISP converts back to tags.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::object::marking::{HeldReason, Marking, Pap, Tlp};
use serde_json::json;
use uuid::Uuid;

use super::document::read_string_list;
use super::values::iter_properties;
use crate::formats::format::Warning;
use crate::formats::misp::non_tlp_marking_tags;
use crate::formats::signs::{self, RestrictionSigns};
use crate::values::iep;
use crate::values::json::Value;
use crate::values::labelling::{
    Label, LabelCollector, MarkingPart, StatedHandling, WrittenLabels, choose_tlp_to_write,
    describe_four_level_tlp_loss, escape_for_display, list_marking_losses, to_four_level_tlp,
};

const TLP_2_EXTENSION: &str = "extension-definition--60a3c5c5-0d10-413e-aab3-9e08dde9e88d";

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

const IEP_2_EXTENSION: &str = "extension-definition--762e2e97-ee51-43e5-a9ea-165fbb862c4a";
const PAP_EXTENSION: &str = "extension-definition--f8d78575-edfd-406e-8e84-6162a8450f5b";
/// What OpenCTI's streams add to every object: its own ids, times and sort order.
const OPENCTI_EXTENSION: &str = "extension-definition--ea279b3e-5c71-4632-ac08-831c66a786ba";
/// Where OpenCTI's connectors put a label for which STIX 2.1 has no definition; the definition itself then says `custom`.
const OPENCTI_LABEL: &str = "x_opencti_definition";
const OPENCTI_PLACEHOLDER: &str = "custom";

/// The parsed marking definitions of a set of objects, by id.
#[derive(Default)]
pub(super) struct MarkingDefinitions {
    known: BTreeMap<String, StatedHandling>,
    /// The TLP that reviewers assigned to missing or unreadable definitions.
    answers: BTreeMap<String, Tlp>,
    ignores_missing: bool,
    /// Referenced definitions that are missing or unreadable, and not yet reviewed.
    unreadable: BTreeSet<String>,
}

impl MarkingDefinitions {
    pub(super) fn new(answers: BTreeMap<String, Tlp>, ignores_missing: bool) -> Self {
        Self { answers, ignores_missing, ..Self::default() }
    }

    /// Reads an object if it is a marking definition. All of them must be added before the first is resolved.
    pub(super) fn add_if_marking_definition(&mut self, object: &Value<'_>, warnings: &mut Vec<Warning>) {
        if !object.has_text("type", "marking-definition") {
            return;
        }
        let Some(id) = object.text_at("id") else { return };

        let mut own_warnings = Vec::new();
        let mut stated = read_definition(object, &id, &mut own_warnings);
        if let Some(answer) = self.answers.get(&*id)
            && is_hold_resolvable_by_review(&stated)
        {
            // A reviewer has said what the definition means.
            stated.held = None;
            stated.tlp = stated.tlp.max(Some(*answer));
            for tag in Label::find_non_tlp_tags(&object.join_keys_and_texts()) {
                stated = stated.merge(&StatedHandling::from_tag(tag));
            }
        } else {
            warnings.append(&mut own_warnings);
        }

        // If an id is defined twice, both definitions apply.
        let known = self.known.entry(id.into_owned()).or_default();
        *known = known.merge(&stated);
    }

    /// Resolves a marking reference. A missing definition could mean anything, so it holds the object for review.
    pub(super) fn resolve_and_track_unreadable(&mut self, id: &str, warnings: &mut Vec<Warning>) -> StatedHandling {
        let stated = match self.known.get(id) {
            Some(stated) => stated.clone(),
            None => {
                let stated = self.resolve_missing_definition(id, warnings);
                self.known.insert(id.to_owned(), stated.clone());
                stated
            }
        };

        if is_hold_resolvable_by_review(&stated) {
            self.unreadable.insert(id.to_owned());
        }
        stated
    }

    /// The meaning of a definition that was not added.
    fn resolve_missing_definition(&self, id: &str, warnings: &mut Vec<Warning>) -> StatedHandling {
        if let Some(stated) = handling_for_id(id) {
            return stated;
        }
        if let Some(tlp) = self.answers.get(id) {
            return StatedHandling { tlp: Some(*tlp), ..StatedHandling::default() };
        }
        if self.ignores_missing {
            return StatedHandling::default();
        }

        warnings.push(Warning::MissingDefinition { id: escape_for_display(id) });
        StatedHandling::held_for_review()
    }

    /// The ids of the definitions that have held an object for review since the last call.
    pub(super) fn take_unreadable_definition_ids(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.unreadable)
    }
}

/// Whether a review can resolve the hold. Classified content can never be released.
fn is_hold_resolvable_by_review(stated: &StatedHandling) -> bool {
    stated.held.is_some_and(|reason| reason != HeldReason::Classified) && stated.classifications.is_empty()
}

/// Reads a STIX marking definition, which objects refer to by `id` to say how they may be shared, and returns the
/// restrictions that it stands for. Some ids, such as those of the TLP levels, have a well-known meaning. That is
/// combined with the definition's content and the stricter wins, so a document cannot redefine TLP:RED as public.
fn read_definition(definition: &Value<'_>, id: &str, warnings: &mut Vec<Warning>) -> StatedHandling {
    let place = format!("marking definition {}", escape_for_display(id));
    let mut labels = LabelCollector::new(&place, warnings);

    let meaning = handling_for_id(id);
    // From a well-known id, take only the levels. For terms of use, the definition itself has the exact wording.
    if let Some(stated) = &meaning {
        labels.merge_handling(&StatedHandling { tlp: stated.tlp, pap: stated.pap, ..StatedHandling::default() });
    }

    // The name, the content and the extensions can each state labels.
    let name = definition.text_at("name").unwrap_or_default();
    collect_name_label(definition, &name, &mut labels);
    match definition.get(OPENCTI_LABEL).map(Value::text) {
        Some(Some(label)) => labels.add_label_or_terms(&label),
        Some(None) => labels.hold_as_malformed(OPENCTI_LABEL),
        None => {}
    }
    let kind = definition.text_at("definition_type");
    let is_content_understood =
        kind.is_some_and(|kind| try_collect_content_labels(definition, &kind, &name, &mut labels));

    // Read every extension but OpenCTI's. This stays `None` if there is none.
    let mut are_extensions_understood = None;
    for (key, extension) in iter_properties(definition.get("extensions")).filter(|(key, _)| *key != OPENCTI_EXTENSION) {
        *are_extensions_understood.get_or_insert(true) &= try_collect_extension_labels(key, extension, &mut labels);
    }

    // If there are extensions, all must be understood; otherwise the content or the id must be. An unknown definition
    // could mean anything, so the objects that use it wait for a person's review.
    let is_understood = are_extensions_understood.unwrap_or(is_content_understood || meaning.is_some());
    if !is_understood {
        labels.merge_handling(&StatedHandling::held_for_review());
        labels.warn(Warning::UnknownDefinition { id: escape_for_display(id) });
    }
    labels.finish()
}

/// Reads a definition's name, which can be a label itself, or a phrase such as "do not share".
fn collect_name_label(definition: &Value<'_>, name: &str, labels: &mut LabelCollector<'_>) {
    let label = Label::from_text(name);
    if matches!(label, Label::Tlp(_) | Label::Pap(_) | Label::Held(_) | Label::Classified(_)) {
        labels.add_label(label, name);
    } else if definition.get("definition").is_some() && needs_review(signs::in_text(name)) {
        labels.add_label(Label::Held(HeldReason::UnknownLabel), name);
    }
}

/// Reads `definition` according to its type, and returns whether it was understood. OpenCTI's streams have only the name.
fn try_collect_content_labels(definition: &Value<'_>, kind: &str, name: &str, labels: &mut LabelCollector<'_>) -> bool {
    let content = match definition.get("definition") {
        Some(content) => {
            let member = content.fields().find(|(key, _)| key.eq_ignore_ascii_case(kind));
            member.map_or(content, |(_, value)| value).text()
        }
        None => (!name.is_empty()).then(|| name.into()),
    };

    match (kind.to_ascii_lowercase().as_str(), content) {
        ("tlp", Some(colour)) => labels.add_label(Label::from_colour(strip_scheme(&colour, "tlp:")), &colour),
        ("pap", Some(colour)) => add_pap_label(&colour, labels),
        ("statement", Some(text)) if text == OPENCTI_PLACEHOLDER && definition.get(OPENCTI_LABEL).is_some() => {}
        ("statement", Some(text)) => collect_statement_labels(&text, labels),
        _ => return false,
    }
    true
}

/// Reads a statement as a label, or as terms of use that may contain restriction hints.
fn collect_statement_labels(text: &str, labels: &mut LabelCollector<'_>) {
    /// Minimum words for a statement to count as a sentence rather than a mistyped label.
    const SENTENCE_WORDS_MIN: usize = 4;

    let signs = signs::in_text(text);
    let is_sentence = text.split_whitespace().nth(SENTENCE_WORDS_MIN - 1).is_some();
    let is_prose = match Label::from_tag(text) {
        Label::Other => !text.starts_with("cresset:"),
        Label::Held(_) => is_sentence && signs.tlp.is_some(),
        _ => false,
    };
    if !is_prose {
        return labels.add_label_or_terms(text);
    }
    let is_unclear = needs_review(signs);
    let floor = if is_unclear { None } else { signs.suspected };
    let mut handling = StatedHandling { floor, ..StatedHandling::default() };
    handling.add_terms_of_use(text);
    labels.merge_handling(&handling);

    // Terms of use can also state a restriction in words, or hint at one that a person has to judge.
    for label in signs.to_restricting_labels() {
        labels.add_label(label, text);
    }
    if is_unclear {
        labels.add_label(Label::Held(HeldReason::UnknownLabel), text);
    }
}

/// Whether a phrase such as "do not share" needs review. The marked objects' labels are unknown here, so assume TLP:GREEN.
fn needs_review(signs: RestrictionSigns) -> bool {
    signs.holds(Some(Tlp::Green))
}

/// Reads a marking extension, and returns whether it was understood.
fn try_collect_extension_labels(key: &str, extension: &Value<'_>, labels: &mut LabelCollector<'_>) -> bool {
    match key {
        TLP_2_EXTENSION => extension
            .text_at("tlp_2_0")
            .map(|colour_name| labels.add_label(Label::from_colour(&colour_name), &colour_name))
            .is_some(),
        PAP_EXTENSION => extension.text_at("pap").map(|colour| add_pap_label(&colour, labels)).is_some(),
        IEP_2_EXTENSION => {
            iep::collect_policy_labels(extension, labels);
            true
        }
        ACS_EXTENSION => is_public_acs_marking(extension),
        _ => false,
    }
}

fn add_pap_label(colour: &str, labels: &mut LabelCollector<'_>) {
    labels.add_label(Label::from_tag(&format!("PAP:{}", strip_scheme(colour, "pap:"))), colour);
}

fn strip_scheme<'t>(label: &'t str, scheme: &str) -> &'t str {
    match label.split_at_checked(scheme.len()) {
        Some((start, colour)) if start.eq_ignore_ascii_case(scheme) => colour,
        _ => label,
    }
}

pub(super) const ACS_EXTENSION: &str = "extension-definition--3a65884d-005a-4290-8335-cb2d778a83ce";

const PUBLIC_RELEASE: &str = "PUBREL";
/// Determinations that describe the content and do not limit its recipients.
const DESCRIPTIVE: [&str; 3] = ["AIS", "NO-PII-PRESENT", "INFORMATION-DIRECTLY-RELATED-TO-CYBERSECURITY-THREAT"];

/// Whether a marking is unclassified, allows release, and has no other control.
fn is_public_acs_marking(marking: &Value<'_>) -> bool {
    let Some(controls) = marking.get("control_set") else { return false };

    let determinations = read_string_list(controls, "formal_determination");
    let is_uncontrolled = controls.has_text("classification", "U")
        && controls.fields().all(|(key, _)| matches!(key, "classification" | "formal_determination"))
        && controls.get("formal_determination").is_none_or(|list| list.raw == "[]" || !determinations.is_empty())
        && determinations.iter().all(|entry| entry == PUBLIC_RELEASE || DESCRIPTIVE.contains(&&**entry));

    let is_released = determinations.iter().any(|entry| entry == PUBLIC_RELEASE)
        || marking
            .text_at("policy_reference")
            .is_some_and(|entry| entry.ends_with("privdefault=permit&sharedefault=permit"));

    let rules = ["further_sharing", "access_privilege"].into_iter().filter_map(|key| marking.get(key));
    let denies = rules.flat_map(Value::members).any(|rule| !rule.has_text("rule_effect", "permit"));
    is_uncontrolled && is_released && !denies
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
