//! Sets aside all that another hub has logged since a time (`protocol-spec/13-withdrawal.md`, 13.9).
//!
//! An order is one entry among the operators' restrictions, and rewrites no object. It is therefore atomic, and is journaled
//! and shared with other processes as a block is. It takes effect in these places:
//!
//! - `filter.rs` changes the store's rule for the current version, from which every read starts.
//! - `access` hides a version that a caller names by its handle, and ends every `ReadCheckpoint`, so that caches and
//!   connectors compare again.
//! - `notices.rs` tells clients that poll with a cursor. Those that poll by time go by `Reader::find_served_since`.
//! - `ingest` lets new announced content wait, and `withdrawal` destroys nothing at that hub's request.
//! - Sightings and duty contacts are stored apart from objects, and are filtered where they are loaded.

mod cutoff;
mod effects;
mod filter;
mod notices;
mod records;

use std::sync::Arc;

use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::log::events::{HubEvent, PeerOrder};
use cresset_protocol::membership::roster::HubEntry;

use crate::error::ServiceError;
use crate::publish::Publisher;
use crate::state::orders::{HubQuarantine, OperatorDecision};
use crate::text::format_utc_time;
use crate::withdrawal::Withdrawals;

pub use effects::QuarantineEffects;
pub(crate) use filter::QuarantineFilter;
pub(crate) use notices::retry_notices_periodically;
pub(crate) use records::for_each_object;

/// How far ahead of this hub's clock a quarantine may begin, for a time that was rounded or read from another clock.
const FUTURE_TOLERANCE_S: u64 = 60;

/// Orders and lifts quarantines. Every method blocks.
#[derive(Clone)]
pub struct QuarantineService {
    publisher: Arc<Publisher>,
    withdrawals: Arc<Withdrawals>,
}

impl QuarantineService {
    /// Creates the service for a running hub.
    pub fn new(publisher: Arc<Publisher>, withdrawals: Arc<Withdrawals>) -> Self {
        Self { publisher, withdrawals }
    }

    /// Sets aside what `hub` has logged since a time. This replaces an earlier quarantine of that hub.
    pub fn impose(
        &self,
        hub: &HubEntry,
        since: UnixSeconds,
        order: OperatorDecision,
    ) -> Result<HubQuarantine, ServiceError> {
        let log = self.publisher.log();
        let now = log.now();
        if since.0 > now.0.saturating_add(FUTURE_TOLERANCE_S) {
            return Err(ServiceError::usage_error(format!("{} is in the future", format_utc_time(since.0)))
                .with_hint(format!("a time without an offset is in UTC, and it is now {}", format_utc_time(now.0))));
        }

        let trusted = Vec::from_iter(cutoff::find_sizes_known_before(log, hub, since)?);
        let quarantine = HubQuarantine { hub: hub.id, since, trusted, order };

        // The search took time, in which clients may have polled.
        let now = log.now();
        let stored = log.membership.update_restrictions(now, |restrictions| {
            restrictions.set_quarantine(&hub.id, Some(quarantine.clone()), now)
        });

        // The quarantine applies even if it could not be stored.
        self.announce_order(hub.id, PeerOrder::Quarantine);
        stored.map_err(ServiceError::internal)?;
        Ok(quarantine)
    }

    /// Ends a quarantine. Copies that the hub has withdrawn meanwhile still wait for a person.
    pub fn lift(&self, quarantine: &HubQuarantine) -> Result<(), ServiceError> {
        // This comes first, because their deadlines may have passed.
        self.withdrawals.require_confirmation_of_pending_destructions(&quarantine.hub)?;

        let log = self.publisher.log();
        let now = log.now();
        log.membership
            .relax_restrictions(now, |restrictions| restrictions.set_quarantine(&quarantine.hub, None, now))
            .map_err(ServiceError::internal)?;
        self.announce_order(quarantine.hub, PeerOrder::LiftQuarantine);
        Ok(())
    }

    /// Counts what a quarantine in force sets aside. It decrypts nothing.
    pub fn measure_effects(&self, quarantine: &HubQuarantine) -> Result<QuarantineEffects, ServiceError> {
        Ok(QuarantineEffects::measure(&self.publisher, &self.withdrawals, quarantine)?)
    }

    fn announce_order(&self, hub: HubId, order: PeerOrder) {
        self.publisher.catalog().announce_quarantine_change();
        self.publisher.benign().reload_declarations().unwrap_or_else(|error| {
            tracing::warn!(%error, "cannot read the declared sites again yet");
        });
        self.publisher.log().log_event(HubEvent::PeerOrder { hub, order });

        // A failure must not fail the order, which is in force.
        if let Err(error) = notices::append_pending_notices(&self.publisher) {
            tracing::warn!(%error, "cannot tell polling clients of a quarantine or its end yet; the hub keeps trying");
        }
    }
}
