//! Statistics for every recent object, updated from the change feed: one tally for each group of viewers with equal
//! access.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_gateway::GatewayContext;
use cresset_hub::access::{
    AccountId, CarriedMarkings, ObjectHandle, OutputTarget, Principal, ReadCheckpoint, ReadGrant, ReadLane, Reader,
    ScannedObject,
};
use cresset_hub::error::ServiceError;
use cresset_hub::jobs::Next;
use cresset_interop::warninglist::WarningLists;
use cresset_policy::{Client, ClientKind, ExportSurface};
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use parking_lot::Mutex;

use super::counts::{ActivitySnapshot, HISTORY_DAYS};
use super::extract::{
    ActivityExtract, ActivityRow, ActivityTermKey, ObjectTerm, TermKeyKind, find_keys_with_several_values, hash,
};
use super::object_stats::{Arrival, ObjectAttribution, ObjectStats, find_newest_version};

/// Maximum number of value hashes in a tally (16 MB). Beyond it, values are sampled and their counts become estimates.
const VALUES_MAX: usize = 2 << 20;
/// Maximum number of terms in a tally (128 MB). The oldest are dropped, because sampling would miss most overlaps between hubs.
const TERMS_MAX: usize = 16 << 20;

#[derive(Default)]
pub(super) struct ActivityTally {
    /// Per-object statistics, in `Arc`s so that finished snapshots can share them.
    objects: BTreeMap<ObjectUuid, Arc<ObjectStats>>,
    /// Interned, because a million objects have only a few hundred sources.
    sources: HashSet<Arc<ObjectAttribution>>,
    /// Objects that may or may not have gone to all hubs, as our copy of their hub's log lags behind. Every update rereads them.
    unsettled: BTreeSet<ObjectUuid>,
    /// One in 2^`sampling` values is kept.
    sampling: u32,
    values: usize,
    terms: usize,
    /// The reader's checkpoint at the last update, and the day of the last snapshot.
    state: Option<(ReadCheckpoint, u64)>,
}

struct TallyUpdate<'a> {
    reader: &'a Reader<'a>,
    context: &'a GatewayContext,
    lists: &'a WarningLists,
    since: UnixSeconds,
    /// Whether the roster may have changed.
    has_new_basis: bool,
}

fn find_withdrawal_time(context: &GatewayContext, handle: &ObjectHandle) -> Result<Option<UnixSeconds>, ServiceError> {
    if !handle.is_withdrawn {
        return Ok(None);
    }
    let case = context.withdrawals.list_cases_of_object(&handle.object.uuid)?.pop();
    Ok(Some(case.map_or(handle.stored, |case| case.since.max(handle.stored))))
}

impl Tally for ActivityTally {
    type Snapshot = ActivitySnapshot;

    /// Brings the statistics behind situation reports up to date, and returns a new snapshot of them. Only objects
    /// that changed since the last update are reread; the checkpoint marks how far the changes were read. Returns
    /// `None` if the last snapshot is still right, or the reader was cancelled.
    fn update(
        &mut self,
        reader: &Reader<'_>,
        context: &GatewayContext,
    ) -> Result<Option<ActivitySnapshot>, ServiceError> {
        // Take the state, so that a failure forces a full reread.
        let (last_checkpoint, last_day) = self.state.take().unzip();
        let (checkpoint, changed) = reader.find_changes_since(last_checkpoint.as_ref())?;

        // Gather what counting needs: the period, whether access rights may have changed (`has_new_basis`), and the
        // lists of likely false positives.
        let now = context.hub.now();
        let today = now.0 / SECONDS_PER_DAY;
        let since = UnixSeconds(today.saturating_sub(HISTORY_DAYS) * SECONDS_PER_DAY);
        let has_new_basis = !last_checkpoint.is_some_and(|last| last.has_same_access_inputs(&checkpoint));
        let guard = context.publisher.benign().get_or_rebuild_guard();
        let round = TallyUpdate { reader, context, lists: guard.warning_lists(), since, has_new_basis };

        // Without a list of changes, all objects are read again.
        let mut has_changed = changed.is_none();
        let mut to_reread = match changed {
            Some(changed) => changed,
            None => self.reread_and_list_remaining_objects(&round)?,
        };

        // Add the objects of which it was not yet known whether all hubs got them.
        to_reread.append(&mut self.unsettled);
        for uuid in to_reread {
            if reader.is_cancelled() {
                return Ok(None);
            }
            has_changed |= self.reread_object(&round, uuid)?;
        }

        // All was read, so the next update can continue from here. A new day moves the counted period.
        self.state = Some((checkpoint.clone(), today));
        if !has_changed && last_day == Some(today) {
            return Ok(None);
        }

        self.drop_expired(since);
        Ok(Some(ActivitySnapshot::build(self.objects.values(), self.sampling, now, checkpoint)))
    }

