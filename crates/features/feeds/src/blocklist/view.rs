//! The objects that all accounts with the same rights may block, kept current from the change feed.
//!
//! Every request first refreshes its view. The reader's checkpoint expires when policy, roster or account change, or
//! when an embargo or retention period ends. Policy is then re-evaluated for every object, but only changed ones are
//! loaded again.
//!
//! An overlay has one organisation's false positives and expiries. Assets need none: they select victims, which block
//! lists never have. The view indexes its values, so that an overlay costs only as much as the values that it changes.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::hash::{BuildHasher, RandomState};
use std::sync::{Arc, OnceLock};

use cresset_hub::access::{HeldBackObjects, ObjectHandle, Query, ReadCheckpoint};
use cresset_hub::detection::IndicatorReport;
use cresset_hub::error::ServiceError;
use cresset_hub::sightings::FalsePositives;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_provenance::StoreError;

use super::list::strip_scheme_and_credentials;
use super::loader::{DisputedRows, GrowthDecisions, ViewRefreshInputs};
use super::object::{BlockListObject, BlockValueTable, ListingStatus};

/// Objects whose extracts are read together.
const BATCH: usize = 256;
/// Maximum number of values in a view, counted per indicator. Beyond it, the oldest objects are dropped.
pub(super) const VALUES_MAX: usize = 5_000_000;
/// The memory overhead of an object, expressed as a number of values.
const OBJECT_WEIGHT: usize = 4;

#[derive(Default)]
pub(super) struct BlockListView {
    pub(super) parts: BTreeMap<ObjectUuid, BlockListObject>,
    pub(super) overlays: Overlays,
    pub(super) held_back: HeldBackObjects,
    /// Built when an overlay first needs it.
    index: OnceLock<ValueIndex>,
    /// The decisions from which the objects' listing statuses were computed.
    pub(super) decisions: Arc<GrowthDecisions>,
    /// Objects stored before this time were dropped to stay within `VALUES_MAX`; 0 if none were.
    pub(super) complete_since: u64,
    /// A hash of the guard, the objects, their sightings and their listing status. It is part of the cache key of the lists built from them.
    pub(super) digest: u64,
    /// `None` if all objects must be read again.
    checkpoint: Option<ReadCheckpoint>,
    /// Where an unfinished pass over all objects continues. At a large hub, that pass takes longer than a request may.
    pub(super) unread_from: Option<ObjectUuid>,
    guard_generation: u64,
    /// The reports that all objects outside `stale` were loaded with.
    false_positives: Option<FalsePositives>,
    /// Objects that have changed or were forgotten, and must be loaded again.
    stale: BTreeSet<ObjectUuid>,
    /// By source, the objects that are new, or that a growth limit holds back or still counts. The others are settled:
    /// only new decisions or a new guard can affect them, so a change costs no pass over them.
    unsettled: BTreeMap<HubId, BTreeSet<ObjectUuid>>,
    /// The sum of the settled objects' hashes.
    settled_digest: u64,
    /// The sources whose objects have changed since the guard and the growth limits were applied.
    changed_sources: BTreeSet<HubId>,
    weight: usize,
}

impl BlockListView {
    /// Brings the view up to date with the store, the policy and the operators' decisions.
    pub(super) fn refresh(&mut self, inputs: &ViewRefreshInputs<'_>) -> Result<(), ServiceError> {
        self.mark_stale_objects(inputs)?;

        // The fields now hold all remaining work. If this request is cancelled, the next one continues it.
        while let Some(first) = self.unread_from {
            self.unread_from = self.reload_next_object_batch(inputs, first)?;
        }

        let stale = self.stale.clone();
        let handles = stale.iter().filter_map(|uuid| inputs.reader.current_handle(uuid).transpose());
        self.reload_objects_and_drop_missing(inputs, handles, stale.clone())?;
        self.stale.clear();

        self.recompute_statuses_and_digest(inputs)
    }

    /// Records which objects must be loaded again: those that changed since the last refresh, or else all of them.
    fn mark_stale_objects(&mut self, inputs: &ViewRefreshInputs<'_>) -> Result<(), ServiceError> {
        if let Some(before) = &self.false_positives {
            self.stale.append(
                &mut inputs.context.sightings.find_objects_with_changed_reports(before, &inputs.false_positives)?,
            );
        }
        self.false_positives = Some(inputs.false_positives.clone());

        let (checkpoint, changed) = inputs.reader.find_changes_since(self.checkpoint.take().as_ref())?;
        let changed = changed.filter(|changed| !self.has_room_for_dropped_objects(inputs, changed));

        match changed {
            Some(mut changed) => self.stale.append(&mut changed),
            // Reload all objects.
            None => {
                self.stale.clear();
                self.complete_since = 0;
                self.unread_from = Some(ObjectUuid([0; 16]));
            }
        }

        self.checkpoint = Some(checkpoint);
        Ok(())
    }

