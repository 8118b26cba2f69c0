//! The arrival times of one account's events, and the rule by which a new arrival gets its time.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_hub::access::ReadCheckpoint;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};

/// The last change of an event for one account.
#[derive(Clone, Default)]
pub(crate) struct Arrival {
    /// A digest of the version and its visible parts; `None` if the account no longer sees the event.
    pub(crate) state: Option<u64>,
    pub(crate) time: u64,
    /// When the version was stored, which is the time that the hub's index knows.
    pub(crate) stored: u64,
    /// The [revision](Arrivals::revision) of this change.
    pub(crate) revision: u64,
    /// The ledger's endings of attributes, and of the event under its own UUID. Some may have returned since.
    pub(crate) endings: Option<Arc<BTreeMap<ObjectUuid, UnixSeconds>>>,
}

/// The times of all events at one moment. A copy is cheap.
#[derive(Clone, Default)]
pub(crate) struct Arrivals {
    pub(crate) events: Arc<BTreeMap<ObjectUuid, Arrival>>,
    /// Grows with each change, within one process.
    pub(crate) revision: u64,
    /// The latest time of an event.
    pub(crate) newest: u64,
    /// A client's cursor may have passed this second, so nothing more may arrive in it.
    pub(crate) final_until: u64,
    /// When this process started, if the times were loaded from the store.
    pub(crate) resumed: Option<u64>,
}

/// What one account sees through one output, and how far that is compared with the hub.
#[derive(Default)]
pub(crate) struct Timeline {
    pub(crate) arrivals: Arrivals,
    /// When the stored rows were read.
    pub(crate) loaded: Option<UnixSeconds>,
    pub(crate) checkpoint: Option<ReadCheckpoint>,
    /// The time of the last comparison; 0 before the account's first request.
    pub(crate) compared: u64,
    /// The place of the last notice that was read from the ledger of endings.
    pub(crate) last_notice: u64,
}

impl Arrivals {
    /// Changes an event's entry. Its time never goes back.
    pub(crate) fn change(&mut self, event: ObjectUuid, time: u64, revision: u64) -> &mut Arrival {
        self.revision = revision;
        self.newest = self.newest.max(time);

        let arrival = Arc::make_mut(&mut self.events).entry(event).or_default();
        arrival.time = arrival.time.max(time);
        arrival.revision = revision;
        arrival
    }
}

impl Timeline {
    /// The time of a change that is found `now`. The hub's records date it to `recorded`, which cannot be right if the
    /// last comparison was later: a new policy, for example, leaves no such record.
    pub(crate) fn choose_time(&self, recorded: UnixSeconds, now: UnixSeconds) -> u64 {
        let time = if recorded.0 >= self.compared { recorded.min(now) } else { now };
        time.0.max(self.arrivals.final_until + 1)
    }
}
