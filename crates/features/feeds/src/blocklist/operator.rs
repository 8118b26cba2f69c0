//! Monitors the growth of all sources, applies operators' decisions, and has outdated editions of feeds destroyed.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use cresset_api::reading::internal_principal;
use cresset_hub::access::{
    CarriedMarkings, GrowthLimit, HeldBackObjects, OutputTarget, ReadLane, Reader, RemovedVersion,
};
use cresset_hub::error::ServiceError;
use cresset_hub::jobs::Next;
use cresset_policy::{Client, ExportSurface};
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_provenance::objects::ObjectRef;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::list::{BlockListFilter, MergedBlockList, Outcome};
use super::loader;
use super::loader::{GROWTH_WINDOW_S, GrowthDecisions};
use super::object::{BlockListObject, ListingStatus};
use super::service::{BlockListStatus, BlockLists, GrowthAction, PapExclusionCheck, SourceStatus, WaitingObject};
use super::view::BlockListView;

/// Bounds of the pause between checks. Within them, checks use at most a fifth of the time.
const CHECK_PAUSE_MIN: Duration = Duration::from_secs(1);
const CHECK_PAUSE_MAX: Duration = Duration::from_secs(60);
const CHECK_PAUSE_FACTOR: u32 = 4;
/// Values within the growth limit are recorded as accepted in time steps of this many seconds.
const ACCEPT_STEP_S: u64 = 3_600;
/// Maximum number of waiting objects listed per source.
const NAMED_OBJECTS_MAX: usize = 20;
/// Number of recent objects sampled to detect that PAP excludes all indicators.
const PAP_SAMPLE: usize = 100;

impl GrowthLimit for BlockLists {
    fn list_held_back(&self, needs_waiting: bool) -> Result<HeldBackObjects, ServiceError> {
        if !needs_waiting && !self.decisions.read()?.has_rejections() {
            return Ok(Arc::default());
        }
        let request = Arc::new(());
        Ok(self.with_refreshed_own_view(Arc::downgrade(&request), |view| view.held_back.clone())?.unwrap_or_default())
    }
}

impl BlockLists {
    /// Returns the current status of all sources.
    pub fn refresh_and_report_status(&self) -> Result<BlockListStatus, ServiceError> {
        let request = Arc::new(());
        let summarise = |view: &BlockListView| {
            let sources = self.summarise_sources_and_update_waiting(view, true);

            let guard = self.context.publisher.benign().get_or_rebuild_guard();
            let mut grouper = self.create_internal_reader(Weak::new()).source_grouper();
            let list =
                MergedBlockList::new(view.parts.values(), &BlockListFilter::PLAIN, &guard, &mut grouper, self.now());
            (sources, list.counts.get(Outcome::Stale))
        };
        let (sources, stale) = self.with_refreshed_own_view(Arc::downgrade(&request), summarise)?.unwrap_or_default();
        let withheld_by_pap = sources.iter().all(|source| source.values == 0) && self.are_newest_withheld_by_pap()?;
        Ok(BlockListStatus { in_use_since: self.decisions.read()?.in_use_since, withheld_by_pap, stale, sources })
    }

    /// Returns the sources that had waiting values at the last check, which runs soon after each change. Does not block.
    pub fn waiting_sources(&self) -> Vec<SourceStatus> {
        self.waiting.lock().clone()
    }

    /// Whether the newest objects have indicators, and PAP keeps all of them out of the block lists.
    pub fn are_newest_withheld_by_pap(&self) -> Result<bool, ServiceError> {
        let request = Arc::new(());
        let guard = self.context.publisher.benign().get_or_rebuild_guard();
        let reader = self.create_internal_reader(Arc::downgrade(&request));
        let probe = PapExclusionCheck { guard: &guard, filter: None };

        let mut is_withheld = false;
        for listed in reader.ignoring_pap().list_newest_visible_objects(PAP_SAMPLE)? {
            if probe.has_matching_values(&reader, &listed.handle)? {
                return Ok(false);
            }
            is_withheld = is_withheld || probe.is_withheld(&reader, &listed.handle)?;
        }
        Ok(is_withheld)
    }