    fn checkpoint(snapshot: &ActivitySnapshot) -> &ReadCheckpoint {
        &snapshot.checkpoint
    }
}

impl ActivityTally {
    /// Drops the objects that have left the period, and the sources that nothing refers to any more.
    fn drop_expired(&mut self, since: UnixSeconds) {
        self.objects.retain(|_, stats| stats.withdrawn.unwrap_or(stats.time) >= since);
        self.recount_values_and_terms();
        self.sources.retain(|source| Arc::strong_count(source) > 1);
    }

    /// Rereads most objects in one pass, and returns those that have to be read one by one.
    fn reread_and_list_remaining_objects(
        &mut self,
        round: &TallyUpdate<'_>,
    ) -> Result<BTreeSet<ObjectUuid>, ServiceError> {
        let mut scanned = Vec::new();
        let rest = round.reader.scan_extracts::<ActivityExtract>(round.since, |object, rows| {
            if let Some(stats) = self.take_or_compute_stats(round, object, rows) {
                scanned.push(object.uuid);
                self.insert_and_trim_to_limits(stats);
            }
        })?;

        scanned.sort_unstable();
        let was_scanned = |uuid: &ObjectUuid| scanned.binary_search(uuid).is_ok();

        // The scan does not read sightings.
        let mut rest = BTreeSet::from_iter(rest);
        rest.extend(round.context.sightings.list_sighted_objects()?.into_iter().filter(was_scanned));
        // The feed dates a withdrawal by the last arrival before it, which may be before the period.
        rest.extend(self.objects.values().filter(|stats| stats.withdrawn.is_some()).map(|stats| stats.uuid));

        self.objects.retain(|uuid, _| was_scanned(uuid) || rest.contains(uuid));
        self.recount_values_and_terms();
        Ok(rest)
    }

    /// Takes a scanned object out of the tally, and returns its current statistics, or `None` if it is not counted.
    fn take_or_compute_stats(
        &mut self,
        round: &TallyUpdate<'_>,
        object: &ScannedObject<'_>,
        rows: Vec<ActivityRow>,
    ) -> Option<Arc<ObjectStats>> {
        // Reuse the statistics of an unchanged object, unless they include sightings, which may be outdated.
        let arrival = Arrival::from_scanned(object);
        let mut stats =
            match self.remove(&object.uuid).filter(|old| old.stamp == arrival.stamp && old.consumers.is_empty()) {
                Some(unchanged) => unchanged,
                None => Arc::new(self.compute_stats_and_intern_source(round, &arrival, rows)?),
            };

        let went_to_all = if stats.tlp > Tlp::Green { Some(false) } else { object.went_to_all };
        if stats.went_to_all != went_to_all {
            Arc::make_mut(&mut stats).went_to_all = went_to_all;
        }
        Some(stats)
    }

    /// Rereads one object and returns whether the tally changed.
    fn reread_object(&mut self, round: &TallyUpdate<'_>, uuid: ObjectUuid) -> Result<bool, ServiceError> {
        // Remove the object first. If it no longer counts, that removal is the only change.
        let previous = self.remove(&uuid);
        let Some(stats) = self.read_current_stats(round, uuid, previous.as_deref())? else {
            return Ok(previous.is_some());
        };

        // Reuse unchanged statistics. The last snapshot also holds them, so a full reread would otherwise double memory use.
        let state = |stats: &ObjectStats| (stats.stamp, stats.withdrawn, stats.went_to_all);
        let unchanged =
            previous.filter(|previous| state(previous) == state(&stats) && previous.consumers == stats.consumers);
        let is_changed = unchanged.is_none();
        self.insert_and_trim_to_limits(unchanged.unwrap_or_else(|| Arc::new(stats)));
        Ok(is_changed)
    }

