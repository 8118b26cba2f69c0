//! The local log: its writer, its status, and the builders of its leaves.
//!
//! A hub that is leaving the consortium logs no more releases.

pub mod anchoring;
pub mod audiences;
pub mod erasures;
pub(crate) mod event_spool;
pub mod events;
pub mod halt;
pub mod log_keys;
pub mod openings;
pub(crate) mod outbox;
pub mod proofs;
pub mod read_only;
pub(crate) mod rebuild_queue;
pub mod records;
pub mod relay;
pub mod status;
pub(crate) mod supersession;
pub mod two_person;
pub mod urgency;

use std::sync::Arc;

use cresset_network::transport::Clock;
use cresset_protocol::ids::{ConsortiumId, HubId, LogId, TreeSize, UnixSeconds};
use cresset_protocol::log::checkpoint::Origin;
use cresset_provenance::{AppendResponse, LogWriter, Store, StoreError};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use self::audiences::AudienceKeyManager;
use self::event_spool::EventSpool;
use self::read_only::ReadOnlyLogs;
use self::records::LeafMaker;
use self::status::LogState;
use self::urgency::UrgentWorkTracker;
use crate::activity::ActivityLog;
use crate::error::ServiceError;
use crate::jobs::JobFailures;
use crate::membership::Membership;
use crate::state::clock::ConfirmedClock;
use crate::state::data_dir::DataDir;
use crate::state::disk_reserve::DiskReserve;
use crate::state::orders::LeaveDecision;
use crate::tables::Table;

/// The local log, and the identity and membership that its leaves are written under.
pub struct LocalLog {
    pub me: HubId,
    pub consortium: ConsortiumId,
    /// The log that it writes.
    pub id: LogId,
    /// The origin line of that log.
    pub origin: Origin,
    /// The wall clock.
    pub clock: Clock,
    /// The clock for work that cannot be undone.
    pub confirmed_clock: Arc<ConfirmedClock>,
    /// The disk space that is kept for restrictions.
    pub disk: Arc<DiskReserve>,
    pub(crate) store: Arc<Store>,
    /// Who read, wrote and changed what. Its digests go into this log.
    pub activity: Arc<ActivityLog>,
    pub(crate) spooled_events: EventSpool,
    /// Roster and groups.
    pub membership: Arc<Membership>,
    /// The data directory.
    pub data_dir: DataDir,
    /// Appends and signs.
    pub writer: LogWriter,
    pub(crate) audiences: AudienceKeyManager,
    /// The recovery state, which may prevent signing.
    pub state: LogState,
    /// Whether this hub is leaving.
    pub leaving: DepartureState,
    /// Notified when a direct delivery is queued.
    pub outbox: Notify,
    /// Pauses bulk transfers during urgent work.
    pub urgency: UrgentWorkTracker,
    /// The background jobs that fail.
    pub jobs: JobFailures,
}

impl LocalLog {
    /// The current time.
    pub fn now(&self) -> UnixSeconds {
        (self.clock)()
    }

    /// The time for work that cannot be undone, such as deleting by age. It does not follow an unconfirmed jump ahead.
    pub fn confirmed_now(&self) -> UnixSeconds {
        self.confirmed_clock.now()
    }

    /// The number of stored leaves, signed or not.
    pub(crate) fn size(&self) -> Result<TreeSize, StoreError> {
        self.store.logs.log_size(&self.id)
    }

    /// Whether the start-up check has passed, so that the log may be signed.
    pub(crate) fn is_gate_open(&self) -> bool {
        self.writer.status().gate_open
    }

    /// The stored logs of all hubs.
    pub fn logs(&self) -> ReadOnlyLogs<'_> {
        ReadOnlyLogs(&self.store)
    }

    /// The database, for the tests of other crates.
    #[cfg(feature = "test-util")]
    pub fn store(&self) -> &Arc<Store> {
        &self.store
    }

    /// A builder for leaves of this log, with the current time.
    pub fn leaf_maker(&self, urgent: bool) -> LeafMaker<'_> {
        LeafMaker { consortium: &self.consortium, log: &self.id, time: self.now(), urgent }
    }
}

/// Reads a progress mark of the current log. It is 0 until it is set, as in a new generation.
pub fn read_progress_mark(local: &LocalLog, table: Table) -> Result<u64, StoreError> {
    Ok(table.open(&local.store).get_number(local.id)?.unwrap_or(0))
}

/// Sets a progress mark of the current log.
pub fn write_progress_mark(local: &LocalLog, table: Table, value: u64) -> Result<(), StoreError> {
    table.open(&local.store).set_number(local.id, value)
}

/// Whether the append is logged, or will be without further action.
pub fn is_append_accepted(answer: &AppendResponse) -> bool {
    is_durable(answer) || matches!(answer, AppendResponse::Repeated { .. })
}

pub(crate) fn is_durable(answer: &AppendResponse) -> bool {
    matches!(answer, AppendResponse::Signed { .. } | AppendResponse::Pending { .. } | AppendResponse::Queued)
}

/// Whether this hub is leaving, and how far it is.
#[derive(Debug)]
pub struct DepartureState {
    order: watch::Sender<Option<Arc<LeaveDecision>>>,
    trouble: Mutex<Option<String>>,
}

impl DepartureState {
    pub(crate) fn resume(order: Option<LeaveDecision>) -> Self {
        Self { order: watch::Sender::new(order.map(Arc::new)), trouble: Mutex::default() }
    }

    /// The request to leave, if there is one.
    pub fn leave_decision(&self) -> Option<Arc<LeaveDecision>> {
        self.order.borrow().clone()
    }

    /// Whether the hub has stopped receiving and releasing.
    pub fn is_requested(&self) -> bool {
        self.order.borrow().is_some()
    }

    /// Starts leaving. The request must already be on disk.
    pub fn begin(&self, order: LeaveDecision) {
        self.order.send_replace(Some(Arc::new(order)));
    }

    /// Why the last step failed, if it did.
    pub fn last_error(&self) -> Option<String> {
        self.trouble.lock().clone()
    }

    /// Fails if the hub is leaving.
    pub fn check_not_leaving(&self) -> Result<(), ServiceError> {
        match self.leave_decision() {
            None => Ok(()),
            Some(leaving) => {
                Err(ServiceError::usage_error(format!("this hub is leaving the consortium: {}", leaving.order)))
            }
        }
    }

    /// Waits for a request to leave.
    pub async fn wait_for_decision(&self) -> Option<Arc<LeaveDecision>> {
        self.order.subscribe().wait_for(Option::is_some).await.ok()?.clone()
    }

    pub(crate) fn set_last_error(&self, trouble: Option<String>) {
        *self.trouble.lock() = trouble;
    }
}