    /// Applies and stores an operator's decision. Returns the source's domain and the number of values accepted or rejected.
    pub fn apply_decision(&self, source: &str, action: GrowthAction) -> Result<(String, usize), ServiceError> {
        let membership = self.context.hub.membership();
        let now = self.now();
        let request = Arc::new(());
        let hub = membership.roster.find(source).map_err(ServiceError::usage_error)?;

        // Look at what is waiting before the decision changes it.
        let summary = self.with_refreshed_own_view(Arc::downgrade(&request), |view| {
            let parts = Vec::from_iter(view.parts.values().filter(|part| part.origin == hub.id));
            let waiting = parts.iter().filter(|part| is_waiting(part));
            (summarise_source(&parts), Vec::from_iter(waiting.map(|part| (part.table.object.uuid, part.stored))))
        })?;
        let (before, waiting) = summary.unwrap_or_default();
        if action == GrowthAction::Reject && waiting.is_empty() {
            let error = ServiceError::usage_error(format!("no values of {} are waiting", hub.domain));
            return Err(error.with_hint("to keep a listed value out, run `cresset blocklist benign add`"));
        }

        self.decisions.update(|decisions| apply_growth_action(decisions, &hub.id, action, &waiting, now))?;

        // Update the list of waiting sources now, without waiting for the next background check.
        self.with_refreshed_own_view(Arc::downgrade(&request), |view| {
            self.summarise_sources_and_update_waiting(view, false)
        })?;

        let decided = match action {
            GrowthAction::Accept | GrowthAction::Reject => before.waiting,
            GrowthAction::AcceptRejected => before.waiting + before.rejected,
            GrowthAction::Limit(_) => 0,
        };
        Ok((hub.domain.clone(), decided))
    }

    /// Runs the background tasks. The lists are correct without them.
    pub(crate) async fn run_background_tasks(self: Arc<Self>, stop: CancellationToken) {
        let follower = self.context.access.follower("blocklists");
        let forget = |removals: &[RemovedVersion]| -> Result<(), ServiceError> {
            let objects: BTreeSet<ObjectUuid> = removals.iter().map(|removal| removal.uuid).collect();
            self.cache.evict_objects(&objects);
            let mut view = self.own_view.lock();
            objects.iter().for_each(|object| view.evict_object(object));
            Ok(())
        };

        let watching = cresset_tasks::spawn(self.clone().monitor_growth(stop.clone()));
        stop.run_until_cancelled(follower.follow_removals(forget)).await;
        let _ = watching.await;
    }

    /// Checks the growth of all sources after each change to the store, until `stop` is cancelled.
    async fn monitor_growth(self: Arc<Self>, stop: CancellationToken) {
        let mut job =
            self.context.hub.create_job("block list growth").watching(self.context.access.subscribe_to_commits());
        loop {
            let began = Instant::now();
            let Some(outcome) = self.clone().run_growth_check(&stop).await else { return };
            job.record(outcome);

            // Pause in proportion to the time that the check took, so that it cannot occupy a core.
            let pause = (began.elapsed() * CHECK_PAUSE_FACTOR).clamp(CHECK_PAUSE_MIN, CHECK_PAUSE_MAX);
            let wait_for_change = async {
                job.wait(Next::After(pause)).await;
                job.wait(Next::NoticeOrAfter(CHECK_PAUSE_MAX - pause)).await;
            };
            if stop.run_until_cancelled(wait_for_change).await.is_none() {
                return;
            }
        }
    }

    /// Runs one check on a blocking thread. Returns `None` if `stop` is cancelled first.
    async fn run_growth_check(self: Arc<Self>, stop: &CancellationToken) -> Option<Result<(), ServiceError>> {
        // The check goes on only while `request` is alive.
        let request = Arc::new(());
        let weak_request = Arc::downgrade(&request);
        let mut task = cresset_tasks::spawn_blocking(move || {
            ReadLane::Bulk.run_at_lane_priority(|| self.preload_and_accept_aged_versions(weak_request))
        });

        let Some(outcome) = stop.run_until_cancelled(&mut task).await else {
            // Cancel the check and wait for it, because it keeps the database open.
            drop(request);
            let _ = task.await;
            return None;
        };
        Some(outcome.map_err(ServiceError::internal).flatten())
    }