    /// Returns the statistics of an object's newest version, as far as the viewer may see it. `previous` is the
    /// result of the last update, and is reused where possible. Returns `None` if the object is hidden from the
    /// viewer or older than the counted period.
    fn read_current_stats(
        &mut self,
        round: &TallyUpdate<'_>,
        uuid: ObjectUuid,
        previous: Option<&ObjectStats>,
    ) -> Result<Option<ObjectStats>, ServiceError> {
        let TallyUpdate { reader, context, .. } = round;
        let Some((handle, time)) = find_newest_version(reader, &uuid)? else { return Ok(None) };

        // The grant says which parts of the object the viewer may see.
        let Some(grant) = reader.decide_grant_uncached(&handle)? else { return Ok(None) };

        // For a withdrawn object, the time of its withdrawal decides whether it is recent.
        let withdrawn = find_withdrawal_time(context, &handle)?;
        if withdrawn.unwrap_or(time) < round.since {
            return Ok(None);
        }

        // Read the object's stored facts (its extract) only if the version or the viewer's access has changed.
        let stamp = (handle.object.version, grant.digest());
        let stats = match previous.filter(|stats| stats.stamp == stamp) {
            Some(unchanged) => Some(unchanged.clone()),
            None => reader.read_extract::<ActivityExtract>(&handle)?.and_then(|extract| {
                self.compute_stats_and_intern_source(
                    round,
                    &Arrival::from_handle(&handle, &extract.grant, time),
                    extract.rows,
                )
            }),
        };
        let Some(mut stats) = stats else { return Ok(None) };

        // Withdrawal, sightings and recipients can change without a new version.
        stats.withdrawn = withdrawn;
        self.refresh_sightings_and_recipients(round, &mut stats, &handle, &grant)?;
        Ok(Some(stats))
    }

    /// Updates who has sighted an object and whether all hubs got it. If that is unknown, the next update asks again.
    fn refresh_sightings_and_recipients(
        &mut self,
        round: &TallyUpdate<'_>,
        stats: &mut ObjectStats,
        handle: &ObjectHandle,
        grant: &ReadGrant,
    ) -> Result<(), ServiceError> {
        let TallyUpdate { reader, context, .. } = round;
        if !handle.is_withdrawn {
            stats.record_sighting_reporters(
                &context.sightings.list_visible(reader, handle)?,
                &handle.origin,
                &context.hub.id(),
            );
        }
        if stats.went_to_all.is_none() || round.has_new_basis {
            stats.went_to_all =
                if stats.tlp > Tlp::Green { Some(false) } else { reader.was_released_to_all(handle, grant)? };
            if stats.went_to_all.is_none() {
                self.unsettled.insert(handle.object.uuid);
            }
        }
        Ok(())
    }

    fn compute_stats_and_intern_source(
        &mut self,
        round: &TallyUpdate<'_>,
        arrival: &Arrival<'_>,
        rows: Vec<ActivityRow>,
    ) -> Option<ObjectStats> {
        let mut stats =
            ObjectStats::from_rows(arrival, rows, round.context.access.formats(), round.lists, self.sampling)?;
        match self.sources.get(&stats.source) {
            Some(known) => stats.source = known.clone(),
            None => {
                self.sources.insert(stats.source.clone());
            }
        }
        Some(stats)
    }

    fn recount_values_and_terms(&mut self) {
        self.values = self.objects.values().map(|stats| stats.values.len()).sum();
        self.terms = self.objects.values().map(|stats| stats.terms.len()).sum();
    }

    fn remove(&mut self, uuid: &ObjectUuid) -> Option<Arc<ObjectStats>> {
        let stats = self.objects.remove(uuid)?;
        self.values -= stats.values.len();
        self.terms -= stats.terms.len();
        Some(stats)
    }

