//! Tracks which of a partner's hubs are suspended or removed, using the partner's own signed rosters and suspensions.

use std::collections::BTreeSet;

use cresset_crypto::Verifier;
use cresset_hub::membership::HubBlockReason;
use cresset_protocol::ids::{HubId, RosterDigest, RosterVersion, UnixSeconds};
use cresset_protocol::limits::SUSPENSION_INTERVAL_SECONDS;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::roster::HubStatus;
use cresset_protocol::membership::suspension::{SignedSuspension, SuspensionError, Suspensions};
use minicbor::{Decode, Encode};

/// A partner's signed suspensions and the resulting exclusions, which are stored so that reads need no signature checks.
#[derive(Clone, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub(crate) struct PartnerMembers {
    #[n(0)]
    statements: Vec<SignedSuspension>,
    #[n(1)]
    exclusions: Vec<HubExclusion>,
    /// The newest roster from which the exclusions were derived.
    #[n(2)]
    roster: Option<(RosterVersion, RosterDigest)>,
}

/// A period in which no objects are exchanged with a hub.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
struct HubExclusion {
    #[n(0)]
    hub: HubId,
    #[n(1)]
    from: UnixSeconds,
    /// When the exclusion ends; `None` if only a new roster can end it.
    #[n(2)]
    until: Option<UnixSeconds>,
    #[n(3)]
    reason: String,
}

impl PartnerMembers {
    /// Returns the reason if the hub is currently excluded.
    pub(crate) fn exclusion_reason(&self, hub: &HubId, now: UnixSeconds) -> Option<&str> {
        let applies = |entry: &&HubExclusion| {
            entry.hub == *hub && entry.from <= now && entry.until.is_none_or(|until| now < until)
        };
        self.exclusions.iter().find(applies).map(|exclusion| exclusion.reason.as_str())
    }

    /// Updates which of a partner consortium's hubs are excluded, from its chain of rosters (member lists) and from
    /// new signed suspensions. An invalid suspension is reported, but the others still apply.
    pub(super) fn apply_rosters_and_suspensions(
        &mut self,
        chain: &RosterChain,
        statements: &[SignedSuspension],
        now: UnixSeconds,
    ) -> Result<(), SuspensionError> {
        let newest = chain.current();
        // Refuse a chain that is older than one seen before. Restoring a backup rolls the stored chain back, and that
        // must not reinstate any hub.
        if let Some((version, digest)) = self.roster
            && version > newest.version()
        {
            return Err(SuspensionError::UnknownRoster(digest));
        }
        self.roster = Some((newest.version(), newest.digest()));

        // Start from the stored suspensions that are still valid. Try every new one; `and` keeps the first error.
        let mut suspensions = self.reverify_stored_suspensions(chain);
        let mut outcome = Ok(());
        for statement in statements.iter().filter(|statement| !self.statements.contains(statement)) {
            outcome = outcome.and(verify_and_add_suspension(&mut suspensions, statement, chain, now));
        }

        // Forget old suspensions, and derive the exclusions from the rest.
        suspensions.retain(|stored| now.0.saturating_sub(stored.body().issued.0) < SUSPENSION_INTERVAL_SECONDS);
        self.statements = suspensions.iter().map(|stored| stored.signed().clone()).collect();
        self.exclusions = derive_exclusions(chain, &suspensions);
        outcome
    }

    /// Returns the stored suspensions that are still valid under this roster chain.
    fn reverify_stored_suspensions(&self, chain: &RosterChain) -> Suspensions {
        let mut suspensions = Suspensions::new();
        for stored in &self.statements {
            // The suspension's time was checked on arrival, but the officer who signed it may have been replaced since.
            if let Err(error) = verify_and_add_suspension(&mut suspensions, stored, chain, UnixSeconds(u64::MAX)) {
                tracing::info!(%error, "a partner's suspension is no longer valid");
            }
        }
        suspensions
    }
}

/// Verifies a suspension against the partner's rosters, and adds it.
fn verify_and_add_suspension(
    suspensions: &mut Suspensions,
    statement: &SignedSuspension,
    chain: &RosterChain,
    now: UnixSeconds,
) -> Result<(), SuspensionError> {
    suspensions.accept(statement.verify(chain, now, &Verifier)?).map(drop)
}

/// Lists the periods in which a partner's hubs are excluded, by its roster or by an officer's suspension.
fn derive_exclusions(chain: &RosterChain, suspensions: &Suspensions) -> Vec<HubExclusion> {
    let mut exclusions = list_roster_exclusions(chain);
    exclusions.extend(list_suspension_periods(chain, suspensions));
    exclusions
}

/// Lists the hubs that the roster excludes. That has no end: only a new roster can change it.
fn list_roster_exclusions(chain: &RosterChain) -> Vec<HubExclusion> {
    let roster = chain.effective();
    let disputed = chain.taken_out_by_twins();
    let mut exclusions = Vec::new();
    for hub in roster.hubs() {
        let state = match hub.status {
            HubStatus::Active if disputed.contains(&hub.id) => HubBlockReason::Disputed.to_string(),
            HubStatus::Active => continue,
            HubStatus::Suspended => "suspended by the quorum of officers".to_owned(),
            _ => "no longer a member".to_owned(),
        };
        exclusions.push(HubExclusion::new(chain, hub.id, UnixSeconds(0), None, &state));
    }
    exclusions
}

/// Lists the periods for which single officers have suspended hubs.
fn list_suspension_periods(chain: &RosterChain, suspensions: &Suspensions) -> Vec<HubExclusion> {
    let roster = chain.effective();
    let mut exclusions = Vec::new();

    // An officer's concurrent suspensions are limited, so one may take effect when another ends.
    let start_times =
        BTreeSet::from_iter(suspensions.iter().map(|suspension| suspension.body().until).chain([UnixSeconds(0)]));
    let mut listed = BTreeSet::new();
    for from in start_times {
        for (hub, body) in suspensions.counting(roster.active_hubs().count(), from) {
            // List each suspension once, from the first time at which it takes effect.
            if listed.insert((hub, body.until)) {
                let state = HubBlockReason::Suspended(body.clone()).to_string();
                exclusions.push(HubExclusion::new(chain, hub, from, Some(body.until), &state));
            }
        }
    }

    exclusions
}

impl HubExclusion {
    /// Creates an exclusion whose reason names the hub and its `state`.
    fn new(chain: &RosterChain, hub: HubId, from: UnixSeconds, until: Option<UnixSeconds>, state: &str) -> Self {
        let roster = chain.effective();
        let domain = roster.hub(&hub).map_or("", |hub| hub.domain.as_str());
        Self { hub, from, until, reason: format!("the partner's hub {domain} is {state}") }
    }
}
