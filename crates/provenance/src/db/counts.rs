//! Counts of the database's work, for metrics and benchmarks.

use std::sync::atomic::{AtomicU64, Ordering};

/// Read and write counts since the database was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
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