    fn insert_and_trim_to_limits(&mut self, stats: Arc<ObjectStats>) {
        self.values += stats.values.len();
        self.terms += stats.terms.len();
        self.objects.insert(stats.uuid, stats);
        while self.values > VALUES_MAX {
            self.sampling += 1;
            self.values =
                self.objects.values_mut().map(|stats| Arc::make_mut(stats).downsample_values(self.sampling)).sum();
        }
        if self.terms > TERMS_MAX {
            self.drop_oldest_terms(TERMS_MAX / 4 * 3);
        }
    }

    /// Drops terms of the oldest objects until `target` remain: first the values that only one hub has reported, then any.
    pub(super) fn drop_oldest_terms(&mut self, target: usize) {
        let shared_keys = self.find_keys_of_several_hubs();
        let is_important =
            |term: &ObjectTerm| term.key().kind() != TermKeyKind::Value || shared_keys.contains(&term.key());
        let mut oldest_first: Vec<_> = self.objects.values_mut().collect();
        oldest_first.sort_by_cached_key(|stats| stats.time);

        let excess = self.terms.saturating_sub(target);
        self.terms -= drop_terms(&mut oldest_first, excess, &is_important);

        let excess = self.terms.saturating_sub(target);
        self.terms -= drop_terms(&mut oldest_first, excess, &|_| false);
    }

    fn find_keys_of_several_hubs(&self) -> HashSet<ActivityTermKey> {
        find_keys_with_several_values(|| {
            self.objects.values().flat_map(|stats| {
                let hub = hash(&stats.source.hub) as u32;
                stats.terms.iter().map(move |term| (term.key(), hub))
            })
        })
    }
}

/// Drops the terms that are not to be kept, object by object, until at least `excess` are gone. Returns their number.
fn drop_terms(objects: &mut [&mut Arc<ObjectStats>], excess: usize, is_kept: &dyn Fn(&ObjectTerm) -> bool) -> usize {
    let mut dropped = 0;
    for stats in objects {
        if dropped >= excess {
            break;
        }
        let remaining: Box<[ObjectTerm]> = stats.terms.iter().copied().filter(is_kept).collect();

        // `make_mut` copies statistics that a snapshot shares, so call it only for a real change.
        if remaining.len() < stats.terms.len() {
            dropped += stats.terms.len() - remaining.len();
            let stats = Arc::make_mut(stats);
            stats.terms = remaining;
            stats.lacks_terms = true;
        }
    }
    dropped
}

/// The kind of output that policy is asked to allow for counts and reports.
pub(crate) const OUTPUT: OutputTarget = OutputTarget::for_staff(ExportSurface::Misp, CarriedMarkings::None);
/// How long a page waits for the changes since the last count.
const UPDATE_WAIT: Duration = Duration::from_millis(120);
/// How long a page waits if it has no count to show.
const FIRST_COUNT_WAIT: Duration = Duration::from_secs(3);
/// Older snapshots are not shown, because they would wrongly suggest that nothing has happened.
const AGE_MAX: Duration = Duration::from_secs(300);
/// The pause between background updates, as a multiple of the last update's duration, clamped to the bounds below.
const PAUSE_FACTOR: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Maximum number of tallies (running sharing statistics), one per group of viewers with equal access.
const VIEWERS_MAX: usize = 8;
/// Polling interval while waiting for a free tally slot.
const ROOM_PAUSE: Duration = Duration::from_millis(20);
/// Unused tallies are dropped after this time, which is longer than the interval of a weekly report.
const IDLE_MAX: Duration = Duration::from_secs(8 * SECONDS_PER_DAY);

/// Running statistics of what one kind of viewer sees.
pub(super) trait Tally: Default + Send + 'static {
    type Snapshot: Send + Sync + 'static;

    /// Applies recent changes. Returns a new snapshot unless the previous one is still current.
    fn update(&mut self, reader: &Reader<'_>, context: &GatewayContext)
    -> Result<Option<Self::Snapshot>, ServiceError>;

    /// The state that a snapshot was counted from.
    fn checkpoint(snapshot: &Self::Snapshot) -> &ReadCheckpoint;
}

type Timed<T> = (Arc<T>, Instant);

pub(super) struct ViewerTallies<T: Tally> {
    context: GatewayContext,
    /// Viewers with their last use time, least recently used first.
    viewers: Mutex<Vec<Timed<ViewerTally<T>>>>,
    /// Counting stops when this is dropped.
    alive: Arc<()>,
}