    /// Whether the view was full and one of the `changed` objects is gone. Only a full pass finds those that now fit.
    fn has_room_for_dropped_objects(&self, inputs: &ViewRefreshInputs<'_>, changed: &BTreeSet<ObjectUuid>) -> bool {
        let is_gone = |uuid: &ObjectUuid| !matches!(inputs.reader.current_handle(uuid), Ok(Some(_)));
        self.complete_since != 0 && changed.iter().any(is_gone)
    }

    /// Takes one step of a pass over all objects. Returns where the next begins.
    fn reload_next_object_batch(
        &mut self,
        inputs: &ViewRefreshInputs<'_>,
        first: ObjectUuid,
    ) -> Result<Option<ObjectUuid>, ServiceError> {
        let end = ObjectUuid([u8::MAX; 16]);
        let query = Query { uuids: first..=end, ..Query::default() };
        let mut handles =
            inputs.reader.scan_candidates(&query).take(inputs.pass_step + 1).collect::<Result<Vec<_>, _>>()?;
        let next = handles.get(inputs.pass_step).map(|handle| handle.object.uuid);
        handles.truncate(inputs.pass_step);

        let known = self.parts.range(first..).map(|(uuid, _)| *uuid);
        let known = known.take_while(|uuid| next.is_none_or(|next| *uuid < next)).collect();
        self.reload_objects_and_drop_missing(inputs, handles.into_iter().map(Ok), known)?;
        Ok(next)
    }

    /// Drops an object's values from memory. The next refresh reloads the object if it still exists.
    pub(super) fn evict_object(&mut self, object: &ObjectUuid) {
        if self.remove(object).is_some() {
            self.stale.insert(*object);
            self.held_back = Arc::default();
        }
    }

    pub(super) fn get_or_build_index(&self) -> &ValueIndex {
        self.index.get_or_init(|| ValueIndex::new(self.parts.values()))
    }

    /// Updates this view, the in-memory copy of the objects from which block lists are built. Loads the stored
    /// objects that `handles` refer to, and removes those in `outdated` that are not among them, such as withdrawn
    /// ones.
    fn reload_objects_and_drop_missing(
        &mut self,
        inputs: &ViewRefreshInputs<'_>,
        handles: impl Iterator<Item = Result<ObjectHandle, StoreError>>,
        mut outdated: BTreeSet<ObjectUuid>,
    ) -> Result<(), ServiceError> {
        let mut handles = handles.fuse();

        loop {
            let mut batch = handles.by_ref().take(BATCH).collect::<Result<Vec<_>, _>>()?;

            // A cancelled scan ends early, and must not be taken for a complete one.
            if inputs.reader.is_cancelled() {
                return Err(ServiceError::retryable_error("the request for a block list was cancelled"));
            }
            if batch.is_empty() {
                break;
            }

            // Load the objects that are recent enough for this view, and strike them off the outdated set.
            batch.retain(|handle| handle.stored.0 >= self.complete_since);
            inputs.tables.for_each_table(inputs.reader, batch, |handle, table| {
                // `table` has the object's values to block. If it is `None`, the object leaves the view.
                outdated.remove(&handle.object.uuid);
                self.replace_or_remove_object(inputs, handle, table)
            })?;
        }

        // Whatever was not loaded again no longer belongs in the view.
        for uuid in &outdated {
            self.remove(uuid);
        }
        Ok(())
    }

    fn replace_or_remove_object(
        &mut self,
        inputs: &ViewRefreshInputs<'_>,
        handle: &ObjectHandle,
        table: Option<Arc<BlockValueTable>>,
    ) -> Result<(), StoreError> {
        let uuid = &handle.object.uuid;
        let old = self.remove(uuid);
        let Some(table) = table else { return Ok(()) };

        let (mut new, disputed) = inputs.load_object_with_disputes(handle, table)?;
        self.overlays.set_disputes(uuid, disputed);
        new.base = old.filter(|old| old.table.id == new.table.id).and_then(|old| old.base);
        self.weight += memory_weight(&new);
        self.unsettled.entry(new.origin).or_default().insert(*uuid);
        self.changed_sources.insert(new.origin);
        self.parts.insert(*uuid, new);

        if self.weight > VALUES_MAX {
            self.evict_oldest_until_within_size(VALUES_MAX / 10 * 9);
        }
        Ok(())
    }

    fn remove(&mut self, uuid: &ObjectUuid) -> Option<BlockListObject> {
        let part = self.parts.remove(uuid)?;
        self.overlays.set_disputes(uuid, DisputedRows::new());
        self.weight -= memory_weight(&part);
        self.changed_sources.insert(part.origin);
        if !self.unsettled.entry(part.origin).or_default().remove(uuid) {
            self.settled_digest = self.settled_digest.wrapping_sub(part.hash_content());
        }
        Some(part)
    }

    /// Drops the oldest objects until the view's size (values plus per-object overhead) is at most `weight`.
    fn evict_oldest_until_within_size(&mut self, weight: usize) {
        let by_age: BTreeSet<(u64, ObjectUuid)> = self.parts.iter().map(|(uuid, part)| (part.stored, *uuid)).collect();
        for (stored, uuid) in by_age {
            if self.weight <= weight {
                break;
            }
            self.remove(&uuid);
            self.complete_since = self.complete_since.max(stored + 1);
        }
    }

