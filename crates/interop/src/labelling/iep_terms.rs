//! The terms of an IEP policy as labels: they occur in policies, in tags of MISP and in STIX.

use cresset_protocol::object::marking::{HeldReason, Pap};

use super::{Label, Reading};

/// Fields that limit what a recipient may do.
pub(crate) const LIMITS: [&str; 7] = [
    "tlp",
    "permitted_actions",
    "attribution",
    "provider_attribution",
    "affected_party_notifications",
    "unmodified_resale",
    "encrypt_in_transit",
];

/// Takes in one term.
pub(crate) fn read_term(reading: &mut Reading<'_>, field: &str, value: &str) {
    let label = match (field, value) {
        ("tlp", colour) => Label::of_colour(colour),
        ("permitted_actions", actions) => match pap_of(actions) {
            Some(pap) => Label::Pap(pap),
            None => Label::Held(HeldReason::UnknownLabel),
        },
        ("attribution" | "provider_attribution", "must-not") => Label::ChathamHouse,
        ("attribution" | "provider_attribution", "must") => return reading.text("name the provider"),
        ("affected_party_notifications", "must-not") => return reading.text("do not notify affected parties"),
        ("unmodified_resale", "must-not") => return reading.text("do not resell unmodified"),
        ("encrypt_in_transit", "must") => return reading.text("encrypt in transit"),
        ("iep_version", "2.0" | "2") => Label::Other,
        ("iep_version", _) => Label::Held(HeldReason::UnknownLabel),
        (limit, "may") if LIMITS.contains(&limit) => Label::Other,
        (limit, _) if LIMITS.contains(&limit) => Label::Held(HeldReason::UnknownLabel),
        _ => Label::Other,
    };
    reading.label(label, value);
}

/// What IEP permits, in PAP's terms: the strictest that allows no more.
fn pap_of(actions: &str) -> Option<Pap> {
    match actions {
        // PAP has nothing below undetectable actions; both of the first ask to do even less.
        "none" | "contact-for-instruction" | "internally-visible-actions" => Some(Pap::Red),
        "externally-visible-indirect-actions" => Some(Pap::Amber),
        "externally-visible-direct-actions" => Some(Pap::Green),
        _ => None,
    }
}
