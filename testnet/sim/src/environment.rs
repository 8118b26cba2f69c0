//! State shared by all simulated hubs, across threads.

use std::collections::BTreeSet;
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use cresset_protocol::ids::LeafIndex;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::signing::LogKeys;
use cresset_protocol::sync::directory::LogDirectory;

use super::archive::{Archive, BranchNo, ReleasedHead};
use super::failure_rates::FailureRates;
use super::founding::{self, HubNo};
use super::links::Links;
use super::plan::{InjectedBug, SimulationPlan};

pub(super) struct SimEnvironment {
    pub(super) hubs: usize,
    pub(super) directory: Arc<LogDirectory>,
    pub(super) links: Links,
    pub(super) failure_rates: FailureRates,
    pub(super) injected_bug: Option<InjectedBug>,
    keys: Vec<LogKeys>,
    archives: Vec<RwLock<Archive>>,
    forked: RwLock<BTreeSet<HubNo>>,
}

impl SimEnvironment {
    pub(super) fn new(plan: &SimulationPlan) -> Self {
        Self {
            hubs: plan.hubs,
            directory: Arc::new(founding::build_log_directory(plan.hubs)),
            links: Links::generate(plan.hubs, plan.seed),
            failure_rates: plan.failure_rates,
            injected_bug: plan.injected_bug,
            keys: founding::hub_numbers(plan.hubs).map(HubNo::derive_log_keys).collect(),
            archives: founding::hub_numbers(plan.hubs).map(|_| RwLock::default()).collect(),
            forked: RwLock::default(),
        }
    }

    pub(super) fn keys(&self, hub: HubNo) -> &LogKeys {
        &self.keys[hub.index()]
    }

    pub(super) fn read_archive(&self, log: HubNo) -> RwLockReadGuard<'_, Archive> {
        self.archives[log.index()].read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Archives released leaves, and returns whether they fork the log. This is deterministic across threads, because only the
    /// owner writes, and nobody reads a head before it is sent.
    pub(super) fn archive_and_detect_fork(
        &self,
        log: HubNo,
        first: LeafIndex,
        entries: &[Arc<Entry>],
        head: ReleasedHead,
    ) -> bool {
        let mut archive = self.archives[log.index()].write().unwrap_or_else(PoisonError::into_inner);
        let forks = archive.add_released_leaves(BranchNo::default(), first, entries, head).forks;
        // Avoid a deadlock: readers lock `forked` before an archive.
        drop(archive);
        if forks {
            self.forked.write().unwrap_or_else(PoisonError::into_inner).insert(log);
        }
        forks
    }

    /// The forked logs. Only their heads can contradict a mirror.
    pub(super) fn forked_logs(&self) -> RwLockReadGuard<'_, BTreeSet<HubNo>> {
        self.forked.read().unwrap_or_else(PoisonError::into_inner)
    }
}
