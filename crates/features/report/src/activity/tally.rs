//! Statistics for every recent object that one kind of viewer sees, updated from the change feed.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{ObjectHandle, ReadCheckpoint, Reader};
use cresset_hub::error::ServiceError;
use cresset_interop::warninglist::WarningLists;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::object::marking::Tlp;

use super::arrival::{Arrival, find_newest_version};
use super::counts::{ActivitySnapshot, HISTORY_DAYS};
use super::extract::{ActivityExtract, ActivityRow};
use super::object_stats::{ObjectAttribution, ObjectStats};
use super::term::{ActivityTermKey, ObjectTerm, TermKeyKind, find_repeated_keys, hash};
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

fn withdrawn_at(context: &GatewayContext, handle: &ObjectHandle) -> Result<Option<UnixSeconds>, ServiceError> {
    if !handle.is_withdrawn {
        return Ok(None);
    }
    let case = context.withdrawals.cases_of(&handle.object.uuid)?.pop();
    Ok(Some(case.map_or(handle.stored, |case| case.since.max(handle.stored))))
}

impl Tally for ActivityTally {
    type Snapshot = ActivitySnapshot;

    /// Rereads the objects that changed since the last update, and builds a new snapshot. Returns `None` if the
    /// last snapshot is still right, or the reader was cancelled.
    fn update(
        &mut self,
        reader: &Reader<'_>,
        context: &GatewayContext,
    ) -> Result<Option<ActivitySnapshot>, ServiceError> {
        // Take the state, so that a failure forces a full reread.
        let (last_checkpoint, last_day) = self.state.take().unzip();
        let (checkpoint, changed) = reader.find_changes_since(last_checkpoint.as_ref())?;

        let now = context.hub.now();
        let today = now.0 / SECONDS_PER_DAY;
        let since = UnixSeconds(today.saturating_sub(HISTORY_DAYS) * SECONDS_PER_DAY);
        let has_new_basis = !last_checkpoint.is_some_and(|last| last.has_same_basis(&checkpoint));
        let guard = context.publisher.benign().current_guard();
        let round = TallyUpdate { reader, context, lists: guard.warning_lists(), since, has_new_basis };

        // A new day moves the counted period. Without a list of changes, everything is read again.
        let mut needs_snapshot = last_day != Some(today) || changed.is_none();
        let mut changed = match changed {
            Some(changed) => changed,
            None => self.scan(&round)?,
        };
        changed.append(&mut self.unsettled);
        for uuid in changed {
            if reader.is_cancelled() {
                return Ok(None);
            }
            needs_snapshot |= self.reread_object(&round, uuid)?;
        }

        self.state = Some((checkpoint.clone(), today));
        if !needs_snapshot {
            return Ok(None);
        }

        // Drop the objects that have left the period, and the sources that nothing refers to any more.
        self.objects.retain(|_, stats| stats.withdrawn.unwrap_or(stats.time) >= since);
        self.recount_values_and_terms();
        self.sources.retain(|source| Arc::strong_count(source) > 1);
        Ok(Some(ActivitySnapshot::build(self.objects.values(), self.sampling, now, checkpoint)))
    }

    fn checkpoint(snapshot: &ActivitySnapshot) -> &ReadCheckpoint {
        &snapshot.checkpoint
    }
}

impl ActivityTally {
    /// Rereads most objects in one pass, and returns those that have to be read one by one.
    fn scan(&mut self, round: &TallyUpdate<'_>) -> Result<BTreeSet<ObjectUuid>, ServiceError> {
        let mut scanned = Vec::new();
        let rest = round.reader.scan_extracts::<ActivityExtract>(round.since, |object, rows| {
            let arrival = Arrival::from_scanned(object);

            // Reuse the statistics of an unchanged object, unless they include sightings, which may be outdated.
            let reusable =
                self.remove(&object.uuid).filter(|old| old.stamp == arrival.stamp && old.consumers.is_empty());
            let Some(mut stats) = reusable.or_else(|| self.compute_stats(round, &arrival, rows).map(Arc::new)) else {
                return;
            };

            let went_to_all = if stats.tlp > Tlp::Green { Some(false) } else { object.went_to_all };
            if stats.went_to_all != went_to_all {
                Arc::make_mut(&mut stats).went_to_all = went_to_all;
            }
            scanned.push(object.uuid);
            self.insert(stats);
        })?;

        scanned.sort_unstable();
        let was_scanned = |uuid: &ObjectUuid| scanned.binary_search(uuid).is_ok();

        // The scan does not read sightings.
        let mut rest = BTreeSet::from_iter(rest);
        rest.extend(round.context.sightings.sighted_objects()?.into_iter().filter(was_scanned));
        // The feed dates a withdrawal by the last arrival before it, which may be before the period.
        rest.extend(self.objects.values().filter(|stats| stats.withdrawn.is_some()).map(|stats| stats.uuid));

        self.objects.retain(|uuid, _| was_scanned(uuid) || rest.contains(uuid));
        self.recount_values_and_terms();
        Ok(rest)
    }