    /// Preloads new objects. Also records versions older than the growth window as accepted, so that they are not held back later
    /// when the source's older objects are removed.
    pub(super) fn preload_and_accept_aged_versions(&self, request: Weak<()>) -> Result<(), ServiceError> {
        let now = self.now();
        let decisions = self.decisions.read()?;
        self.cache.free_evicted();
        let cutoff = now.saturating_sub(GROWTH_WINDOW_S) / ACCEPT_STEP_S * ACCEPT_STEP_S;

        let due = self.with_refreshed_own_view(request, |view| {
            self.summarise_sources_and_update_waiting(view, false);
            find_sources_to_accept(view, &decisions, cutoff)
        })?;
        let due = due.unwrap_or_default();
        if due.is_empty() {
            return Ok(());
        }

        self.decisions
            .update(|decisions| due.iter().for_each(|hub| decisions.get_or_insert_source(hub).accept_until(cutoff)))
    }

    /// Calls `read` on the refreshed view of the hub's own organisation. Returns `None` if the lists are unused, to save memory.
    fn with_refreshed_own_view<T>(
        &self,
        request: Weak<()>,
        read: impl FnOnce(&BlockListView) -> T,
    ) -> Result<Option<T>, ServiceError> {
        if self.decisions.read()?.in_use_since.is_none() {
            return Ok(None);
        }
        let mut view = self.own_view.lock();
        view.refresh(&self.load_refresh_inputs(&self.create_internal_reader(request))?)?;
        Ok(Some(read(&view)))
    }

    pub(super) fn create_internal_reader(&self, request: Weak<()>) -> Reader<'_> {
        let principal = internal_principal("block lists", Client::ORGANISATION);
        let output = OutputTarget::for_machine(ExportSurface::BlockList, CarriedMarkings::None);
        self.context.access.reader(principal, output, request).for_internal_use()
    }

    /// Summarises each source and updates [`Self::waiting_sources`]. That scans all values, so without `all_sources` it skips
    /// those with nothing waiting.
    fn summarise_sources_and_update_waiting(&self, view: &BlockListView, all_sources: bool) -> Vec<SourceStatus> {
        let membership = self.context.hub.membership();
        let mut by_source = group_by_source(view.list_unsettled().filter(|part| is_waiting(part)));
        if all_sources || !by_source.is_empty() {
            by_source =
                group_by_source(view.parts.values().filter(|part| all_sources || by_source.contains_key(&part.origin)));
        }

        let mut sources = Vec::new();
        for (hub, parts) in by_source {
            let mut status = summarise_source(&parts);
            status.source = membership.roster.hub(&hub).map_or_else(|| hub.to_string(), |entry| entry.domain.clone());
            status.limit =
                loader::compute_daily_limit(parts.into_iter(), &view.decisions.resolve_source_decisions(&hub));
            sources.push(status);
        }
        sources.sort_by(|one, other| one.source.cmp(&other.source));

        // Remember which sources have waiting values. Warn only once, when a source begins to wait.
        let mut waiting = self.waiting.lock();
        let now_waiting = sources.iter().filter(|status| status.waiting > 0).cloned().collect();
        let earlier = std::mem::replace(&mut *waiting, now_waiting);
        for new in waiting.iter().filter(|new| earlier.iter().all(|known| known.source != new.source)) {
            tracing::warn!(
                source = new.source.as_str(),
                values = new.waiting,
                "new block list values are waiting for approval; run `cresset blocklist status`"
            );
        }

        sources
    }

    /// Prunes each feed after a start, and whenever it has a new edition. Runs until it is dropped.
    pub(crate) async fn prune_feeds(self: Arc<Self>) {
        let commits = self.context.access.subscribe_to_commits();
        let mut job = self.context.hub.create_job("feed pruning").watching(commits).gathering(PAUSE);
        job.wait(Next::After(PAUSE)).await;

        let mut done = HashSet::new();
        job.repeat(Next::Notice, || self.prune_changed_feeds(&done).map(|current| done = current)).await;
    }

    /// Prunes the feeds whose current edition is not in `done`, and returns all current editions.
    pub(crate) fn prune_changed_feeds(&self, done: &HashSet<ObjectRef>) -> Result<HashSet<ObjectRef>, ServiceError> {
        let feeds = self.context.withdrawals.list_current_feed_editions()?;
        for (edition, origin) in feeds.iter().filter(|(edition, _)| !done.contains(edition)) {
            if let Err(error) = self.prune_feed(&edition.uuid, origin) {
                tracing::warn!(feed = %edition.uuid.hyphenated(), %error, "old editions stay until the next one arrives");
            }
        }
        Ok(feeds.into_iter().map(|(edition, _)| edition).collect())
    }

    fn prune_feed(&self, feed: &ObjectUuid, origin: &HubId) -> Result<(), ServiceError> {
        let source = self.decisions.read()?.resolve_source_decisions(origin);
        self.context.withdrawals.prune_editions(feed, |stored| {
            let accepted =
                stored.iter().rposition(|time| time.0 <= source.accepted_until && !source.is_rejected(feed, time.0));
            // This one takes over once it is a day old.
            let next = stored.iter().position(|time| time.0 > source.accepted_until);
            accepted.into_iter().chain(next).collect()
        })
    }
}

