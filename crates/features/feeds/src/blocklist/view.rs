//! The objects that one kind of account may block, kept current from the change feed.
//!
//! Every request first refreshes its view. The reader's checkpoint expires when policy, roster or account change, or when an
//! embargo or retention period ends. Policy is then re-evaluated for every object, but only changed ones are reopened.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, Hasher, RandomState};
use std::sync::{Arc, LazyLock};

use cresset_gateway::GatewayContext;
use cresset_hub::access::{ObjectHandle, Query, ReadCheckpoint, Reader};
use cresset_hub::error::ServiceError;
use cresset_interop::benign::Guard;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_provenance::StoreError;

use super::decisions::{GrowthDecisions, SourceDecisions};
use super::growth;
use super::part::{BlockListObject, LastAcceptedVersion, ListingStatus};
use super::table::{BlockValueTable, ValueTableRegistry};

/// Maximum number of values in a view, counted per indicator. Beyond it, the oldest objects are dropped.
pub(super) const VALUES_MAX: usize = 5_000_000;
/// The memory overhead of an object, expressed as a number of values.
const OBJECT_WEIGHT: usize = 4;

/// Randomly keyed, so that an attacker cannot construct two views with the same digest.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

pub(super) struct ViewRefreshInputs<'a> {
    pub(super) context: &'a GatewayContext,
    pub(super) reader: &'a Reader<'a>,
    pub(super) tables: &'a ValueTableRegistry,
    pub(super) guard: Arc<Guard>,
    pub(super) decisions: Arc<GrowthDecisions>,
}

#[derive(Default)]
pub(super) struct BlockListView {
    pub(super) parts: BTreeMap<ObjectUuid, BlockListObject>,
    /// The decisions from which the objects' listing statuses were computed.
    pub(super) decisions: Arc<GrowthDecisions>,
    /// Objects stored before this time were dropped to stay within `VALUES_MAX`; 0 if none were.
    pub(super) complete_since: u64,
    /// A hash of the objects, their sightings and their listing status. It is part of the cache key of the lists built from them.
    pub(super) digest: u64,
    /// `None` until a refresh completes. A failed or cancelled refresh keeps its tables for the next one.
    checkpoint: Option<ReadCheckpoint>,
    guard_generation: u64,
    forgotten: BTreeSet<ObjectUuid>,
    weight: usize,
}

impl BlockListView {
    pub(super) fn refresh(&mut self, inputs: &ViewRefreshInputs<'_>) -> Result<(), ServiceError> {
        let ViewRefreshInputs { reader, guard, decisions, .. } = inputs;
        if self.guard_generation != guard.generation() {
            *self = Self { guard_generation: guard.generation(), ..Self::default() };
        }
        let (checkpoint, changed) = reader.changed_since(self.checkpoint.take().as_ref())?;
        // A withdrawal can make room for the objects that did not fit.
        let is_gone = |uuid: &ObjectUuid| !matches!(reader.current(uuid), Ok(Some(_)));
        let changed = changed.filter(|changed| self.complete_since == 0 || !changed.iter().any(is_gone));
        let mut forgotten = std::mem::take(&mut self.forgotten);
        let mut is_changed = !forgotten.is_empty() || self.decisions.revision != decisions.revision;
        if let Some(mut changed) = changed {
            changed.append(&mut forgotten);
            for uuid in changed.iter().take_while(|_| !reader.is_cancelled()) {
                is_changed |= self.update(inputs, uuid, reader.current(uuid)?)?;
            }
        } else {
            self.read_all(inputs)?;
            is_changed = true;
        }
        if reader.is_cancelled() {
            return Err(ServiceError::not_yet("the request for a block list was cancelled"));
        }
        if is_changed {
            self.settle(inputs)?;
        }
        self.checkpoint = Some(checkpoint);
        Ok(())
    }

    /// Drops an object's values from memory. The next refresh reloads the object if it still exists.
    pub(super) fn forget(&mut self, object: &ObjectUuid) {
        if self.remove(object).is_some() {
            self.forgotten.insert(*object);
        }
    }

    fn read_all(&mut self, inputs: &ViewRefreshInputs<'_>) -> Result<(), StoreError> {
        let mut gone: BTreeSet<ObjectUuid> = self.parts.keys().copied().collect();
        self.complete_since = 0;
        for handle in inputs.reader.scan(&Query::default()) {
            let handle = handle?;
            let uuid = handle.object.uuid;
            gone.remove(&uuid);
            self.update(inputs, &uuid, Some(handle))?;
        }
        for uuid in gone.iter().take_while(|_| !inputs.reader.is_cancelled()) {
            self.remove(uuid);
        }
        Ok(())
    }