struct ViewerTally<T: Tally> {
    /// Constituents and other accounts with assets get their own tally, because their access depends on their assets.
    key: (Client, Option<AccountId>),
    principal: Mutex<Principal>,
    tally: Arc<tokio::sync::Mutex<T>>,
    /// The latest snapshot, and when it was last confirmed to be current.
    latest: Mutex<Option<Timed<T::Snapshot>>>,
}

impl<T: Tally> ViewerTallies<T> {
    pub(super) fn new(context: &GatewayContext) -> Self {
        Self { context: context.clone(), viewers: Mutex::default(), alive: Arc::new(()) }
    }

    /// Returns the principal's latest snapshot, or `None` until the first count under the current policy has finished.
    pub(super) async fn refresh_and_get_snapshot(
        &self,
        principal: Principal,
    ) -> Result<Option<Arc<T::Snapshot>>, ServiceError> {
        match self.update_and_await_snapshot(principal.clone(), UPDATE_WAIT).await? {
            None => self.update_and_await_snapshot(principal, FIRST_COUNT_WAIT).await,
            latest => Ok(latest),
        }
    }

    /// Like [`Self::refresh_and_get_snapshot`], but waits up to `wait` for a free slot and for recent changes to be counted.
    pub(super) async fn update_and_await_snapshot(
        &self,
        principal: Principal,
        wait: Duration,
    ) -> Result<Option<Arc<T::Snapshot>>, ServiceError> {
        // A tally is counted for nobody in particular, so the read is that of whoever asks for it.
        self.context.access.reader(principal.clone(), OUTPUT, Arc::downgrade(&self.alive)).record_bulk_read(1);

        let deadline = tokio::time::Instant::now() + wait;
        let Some(viewer) = self.wait_for_tally(principal, deadline).await else { return Ok(None) };

        // If the update takes too long, the last snapshot may still do.
        if let Ok(updated) = tokio::time::timeout_at(deadline, self.update_tally_and_snapshot(viewer.clone())).await {
            updated?;
        }

        // A snapshot is shown only if it is recent, and was counted under the current policy.
        let latest = viewer.latest.lock().clone();
        let Some((latest, _)) = latest.filter(|(_, confirmed_at)| confirmed_at.elapsed() < AGE_MAX) else {
            return Ok(None);
        };
        let checkpoint = self.read_as_viewer(viewer, |reader, _| Ok(reader.take_checkpoint()?)).await?;
        Ok(checkpoint.has_same_access_inputs(T::checkpoint(&latest)).then_some(latest))
    }

    /// Finds or creates the principal's tally, and waits until `deadline` if no slot is free.
    async fn wait_for_tally(
        &self,
        principal: Principal,
        deadline: tokio::time::Instant,
    ) -> Option<Arc<ViewerTally<T>>> {
        loop {
            match self.find_or_create_tally(principal.clone()) {
                Some(viewer) => return Some(viewer),
                None if tokio::time::Instant::now() >= deadline => return None,
                None => tokio::time::sleep(ROOM_PAUSE).await,
            }
        }
    }

    /// Keeps the tallies that were asked for up to date. Runs until it is dropped.
    pub(super) async fn keep_tallies_updated(&self, name: &str) {
        let mut job = self.context.hub.create_job(name);
        loop {
            let began = Instant::now();
            self.viewers.lock().retain(|(_, used)| used.elapsed() < IDLE_MAX);
            let viewers = self.viewers.lock().clone();

            let mut outcome = Ok(());
            for (viewer, _) in viewers {
                let updated = self.update_tally_and_snapshot(viewer).await;
                outcome = outcome.and(updated);
            }
            job.record(outcome);
            job.wait(Next::After((began.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX))).await;
        }
    }

    /// Keeps a tally ready for every personal account, so that the first console page has data. Runs until dropped.
    pub(super) async fn keep_personal_tallies_ready(&self) {
        loop {
            let accounts = self.context.accounts.snapshot();
            for person in accounts.all().filter(|account| account.kind == ClientKind::Person && account.is_enabled()) {
                if self.viewers.lock().len() < VIEWERS_MAX {
                    self.find_or_create_tally(person.principal());
                }
            }
            tokio::time::sleep(PAUSE_MIN).await;
        }
    }

