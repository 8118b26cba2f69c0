//! The terms under which this hub dealt with each leaf, so that a leaf which comes again after a restore or a repair gets the
//! same answer (`protocol-spec/08-storage.md`, 8.12).
//!
//! A period ends when the policy changes, or the status, block or groups of a hub. It records how far this hub had got in each
//! log. The times in leaves play no part, since a hub writes them itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_policy::Engine;
use cresset_protocol::ids::{GroupId, HubId, LeafIndex, LogId, PolicyDigest, UnixSeconds};
use cresset_protocol::membership::roster::{HubEntry, HubStatus};
use cresset_provenance::{Store, StoreError};
use minicbor::{Decode, Encode};
use parking_lot::{Mutex, RwLock};

use crate::log::LocalLog;
use crate::membership::MembershipSnapshot;
use crate::policy::PolicyService;
use crate::tables::{self, Table};

/// The leaves of an older period fall under the oldest one that is kept.
const PERIODS_MAX: usize = 128;
/// A period covers no more of a log once this many of its leaves wait.
const WAITING_MAX: usize = 256;
/// How often the progress of the current period is journaled, in case the terms change while this hub is lost.
const PROGRESS_PERIOD_S: u64 = 60;

#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub(super) struct Standing {
    #[n(0)]
    pub(super) status: HubStatus,
    #[n(1)]
    pub(super) groups: BTreeSet<GroupId>,
    #[n(2)]
    pub(super) is_blocked: bool,
}

impl Standing {
    pub(super) fn new(snapshot: &MembershipSnapshot, hub: &HubEntry) -> Self {
        Self { status: hub.status, groups: snapshot.groups_of(hub), is_blocked: snapshot.blocked.contains(&hub.id) }
    }
}

#[derive(Clone, Encode, Decode)]
pub(super) struct Period {
    #[n(0)]
    number: u64,
    #[n(1)]
    bundles: Vec<PolicyDigest>,
    #[n(2)]
    pub(super) hubs: BTreeMap<HubId, Standing>,
    /// For each log, its size and the leaves below that which still waited.
    #[n(3)]
    progress: BTreeMap<LogId, (u64, Vec<LeafIndex>)>,
}

impl Period {
    fn covers(&self, log: &LogId, index: LeafIndex) -> bool {
        self.progress.get(log).is_some_and(|(size, waiting)| index.0 < *size && !waiting.contains(&index))
    }

    /// It never shrinks, although a restore has put the logs back.
    fn advance(&mut self, store: &Store) -> Result<(), StoreError> {
        // A leaf enters the inbox as it is mirrored, so the sizes are read first.
        let mut sizes = Vec::new();
        for log in store.logs.logs()? {
            sizes.push((log.id, store.logs.log_size(&log.id)?.0));
        }
        let inbox = store.queues.due_inbox(UnixSeconds(u64::MAX), WAITING_MAX)?;

        for (log, size) in sizes {
            let mut waiting = Vec::from_iter(inbox.iter().filter(|row| row.0 == log).map(|row| row.1));
            waiting.extend(store.queues.list_deferred(&log, WAITING_MAX)?);
            waiting.sort_unstable();
            waiting.truncate(WAITING_MAX);

            let size = waiting.get(WAITING_MAX - 1).map_or(size, |last| last.0.min(size));
            if self.progress.get(&log).is_none_or(|(known, _)| *known <= size) {
                waiting.retain(|index| !self.covers(&log, *index));
                self.progress.insert(log, (size, waiting));
            }
        }
        Ok(())
    }

    fn row_name(&self) -> String {
        format!("{:016x}", self.number)
    }
}

pub(crate) struct Periods {
    log: Arc<LocalLog>,
    policy: Arc<PolicyService>,
    /// Oldest first. The last is the current one.
    list: RwLock<Vec<Arc<Period>>>,
    /// When the progress was last stored, and how many objects had been received by then.
    stored: Mutex<(UnixSeconds, u64)>,
    /// The last one that was built for an earlier period. Leaves come in order.
    earlier_engine: Mutex<Option<(u64, Arc<Engine>)>>,
}

impl Periods {
    pub(crate) fn load(log: Arc<LocalLog>, policy: Arc<PolicyService>) -> Result<Self, StoreError> {
        let list = Table::AdmissionPeriods.open(&log.store).list_cbor("")?.into_iter().map(Arc::new).collect();
        Ok(Self { log, policy, list: RwLock::new(list), stored: Mutex::default(), earlier_engine: Mutex::default() })
    }

    /// The period in which a leaf was dealt with. `None` for a new leaf.
    pub(super) fn find(&self, log: &LogId, index: LeafIndex) -> Option<Arc<Period>> {
        self.list.read().iter().find(|period| period.covers(log, index)).cloned()
    }

    /// The policy of a period, or the one in force if that is lost.
    pub(super) fn load_engine(&self, period: &Period) -> Arc<Engine> {
        let current = self.policy.current_engine();
        if current.bundles() == period.bundles {
            return current;
        }

        let mut cached = self.earlier_engine.lock();
        if cached.as_ref().is_none_or(|(number, _)| *number != period.number) {
            *cached = self.policy.build_earlier_engine(&period.bundles).map(|engine| (period.number, Arc::new(engine)));
        }
        cached.as_ref().map_or(current, |(_, engine)| engine.clone())
    }

    /// Whether [`Self::update`] has something to store.
    pub(super) fn is_due(&self, received: u64) -> bool {
        let (stored_at, stored_count) = *self.stored.lock();
        let has_progress = received != stored_count && self.log.now().0.abs_diff(stored_at.0) >= PROGRESS_PERIOD_S;
        has_progress || self.find_next_period().is_some()
    }

    /// `None` unless the terms have changed.
    fn find_next_period(&self) -> Option<Period> {
        let snapshot = self.log.membership.snapshot();
        let hubs =
            BTreeMap::from_iter(snapshot.roster.hubs().iter().map(|hub| (hub.id, Standing::new(&snapshot, hub))));
        let bundles = self.policy.current_engine().bundles().to_vec();

        let number = match self.list.read().last() {
            Some(last) if last.hubs == hubs && last.bundles == bundles => return None,
            Some(last) => last.number + 1,
            None => 0,
        };
        Some(Period { number, bundles, hubs, progress: BTreeMap::new() })
    }

    /// Stores the progress, and begins a new period if the terms have changed. The caller holds the ingest lock, and has decided
    /// nothing under them yet. `received` counts the objects since the start.
    pub(super) fn update(&self, received: u64) -> Result<(), StoreError> {
        let mut list = self.list.read().clone();
        let mut rows = Vec::new();
        if let Some(last) = list.last_mut().map(Arc::make_mut) {
            last.advance(&self.log.store)?;
            rows.push(Table::AdmissionPeriods.cbor_row(last.row_name(), last));
        }

        if let Some(next) = self.find_next_period() {
            rows.push(Table::AdmissionPeriods.cbor_row(next.row_name(), &next));
            list.push(Arc::new(next));
        }
        for dropped in list.drain(..list.len().saturating_sub(PERIODS_MAX)) {
            rows.push(Table::AdmissionPeriods.removal(dropped.row_name()));
        }

        tables::commit(&self.log.store, rows)?;
        *self.list.write() = list;
        *self.stored.lock() = (self.log.now(), received);
        Ok(())
    }
}
