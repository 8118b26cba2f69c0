//! Seeded release questions over small domains, so that every rule is hit.

use std::collections::BTreeSet;

use cresset_protocol::ids::{Country, GroupId, HubId, UnixSeconds};
use cresset_protocol::membership::roster::{HubStatus, PqCustody};
use cresset_protocol::object::marking::{HeldReason, IdentifierRole, Pap, Tlp};

use crate::input::{DecisionContext, DecisionInput, DetectorFindings, HubPrincipal, Lane, MarkingClass};

pub(super) fn case(seed: u64) -> DecisionInput {
    let mut dice = Dice(seed);
    let now = UnixSeconds(1_790_000_000 + dice.below(3));
    let marking = MarkingClass {
        tlp: Tlp::ALL[dice.below(5) as usize],
        pap: Pap::ALL[dice.below(4) as usize],
        releasable_to: dice.rarely(|d| d.countries()),
        not_releasable_to: dice.rarely(|d| d.countries()).unwrap_or_default(),
        releasable_to_hubs: dice.rarely(|d| BTreeSet::from([d.hub()])),
        not_releasable_to_hubs: dice.rarely(|d| BTreeSet::from([d.hub()])).unwrap_or_default(),
        groups: dice.rarely(|d| d.groups()),
        purposes: dice.rarely(|_| BTreeSet::from(["security".to_owned()])).unwrap_or_default(),
        lawful_bases: dice.rarely(|_| BTreeSet::from(["public-interest".to_owned()])).unwrap_or_default(),
        classified: dice.below(25) == 0,
        exercise: dice.below(6) == 0,
        not_before: dice.rarely(|d| UnixSeconds(1_790_000_000 + d.below(3))),
        destroy_by: dice.rarely(|d| UnixSeconds(1_790_000_000 + d.below(5))),
        licences: dice.rarely(|_| BTreeSet::from(["feed".to_owned()])).unwrap_or_default(),
        strip_attribution: dice.below(6) == 0,
        identifier_role: dice
            .rarely(|d| {
                [IdentifierRole::Unknown, IdentifierRole::Bystander, IdentifierRole::Victim][d.below(3) as usize]
            })
            .unwrap_or_default(),
        tlp_is_default: dice.below(6) == 0,
        held: dice.seldom(|d| {
            [HeldReason::UnknownLabel, HeldReason::LookAlikeLabel, HeldReason::Classified, HeldReason::UnknownRole]
                [d.below(4) as usize]
        }),
        findings: DetectorFindings::default(),
    };
    let status = [HubStatus::Suspended, HubStatus::Removed, HubStatus::Left, HubStatus::Active];
    let hub = HubPrincipal {
        hub: dice.hub(),
        country: dice.country(),
        jurisdiction: dice.country(),
        status: status[dice.below(12).min(3) as usize],
        roles: if dice.below(4) == 0 { BTreeSet::from(["auditor".to_owned()]) } else { BTreeSet::new() },
        groups: dice.groups(),
        named: dice.below(2) == 0,
        pq: PqCustody::Token,
        refused_by: BTreeSet::new(),
    };
    // A group either counts a hub among its members or refuses it.
    let refused_by = dice.groups().difference(&hub.groups).copied().collect();
    let hub = HubPrincipal { refused_by, ..hub };
    let situation = DecisionContext {
        lane: [Lane::Normal, Lane::Urgent][dice.below(2) as usize],
        only: dice.below(4) == 0,
        addressed_groups: dice.groups(),
        exercise: dice.below(3) == 0,
        ..DecisionContext::new(now, dice.country())
    };
    DecisionInput::release(marking, hub, situation)
}

/// SplitMix64.
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0.wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 30)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (z ^ (z >> 31)) % bound
    }

    fn rarely<T>(&mut self, make: impl FnOnce(&mut Self) -> T) -> Option<T> {
        (self.below(6) == 0).then(|| make(self))
    }

    fn seldom<T>(&mut self, make: impl FnOnce(&mut Self) -> T) -> Option<T> {
        (self.below(25) == 0).then(|| make(self))
    }

    fn country(&mut self) -> Country {
        Country::parse(["AT", "LU", "EE"][self.below(3) as usize]).unwrap()
    }

    fn countries(&mut self) -> BTreeSet<Country> {
        (0..self.below(3)).map(|_| self.country()).collect()
    }

    fn hub(&mut self) -> HubId {
        HubId([self.below(3) as u8; 16])
    }

    fn groups(&mut self) -> BTreeSet<GroupId> {
        (0..self.below(3)).map(|_| GroupId([self.below(3) as u8; 16])).collect()
    }
}
