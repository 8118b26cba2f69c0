//! Keeps erasures in force in the background.

use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::objects::ObjectStatus;

use super::DataSubjectService;
use super::received::{CopyErasureOutcome, ErasureTrigger};
use crate::catalog::ownership::is_locally_redacted_copy;
use crate::catalog::{Change, ChangeKind, Follower};
use crate::error::{ErrorKind, ServiceError};
use crate::jobs::{Job, Next};
use crate::tables::Table;
use crate::withdrawal::{Class, LocalWithdrawalRequest};

/// How often work that failed, or that a legal hold keeps waiting, is tried again.
const RETRY_PERIOD: Duration = Duration::from_secs(60);
/// Coalesces a burst of new objects into one pass.
const GATHER_PAUSE: Duration = Duration::from_millis(200);
const CHANGES_PAGE: usize = 1_024;

impl DataSubjectService {
    /// Runs three jobs in one task, so that their steps never overlap.
    pub(crate) async fn enforce_erasures(self: Arc<Self>, job: Job<'_>) {
        let failures = &self.publisher.log().jobs;
        let arrivals = Follower::new(self.publisher.catalog().clone(), "erased-values");
        let erase_arrivals = arrivals.follow_changes(job, |changes| self.erase_values_from_arrivals(changes));
        let withdraw_outdated = Job::new(failures, "rejected successors")
            .woken_by(&self.publisher.suppressions().outdated)
            .repeat(Next::NoticeOrAfter(RETRY_PERIOD), || self.withdraw_versions_with_rejected_successor());
        let reapply_ledger = self.reapply_ledger_on_changes(Job::new(failures, "erasure ledger"));
        tokio::join!(reapply_ledger, erase_arrivals, withdraw_outdated);
    }

    /// Erases listed versions that arrive again, or whose legal hold has ended.
    async fn reapply_ledger_on_changes(&self, job: Job<'_>) {
        let mut job = job.watching(self.publisher.catalog().subscribe());
        loop {
            job.wait(Next::NoticeOrAfter(RETRY_PERIOD)).await;
            job.record(cresset_tasks::block_in_place(|| self.reapply_pending_erasures()));
            job.wait(Next::After(GATHER_PAUSE)).await;
        }
    }

    /// Erases a value from the objects that arrived while the operator read the plan.
    pub(super) fn erase_value_received_since_search(&self, value: &str) -> Result<(), ServiceError> {
        let key = self.hash_searched_value(value);
        let Some(after) = self.searches.get(&key) else { return Ok(()) };

        let end = self.publisher.catalog().feed_head()?;
        for page in self.publisher.catalog().changes_after(after, CHANGES_PAGE) {
            let page = page?;
            self.erase_values_from_arrivals(&page.items)?;
            if page.next >= end {
                break;
            }
        }

        self.searches.invalidate(&key);
        Ok(())
    }

    /// Erases listed values from objects that were admitted before the listing, such as those restored from a backup.
    fn erase_values_from_arrivals(&self, changes: &[Change]) -> Result<(), ServiceError> {
        let needle = self.publisher.suppressions().erased_values();
        if needle.is_empty() {
            return Ok(());
        }

        let stored = changes.iter().filter(|change| change.kind == ChangeKind::Stored).map(|change| &change.record);
        for record in stored.filter(|record| record.standing == ObjectStatus::Admitted) {
            if let Some(outcome) = self.redact_or_destroy_copy(&record.object, &needle, ErasureTrigger::Automatic)? {
                let object = record.object.uuid.hyphenated();
                let is_whole = matches!(outcome, CopyErasureOutcome::Whole(_));
                tracing::warn!(object, is_whole, "removed an erased value from a received object");
            }

            if is_locally_redacted_copy(record) {
                // Drop the erased copies of a version that would hide a fuller one.
                let copies = self.publisher.store().catalog.object_records(&record.object.uuid)?;
                for copy in copies.iter().filter(|copy| copy.object.version == record.object.version) {
                    self.drop_if_fuller_copy_exists(copy)?;
                }
            }
        }
        Ok(())
    }

    /// Withdraws the served versions of objects whose next version is stricter, but was rejected.
    fn withdraw_versions_with_rejected_successor(&self) -> Result<(), ServiceError> {
        let store = self.publisher.store();
        for (name, version) in Table::OutdatedObjects.open(store).read_range("", "", usize::MAX)? {
            if let (Ok(uuid), Ok(version)) = (ObjectUuid::parse_hyphenated(&name), version.try_into()) {
                let reason = "a later version has a stricter marking, and cannot be published";
                let request = LocalWithdrawalRequest::new(uuid, Class::SourceProtection, reason, "a stricter version");
                match self.withdrawals.withdraw_up_to(&request, ObjectVersion(u64::from_be_bytes(version))) {
                    Err(error) if error.kind != ErrorKind::NotFound => return Err(error),
                    _ => tracing::warn!(
                        object = name,
                        "an object is withdrawn, because its stricter version was refused"
                    ),
                }
            }

            Table::OutdatedObjects.open(store).remove(name)?;
        }
        Ok(())
    }
}