    /// Applies the guard and the growth limits to what has changed, and updates the view's digest.
    fn recompute_statuses_and_digest(&mut self, inputs: &ViewRefreshInputs<'_>) -> Result<(), ServiceError> {
        if self.decisions.revision != inputs.decisions.revision || self.guard_generation != inputs.guard.generation() {
            for (uuid, part) in &self.parts {
                self.unsettled.entry(part.origin).or_default().insert(*uuid);
            }
            self.changed_sources.extend(self.unsettled.keys());
            self.settled_digest = 0;
            self.decisions = inputs.decisions.clone();
            self.guard_generation = inputs.guard.generation();
        }
        if self.changed_sources.is_empty() {
            return Ok(());
        }

        for hub in &self.changed_sources {
            let unsettled = self.unsettled.entry(*hub).or_default();
            inputs.mark_benign_and_limit_growth(&mut self.parts, hub, unsettled)?;

            let accepted_until = self.decisions.resolve_source_decisions(hub).accepted_until;
            unsettled.retain(|uuid| {
                let Some(part) = self.parts.get(uuid) else { return false };
                let is_growth = part.stored > accepted_until && part.count_non_benign_rows() > 0;
                let is_settled = !is_growth && part.listing_status == ListingStatus::Listed;
                if is_settled {
                    self.settled_digest = self.settled_digest.wrapping_add(part.hash_content());
                }
                !is_settled
            });
        }
        self.changed_sources.clear();

        let held_back = self.list_unsettled().filter(|part| part.listing_status != ListingStatus::Listed);
        self.held_back = Arc::new(held_back.map(|part| (part.table.object.uuid, part.to_held_back())).collect());

        let hashes = self.list_unsettled().map(BlockListObject::hash_content);
        let digest = hashes.chain([self.guard_generation]).fold(self.settled_digest, u64::wrapping_add);
        if std::mem::replace(&mut self.digest, digest) != digest {
            self.index = OnceLock::new();
        }
        Ok(())
    }

    /// The objects that a growth limit holds back, or whose values it still counts.
    pub(super) fn list_unsettled(&self) -> impl Iterator<Item = &BlockListObject> {
        self.unsettled.values().flatten().filter_map(|uuid| self.parts.get(uuid))
    }
}

fn memory_weight(part: &BlockListObject) -> usize {
    OBJECT_WEIGHT + part.table.rows.len()
}

#[derive(Default)]
pub(super) struct ValueIndex {
    hasher: RandomState,
    objects: Vec<ObjectUuid>,
    /// For each row: the hash of its text, its index into `objects`, and its index in that object's table. Sorted.
    rows: Vec<(u32, u32, u32)>,
}

impl ValueIndex {
    pub(super) fn new<'a>(parts: impl Iterator<Item = &'a BlockListObject>) -> Self {
        let mut index = Self::default();
        for (part, object) in parts.filter(|part| !part.table.rows.is_empty()).zip(0_u32..) {
            index.objects.push(part.table.object.uuid);
            for (row, at) in part.table.rows.iter().zip(0_u32..) {
                let hash = index.hash_without_scheme(part.table.text(row));
                index.rows.push((hash, object, at));
            }
        }
        index.rows.sort_unstable();
        index.rows.shrink_to_fit();
        index
    }

    /// The object and index of each row that may have this text, under any URL scheme.
    pub(super) fn find_candidate_rows(&self, text: &str) -> Vec<(ObjectUuid, usize)> {
        let hash = self.hash_without_scheme(text);
        let from = self.rows.get(self.rows.partition_point(|row| row.0 < hash)..).unwrap_or_default();
        let same = from.iter().take_while(|row| row.0 == hash);
        same.filter_map(|&(_, object, at)| Some((*self.objects.get(object as usize)?, at as usize))).collect()
    }

    fn hash_without_scheme(&self, text: &str) -> u32 {
        self.hasher.hash_one(strip_scheme_and_credentials(text)) as u32
    }
}

/// The reports that an organisation has disputed, by object and row.
pub(super) type Disputes = BTreeMap<ObjectUuid, BTreeMap<usize, IndicatorReport>>;

/// The overlays of all organisations that share a view.
#[derive(Default)]
pub(super) struct Overlays {
    pub(super) disputes: HashMap<ObjectUuid, Disputes>,
    /// The organisations that have disputes in each object.
    disputing: HashMap<ObjectUuid, BTreeSet<ObjectUuid>>,
}

impl Overlays {
    /// Replaces all organisations' disputes in an object.
    fn set_disputes(&mut self, object: &ObjectUuid, disputed: DisputedRows) {
        for organisation in self.disputing.remove(object).unwrap_or_default() {
            if let Some(disputes) = self.disputes.get_mut(&organisation) {
                disputes.remove(object);
            }
        }
        for (organisation, rows) in disputed {
            self.disputing.entry(*object).or_default().insert(organisation);
            self.disputes.entry(organisation).or_default().insert(*object, rows);
        }
    }
}
