//! Statistics for every recent object that one kind of viewer sees, updated from the change feed.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{ObjectHandle, ReadCheckpoint, ReadGrant, Reader, ScannedObject};
use cresset_hub::error::ServiceError;
use cresset_interop::warninglist::WarningLists;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::object::marking::Tlp;

use super::counts::{ActivitySnapshot, HISTORY_DAYS};
use super::extract::{
    ActivityExtract, ActivityRow, ActivityTermKey, ObjectTerm, TermKeyKind, find_keys_with_several_values, hash,
};
use super::object_stats::{Arrival, ObjectAttribution, ObjectStats, find_newest_version};
use super::viewers::Tally;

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
