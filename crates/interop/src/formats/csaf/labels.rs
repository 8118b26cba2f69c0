//! CSAF labels: `document.distribution`, which applies to the whole advisory, and labels in the text of its parts.

use std::borrow::Cow;
use std::collections::BTreeSet;

use cresset_protocol::ids::{GroupId, ObjectUuid};
use cresset_protocol::object::marking::{Marking, Tlp};

use crate::formats::format::{ParseError, Warning};
use crate::formats::misp::non_tlp_marking_tags;
use crate::formats::signs;
use crate::values::json::{self, Kind, Value};
use crate::values::labelling::{
    Label, LabelCollector, MarkedDocument, MarkingPart, StatedHandling, WrittenLabels, choose_tlp_to_write,
    describe_four_level_tlp_loss, escape_for_display, list_marking_losses, to_four_level_tlp,
};

/// Reads the labels of an advisory.
///
/// # Errors
/// The input is not strict JSON or not a CSAF advisory.
pub fn read_labels(native: &[u8]) -> Result<MarkedDocument, ParseError> {
    read_document_labels(&json::parse(native)?)
}

pub(crate) fn is_csaf(document: &Value<'_>) -> bool {
    document.get("document").and_then(|head| head.get("csaf_version")).is_some()
}

pub(crate) fn read_document_labels(document: &Value<'_>) -> Result<MarkedDocument, ParseError> {
    let head = document.get("document").filter(|head| head.get("csaf_version").is_some());
    let head = head.ok_or(ParseError::NotThisFormat { format: "CSAF", reason: "it has no `document.csaf_version`" })?;
    let id = head.get("tracking").and_then(|tracking| tracking.get("id")).and_then(Value::text).unwrap_or_default();
    let mut warnings = Vec::new();
    let marking = Some(read_distribution(head, &mut warnings).to_marking()?);
    let name = format!("advisory {}", escape_for_display(&id));
    Ok(MarkedDocument { format: "CSAF", name, marking, elements: Vec::new(), warnings })
}

/// Reads the TLP label, terms of use and sharing group from the `distribution` member of an advisory's metadata.
pub(super) fn read_distribution(head: &Value<'_>, warnings: &mut Vec<Warning>) -> StatedHandling {
    let mut collector = LabelCollector::new("advisory", warnings);
    let Some(distribution) = head.get("distribution") else { return collector.finish() };

    if let Some(tlp) = distribution.get("tlp") {
        match tlp.text_at("label") {
            Some(label) => collector.add_label(Label::from_colour(&label), &label),
            // The 2.1 schema defaults to CLEAR, but only an explicit label is accepted here.
            None => collector.hold_as_malformed("distribution.tlp"),
        }
    } else if !distribution.is_object() {
        collector.hold_as_malformed("distribution");
    }

    if let Some(text) = distribution.text_at("text") {
        collect_labels_and_terms(&text, &mut collector);
    }
    if let Some(group) = distribution.get("sharing_group") {
        restrict_to_sharing_group(group, &mut collector);
    }
    collector.finish()
}

/// Reads `distribution.text`, in which the lines that are not labels form the terms of use.
fn collect_labels_and_terms(text: &str, collector: &mut LabelCollector<'_>) {
    let mut other_lines = Vec::new();
    for line in text.lines() {
        let is_label = is_condition_tag(line) || !matches!(Label::from_tag(line), Label::Other | Label::Held(_));
        if is_label {
            collector.add_tag(line.trim());
        } else {
            other_lines.push(line);
        }
    }

    let terms_of_use = other_lines.join("\n");
    if !terms_of_use.trim().is_empty() {
        let mut handling = StatedHandling::default();
        handling.add_terms_of_use(terms_of_use.trim());
        collector.merge_handling(&handling);
    }

    // A TLP level that the terms mention can only restrict.
    for label in signs::in_text(&terms_of_use).to_restricting_labels() {
        collector.add_label(label, "distribution.text");
    }
}

/// Limits the advisory to its sharing group, or to nobody if the group has no valid UUID.
fn restrict_to_sharing_group(group: &Value<'_>, collector: &mut LabelCollector<'_>) {
    let id = group.text_at("id").and_then(|id| ObjectUuid::parse_hyphenated(&id).ok());
    let groups: Option<BTreeSet<GroupId>> = match id.map(|id| id.0) {
        Some(EVERYBODY) => None,
        Some(NOBODY) => Some(BTreeSet::new()),
        Some(id) => Some([GroupId(id)].into()),
        None => {
            collector.warn(Warning::SharingGroupWithoutUuid { place: "advisory".to_owned() });
            Some(BTreeSet::new())
        }
    };
    collector.merge_handling(&StatedHandling { groups, ..StatedHandling::default() });
}

