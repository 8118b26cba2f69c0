//! Markings of the US Access Control Specification (ACS 3.0), which CISA puts on its advisories and its AIS feed.
//!
//! Only unrestricted ACS markings are supported. All others name US agencies and sectors, which a hub's marking cannot express.

use super::document::read_string_list;
use super::validate::read_text;
use crate::values::json::Value;

pub(super) const EXTENSION: &str = "extension-definition--3a65884d-005a-4290-8335-cb2d778a83ce";

const PUBLIC_RELEASE: &str = "PUBREL";
/// Determinations that describe the content and do not limit its recipients.
const DESCRIPTIVE: [&str; 3] = ["AIS", "NO-PII-PRESENT", "INFORMATION-DIRECTLY-RELATED-TO-CYBERSECURITY-THREAT"];

/// Whether a marking is unclassified, allows release, and has no other control.
pub(super) fn is_public(marking: &Value<'_>) -> bool {
    let Some(controls) = marking.get("control_set") else { return false };

    let determinations = read_string_list(controls, "formal_determination");
    let is_uncontrolled = read_text(controls, "classification").as_deref() == Some("U")
        && controls.fields().all(|(key, _)| matches!(key, "classification" | "formal_determination"))
        && controls.get("formal_determination").is_none_or(|list| list.raw == "[]" || !determinations.is_empty())
        && determinations.iter().all(|entry| entry == PUBLIC_RELEASE || DESCRIPTIVE.contains(&&**entry));

    let is_released = determinations.iter().any(|entry| entry == PUBLIC_RELEASE)
        || read_text(marking, "policy_reference")
            .is_some_and(|entry| entry.ends_with("privdefault=permit&sharedefault=permit"));

    let rules = ["further_sharing", "access_privilege"].into_iter().filter_map(|key| marking.get(key));
    let denies =
        rules.flat_map(Value::members).any(|rule| read_text(&rule, "rule_effect").as_deref() != Some("permit"));
    is_uncontrolled && is_released && !denies
}