    /// Rereads one object and returns whether the tally changed.
    fn reread_object(&mut self, round: &TallyUpdate<'_>, uuid: ObjectUuid) -> Result<bool, ServiceError> {
        let TallyUpdate { reader, context, .. } = round;

        // Remove the object first. If it no longer counts, that removal is the only change.
        let previous = self.remove(&uuid);
        let was_counted = previous.is_some();
        let Some((handle, time)) = find_newest_version(reader, &uuid)? else { return Ok(was_counted) };
        let Some(grant) = reader.decide_uncached(&handle)? else { return Ok(was_counted) };
        let withdrawn = withdrawn_at(context, &handle)?;
        if withdrawn.unwrap_or(time) < round.since {
            return Ok(was_counted);
        }

        // The extract is needed only if the version or the viewer's access has changed.
        let stamp = (handle.object.version, grant.digest());
        let mut stats = match previous.as_deref().filter(|stats| stats.stamp == stamp) {
            Some(unchanged) => unchanged.clone(),
            None => {
                let Some(extract) = reader.read_extract::<ActivityExtract>(&handle)? else { return Ok(was_counted) };
                let arrival = Arrival::from_handle(&handle, &extract.grant, time);
                let Some(stats) = self.compute_stats(round, &arrival, extract.rows) else { return Ok(was_counted) };
                stats
            }
        };

        // Withdrawal, sightings and recipients can change without a new version.
        stats.withdrawn = withdrawn;
        if !handle.is_withdrawn {
            stats.set_sightings(&context.sightings.list_visible(reader, &handle)?, &handle.origin, &context.hub.id());
        }
        if stats.went_to_all.is_none() || round.has_new_basis {
            stats.went_to_all =
                if stats.tlp > Tlp::Green { Some(false) } else { reader.was_released_to_all(&handle, &grant)? };
            if stats.went_to_all.is_none() {
                self.unsettled.insert(uuid);
            }
        }

        // Reuse unchanged statistics. The last snapshot also holds them, so a full reread would otherwise double memory use.
        let state = |stats: &ObjectStats| (stats.stamp, stats.withdrawn, stats.went_to_all);
        let unchanged =
            previous.filter(|previous| state(previous) == state(&stats) && previous.consumers == stats.consumers);
        let is_changed = unchanged.is_none();
        self.insert(unchanged.unwrap_or_else(|| Arc::new(stats)));
        Ok(is_changed)
    }

    fn compute_stats(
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

    fn insert(&mut self, stats: Arc<ObjectStats>) {
        self.values += stats.values.len();
        self.terms += stats.terms.len();
        self.objects.insert(stats.uuid, stats);
        while self.values > VALUES_MAX {
            self.sampling += 1;
            self.values =
                self.objects.values_mut().map(|stats| Arc::make_mut(stats).sample_values(self.sampling)).sum();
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

        for keeps_important in [true, false] {
            for stats in &mut oldest_first {
                if self.terms <= target {
                    return;
                }

                let remaining: Box<[ObjectTerm]> = if keeps_important {
                    stats.terms.iter().copied().filter(is_important).collect()
                } else {
                    Box::default()
                };

                // `make_mut` copies statistics that a snapshot shares, so call it only for a real change.
                if remaining.len() < stats.terms.len() {
                    self.terms -= stats.terms.len() - remaining.len();
                    let stats = Arc::make_mut(stats);
                    stats.terms = remaining;
                    stats.lacks_terms = true;
                }
            }
        }
    }

    fn find_keys_of_several_hubs(&self) -> HashSet<ActivityTermKey> {
        find_repeated_keys(|| {
            self.objects.values().flat_map(|stats| {
                let hub = hash(&stats.source.hub) as u32;
                stats.terms.iter().map(move |term| (term.key(), hub))
            })
        })
    }
}
