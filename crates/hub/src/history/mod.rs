//! History for new members (`protocol-spec/22-history.md`).
//!
//! For each grant in the roster, a job reads the change feed backwards, and releases this hub's current versions to the hubs that
//! joined after them. What was sent is known from the log, so any part of a job can be repeated.

mod job;
mod progress;
mod selection;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cresset_policy::history::HistoryScope;
use cresset_policy::release::Approver;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};
use cresset_provenance::{AppendResponse, StoreError};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::catalog::{ChangeKind, Cursor};
use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::lifecycle::{LifecycleService, rebuild};
use crate::membership::MembershipSnapshot;
use crate::membership::history::HistoryRequest;
use crate::order::PublishParameters;
use crate::parallel;
use crate::publish::plan::backfill::plan_history;
use crate::publish::{self, ExecutionOutcome, Publisher};
use job::{HistoryJob, Pass};
use selection::{Selection, Selector};

pub use progress::{HistoryProgress, HistoryState, IncomingHistory, OutgoingHistory};

/// Changes per page. Its leaves take a small part of the log writer's queue, so that live publishes still fit.
const PAGE_CHANGES: usize = 1_024;
/// Stored bytes that are opened together. A larger object is opened alone.
const BATCH_BYTES: u64 = 4 << 20;
const RETRY_PAUSE: Duration = Duration::from_secs(2);

/// Releases history to new members, and reports its progress. Its methods block.
pub struct HistoryService {
    publisher: Arc<Publisher>,
    lifecycle: Arc<LifecycleService>,
    /// Held from loading a job until it is saved.
    jobs: Mutex<()>,
    /// Why the last attempt failed.
    obstacle: Mutex<Option<String>>,
    wake: Notify,
}

impl HistoryService {
    pub(crate) fn new(publisher: Arc<Publisher>, lifecycle: Arc<LifecycleService>) -> Self {
        Self { publisher, lifecycle, jobs: Mutex::default(), obstacle: Mutex::default(), wake: Notify::new() }
    }

    /// What this hub has given and received.
    pub fn progress(&self) -> Result<HistoryProgress, StoreError> {
        let obstacle = self.obstacle.lock().clone();
        HistoryProgress::load(self.publisher.log(), obstacle)
    }

    /// Approves the release of a group's earlier TLP:AMBER objects, to its present members and from its present date.
    pub fn approve_amber_history(&self, name: &str, user: u32) -> Result<(), ServiceError> {
        let store = self.publisher.store();
        let snapshot = self.publisher.membership().snapshot();

        let group = snapshot.groups.values().find(|group| group.name == name || group.id.to_string() == name);
        let group = group.ok_or_else(|| {
            ServiceError::usage_error(format!("this hub is in no sharing group `{name}`"))
                .with_hint("`cresset status` lists its groups")
        })?;
        let request = snapshot.history.iter().find(|request| request.group == Some(group.id)).ok_or_else(|| {
            ServiceError::usage_error(format!("no roster grants the history of `{name}`"))
                .with_hint("the officers grant it with `cresset-pki roster next --history-from NAME=DATE`")
        })?;

        let _jobs = self.jobs.lock();
        let job = HistoryJob::load_or_create(store, request)?;
        if job.approver.is_none() {
            let approver = Some(Approver { user, at: self.publisher.log().now() });
            HistoryJob { approver, pass: Pass::default(), ..job }.save(store, request)?;
            self.wake.notify_one();
        }
        Ok(())
    }

    /// Decides again on everything that was withheld.
    pub fn restart_all_history_jobs(&self) -> Result<(), ServiceError> {
        let store = self.publisher.store();
        let _jobs = self.jobs.lock();
        for request in &self.publisher.membership().snapshot().history {
            HistoryJob { pass: Pass::default(), ..HistoryJob::load_or_create(store, request)? }.save(store, request)?;
        }
        self.wake.notify_one();
        Ok(())
    }

    pub(crate) async fn run_job_loop(self: Arc<Self>, job: Job<'_>) {
        let mut job = job.watching(self.publisher.membership().subscribe()).woken_by(&self.wake);
        loop {
            self.publisher.log().urgency.wait_for_urgent_work().await;
            let outcome = cresset_tasks::block_in_place(|| self.advance_jobs());
            *self.obstacle.lock() = outcome.as_ref().err().map(|error| error.message.clone());

            let outcome = outcome.map(|has_worked| if has_worked { Next::Now } else { Next::Notice });
            job.finish_step(outcome, Next::After(RETRY_PAUSE)).await;
        }
    }

    /// Does one page of each unfinished job, and returns whether there was any. After an error the page is repeated.
    fn advance_jobs(&self) -> Result<bool, ServiceError> {
        let store = self.publisher.store();
        let snapshot = self.publisher.membership().snapshot();
        let mut has_worked = false;
        for request in &snapshot.history {
            let _jobs = self.jobs.lock();
            let mut job = HistoryJob::load_or_create(store, request)?;
            if job.pass.is_finished {
                if !job.pass.skipped.iter().any(|hub| snapshot.may_receive(hub)) {
                    continue;
                }
                job.pass = Pass::default();
            }

            rebuild::catch_up_for_release(&self.lifecycle)?;
            let copies = self.take_next_page(&mut job)?;
            self.send_page(&snapshot, request, &mut job, copies)?;
            job.save(store, request)?;
            has_worked = true;
        }
        Ok(has_worked)
    }