    /// Pauses counting for a principal until the returned guard is dropped.
    #[cfg(test)]
    pub(super) async fn pause(&self, principal: Principal) -> tokio::sync::OwnedMutexGuard<T> {
        self.find_or_create_tally(principal).unwrap().tally.clone().lock_owned().await
    }

    /// Returns the tally, the running counts of visible objects, for the viewer `principal`. Counting is costly, so
    /// viewers with equal access share a tally, and only a few tallies are cached. Creates an empty one if it is
    /// missing, and returns `None` if the cache is full and none can be evicted.
    fn find_or_create_tally(&self, principal: Principal) -> Option<Arc<ViewerTally<T>>> {
        // The key is the viewer's rights, without any TLP:RED clearance. It includes the account only where access
        // depends on who asks: for an outside organisation (constituent), or an account with its own assets.
        let client = Client { cleared: false, ..principal.client };
        let needs_own_tally = client.kind == ClientKind::Constituent || principal.assets.is_some();
        let key = (client.clone(), needs_own_tally.then_some(principal.account));

        // A tally may serve several people, so it reads in the name of the console.
        let principal = Principal { account: AccountId::from_connector_name("console"), client, ..principal };

        // Take the cached tally out of the list, or make room for a new one.
        let mut viewers = self.viewers.lock();
        let viewer = match viewers.iter().position(|(viewer, _)| viewer.key == key) {
            Some(position) => {
                let (viewer, _) = viewers.remove(position);
                *viewer.principal.lock() = principal;
                viewer
            }
            None => {
                if viewers.len() >= VIEWERS_MAX {
                    let position = Self::choose_tally_to_evict(&viewers, &key)?;
                    viewers.remove(position);
                }
                let principal = Mutex::new(principal);
                Arc::new(ViewerTally { key, principal, tally: Arc::default(), latest: Mutex::default() })
            }
        };

        // The most recently used tally goes last.
        viewers.push((viewer.clone(), Instant::now()));
        Some(viewer)
    }

    /// Chooses the tally that makes room for one with `new_key`. Constituents go first, and never displace staff.
    fn choose_tally_to_evict(
        viewers: &[Timed<ViewerTally<T>>],
        new_key: &(Client, Option<AccountId>),
    ) -> Option<usize> {
        // Evicting a running count would free no memory.
        let is_idle = |viewer: &ViewerTally<T>| viewer.tally.try_lock().is_ok();

        let constituent = viewers.iter().position(|(viewer, _)| viewer.key.1.is_some() && is_idle(viewer));
        let (_, new_constituent) = new_key;
        if constituent.is_some() || new_constituent.is_some() {
            return constituent;
        }
        viewers.iter().position(|(viewer, _)| is_idle(viewer))
    }

    /// Once started, the update continues even if this future is dropped.
    async fn update_tally_and_snapshot(&self, viewer: Arc<ViewerTally<T>>) -> Result<(), ServiceError> {
        let mut tally = viewer.tally.clone().lock_owned().await;
        self.read_as_viewer(viewer.clone(), move |reader, context| {
            let snapshot = tally.update(reader, context)?.map(Arc::new);
            let mut latest = viewer.latest.lock();
            let snapshot = snapshot.or_else(|| latest.take().map(|(unchanged, _)| unchanged));
            *latest = snapshot.map(|snapshot| (snapshot, Instant::now()));
            Ok(())
        })
        .await
    }

    async fn read_as_viewer<R: Send + 'static>(
        &self,
        viewer: Arc<ViewerTally<T>>,
        work: impl FnOnce(&Reader<'_>, &GatewayContext) -> Result<R, ServiceError> + Send + 'static,
    ) -> Result<R, ServiceError> {
        let context = self.context.clone();
        let alive = Arc::downgrade(&self.alive);
        let principal = viewer.principal.lock().clone();
        let read = move || work(&context.access.reader(principal, OUTPUT, alive).for_internal_use(), &context);
        cresset_tasks::spawn_blocking(move || ReadLane::Bulk.run_at_lane_priority(read))
            .await
            .map_err(ServiceError::internal)?
    }
}
