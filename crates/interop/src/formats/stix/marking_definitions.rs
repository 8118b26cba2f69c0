//! Reads marking definitions: TLP, PAP, statements, IEP 2.0, ACS, and the forms in which OpenCTI writes them.
//!
//! CISA puts markings of the US Access Control Specification (ACS 3.0) on its advisories and its AIS feed. Only unrestricted
//! ones are supported. All others name US agencies and sectors, which a hub's marking cannot express.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::object::marking::{HeldReason, Tlp};

use super::definition::{self, TLP_2_EXTENSION};
use super::document::read_string_list;
use super::values::iter_properties;
use crate::formats::format::Warning;
use crate::formats::signs::{self, RestrictionSigns};
use crate::values::iep;
use crate::values::json::Value;
use crate::values::labelling::{Label, LabelCollector, StatedHandling, escape_for_display};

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
        if let Some(stated) = definition::handling_for_id(id) {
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

    let meaning = definition::handling_for_id(id);
    // From a well-known id, take only the levels. For terms of use, the definition itself has the exact wording.
    if let Some(stated) = &meaning {
        labels.merge_handling(&StatedHandling { tlp: stated.tlp, pap: stated.pap, ..StatedHandling::default() });
    }

    // The name, the content and the extensions can each state labels.
    let name = definition.text_at("name").unwrap_or_default();
    collect_name_label(definition, &name, &mut labels);
    collect_opencti_label(definition, &mut labels);
    let is_content_understood = match definition.text_at("definition_type") {
        Some(kind) => try_collect_content_labels(definition, &kind, &name, &mut labels),
        None => false,
    };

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

/// OpenCTI puts labels that STIX cannot define into a property of its own.
fn collect_opencti_label(definition: &Value<'_>, labels: &mut LabelCollector<'_>) {
    let Some(property) = definition.get(OPENCTI_LABEL) else { return };
    match property.text() {
        Some(label) => labels.add_label_or_terms(&label),
        None => labels.hold_as_malformed(OPENCTI_LABEL),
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
    add_terms_of_use(text, signs, labels);
}

/// Adds a text as terms of use, with the restrictions that its `signs` imply.
fn add_terms_of_use(text: &str, signs: RestrictionSigns, labels: &mut LabelCollector<'_>) {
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
