//! Checks the whole store and reports exactly what is damaged.
//!
//! Leaves are hashed into the tree again and compared with tiles, indexes and signed heads; openings with their leaves,
//! envelopes with their headers, payloads with their records. Nothing is changed here: `repair` does that.

mod content;
mod leaves;
mod rebuild;
mod repair;
mod report;

use crate::error::Result;
use crate::store::Store;

pub use self::report::{DamageKind, FsckOptions, FsckProgress, FsckReport, RepairAction, StoreFinding, StorePart};
pub use repair::RepairOutcome;

impl Store {
    /// Checks the whole store. Damage is reported as a finding, not as an error.
    ///
    /// Safe while the writer is running. Leaves appended during the check are skipped.
    pub fn fsck(&self, plan: &FsckOptions<'_>) -> Result<FsckReport> {
        let mut report = FsckReport::default();
        let mut expected = content::ExpectedIndexes::default();
        let records = match self.logs.logs() {
            Ok(records) => records,
            Err(fault) => {
                report.add_or_extend_finding(StoreFinding::from_read_error("log", &fault));
                return Ok(report);
            }
        };

        for record in &records {
            leaves::check_log(self, plan, record, &mut report, &mut expected);
        }
        content::check_indexes_and_content(self, plan, &expected, &mut report);
        report
            .findings
            .sort_by_key(|finding| (finding.log, finding.part, finding.range.as_ref().map(|range| range.start)));
        Ok(report)
    }
}
