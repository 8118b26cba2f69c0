//! Operations that combine the markings of several objects.

use std::collections::BTreeSet;

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::marking::{HandlingRules, Marking, Pap, Tlp};

use crate::values::labelling::unrestricted_handling_rules;

/// The strictest combination of two markings. A source's default label, applied later, cannot relax an explicit TLP:AMBER.
pub(super) fn merge_strictest(one: &Marking, other: &Marking) -> Marking {
    let both = one.merge(other);
    let is_amber = |marking: &Marking| marking.tlp == Tlp::Amber && !marking.tlp_is_default;
    if both.tlp_is_default && (is_amber(one) || is_amber(other)) {
        return add_limits(&both, HandlingRules::new(Tlp::AmberStrict));
    }
    both
}

/// Adds `limits` to a marking, ignoring their PAP.
pub(super) fn add_limits(marking: &Marking, limits: HandlingRules) -> Marking {
    Marking::stated(HandlingRules { pap: Pap::Clear, ..limits })
        .map_or_else(|_| marking.clone(), |it| marking.merge(&it))
}

/// For comparisons that ignore the destroy-by time, which a retention period makes different in every document.
pub(super) fn with_normalised_destroy_by(marking: &Marking) -> Marking {
    add_limits(marking, HandlingRules { destroy_by: Some(UnixSeconds(0)), ..HandlingRules::new(Tlp::Clear) })
}

/// The neutral marking, which restricts nothing when merged.
pub(super) fn unrestricted_marking() -> Marking {
    Marking::stated(unrestricted_handling_rules()).unwrap_or_else(|_| Marking::new(Tlp::Clear))
}

/// The marking's TLP if it is AMBER or stricter. The default for unlabelled objects does not count.
pub(super) fn restricting_tlp(marking: &Marking) -> Option<Tlp> {
    let tlp = (!marking.tlp_is_default).then_some(marking.tlp);
    tlp.max(marking.groups.as_ref().map(|_| Tlp::AmberStrict)).filter(|tlp| *tlp >= Tlp::Amber)
}

/// Returns the restrictions that two markings (sets of handling rules) have in common: TLP:GREEN and TLP:RED give
/// TLP:GREEN. This is for data that every recipient of either needs, such as the bundle around two STIX objects.
pub(super) fn common_restrictions(one: &Marking, other: &Marking) -> Marking {
    if one == other {
        return one.clone();
    }

    // Take the lower TLP. If they are equal, a default counts as less strict than a stated one.
    let lower = std::cmp::min_by_key(one, other, |marking| (marking.tlp, !marking.tlp_is_default));

    // Whoever either marking allows is allowed. A prohibition or condition remains only if both have it.
    let common = HandlingRules {
        pap: one.pap.min(other.pap),
        releasable_to: unite_recipients(&one.releasable_to, &other.releasable_to),
        not_releasable_to: &one.not_releasable_to & &other.not_releasable_to,
        releasable_to_hubs: unite_recipients(&one.releasable_to_hubs, &other.releasable_to_hubs),
        not_releasable_to_hubs: &one.not_releasable_to_hubs & &other.not_releasable_to_hubs,
        groups: unite_recipients(&one.groups, &other.groups),
        purposes: &one.purposes & &other.purposes,
        lawful_bases: &one.lawful_bases & &other.lawful_bases,
        licences: &one.licences & &other.licences,
        exercise: one.exercise && other.exercise,
        strip_attribution: one.strip_attribution && other.strip_attribution,

        // The earlier embargo and the later deadline apply, and only if both markings have one.
        not_before: one.not_before.min(other.not_before),
        destroy_by: one.destroy_by.zip(other.destroy_by).map(|(one, other)| one.max(other)),
        held: one.held.min(other.held),
        tlp_is_default: lower.tlp_is_default,
        ..HandlingRules::new(lower.tlp)
    };

    // If the result is not a valid marking, such as one with too many recipients, fall back to the strictest of the
    // two.
    Marking::stated(common).unwrap_or_else(|_| one.merge(other))
}

/// Joins two sets of allowed recipients, where `None` allows everybody.
fn unite_recipients<T: Ord + Clone>(one: &Option<BTreeSet<T>>, other: &Option<BTreeSet<T>>) -> Option<BTreeSet<T>> {
    Some(one.as_ref()? | other.as_ref()?)
}
