//! Statistics for every recent object that one kind of viewer sees, updated from the change feed.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{ObjectHandle, ReadCheckpoint, Reader};
use cresset_hub::error::ServiceError;
use cresset_interop::warninglist::WarningLists;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Tlp;

use super::arrival::{Arrival, newest};
use super::counts::{ActivitySnapshot, HISTORY_DAYS};
use super::extract::{ActivityExtract, ActivityRow};
use super::fact::{DAY_S, ObjectAttribution, ObjectStats};
use super::term::{ObjectTerm, TermKeyKind, hash, repeated};
use super::viewers::Tally;

/// Maximum number of value hashes in a tally (16 MB). Beyond it, values are sampled and their counts become estimates.
const VALUES_MAX: usize = 2 << 20;
/// Maximum number of terms in a tally (128 MB). The oldest are dropped, because sampling would miss most overlaps between hubs.
const TERMS_MAX: usize = 16 << 20;

#[derive(Default)]
pub(super) struct ActivityTally {
    /// Per-object statistics, in `Arc`s so that finished snapshots can share them.
    facts: BTreeMap<ObjectUuid, Arc<ObjectStats>>,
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

    fn update(
        &mut self,
        reader: &Reader<'_>,
        context: &GatewayContext,
    ) -> Result<Option<ActivitySnapshot>, ServiceError> {
        // Take the state, so that a failure forces a full reread.
        let (earlier, summed_on) = self.state.take().unzip();
        let (checkpoint, changed) = reader.changed_since(earlier.as_ref())?;
        let now = context.hub.now();
        let today = now.0 / DAY_S;
        let since = UnixSeconds(today.saturating_sub(HISTORY_DAYS) * DAY_S);
        let has_new_basis = !earlier.is_some_and(|earlier| earlier.has_basis_of(&checkpoint));
        let guard = context.publisher.benign.guard();
        let round = TallyUpdate { reader, context, lists: guard.warning_lists(), since, has_new_basis };
        let mut is_changed = summed_on != Some(today) || changed.is_none();
        let mut changed = match changed {
            Some(changed) => changed,
            None => self.scan(&round)?,
        };
        changed.append(&mut self.unsettled);
        for uuid in changed {
            if reader.is_cancelled() {
                return Ok(None);
            }
            is_changed |= self.read(&round, uuid)?;
        }
        self.state = Some((checkpoint.clone(), today));
        if !is_changed {
            return Ok(None);
        }
        self.facts.retain(|_, fact| fact.withdrawn.unwrap_or(fact.time) >= since);
        self.measure();
        self.sources.retain(|source| Arc::strong_count(source) > 1);
        Ok(Some(ActivitySnapshot::of(self.facts.values(), self.sampling, now, checkpoint)))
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
            let arrival = Arrival::scanned(object);
            let known = self.remove(&object.uuid).filter(|it| it.stamp == arrival.stamp && it.consumers.is_empty());
            let Some(mut fact) = known.or_else(|| self.new_fact(round, &arrival, rows).map(Arc::new)) else { return };
            let went_to_all = if fact.tlp > Tlp::Green { Some(false) } else { object.went_to_all };
            if fact.went_to_all != went_to_all {
                Arc::make_mut(&mut fact).went_to_all = went_to_all;
            }
            scanned.push(object.uuid);
            self.insert(fact);
        })?;
        scanned.sort_unstable();
        let was_scanned = |uuid: &ObjectUuid| scanned.binary_search(uuid).is_ok();
        let mut rest = BTreeSet::from_iter(rest);
        rest.extend(round.context.sightings.sighted_objects()?.into_iter().filter(was_scanned));
        // The feed dates a withdrawal by the last arrival before it, which may be before the period.
        rest.extend(self.facts.values().filter(|fact| fact.withdrawn.is_some()).map(|fact| fact.uuid));
        self.facts.retain(|uuid, _| was_scanned(uuid) || rest.contains(uuid));
        self.measure();
        Ok(rest)
    }

    /// Rereads one object and returns whether the tally changed.
    fn read(&mut self, round: &TallyUpdate<'_>, uuid: ObjectUuid) -> Result<bool, ServiceError> {
        let TallyUpdate { reader, context, .. } = round;
        let known = self.remove(&uuid);
        let counted = known.is_some();
        let Some((handle, time)) = newest(reader, &uuid)? else { return Ok(counted) };
        let Some(grant) = reader.superseded_grant(&handle)? else { return Ok(counted) };
        let withdrawn = withdrawn_at(context, &handle)?;
        if withdrawn.unwrap_or(time) < round.since {
            return Ok(counted);
        }
        let stamp = (handle.object.version, grant.digest());
        let mut fact = match known.as_deref().filter(|fact| fact.stamp == stamp) {
            Some(unchanged) => unchanged.clone(),
            None => {
                let Some(found) = reader.extract::<ActivityExtract>(&handle)? else { return Ok(counted) };
                let arrival = Arrival::of(&handle, &found.grant, time);
                let Some(fact) = self.new_fact(round, &arrival, found.rows) else { return Ok(counted) };
                fact
            }
        };
        fact.withdrawn = withdrawn;
        if !handle.is_withdrawn {
            fact.set_sightings(&context.sightings.visible(reader, &handle)?, &handle.origin, &context.hub.id());
        }
        if fact.went_to_all.is_none() || round.has_new_basis {
            fact.went_to_all = if fact.tlp > Tlp::Green { Some(false) } else { reader.went_to_all(&handle, &grant)? };
            self.unsettled.extend(fact.went_to_all.is_none().then_some(uuid));
        }
        // Reuse unchanged statistics. The last snapshot also holds them, so a full reread would otherwise double memory use.
        let state = |fact: &ObjectStats| (fact.stamp, fact.withdrawn, fact.went_to_all);
        let unchanged = known.filter(|known| state(known) == state(&fact) && known.consumers == fact.consumers);
        let is_changed = unchanged.is_none();
        self.insert(unchanged.unwrap_or_else(|| Arc::new(fact)));
        Ok(is_changed)
    }

    fn new_fact(
        &mut self,
        round: &TallyUpdate<'_>,
        arrival: &Arrival<'_>,
        rows: Vec<ActivityRow>,
    ) -> Option<ObjectStats> {
        let mut fact = ObjectStats::of(arrival, rows, round.context.access.formats(), round.lists, self.sampling)?;
        match self.sources.get(&fact.source) {
            Some(known) => fact.source = known.clone(),
            None => {
                self.sources.insert(fact.source.clone());
            }
        }
        Some(fact)
    }

    fn measure(&mut self) {
        self.values = self.facts.values().map(|fact| fact.values.len()).sum();
        self.terms = self.facts.values().map(|fact| fact.terms.len()).sum();
    }

    fn remove(&mut self, uuid: &ObjectUuid) -> Option<Arc<ObjectStats>> {
        let fact = self.facts.remove(uuid)?;
        self.values -= fact.values.len();
        self.terms -= fact.terms.len();
        Some(fact)
    }

    fn insert(&mut self, fact: Arc<ObjectStats>) {
        self.values += fact.values.len();
        self.terms += fact.terms.len();
        self.facts.insert(fact.uuid, fact);
        while self.values > VALUES_MAX {
            self.sampling += 1;
            self.values = self.facts.values_mut().map(|fact| Arc::make_mut(fact).sample(self.sampling)).sum();
        }
        if self.terms > TERMS_MAX {
            self.shed_terms(TERMS_MAX / 4 * 3);
        }
    }

    /// Drops terms of the oldest objects until `target` remain: first the values that only one hub has reported, then any.
    pub(super) fn shed_terms(&mut self, target: usize) {
        let shared = repeated(|| {
            self.facts.values().flat_map(|fact| {
                let hub = hash(&fact.source.hub) as u32;
                fact.terms.iter().map(move |term| (term.key(), hub))
            })
        });
        let mut facts: Vec<_> = self.facts.values_mut().collect();
        facts.sort_by_cached_key(|fact| fact.time);
        let is_wanted = |term: &ObjectTerm| term.key().kind() != TermKeyKind::Value || shared.contains(&term.key());
        for keeps_wanted in [true, false] {
            for fact in &mut facts {
                if self.terms <= target {
                    return;
                }
                let kept: Box<[ObjectTerm]> =
                    fact.terms.iter().copied().filter(|it| keeps_wanted && is_wanted(it)).collect();
                if kept.len() < fact.terms.len() {
                    self.terms -= fact.terms.len() - kept.len();
                    let fact = Arc::make_mut(fact);
                    (fact.terms, fact.lacks_terms) = (kept, true);
                }
            }
        }
    }
}