/// Finds the sources that have nothing waiting, and whose acceptance can advance to `cutoff`.
fn find_sources_to_accept(view: &BlockListView, decisions: &GrowthDecisions, cutoff: u64) -> Vec<HubId> {
    let mut due = Vec::new();
    for (hub, parts) in group_by_source(view.list_unsettled()) {
        let accepted_until = decisions.resolve_source_decisions(&hub).accepted_until;
        if !parts.iter().copied().any(is_waiting)
            && accepted_until < cutoff
            && parts.iter().any(|part| accepted_until < part.stored)
        {
            due.push(hub);
        }
    }
    due
}

/// Records an operator's decision on a `hub` whose objects were kept off the block lists because it added too many
/// values at once. `waiting` has the UUID and storage time of each such object. Acceptance is recorded as a time:
/// whatever was stored until then is accepted, unless it is listed as rejected.
fn apply_growth_action(
    decisions: &mut GrowthDecisions,
    hub: &HubId,
    action: GrowthAction,
    waiting: &[(ObjectUuid, u64)],
    now: u64,
) {
    let accepted_until = decisions.resolve_source_decisions(hub).accepted_until;
    let source = decisions.get_or_insert_source(hub);

    match action {
        // Accept what is waiting. Earlier rejections stay.
        GrowthAction::Accept => source.accept_until(now),

        // Accept everything, including what was rejected before.
        GrowthAction::AcceptRejected => {
            source.rejected.clear();
            source.accept_until(now);
        }
        GrowthAction::Reject => {
            // Reject the versions of each waiting object that were stored since the last acceptance.
            for (uuid, stored) in waiting {
                source.rejected.entry(uuid.hyphenated()).or_default().push((accepted_until, *stored));
            }
            // Accept the rest, except for the current second, in which unreviewed objects may still arrive.
            source.accept_until(now.saturating_sub(1));
        }

        // Change how many new values the hub may add in a day.
        GrowthAction::Limit(limit) => source.limit = limit,
    }
}

fn is_waiting(part: &BlockListObject) -> bool {
    matches!(part.listing_status, ListingStatus::Waiting(_))
}

fn group_by_source<'v>(parts: impl Iterator<Item = &'v BlockListObject>) -> BTreeMap<HubId, Vec<&'v BlockListObject>> {
    let mut all = BTreeMap::<HubId, Vec<&BlockListObject>>::new();
    for part in parts.filter(|part| part.count_non_benign_rows() > 0) {
        all.entry(part.origin).or_default().push(part);
    }
    all
}

/// Counts a source's values. The caller sets `source` and `limit`.
fn summarise_source(parts: &[&BlockListObject]) -> SourceStatus {
    let mut status = SourceStatus::default();
    for part in parts {
        let withheld = if part.listing_status == ListingStatus::Listed { 0 } else { part.added_values().count() };
        status.values += part.count_non_benign_rows() - withheld;
        match part.listing_status {
            ListingStatus::Listed => {}
            ListingStatus::Rejected => status.rejected += withheld,
            ListingStatus::Waiting(values) => {
                status.waiting += values;
                let uuid = part.table.object.uuid.hyphenated();
                status.waiting_objects.push(WaitingObject { uuid, stored: part.stored, values });
            }
        }
    }

    status.waiting_objects.sort_by_key(|object| Reverse(object.values));
    status.waiting_objects.truncate(NAMED_OBJECTS_MAX);
    status
}

/// The shortest time between two looks at the feeds.
const PAUSE: Duration = Duration::from_secs(2);
