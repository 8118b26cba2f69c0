//! Works out when each offline token was last seen to work, and when its next check is due.

use std::collections::BTreeMap;

use cresset_cli::deadlines::{Deadline, DeadlineKind};
use cresset_protocol::codec;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::CLOCK_SKEW_SECONDS_MAX;
use cresset_protocol::membership::packet::{Packet, PartKind};
use cresset_protocol::membership::roster::Officer;
use cresset_protocol::membership::{RosterChain, VerifiedRoster};

use super::certificates::KnownCertificates;
use super::inbox::Inbox;
use crate::ceremony::ROOT;
use crate::certificate::not_before;
use crate::clock;
use crate::token_check::TokenCheck;

const CHECK_INTERVAL_DAYS: u64 = 365;

/// The newest valid check of each role.
#[derive(Default)]
pub(super) struct TokenChecks(BTreeMap<String, TokenCheck>);

impl TokenChecks {
    /// Leaves out invalid checks without a warning: those of replaced keys stay in old packets, and the deadline warns anyway.
    pub(super) fn collect_verified(inbox: &Inbox, roster: &VerifiedRoster, certificates: &KnownCertificates) -> Self {
        let root_key = certificates.root_key();
        let latest = clock::now().0.saturating_add(CLOCK_SKEW_SECONDS_MAX);

        let mut checks = Self::default();
        for check in inbox.parts(PartKind::TOKEN_CHECK).filter_map(|(_, bytes)| TokenCheck::parse(bytes)) {
            let is_newer = checks.0.get(&check.role).is_none_or(|known| known.time < check.time);
            if is_newer && check.time.0 <= latest && check.is_valid(roster, root_key.as_ref()) {
                checks.insert_verified(check);
            }
        }
        checks
    }

    pub(super) fn insert_verified(&mut self, check: TokenCheck) {
        self.0.insert(check.role.clone(), check);
    }

    pub(super) fn add_to_packet(&self, packet: &mut Packet) {
        for check in self.0.values() {
            packet.insert(PartKind::TOKEN_CHECK, codec::encode(check));
        }
    }

    /// A deadline for the root and for each officer. A signed roster or CA certificate counts as a check.
    pub(super) fn list_deadlines(&self, chain: &RosterChain, certificates: &KnownCertificates) -> Vec<Deadline> {
        let last_certified = certificates.root.iter().chain(&certificates.issuing).map(not_before).max();
        let mut deadlines = vec![self.compute_deadline(ROOT, last_certified.unwrap_or(chain.founding().body().issued))];

        for officer in &chain.effective().body().officers {
            deadlines.push(self.compute_deadline(&officer.role, find_last_roster_signature(chain, officer)));
        }
        deadlines
    }

    fn compute_deadline(&self, role: &str, last_used: UnixSeconds) -> Deadline {
        let last_seen = self.0.get(role).map_or(last_used, |check| check.time.max(last_used));
        Deadline::new(DeadlineKind::TokenCheck, role, compute_next_check(last_seen))
    }
}

pub(super) fn compute_next_check(last_seen: UnixSeconds) -> UnixSeconds {
    clock::add_days(last_seen, CHECK_INTERVAL_DAYS)
}

/// The time of the last version that the officer's present keys signed, or else of the one that first listed them.
fn find_last_roster_signature(chain: &RosterChain, officer: &Officer) -> UnixSeconds {
    let mut time = UnixSeconds(0);
    for roster in chain.in_force().into_iter().rev() {
        if !roster.body().officers.contains(officer) {
            break;
        }
        time = roster.body().issued;
        if roster.signed().signatures.iter().any(|signature| signature.role == officer.role) {
            break;
        }
    }
    time
}
