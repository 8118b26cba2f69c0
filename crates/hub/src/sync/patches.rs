//! Turns received patches into whole views, from the stored base or else by asking, and answers hubs that ask
//! (`protocol-spec/24-patches.md`).
//!
//! A small patch can stand for a very large view, so this runs apart from replication. Each log has a task, so that a slow origin
//! delays only its own patches.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cresset_network::{RequestError, RequestRejection, ViewHandler, ViewRequest};
use cresset_protocol::ids::{HubId, LogId, ObjectUuid, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::object::marking::Marking;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectRef};
use cresset_tasks::{JoinSetExt, block_in_place};
use thiserror::Error;
use tokio::sync::{Mutex, Notify, Semaphore};
use tokio::task::JoinSet;
use zeroize::Zeroizing;

use super::Replicator;
use crate::ingest::{IngestOutcome, OpenedPatch, PatchFailure, ReceiveError, WaitingPatch, WholeView};
use crate::jobs::{Job, Next};
use crate::log::erasures::find_version_at_leaf;
use crate::log::rebuild_queue;
use crate::log::relay::is_log_owner;
use crate::publish::commit::patches;
use crate::publish::{PublishError, Publisher};
use crate::supervisor::resume_worker_panic;
use crate::withdrawal;

const TICK: Duration = Duration::from_secs(1);
const PATCHES_PER_READ: usize = 256;
/// Whole views that are fetched at once. Each is held in memory.
const DOWNLOADS_MAX: usize = 3;
/// How long a base that is still in the inbox is waited for.
const BASE_WAIT_S: u64 = 30;
/// How long the earlier version is still served, unless the new one is known to be stricter.
const GRACE_S: u64 = 600;
/// The longest pause after an attempt that cost almost nothing, and after any other.
const SHORT_PAUSE_S_MAX: u64 = 10;
const LONG_PAUSE_S_MAX: u64 = 3_600;
/// How long an origin that refuses is asked again.
const REFUSED_S_MAX: u64 = 30 * SECONDS_PER_DAY;