    /// Reloads one object. Returns whether it was or now is in the view.
    fn update(
        &mut self,
        inputs: &ViewRefreshInputs<'_>,
        uuid: &ObjectUuid,
        handle: Option<ObjectHandle>,
    ) -> Result<bool, StoreError> {
        let handle = handle.filter(|handle| handle.stored.0 >= self.complete_since);
        // Load the new entry first, because the old one may hold the only reference to a reusable table.
        let new = handle.map_or(Ok(None), |handle| inputs.part(&handle))?;
        let old = self.remove(uuid);
        let Some(mut new) = new else { return Ok(old.is_some()) };
        new.base = old.filter(|old| old.table.id == new.table.id).and_then(|old| old.base);
        self.weight += weight(&new);
        self.parts.insert(*uuid, new);
        if self.weight > VALUES_MAX {
            self.trim(VALUES_MAX / 10 * 9);
        }
        Ok(true)
    }

    fn remove(&mut self, uuid: &ObjectUuid) -> Option<BlockListObject> {
        let part = self.parts.remove(uuid)?;
        self.weight -= weight(&part);
        Some(part)
    }

    /// Drops the oldest objects until the view's size (values plus per-object overhead) is at most `weight`.
    fn trim(&mut self, weight: usize) {
        let by_age: BTreeSet<(u64, ObjectUuid)> = self.parts.iter().map(|(uuid, part)| (part.stored, *uuid)).collect();
        for (stored, uuid) in by_age {
            if self.weight <= weight {
                break;
            }
            self.remove(&uuid);
            self.complete_since = self.complete_since.max(stored + 1);
        }
    }

    /// Reapplies the growth limits and recomputes the view's digest.
    fn settle(&mut self, inputs: &ViewRefreshInputs<'_>) -> Result<(), StoreError> {
        let mut by_source = BTreeMap::<HubId, Vec<&mut BlockListObject>>::new();
        for part in self.parts.values_mut() {
            by_source.entry(part.origin).or_default().push(part);
        }
        for (hub, parts) in by_source {
            let source = inputs.decisions.of(&hub);
            growth::apply_growth_limit(parts, &source, |part| inputs.find_base(part, &source))?;
        }
        let mut hasher = HASHER.build_hasher();
        self.parts.values().filter(|part| !part.table.rows.is_empty()).for_each(|part| part.hash_content(&mut hasher));
        (self.digest, self.decisions) = (hasher.finish(), inputs.decisions.clone());
        Ok(())
    }
}

fn weight(part: &BlockListObject) -> usize {
    OBJECT_WEIGHT + part.table.rows.len()
}

impl ViewRefreshInputs<'_> {
    /// `None` if the object is hidden or unreadable.
    fn part(&self, handle: &ObjectHandle) -> Result<Option<BlockListObject>, StoreError> {
        let Some(table) = self.tables.get(self.reader, handle, self.context.access.formats(), &self.guard)? else {
            return Ok(None);
        };
        let summaries = self.context.sightings.summaries(self.reader, handle)?;
        let rows = table.rows.iter().enumerate().take_while(|_| !summaries.is_empty());
        let sighted =
            rows.filter_map(|(at, row)| Some((at, row.report.with(*summaries.get(&row.indicator)?)))).collect();
        let origin = handle.origin;
        let stored = handle.stored.0;
        Ok(Some(BlockListObject { table, origin, stored, sighted, standing: ListingStatus::Listed, base: None }))
    }

    fn find_base(&self, part: &mut BlockListObject, source: &SourceDecisions) -> Result<(), StoreError> {
        let uuid = part.table.object.uuid;
        let revision = self.decisions.revision;
        if part.base.as_ref().is_some_and(|base| base.revision == revision) {
            return Ok(());
        }
        let is_accepted = |version: &ObjectHandle| {
            let stored = version.stored.0;
            !version.is_withdrawn && stored <= source.accepted_until && !source.rejects(&uuid, stored)
        };
        let versions = self.reader.versions(&uuid)?;
        let mut arrival = (part.stored, part.table.object.index.0);
        for version in versions.iter().filter(|it| it.stored.0 > source.accepted_until && !it.is_withdrawn) {
            if self.reader.superseded_grant(version)?.is_some() {
                arrival = (version.stored.0, version.object.index.0);
                break;
            }
        }
        let accepted = versions.into_iter().rfind(is_accepted);
        let version = accepted.as_ref().map(|handle| handle.object);
        let has_row = match part.base.take().filter(|base| base.version == version) {
            Some(same) => same.has_row,
            None => match accepted.map_or(Ok(None), |handle| self.reader.open_superseded(&handle))? {
                Some(authorised) => {
                    let earlier = BlockValueTable::new(&authorised, self.context.access.formats(), &self.guard);
                    part.table.rows.iter().map(|row| earlier.find(part.table.text(row)).is_some()).collect()
                }
                None => Box::default(),
            },
        };
        part.base = Some(LastAcceptedVersion { revision, version, has_row, arrival });
        Ok(())
    }
}
