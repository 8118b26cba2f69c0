//! Looking through everything that is stored, and saying exactly what is damaged.
//!
//! Leaves are hashed into the tree again and compared with tiles, indexes and signed heads; openings with their leaves,
//! envelopes with their headers, payloads with their records. Nothing is changed here: `repair` does that.

mod companions;
mod leaves;
mod rebuild;
mod repair;
mod report;

use cresset_protocol::ids::{ConsortiumId, LogId};

use crate::error::Result;
use crate::logs::StoredHead;
use crate::store::Store;

pub use repair::Repair;
pub use report::{Fault, Finding, FsckReport, Part, Remedy};

/// What a look through the store has to be told.
pub struct Fsck<'a> {
    /// The consortium.
    pub consortium: ConsortiumId,
    /// The log that this hub writes.
    pub own: LogId,
    /// Whether a note is signed by the keys that the roster gives its log.
    pub is_signed: &'a (dyn Fn(&LogId, &StoredHead) -> bool + Sync),
    /// Hears how far it is.
    pub progress: &'a (dyn Fn(Progress<'_>) + Sync),
}

/// How far a look through the store is.
#[derive(Clone, Copy, Debug)]
pub struct Progress<'a> {
    /// What is looked at: an origin, `envelopes`, `objects` or `indexes`.
    pub part: &'a str,
    /// Leaves, envelopes or objects seen.
    pub done: u64,
    /// How many there are, where that is known beforehand.
    pub total: Option<u64>,
}

impl Store {
    /// Looks through the whole store. Damage is not an error but a finding.
    ///
    /// Safe beside a running writer: what is appended meanwhile is left for the next time.
    ///
    /// # Errors
    /// Only what keeps it from looking at all.
    pub fn fsck(&self, plan: &Fsck<'_>) -> Result<FsckReport> {
        let mut report = FsckReport::default();
        let mut beside = companions::Expected::default();
        let records = match self.logs.logs() {
            Ok(records) => records,
            Err(fault) => {
                report.add(Finding::rows("log", &fault));
                return Ok(report);
            }
        };
        for record in &records {
            leaves::check(self, plan, record, &mut report, &mut beside)?;
        }
        companions::check(self, plan, &beside, &mut report)?;
        report
            .findings
            .sort_by_key(|finding| (finding.log, finding.part, finding.range.as_ref().map(|range| range.start)));
        Ok(report)
    }
}