    /// Moves a job past its next page, and returns the local copies in that page, newest first.
    fn take_next_page(&self, job: &mut HistoryJob) -> Result<Vec<ObjectRecord>, StoreError> {
        let catalog = self.publisher.catalog();
        let position = self.resume_or_restart_pass(&mut job.pass)?;
        let page = catalog.changes_after(position, PAGE_CHANGES).newest_first().next_page()?;

        job.pass.position = Some(catalog.encode_cursor(page.next)?);
        job.pass.is_finished = !page.more || page.next <= catalog.cursor_at(job.since)?;

        let stored = page.items.into_iter().filter(|change| change.kind == ChangeKind::Stored);
        let mut records = Vec::from_iter(stored.map(|change| change.record));
        job.pass.reached = records.last().map(|record| record.stored.max(job.since)).or(job.pass.reached);
        records.retain(|record| record.origin == catalog.me);
        Ok(records)
    }

    /// Where a pass goes on. Without a usable position, it starts again from the newest change.
    fn resume_or_restart_pass(&self, pass: &mut Pass) -> Result<Cursor, StoreError> {
        let catalog = self.publisher.catalog();
        if let Some(text) = &pass.position
            && let Some(position) = catalog.decode_cursor(text)?
        {
            return Ok(position);
        }

        *pass = Pass::default();
        catalog.feed_head()
    }

    /// Sends one page of this hub's older objects (`copies`) to the hubs that joined after they were published, and
    /// adds the results to the job's progress counts. `request` says which hubs are entitled to this history.
    fn send_page(
        &self,
        snapshot: &MembershipSnapshot,
        request: &HistoryRequest,
        job: &mut HistoryJob,
        copies: Vec<ObjectRecord>,
    ) -> Result<(), ServiceError> {
        // History that was still queued when its object was withdrawn has to be withdrawn too.
        for copy in copies.iter().filter(|copy| copy.standing == ObjectStatus::Withdrawn) {
            self.lifecycle.sync.withdrawals.withdraw_belatedly_logged_history_views(copy)?;
        }

        // Work out who is owed what. The records are read in bulk, and stay cached while `_prefetch` lives.
        let _prefetch = self.publisher.store().prefetch_records(copies.iter().map(|copy| copy.object.uuid));
        let scope = HistoryScope { group: request.group, approver: job.approver };
        let selector = Selector { catalog: self.publisher.catalog(), scope, since: job.since, hubs: &job.hubs };
        let mut selections: Vec<Selection> = Vec::new();
        for selection in parallel::PUBLISH.map(copies, |copy| selector.select_if_covered(copy)) {
            selections.extend(selection?);
        }

        // Batches bound how much content is in memory at once.
        let uuid_and_size = |selection: &Selection| (selection.candidate.copy.object.uuid, selection.bytes);
        for batch in parallel::split_into_batches(selections.into_iter(), PAGE_CHANGES, BATCH_BYTES, uuid_and_size) {
            let released = self.release_batch(snapshot, &batch)?;
            for selection in batch {
                update_delivery_counts_per_hub(&mut job.pass, snapshot, selection, &released);
            }
        }
        Ok(())
    }

    /// Sends a batch of older objects to hubs that joined after they were published. Returns an (object, recipient)
    /// pair for everything that is in the log now. A temporary failure is an error, so that the caller tries again.
    fn release_batch(
        &self,
        snapshot: &MembershipSnapshot,
        batch: &[Selection],
    ) -> Result<BTreeSet<(ObjectUuid, HubId)>, ServiceError> {
        // Skip objects none of whose recipients may receive right now. For the rest, policy plans who gets which
        // parts.
        let candidates = batch.iter().map(|selection| &selection.candidate);
        let due = candidates.filter(|candidate| candidate.hubs.iter().any(|hub| snapshot.may_receive(hub)));
        let plans = plan_history(&self.publisher, snapshot, due.collect())?;

        let mut released = BTreeSet::new();
        for outcome in publish::execute_plans(&self.publisher, plans, &PublishParameters::default()) {
            match outcome {
                // The entry has a position in the log, so all of its recipients count as served.
                ExecutionOutcome::Published(published) if has_log_position(&published.answer) => {
                    let plan = &published.planned.plan;
                    released.extend(plan.views.iter().flat_map(|view| &view.hubs).map(|hub| (plan.object, *hub)));
                }

                // After a temporary failure, the caller repeats the whole page.
                ExecutionOutcome::Published(_) => {
                    return Err(ServiceError::retryable_error("the log does not accept entries at the moment"));
                }
                ExecutionOutcome::Refused(_, error) if error.is_transient() => return Err(error.into()),

                // A lasting refusal must not hold up the other objects.
                ExecutionOutcome::Refused(planned, error) => {
                    tracing::info!(object = %planned.plan.object.hyphenated(), %error, "an object is withheld from history");
                }

                // There was nothing to release.
                ExecutionOutcome::Unreleased(_) => {}
            }
        }

        Ok(released)
    }
}

/// Counts one object for each hub: as sent, withheld or awaiting approval.
fn update_delivery_counts_per_hub(
    pass: &mut Pass,
    snapshot: &MembershipSnapshot,
    selection: Selection,
    released: &BTreeSet<(ObjectUuid, HubId)>,
) {
    let Selection { candidate, sent, awaiting_approval, .. } = selection;
    pass.skipped.extend(candidate.hubs.iter().filter(|hub| !snapshot.may_receive(hub)));

    for hub in candidate.hubs.union(&sent) {
        let counts = pass.counts.entry(*hub).or_default();
        if sent.contains(hub) || released.contains(&(candidate.copy.object.uuid, *hub)) {
            counts.sent += 1;
        } else {
            counts.withheld += 1;
        }
    }

    for hub in awaiting_approval {
        pass.counts.entry(hub).or_default().awaiting_approval += 1;
    }
}

fn has_log_position(response: &AppendResponse) -> bool {
    matches!(
        response,
        AppendResponse::Signed { .. } | AppendResponse::Pending { .. } | AppendResponse::Repeated { first: Some(_) }
    )
}
