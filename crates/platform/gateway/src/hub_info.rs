//! What gateways know about the hub that they run in.

use std::sync::{Arc, Weak};

use cresset_hub::activity::ActivityLog;
use cresset_hub::jobs::{Job, JobFailures};
use cresset_hub::log::LocalLog;
use cresset_hub::membership::{Membership, MembershipSnapshot};
use cresset_hub::state::clock::ConfirmedClock;
use cresset_network::transport::Clock;
use cresset_protocol::ids::{HubId, UnixSeconds};

/// The hub's identity, clock and current roster.
#[derive(Clone)]
pub struct HubInfo {
    id: HubId,
    origin: String,
    pub(crate) clock: Clock,
    confirmed_clock: Arc<ConfirmedClock>,
    membership: Arc<Membership>,
    activity: Arc<ActivityLog>,
    jobs: JobFailures,
    /// Weak, because the log keeps the database open.
    log: Weak<LocalLog>,
}

impl HubInfo {
    /// Describes the hub that writes this log.
    pub fn new(log: &Arc<LocalLog>) -> Self {
        Self {
            id: log.me,
            origin: log.origin.to_string(),
            clock: log.clock.clone(),
            confirmed_clock: log.confirmed_clock.clone(),
            membership: log.membership.clone(),
            activity: log.activity.clone(),
            jobs: log.jobs.clone(),
            log: Arc::downgrade(log),
        }
    }

    pub fn id(&self) -> HubId {
        self.id
    }

    /// The current time on the hub's clock.
    pub fn now(&self) -> UnixSeconds {
        (self.clock)()
    }

    /// The time for work that cannot be undone; see [`LocalLog::confirmed_now`].
    pub fn confirmed_now(&self) -> UnixSeconds {
        self.confirmed_clock.now()
    }

    /// Creates a background job, whose failures `status` and the metrics show under `name`.
    pub fn create_job(&self, name: &str) -> Job<'static> {
        Job::new(&self.jobs, name)
    }

    /// The activity record.
    pub fn activity(&self) -> &Arc<ActivityLog> {
        &self.activity
    }

    /// The roster and the sharing groups.
    pub fn membership(&self) -> Arc<MembershipSnapshot> {
        self.membership.snapshot()
    }

    /// Whether accounts and connectors [wait after a restore](LocalLog::is_restore_unconfirmed).
    pub fn is_restore_unconfirmed(&self) -> bool {
        self.log.upgrade().is_some_and(|log| log.is_restore_unconfirmed())
    }

    /// Country and domain of a hub in the roster.
    pub fn hub_display_name(&self, hub: &HubId) -> Option<String> {
        self.membership().roster.hub(hub).map(|hub| format!("{} {}", hub.country, hub.domain))
    }

    /// Country and domain of this hub; its log's origin if it is not in the roster.
    pub fn name(&self) -> String {
        self.hub_display_name(&self.id).unwrap_or_else(|| self.origin.clone())
    }

    /// The domain of this hub, if it is in the roster.
    pub fn domain(&self) -> Option<String> {
        self.membership().roster.hub(&self.id).map(|hub| hub.domain.clone())
    }
}
