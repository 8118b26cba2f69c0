//! History for new members (`protocol-spec/22-history.md`).
//!
//! For each grant in the roster, a job reads the change feed backwards, and releases this hub's current versions to the hubs that
//! joined after them. What was sent is known from the log, so any part of a job can be repeated.

mod progress;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cresset_interop::FormatCategory;
use cresset_interop::alert::ALERT_MEDIA_TYPE;
use cresset_policy::history::{HistoryRecord, HistoryScope};
use cresset_policy::release::Approver;
use cresset_policy::{MarkingClass, ReleaseAudit};
use cresset_protocol::ids::{HubId, LeafIndex, ObjectUuid, UnixSeconds};
use cresset_protocol::log::leaf::{Leaf, LeafKind};
use cresset_protocol::log::slot::LeafRef;
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::{AppendResponse, StoreError};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::catalog::ownership::{load_own_versions, load_release_table};
use crate::catalog::{Catalog, ChangeKind, Cursor, history};
use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::lifecycle::{LifecycleService, rebuild};
use crate::membership::MembershipSnapshot;
use crate::membership::snapshot::HistoryRequest;
use crate::parallel;
use crate::publish::plan::backfill::{HistoryCandidate, plan_history};
use crate::publish::versions::classes::collect_classes_given_to_hub;
use crate::publish::{self, ExecutionOutcome, Publisher};
use progress::{HistoryJob, Pass};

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
        let store = &self.publisher.store;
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
        let store = &self.publisher.store;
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
        let store = &self.publisher.store;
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
        let catalog = &self.publisher.catalog;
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
        let catalog = &self.publisher.catalog;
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
        let _prefetch = self.publisher.store.prefetch_records(copies.iter().map(|copy| copy.object.uuid));
        let scope = HistoryScope { group: request.group, approver: job.approver };
        let selector = Selector { catalog: &self.publisher.catalog, scope, since: job.since, hubs: &job.hubs };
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
        for outcome in publish::execute_plans(&self.publisher, plans) {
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

/// Selects the versions that one grant covers.
struct Selector<'a> {
    catalog: &'a Catalog,
    scope: HistoryScope,
    since: UnixSeconds,
    hubs: &'a BTreeSet<HubId>,
}

/// A version that was released before some of the grant's hubs joined.
struct Selection {
    /// Its hubs are those that lack an eligible unit.
    candidate: HistoryCandidate,
    /// The size of the stored copy.
    bytes: u64,
    /// The hubs that already got some of it as history.
    sent: BTreeSet<HubId>,
    /// The hubs that would get more of it after an approval.
    awaiting_approval: BTreeSet<HubId>,
}

#[derive(Default)]
struct VersionReleases {
    /// The decision table of each, including those of history.
    tables: Vec<ReleaseAudit>,
    /// The table of the examined copy, if that is the newest release that the grant covers.
    selected: Option<ReleaseAudit>,
}

