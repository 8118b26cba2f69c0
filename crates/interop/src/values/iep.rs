//! FIRST's Information Exchange Policy (IEP) 2.0, as a standalone document, as MISP tags and as a STIX extension.
//!
//! IEP terms map to TLP, PAP and attribution; the rest is kept as textual terms of use. An expired policy still applies.

use cresset_protocol::object::marking::{Marking, Pap, Tlp};

use super::error::ParseError;
use super::json::{self, Kind, Value};
use super::labelling::{
    LIMITS, LabelCollector, MarkedDocument, MarkingPart, WrittenLabels, add_iep_term, choose_tlp_to_write,
    describe_four_level_tlp_loss, list_marking_losses, to_four_level_tlp,
};

/// Reads a policy.
///
/// # Errors
/// Fails if the input is not strict JSON, or not an IEP policy.
pub fn read_labels(native: &[u8]) -> Result<MarkedDocument, ParseError> {
    read_document(&json::parse(native)?)
}

pub(crate) fn is_policy(document: &Value<'_>) -> bool {
    document.get("iep_version").is_some()
}

pub(crate) fn read_document(document: &Value<'_>) -> Result<MarkedDocument, ParseError> {
    if !is_policy(document) {
        return Err(ParseError::NotThisFormat { format: "IEP", reason: "it has no `iep_version`" });
    }
    let mut warnings = Vec::new();
    let mut reading = LabelCollector::new("policy", &mut warnings);
    collect_policy_labels(document, &mut reading);
    let marking = Some(reading.finish().to_marking()?);
    Ok(MarkedDocument { format: "IEP", name: "policy".to_owned(), marking, elements: Vec::new(), warnings })
}

pub(crate) fn collect_policy_labels(policy: &Value<'_>, reading: &mut LabelCollector<'_>) {
    let Kind::Object(fields) = &policy.kind else { return reading.hold_as_malformed("iep") };
    for (field, value) in fields {
        match value.text_or_number() {
            Some(value) => add_iep_term(reading, field, &value),
            None if LIMITS.contains(&field.as_ref()) => reading.hold_as_malformed("iep"),
            None => {}
        }
    }
}

/// The IEP terms derived from a marking.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IepTerms {
    /// `tlp`.
    pub tlp: &'static str,
    /// `permitted_actions`.
    pub permitted_actions: &'static str,
    /// `attribution`.
    pub attribution: &'static str,
    /// `affected_party_notifications`.
    pub affected_party_notifications: &'static str,
    /// `unmodified_resale`.
    pub unmodified_resale: &'static str,
    /// `encrypt_in_transit`.
    pub encrypt_in_transit: &'static str,
}

/// The parts of a marking that IEP can express besides TLP.
pub const SAYABLE: [MarkingPart; 2] = [MarkingPart::Pap, MarkingPart::Attribution];

/// Expresses the hub's handling rules (`marking`) in FIRST's Information Exchange Policy (IEP), for tools that use
/// that standard. Terms that the marking does not determine get the stricter value. The result also lists as losses
/// the rules that IEP cannot express.
pub fn write_labels(marking: &Marking) -> WrittenLabels<IepTerms> {
    // A limit on recipients that IEP cannot express makes the TLP stricter instead.
    let tlp = choose_tlp_to_write(marking, &SAYABLE);
    let mut losses = list_marking_losses(marking, &SAYABLE);
    losses.extend(describe_four_level_tlp_loss(tlp));

    let terms = IepTerms {
        // IEP uses the four older TLP levels, without AMBER+STRICT and with "white" for CLEAR.
        tlp: match to_four_level_tlp(tlp) {
            "RED" => "red",
            "AMBER" => "amber",
            "GREEN" => "green",
            _ => "white",
        },

        // PAP, the Permissible Actions Protocol, limits actions by whether an attacker could notice them.
        permitted_actions: match marking.pap {
            Pap::Red => "internally-visible-actions",
            Pap::Amber => "externally-visible-indirect-actions",
            Pap::Green | Pap::Clear => "externally-visible-direct-actions",
        },
        attribution: if marking.strip_attribution { "must-not" } else { "may" },
        // Information confined to the recipient's organisation cannot be passed to affected parties.
        affected_party_notifications: if tlp >= Tlp::AmberStrict { "must-not" } else { "may" },
        unmodified_resale: "must-not",
        encrypt_in_transit: if tlp == Tlp::Clear { "may" } else { "must" },
    };

    WrittenLabels { labels: terms, losses }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::object::marking::HandlingRules;

    use super::*;

    fn read(fields: serde_json::Value) -> (Marking, usize) {
        let mut policy = serde_json::json!({ "iep_version": "2.0", "name": "x", "end_date": null });
        policy.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        let marked = read_labels(policy.to_string().as_bytes()).unwrap();
        (marked.marking.unwrap(), marked.warnings.len())
    }

    #[test]
    fn terms_become_tlp_pap_attribution_and_words() {
        let (marking, warnings) = read(serde_json::json!({
            "tlp": "green", "permitted_actions": "externally-visible-direct-actions", "attribution": "must-not",
            "unmodified_resale": "must-not", "encrypt_in_transit": "may", "affected_party_notifications": "may",
        }));
        let licences = ["do not resell unmodified".to_owned()].into();
        let green = HandlingRules::new(Tlp::Green);
        let expected = HandlingRules { pap: Pap::Green, strip_attribution: true, licences, ..green };
        assert_eq!(marking, Marking::stated(expected).unwrap());
        assert_eq!(warnings, 0);
        for least in ["none", "contact-for-instruction", "internally-visible-actions"] {
            assert_eq!(read(serde_json::json!({ "permitted_actions": least })).0.pap, Pap::Red);
        }
    }

    #[test]
    fn a_term_that_nobody_knows_is_held() {
        for unclear in [
            serde_json::json!({ "tlp": "purple" }),
            serde_json::json!({ "tlp": ["green"] }),
            serde_json::json!({ "tlp": "green", "permitted_actions": "anything" }),
            serde_json::json!({ "tlp": "green", "attribution": "MUST NOT" }),
            serde_json::json!({ "tlp": "green", "iep_version": "3.0" }),
        ] {
            let (marking, warnings) = read(unclear.clone());
            assert_eq!((marking.tlp, marking.held.is_some(), warnings), (Tlp::Red, true, 1), "{unclear}");
        }
    }

    #[test]
    fn a_silent_marking_is_written_in_the_narrower_term() {
        let terms = write_labels(&Marking::new(Tlp::AmberStrict));
        assert_eq!((terms.labels.tlp, terms.labels.affected_party_notifications), ("red", "must-not"));
        assert_eq!(terms.labels.permitted_actions, "externally-visible-indirect-actions");
        assert_eq!(terms.losses.len(), 1);
    }
}
