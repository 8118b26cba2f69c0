//! A report's audience, which determines the parts of objects that the report may use.

use cresset_protocol::object::marking::{IdentifierRole, Marking, Pap, Tlp};
use minicbor::{Decode, Encode};

/// The intended readers of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReportAudience {
    /// The strictest TLP label to include. TLP:RED is always excluded.
    pub ceiling: Tlp,
    /// Whether the report is for other hubs. It then uses only objects that were released to every hub.
    pub is_shared: bool,
}

/// The parts of a marking that determine whether a report may use a unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
pub(crate) struct ReportMarking {
    #[n(0)]
    pub(crate) tlp: Tlp,
    #[n(1)]
    pub(crate) pap: Pap,
    /// Whether release is limited to certain sharing groups, countries or hubs.
    #[n(2)]
    is_limited: bool,
    #[n(3)]
    pub(crate) is_anonymous: bool,
    /// Whether the unit is held for review, or identifies someone other than an attacker.
    #[n(4)]
    is_excluded: bool,
    #[n(5)]
    embargo_ends: u64,
}

impl Default for ReportAudience {
    fn default() -> Self {
        Self { ceiling: Tlp::AmberStrict, is_shared: false }
    }
}

impl ReportAudience {
    /// Whether a report for this audience may use a unit. A shared report also requires that every hub received the object.
    pub(crate) fn may_use(self, label: &ReportMarking, now: u64) -> bool {
        // A report for other hubs omits anonymous data, because its date and the entries around it could reveal who shared it.
        let is_withheld = label.is_excluded || (self.is_shared && label.is_anonymous);
        !is_withheld && label.tlp_at(now) <= self.highest_tlp()
    }

    /// Whether a unit may count towards the number of constituents concerned. One about a victim may, because the number
    /// names nobody.
    pub(crate) fn may_count_constituents_by(self, marking: &Marking, now: u64) -> bool {
        self.may_use(
            &ReportMarking { is_excluded: marking.held.is_some(), ..ReportMarking::from_marking(marking) },
            now,
        )
    }

    /// The strictest label that a report for this audience can have.
    pub(crate) fn highest_tlp(self) -> Tlp {
        self.ceiling.min(if self.is_shared { Tlp::Green } else { Tlp::AmberStrict })
    }
}

impl ReportMarking {
    pub(crate) fn from_marking(marking: &Marking) -> Self {
        Self {
            tlp: marking.tlp,
            pap: marking.pap,
            is_limited: cresset_alerts::has_release_limits(marking),
            is_anonymous: marking.strip_attribution,
            is_excluded: marking.held.is_some() || marking.identifier_role > Some(IdentifierRole::Attacker),
            embargo_ends: marking.not_before.map_or(0, |end| end.0),
        }
    }

    /// The effective TLP. A printed page cannot enforce a sharing group or embargo, so either raises it to TLP:AMBER+STRICT.
    pub(crate) fn tlp_at(&self, now: u64) -> Tlp {
        if self.is_limited || self.embargo_ends > now { self.tlp.max(Tlp::AmberStrict) } else { self.tlp }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use cresset_protocol::ids::UnixSeconds;
    use cresset_protocol::object::marking::HandlingRules;

    use super::*;

    #[test]
    fn each_restriction_keeps_a_unit_from_a_wider_audience() {
        let green = || HandlingRules::new(Tlp::Green);
        let own = ReportAudience::default();
        let audiences = [own, ReportAudience { ceiling: Tlp::Amber, ..own }, ReportAudience { is_shared: true, ..own }];
        for (handling, expected) in [
            (green(), [true, true, true]),
            (HandlingRules { not_before: Some(UnixSeconds(100)), ..green() }, [true, true, true]),
            (HandlingRules::new(Tlp::Amber), [true, true, false]),
            (HandlingRules { strip_attribution: true, ..green() }, [true, true, false]),
            (HandlingRules { not_before: Some(UnixSeconds(101)), ..green() }, [true, false, false]),
            (HandlingRules { groups: Some(BTreeSet::new()), ..green() }, [true, false, false]),
            (HandlingRules { releasable_to: Some(BTreeSet::new()), ..green() }, [true, false, false]),
            (HandlingRules { identifier_role: Some(IdentifierRole::Victim), ..green() }, [false; 3]),
            (HandlingRules::new(Tlp::Red), [false; 3]),
        ] {
            let label = ReportMarking::from_marking(&Marking::stated(handling).unwrap());
            assert_eq!(audiences.map(|audience| audience.may_use(&label, 100)), expected, "{label:?}");
        }
    }
}