/// Whether a line is a machine tag such as `cresset:not-before="2027-01-15"`.
fn is_condition_tag(line: &str) -> bool {
    line.split_once(':').is_some_and(|(name, rest)| name.trim().eq_ignore_ascii_case("cresset") && rest.contains('='))
}

/// Adds restrictions stricter than `around` from the texts in `value`, skipping members that match `is_apart`.
///
/// CSAF has no labels for parts, so authors write them into a note's title, audience or text. They can only restrict. Unclear
/// restriction hints, and restriction hints about the whole advisory, are left to the later scan of the parsed object.
pub(super) fn collect_restrictions_from_texts(
    value: &Value<'_>,
    is_apart: fn(&str) -> bool,
    around: Tlp,
    reading: &mut LabelCollector<'_>,
) {
    if let Some(text) = value.text() {
        collect_restrictions_from_text(&text, around, reading);
    } else if let Kind::Object(members) = &value.kind {
        // Notes about the whole advisory are scanned later. Passing TLP:RED skips their TLP levels here, but not their tags.
        let around = if applies_to_whole_advisory(|key| value.get(key)?.text()) { Tlp::Red } else { around };
        let own = members.iter().filter(|(key, _)| !is_apart(key));
        own.for_each(|(_, member)| collect_restrictions_from_texts(member, is_apart, around, reading));
    } else {
        value.members().for_each(|member| collect_restrictions_from_texts(&member, is_apart, around, reading));
    }
}

/// Adds the TLP level that a text states, if it is stricter than `around`, and the text's PAP and condition tags.
fn collect_restrictions_from_text(text: &str, around: Tlp, collector: &mut LabelCollector<'_>) {
    let signs = signs::in_text(text);
    if let Some(tlp) = signs.tlp
        && tlp > around
        && !signs.is_about_document
    {
        collector.add_label(Label::AtLeast(tlp), tlp.label());
    }

    for line in text.lines() {
        if is_condition_tag(line) || is_pap_tag(line) {
            collector.add_tag(line.trim());
        }
    }
}

/// Whether a line is only a tag such as `PAP:GREEN`.
fn is_pap_tag(line: &str) -> bool {
    line.len() < 16 && matches!(Label::from_tag(line), Label::Pap(_))
}

/// Whether a note applies to the whole advisory: it is a legal disclaimer, or says only something like "TLP:AMBER".
pub(super) fn applies_to_whole_advisory<'t>(member: impl Fn(&str) -> Option<Cow<'t, str>>) -> bool {
    member("category").is_some_and(|category| {
        category == "legal_disclaimer" || member("text").is_some_and(|text| signs::has_only_restriction_words(&text))
    })
}

/// The CSAF 2.1 sharing group for public advisories.
const EVERYBODY: [u8; 16] = [0xff; 16];
/// The CSAF 2.1 sharing group for advisories that must not be shared.
const NOBODY: [u8; 16] = [0; 16];

/// A version of the CSAF standard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CsafVersion {
    /// 2.0: the four colours of TLP 1.
    V2_0,
    /// 2.1: TLP 2.0 and sharing groups.
    V2_1,
}

impl CsafVersion {
    /// The value of `document.csaf_version`.
    pub const fn number(self) -> &'static str {
        match self {
            Self::V2_0 => "2.0",
            Self::V2_1 => "2.1",
        }
    }

    /// The identifier of its JSON schema.
    pub const fn schema_url(self) -> &'static str {
        match self {
            Self::V2_0 => "https://docs.oasis-open.org/csaf/csaf/v2.0/csaf_json_schema.json",
            Self::V2_1 => "https://docs.oasis-open.org/csaf/csaf/v2.1/schema/csaf.json",
        }
    }

    /// The parts of a marking, other than TLP, that this version can express.
    pub const fn sayable(self) -> &'static [MarkingPart] {
        use MarkingPart::{Attribution, Exercise, Group, Pap, Terms};
        match self {
            Self::V2_0 => &[Pap, Exercise, Terms, Attribution],
            Self::V2_1 => &[Pap, Group, Exercise, Terms, Attribution],
        }
    }
}

/// A marking expressed as the members of `document.distribution`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CsafLabels {
    /// `tlp.label`.
    pub tlp: &'static str,
    /// `sharing_group.id`.
    pub sharing_group: Option<GroupId>,
    /// `text`: tags other than TLP, and terms of use, one per line.
    pub text: String,
}

