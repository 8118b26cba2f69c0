//! The database's latest problem and the counts of its work, for status, metrics and `cresset doctor`.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;

use crate::error::{Result, StoreError};

/// A storage problem that affects the database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StorageProblem {
    /// The file system is full. Reads work, and writes fail until space is freed.
    Full,
    /// A file is damaged. Reading the damaged part fails; everything else is still served.
    Damaged {
        /// RocksDB's error message.
        detail: String,
    },
    /// Writes fail for another reason.
    Refused {
        /// The error message.
        detail: String,
    },
}

#[derive(Default)]
pub(super) struct StorageProblemTracker {
    /// Avoids taking the lock while there is no problem.
    has_problem: AtomicBool,
    state: Mutex<StorageProblemState>,
}

#[derive(Default)]
struct StorageProblemState {
    writing: Option<StorageProblem>,
    /// Kept until the database is reopened, because damage needs a repair.
    damage: Option<StorageProblem>,
}

impl StorageProblemTracker {
    /// Reports write failures first, because an operator can fix a full disk at once.
    pub(super) fn most_urgent_problem(&self) -> Option<StorageProblem> {
        if !self.has_problem.load(Ordering::Relaxed) {
            return None;
        }
        let state = self.state.lock();
        state.writing.clone().or_else(|| state.damage.clone())
    }

    pub(super) fn record_if_damaged(&self, fault: &StoreError) {
        if let StoreError::Damaged { detail } = fault {
            let damage = StorageProblem::Damaged { detail: detail.clone() };
            self.update_state(|state| {
                state.damage.get_or_insert(damage);
            });
        }
    }

    pub(super) fn record_write_result(&self, result: &Result<()>) {
        let problem = match result {
            Ok(()) if !self.has_problem.load(Ordering::Relaxed) => return,
            Ok(()) => None,
            Err(StoreError::DiskFull { .. }) => Some(StorageProblem::Full),
            Err(StoreError::Damaged { detail }) => Some(StorageProblem::Damaged { detail: detail.clone() }),
            Err(fault) => Some(StorageProblem::Refused { detail: fault.to_string() }),
        };
        self.update_state(|state| state.writing = problem);
    }

    fn update_state(&self, change: impl FnOnce(&mut StorageProblemState)) {
        let mut state = self.state.lock();
        change(&mut state);
        self.has_problem.store(state.writing.is_some() || state.damage.is_some(), Ordering::Relaxed);
    }
}

/// Read and write counts since the database was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoreCounts {
    /// Rows put or deleted. A deleted range counts as one.
    pub rows_written: u64,
    /// Bytes of the committed batches.
    pub bytes_written: u64,
    /// Keys looked up and scans begun.
    pub reads: u64,
}

#[derive(Default)]
pub(crate) struct Counters {
    rows_written: AtomicU64,
    bytes_written: AtomicU64,
    reads: AtomicU64,
}

impl Counters {
    pub(super) fn record_write(&self, rows: usize, bytes: usize) {
        self.rows_written.fetch_add(rows as u64, Ordering::Relaxed);
        self.bytes_written.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn record_reads(&self, reads: usize) {
        self.reads.fetch_add(reads as u64, Ordering::Relaxed);
    }

    pub(crate) fn load_counts(&self) -> StoreCounts {
        let [rows_written, bytes_written, reads] =
            [&self.rows_written, &self.bytes_written, &self.reads].map(|count| count.load(Ordering::Relaxed));
        StoreCounts { rows_written, bytes_written, reads }
    }
}