/// Why a patch keeps waiting. Operators read these texts.
#[derive(Debug, Error)]
enum AttemptError {
    #[error("the earlier version is still being fetched")]
    BasePending,
    #[error("no hub that may send the whole version is connected")]
    NotConnected,
    #[error("other versions are being fetched first")]
    Queued,
    #[error("the request for the whole version was refused")]
    Refused,
    #[error("the request for the whole version failed: {0}")]
    Request(RequestError),
    #[error("the whole version cannot be admitted yet")]
    Postponed,
    #[error(transparent)]
    Receive(#[from] ReceiveError),
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// What the tasks of all logs share.
struct PatchExpander {
    sync: Arc<Replicator>,
    /// Held while a view is built and verified, which bounds memory.
    turn: Mutex<()>,
    downloads: Semaphore,
}

/// What one pass over a log's waiting patches has achieved.
#[derive(Default)]
struct PassProgress {
    /// The objects that got a new version.
    advanced: BTreeSet<ObjectUuid>,
    /// Those of them whose whole view was fetched.
    fetched: BTreeSet<ObjectUuid>,
}

/// Works off waiting patches for as long as the node runs.
///
/// A patch is a new version of an object that was sent as its difference from an earlier one. It waits in the
/// store until the whole version has been rebuilt or fetched.
pub(crate) async fn run_patch_expansion(sync: Arc<Replicator>, job: Job<'_>) {
    // All workers share two limits: one patch is applied at a time (`turn`), and only a few downloads run at once.
    let expander =
        Arc::new(PatchExpander { sync: sync.clone(), turn: Mutex::new(()), downloads: Semaphore::new(DOWNLOADS_MAX) });
    let mut workers = BTreeMap::<LogId, Arc<Notify>>::new();
    let mut tasks = JoinSet::<()>::new();

    let mut job = job.woken_by(&sync.ingest.patch_arrived);
    let mut has_retries = true;
    loop {
        job.wait(if has_retries { Next::NoticeOrAfter(TICK) } else { Next::Notice }).await;
        resume_worker_panic(&mut tasks);

        let logs = block_in_place(|| WaitingPatch::list_logs(&sync.store));
        job.record(logs.as_ref().map(drop));
        has_retries = !logs.as_ref().is_ok_and(|logs| logs.is_empty());
        if sync.log.disk.is_full() {
            continue;
        }

        // Each sending hub's log has its own worker, so that a slow hub delays only its own patches. Wake those
        // that have work, starting them on first use.
        for log in logs.unwrap_or_default() {
            let wake = workers.entry(log).or_insert_with(|| {
                let wake = Arc::new(Notify::new());
                tasks.spawn_boxed(expander.clone().run_log_worker(log, wake.clone()));
                wake
            });
            wake.notify_one();
        }
    }
}

impl PatchExpander {
    async fn run_log_worker(self: Arc<Self>, log: LogId, wake: Arc<Notify>) {
        let mut job = Job::new(&self.sync.log.jobs, format!("patches/{log}")).woken_by(&wake);
        loop {
            job.wait(Next::Notice).await;
            let outcome = self.expand_due_patches(&log).await;
            job.record(outcome);
        }
    }

    /// Makes one pass over the waiting patches of `log`. A patch is a version of an object that was sent as its
    /// difference from an earlier one, its base. They are tried in log order, because each result may be the base
    /// of the next.
    async fn expand_due_patches(&self, log: &LogId) -> Result<(), StoreError> {
        let sync = &*self.sync;
        let mut progress = PassProgress::default();
        let mut next_index = 0;

        loop {
            // Read the next page, and note the newest patch of each object in it.
            let page = block_in_place(|| WaitingPatch::load_for_log(&sync.store, log, next_index, PATCHES_PER_READ))?;
            let Some(last) = page.last() else { return Ok(()) };
            next_index = last.object.index.0 + 1;
            let newest: BTreeMap<_, _> = page.iter().map(|patch| (patch.object.uuid, patch.object.index)).collect();

            for waiting in page {
                // A patch that has failed waits for its retry time, unless this pass has just completed another
                // version of the same object, which may be the missing base.
                let is_due = waiting.failure.as_ref().is_none_or(|failure| is_retry_due(failure, sync.log.now()));
                if !is_due && !progress.advanced.contains(&waiting.object.uuid) {
                    continue;
                }

                let is_newest = newest.get(&waiting.object.uuid) == Some(&waiting.object.index);
                self.attempt_patch_expansion(log, waiting, is_newest, &mut progress).await?;

                // Lets a stopping node cancel the task.
                tokio::task::yield_now().await;
            }
        }
    }

    /// Makes one attempt to turn a patch into the whole version of its object, and records the result.
    ///
    /// A patch is the difference from an earlier version, so an object's patches form a chain. `progress` holds the
    /// objects for which this pass has already completed a patch, or downloaded a whole version (view).
    async fn attempt_patch_expansion(
        &self,
        log: &LogId,
        waiting: WaitingPatch,
        is_newest: bool,
        progress: &mut PassProgress,
    ) -> Result<(), StoreError> {
        let sync = &*self.sync;
        let ObjectRef { uuid, index, .. } = waiting.object;

        // Avoid downloading every version. If a patch still does not apply after one download, this hub refuses or
        // redacts each version and so never has a base. It then needs only the newest. The exception is our own
        // objects: we need all their versions, to be able to withdraw them.
        let is_dispensable = progress.fetched.contains(&uuid) && !is_newest && !is_log_owner(&sync.log, sync.me, log);
        let has_fetched = match self.apply_patch_or_fetch_view(&waiting, is_dispensable).await {
            Ok(has_fetched) => has_fetched,
            Err(error) => return block_in_place(|| hide_outdated_and_record_failure(sync, waiting, &error)),
        };

        if has_fetched {
            progress.fetched.insert(uuid);
        }
        progress.advanced.insert(uuid);

        // If it is our own object, being recovered, have its database rows rebuilt. Then take the patch off the
        // list.
        block_in_place(|| rebuild_queue::enqueue_own_leaves(&sync.log, log, index.0..index.0 + 1))?;
        block_in_place(|| waiting.remove(&sync.store))
    }

    /// Stores the whole version (view) of an object that arrived as a patch, a difference from its base version.
    /// Applies the patch if possible, and otherwise downloads the whole version, unless `is_dispensable` allows
    /// dropping it. Returns whether it was downloaded.
    async fn apply_patch_or_fetch_view(
        &self,
        waiting: &WaitingPatch,
        is_dispensable: bool,
    ) -> Result<bool, AttemptError> {
        let sync = &*self.sync;
        let ObjectRef { log, index, .. } = waiting.object;

        // First try the stored base version. The lock bounds memory, and is not held during a download.
        let turn = self.turn.lock().await;
        let Some(opened) = block_in_place(|| open_patch(sync, waiting.object))? else { return Ok(false) };
        if let Some(whole) = block_in_place(|| opened.reconstruct_whole_payload(&sync.ingest))? {
            block_in_place(|| admit_whole_view(sync, opened, whole))?;
            return Ok(false);
        }
        drop(turn);

        // The patch does not apply. If a newer version will replace this one anyway, just drop it.
        if is_dispensable {
            block_in_place(|| sync.store.queues.remove_inbox(&log, index))?;
            return Ok(false);
        }

        if should_wait_for_base(sync, waiting, &opened)? {
            return Err(AttemptError::BasePending);
        }

        // Download the whole version, if a download slot is free.
        let _download = self.downloads.try_acquire().map_err(|_| AttemptError::Queued)?;
        let request = ViewRequest { log, index, target: opened.patch.target };
        let whole = WholeView { payload: fetch_whole_view(sync, &request).await?, base_units: None };

        // Check and store it, again under the lock that bounds memory.
        let _turn = self.turn.lock().await;
        block_in_place(|| admit_whole_view(sync, opened, whole))?;
        Ok(true)
    }
}

/// Whether the base of a patch is still in the inbox, and has some time left to arrive.
fn should_wait_for_base(sync: &Replicator, waiting: &WaitingPatch, opened: &OpenedPatch) -> Result<bool, StoreError> {
    if seconds_since_first_failure(waiting, sync.log.now()) >= BASE_WAIT_S {
        return Ok(false);
    }
    let base = block_in_place(|| sync.store.queues.inbox_entry(&waiting.object.log, opened.patch.base.index))?;
    Ok(base.is_some())
}

fn open_patch(sync: &Replicator, object: ObjectRef) -> Result<Option<OpenedPatch>, ReceiveError> {
    // The batch that queued the patch holds this lock until it has stored the envelope.
    drop(sync.ingest.ingest_lock.lock());
    if sync.store.queues.inbox_entry(&object.log, object.index)?.is_none() {
        return Ok(None);
    }
    OpenedPatch::load(&sync.ingest, object)
}

fn admit_whole_view(sync: &Replicator, opened: OpenedPatch, whole: WholeView) -> Result<(), AttemptError> {
    if opened.ingest_reconstructed_payload(&sync.ingest, whole)? == IngestOutcome::Postponed {
        Err(AttemptError::Postponed)
    } else {
        Ok(())
    }
}

/// Asks the origin. A restored origin asks every hub, because it may have lost the record of the recipients.
async fn fetch_whole_view(sync: &Replicator, request: &ViewRequest) -> Result<Zeroizing<Vec<u8>>, AttemptError> {
    let origin = match sync.membership.snapshot().roster.hub_by_log(&request.log) {
        Some(hub) if hub.status.in_standing() => hub.id,
        _ => return Err(AttemptError::Refused),
    };
    let mut peers = sync.network.full_peers();
    peers.retain(|peer| peer.hub == origin || origin == sync.me);

    let mut failure = AttemptError::NotConnected;
    for peer in peers {
        failure = match sync.network.fetch_view(peer.hub, request).await {
            Ok(whole) => return Ok(Zeroizing::new(whole)),
            Err(RequestError::Refused(RequestRejection::NotAllowed)) => AttemptError::Refused,
            Err(error) => AttemptError::Request(error),
        };
    }
    Err(failure)
}

/// Whether the pause after a failure is over. One that exceeds the longest pause was set by a clock that was ahead.
fn is_retry_due(failure: &PatchFailure, now: UnixSeconds) -> bool {
    failure.next_try <= now || failure.next_try.0 - now.0 > LONG_PAUSE_S_MAX
}

fn seconds_since_first_failure(waiting: &WaitingPatch, now: UnixSeconds) -> u64 {
    waiting.failure.as_ref().map_or(0, |failure| now.0.saturating_sub(failure.since.0))
}

/// Handles a failed attempt to expand a patch: hides the object's earlier version if that is due, and schedules the
/// next attempt or gives up.
///
/// A patch is a new version sent as a difference from an earlier one. Until it is expanded to the whole version,
/// readers may still get the earlier one, which its owner may have corrected or restricted since.
fn hide_outdated_and_record_failure(
    sync: &Replicator,
    mut waiting: WaitingPatch,
    error: &AttemptError,
) -> Result<(), StoreError> {
    let ObjectRef { uuid, log, index, .. } = waiting.object;
    let now = sync.log.now();

    // Find the version that readers get now. The lock keeps another from being stored meanwhile.
    let origin: Option<HubId> = sync.membership.snapshot().roster.hub_by_log(&log).map(|hub| hub.id);
    let _intake = sync.ingest.ingest_lock.lock();
    // It counts only if the patch's sender owns it. A hub that merely claims another's UUID must not hide that
    // object.
    let served = sync.store.catalog.current(&uuid)?.live().filter(|record| Some(record.origin) == origin);

    if served.as_ref().is_some_and(|served| must_hide_served_version(sync, served, &waiting, now)) {
        tracing::warn!(object = uuid.hyphenated(), %error, "an object is not served until its newer version can be read");
        sync.withdrawals.hide_predecessors_and_queue_dependents(&waiting.object, &waiting.marking)?;
    }

    // Giving up removes the patch from both the list of content to process (inbox) and the waiting patches.
    if should_give_up(served.as_ref(), &waiting, error, sync.log.confirmed_now()) {
        tracing::info!(object = uuid.hyphenated(), %log, %index, %error, "giving up on a patch");
        sync.store.queues.remove_inbox(&log, index)?;
        return waiting.remove(&sync.store);
    }

    waiting.failure = Some(build_failure_with_backoff(error, seconds_since_first_failure(&waiting, now), now));
    waiting.save(&sync.store)
}

/// Whether the version that a patch stands for is due for destruction.
fn is_expired(waiting: &WaitingPatch, now: UnixSeconds) -> bool {
    waiting.marking.destroy_by.is_some_and(|time| time <= now)
}

/// Another hub's earlier version is served for a grace period, unless the new marking is stricter or has expired.
fn must_hide_served_version(
    sync: &Replicator,
    served: &ObjectRecord,
    waiting: &WaitingPatch,
    now: UnixSeconds,
) -> bool {
    if served.origin == sync.me || served.object.version >= waiting.object.version {
        return false;
    }
    let is_stricter = match minicbor::decode::<Marking>(&served.marking) {
        Ok(served_marking) => !served_marking.at_least_as_strict_as(&waiting.marking),
        Err(_) => true,
    };
    is_stricter || seconds_since_first_failure(waiting, now) >= GRACE_S || is_expired(waiting, now)
}

/// Whether a failed patch has expired, is obsolete, or has been refused for too long.
fn should_give_up(
    served: Option<&ObjectRecord>,
    waiting: &WaitingPatch,
    error: &AttemptError,
    now: UnixSeconds,
) -> bool {
    let ObjectRef { version, index, .. } = waiting.object;
    let waited = seconds_since_first_failure(waiting, now);
    let is_refused = matches!(error, AttemptError::Refused);

    let is_superseded = served.is_some_and(|record| (record.object.version, record.object.index) > (version, index));
    let is_obsolete = is_superseded && (is_refused || waited >= GRACE_S);
    let is_refused_for_good = is_refused && waited >= REFUSED_S_MAX;
    is_expired(waiting, now) || is_obsolete || is_refused_for_good
}

/// Sets the time of the next attempt for a patch that has `waited` seconds.
fn build_failure_with_backoff(error: &AttemptError, waited: u64, now: UnixSeconds) -> PatchFailure {
    // The pause grows with the time waited, but stays short after an attempt that cost almost nothing.
    let pause_max = match error {
        AttemptError::BasePending
        | AttemptError::NotConnected
        | AttemptError::Queued
        | AttemptError::Request(RequestError::Refused(RequestRejection::Busy)) => SHORT_PAUSE_S_MAX,
        _ if waited >= GRACE_S => LONG_PAUSE_S_MAX,
        _ => GRACE_S - waited,
    };
    let next_try = UnixSeconds(now.0 + waited.clamp(1, pause_max));
    PatchFailure { since: UnixSeconds(now.0 - waited), next_try, reason: error.to_string() }
}

/// Serves other hubs for as long as the node runs.
pub(crate) async fn serve_whole_views(publisher: Arc<Publisher>) {
    publisher.network.serve_views(publisher.clone()).await;
}

impl ViewHandler for Publisher {
    fn whole_view(&self, hub: HubId, request: &ViewRequest) -> Result<Vec<u8>, RequestRejection> {
        // A restored disk may hold objects that were withdrawn since.
        let may_send = self.log().is_gate_open() && self.log().may_deliver();
        if is_log_owner(self.log(), self.me(), &request.log) && !may_send {
            return Err(RequestRejection::Busy);
        }

        let payload = load_permitted_view(self, hub, request).map_err(|error| {
            tracing::warn!(%hub, %error, "cannot build the whole view that a hub has requested");
            if error.is_transient() { RequestRejection::Failed } else { RequestRejection::NotAllowed }
        })?;
        let payload = payload.filter(|payload| request.target.matches(payload)).ok_or(RequestRejection::NotAllowed)?;
        tracing::info!(%hub, log = %request.log, index = %request.index, "sending a whole view to a hub that lacks the base of its patch");
        Ok(payload)
    }
}

fn load_permitted_view(
    service: &Publisher,
    hub: HubId,
    request: &ViewRequest,
) -> Result<Option<Vec<u8>>, PublishError> {
    let ViewRequest { log, index, .. } = *request;
    if !service.membership().snapshot().may_receive(&hub) || withdrawal::is_withdrawn(&service.store, &log, index)? {
        return Ok(None);
    }
    if is_log_owner(service.log(), service.me(), &log) {
        return patches::rebuild_whole_view(service, hub, &log, index);
    }

    // Only the origin decides who else reads its objects.
    if !is_log_owner(service.log(), hub, &log) {
        return Ok(None);
    }
    let Some((uuid, version)) = find_version_at_leaf(&service.store, &log, index)? else { return Ok(None) };
    Ok(service.catalog.load_payload_if_readable(&ObjectRef { uuid, version, log, index })?)
}
