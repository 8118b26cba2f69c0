//! The terms of an IEP policy as labels: they occur in policies, in tags of MISP and in STIX.

use cresset_protocol::object::marking::Pap;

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

/// Maps IEP's permitted actions to a PAP level.
pub(super) fn pap_from_permitted_actions(actions: &str) -> Option<Pap> {
    match actions {
        // `none` and `contact-for-instruction` are stricter than any PAP level, so RED is the closest.
        "none" | "contact-for-instruction" | "internally-visible-actions" => Some(Pap::Red),
        "externally-visible-indirect-actions" => Some(Pap::Amber),
        "externally-visible-direct-actions" => Some(Pap::Green),
        _ => None,
    }
}