impl Selector<'_> {
    /// Finds the hubs to which a local copy is due as history. Returns `None` if the grant does not cover it.
    fn select_if_covered(&self, copy: ObjectRecord) -> Result<Option<Selection>, StoreError> {
        let Some(copies) = self.load_copies_if_eligible(&copy)? else { return Ok(None) };
        let releases = self.load_releases(&copy, &copies)?;
        let Some(earlier) = releases.selected else { return Ok(None) };

        // The grant reaches back only to its date.
        let Some((index, leaf)) = self.find_first_publish_leaf(&copy.object, &earlier)? else { return Ok(None) };
        if leaf.time < self.since {
            return Ok(None);
        }
        let parent = LeafRef { log: copy.object.log, index, leaf: leaf.hash() };
        let record = HistoryRecord { scope: self.scope, parent, first_released: leaf.time };

        // Some parts may be sent at once. Those that need an operator's approval are all that approval would allow,
        // minus these.
        let eligible_classes = self.scope.eligible_classes(&earlier);
        let unapproved_classes = &self.scope_if_approved().eligible_classes(&earlier) - &eligible_classes;
        let due_now = markings_of_classes(&earlier, &eligible_classes);
        let due_after_approval = markings_of_classes(&earlier, &unapproved_classes);

        let mut due = BTreeSet::new();
        let mut awaiting_approval = BTreeSet::new();
        let mut sent = BTreeSet::new();
        for hub in self.find_newcomers(&earlier) {
            // Is the hub still missing any of them?
            let released = collect_classes_given_to_hub(&releases.tables, &hub);
            if !due_now.is_subset(&released) {
                due.insert(hub);
            }
            if !due_after_approval.is_subset(&released) {
                awaiting_approval.insert(hub);
            }

            // Has it got anything as history already?
            let history_tables = releases.tables.iter().filter(|table| table.is_history());
            if !collect_classes_given_to_hub(history_tables, &hub).is_empty() {
                sent.insert(hub);
            }
        }

        // An unreadable copy is dealt with when it is opened.
        let bytes = match self.catalog.store.objects.read_payload(&copy.object) {
            Ok(Some(payload)) => payload.len(),
            _ => 0,
        };
        let candidate = HistoryCandidate { copy, earlier, record, hubs: due };
        Ok(Some(Selection { candidate, bytes, sent, awaiting_approval }))
    }

    /// All local copies of a version, unless it is of a kind that is never sent as history.
    fn load_copies_if_eligible(&self, copy: &ObjectRecord) -> Result<Option<Vec<ObjectRecord>>, StoreError> {
        let catalog = self.catalog;
        // An old alert would call people to an incident that is over.
        if catalog.formats.category(&copy.format) != FormatCategory::Content || copy.format == ALERT_MEDIA_TYPE {
            return Ok(None);
        }

        // Only the current version of this hub's own object is sent: none that is superseded, withdrawn or imported.
        let mut copies = load_own_versions(catalog, &copy.object.uuid)?;
        copies.retain(|other| other.object.version >= copy.object.version);
        let is_current =
            |other: &ObjectRecord| other.object.version == copy.object.version && other.standing == ObjectStatus::Own;
        if !copies.iter().all(is_current) || copy.is_content_lost() || catalog.is_imported(&copy.object.uuid)? {
            return Ok(None);
        }
        Ok(Some(copies))
    }

    /// Loads the releases of all `copies` of a version, of which `examined` is one.
    fn load_releases(&self, examined: &ObjectRecord, copies: &[ObjectRecord]) -> Result<VersionReleases, StoreError> {
        let mut releases = VersionReleases::default();
        for copy in copies {
            if let Some(table) = load_release_table(self.catalog, copy)? {
                if self.has_content_for_new_members(&table) {
                    releases.selected = if copy.object == examined.object { Some(table.clone()) } else { None };
                }
                releases.tables.push(table);
            }

            for later in history::load_history_releases(&self.catalog.store, copy)? {
                releases.tables.extend(load_release_table(self.catalog, &later)?);
            }
        }
        Ok(releases)
    }

    fn has_content_for_new_members(&self, table: &ReleaseAudit) -> bool {
        !table.is_history()
            && !self.find_newcomers(table).is_empty()
            && !self.scope_if_approved().eligible_classes(table).is_empty()
    }

    /// The scope that an approval would give. It serves only to count what is waiting.
    fn scope_if_approved(&self) -> HistoryScope {
        HistoryScope { approver: Some(Approver { user: 0, at: self.since }), ..self.scope }
    }

    /// The grant's hubs that were not in the consortium, or in the group, at the time of a release.
    fn find_newcomers(&self, table: &ReleaseAudit) -> BTreeSet<HubId> {
        let mut hubs = self.hubs.clone();
        hubs.remove(&self.catalog.me);
        for recipient in &table.recipients {
            if recipient.named || self.scope.group.is_none_or(|group| recipient.groups.contains(&group)) {
                hubs.remove(&recipient.hub);
            }
        }
        hubs
    }

    /// The first PUBLISH leaf of a release. `None` if all its views were delivered directly, because those must stay hidden.
    fn find_first_publish_leaf(
        &self,
        release: &ObjectRef,
        table: &ReleaseAudit,
    ) -> Result<Option<(LeafIndex, Leaf)>, StoreError> {
        let leaves = self.catalog.load_view_leaves(release, table.groups_of_recipients().len() as u64)?;
        Ok(leaves.into_iter().find(|(_, leaf)| leaf.kind == LeafKind::Publish))
    }
}

fn markings_of_classes<'t>(table: &'t ReleaseAudit, classes: &BTreeSet<u32>) -> BTreeSet<&'t MarkingClass> {
    classes.iter().filter_map(|class| table.classes.get(*class as usize)).collect()
}