/// Writes a marking for an advisory.
pub fn write_labels(marking: &Marking, version: CsafVersion) -> WrittenLabels<CsafLabels> {
    let tlp = choose_tlp_to_write(marking, version.sayable());
    let mut losses = list_marking_losses(marking, version.sayable());
    let (label, sharing_group) = match version {
        CsafVersion::V2_0 => {
            losses.extend(describe_four_level_tlp_loss(tlp));
            (to_four_level_tlp(tlp), None)
        }
        CsafVersion::V2_1 => {
            let group = marking.groups.as_ref().filter(|groups| groups.len() == 1).and_then(|groups| groups.first());
            (tlp.label().trim_start_matches("TLP:"), group.copied())
        }
    };
    let text = [non_tlp_marking_tags(marking), marking.licences.iter().cloned().collect()].concat().join("\n");
    WrittenLabels { labels: CsafLabels { tlp: label, sharing_group, text }, losses }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::object::marking::{HeldReason, Pap};

    use super::*;

    fn read(distribution: serde_json::Value) -> (Marking, usize) {
        let advisory = serde_json::json!({ "document": { "csaf_version": "2.1", "distribution": distribution } });
        let marked = read_labels(advisory.to_string().as_bytes()).unwrap();
        (marked.marking.unwrap(), marked.warnings.len())
    }

    #[test]
    fn labels_of_both_versions_are_read_in_any_case() {
        let check = |label: &str, expected| {
            assert_eq!(read(serde_json::json!({ "tlp": { "label": label } })), (expected, 0), "{label}");
        };
        for tlp in Tlp::ALL {
            check(tlp.label().trim_start_matches("TLP:"), Marking::new(tlp));
        }
        check("WHITE", Marking::new(Tlp::Clear));
        check(" Green", Marking::new(Tlp::Green));
        for odd in ["WH\u{406}TE", "PURPLE", "TLP:GREEN", ""] {
            let (marking, warnings) = read(serde_json::json!({ "tlp": { "label": odd } }));
            assert_eq!((marking.tlp, marking.held.is_some(), warnings), (Tlp::Red, true, 1), "{odd:?}");
        }
    }

    #[test]
    fn a_distribution_without_a_label_is_a_default_and_a_broken_one_is_held() {
        assert_eq!(read(serde_json::json!({})), (Marking::unlabelled(), 0));
        for broken in [serde_json::json!({ "tlp": {} }), serde_json::json!({ "tlp": "GREEN" }), serde_json::json!(5)] {
            let (marking, warnings) = read(broken.clone());
            assert_eq!((marking.held, warnings), (Some(HeldReason::UnknownLabel), 1), "{broken}");
        }
    }

    #[test]
    fn a_sharing_group_limits_by_its_uuid() {
        let check = |id: &str, expected: Option<Vec<GroupId>>, warned| {
            let (marking, warnings) =
                read(serde_json::json!({ "tlp": { "label": "CLEAR" }, "sharing_group": { "id": id } }));
            assert_eq!((marking.groups.clone(), warnings), (expected.map(BTreeSet::from_iter), warned), "{id}");
        };
        check(
            "11111111-1111-4111-8111-111111111111",
            Some(vec![GroupId(*b"\x11\x11\x11\x11\x11\x11\x41\x11\x81\x11\x11\x11\x11\x11\x11\x11")]),
            0,
        );
        check("ffffffff-ffff-ffff-ffff-ffffffffffff", None, 0);
        check("00000000-0000-0000-0000-000000000000", Some(vec![]), 0);
        check("members", Some(vec![]), 1);
    }

    #[test]
    fn a_text_is_terms_of_use_unless_it_names_a_colour() {
        let text = |text: &str| read(serde_json::json!({ "tlp": { "label": "CLEAR" }, "text": text })).0;
        assert_eq!(text("Distribute freely.").licences, ["Distribute freely.".to_owned()].into());
        assert_eq!(text("TLP:AMBER").tlp, Tlp::Amber);
        assert_eq!(text("Members of the programme have it as TLP\nAMBER.").tlp, Tlp::Amber);
        let marking = text("exercise:cyber-europe\nPAP:RED\n\nFor participants,\nnobody else.");
        assert_eq!((marking.pap, marking.exercise, marking.held), (Pap::Red, true, None));
        assert_eq!(marking.licences, ["For participants,\nnobody else.".to_owned()].into());
        assert_eq!(text("Disclosure is not limited. (TLPv2: TLP:CLEAR)").tlp, Tlp::Clear);
        assert_eq!(text("cresset:not-before=\"2027-01-15\"").not_before.map(|time| time.0), Some(1_799_971_200));
        assert_eq!(text("cresset:not-before=\"soon\"").held, Some(HeldReason::UnknownLabel));
        assert_eq!(text("Shared as TLP:CLEAR and PAP:RED.").pap, Pap::Red);
        assert_eq!(text("TLP AMBER, please.").tlp, Tlp::Amber);
    }
}
