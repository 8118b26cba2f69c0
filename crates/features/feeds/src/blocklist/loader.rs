//! Loads what one reader sees of an object, and applies the guard and the growth limits to it. Views share the loaded
//! tables.
//!
//! New values are held back when one source grows suddenly. A source is the hub that published and signed an object.
//!
//! The result depends only on the objects that an account sees and on the stored decisions. Hidden objects and restarts
//! therefore do not affect a list, and no value is served before it is counted.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet, VecDeque};
use std::sync::{Arc, Weak};

use cresset_gateway::GatewayContext;
use cresset_hub::access::{Extracted, ObjectHandle, ReadGrant, Reader};
use cresset_hub::detection::IndicatorReport;
use cresset_hub::error::ServiceError;
use cresset_hub::sightings::FalsePositives;
use cresset_hub::tables::TableRows;
use cresset_interop::benign::Guard;
use cresset_protocol::ids::{HubId, ObjectUuid, SECONDS_PER_DAY};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRef;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::object::{
    BlockListExtract, BlockListObject, BlockValueTable, ExtractedValue, LastAcceptedVersion, ListingStatus,
    TableBuilder,
};

/// The reports of one object as they count for the organisations that dispute them, by organisation and row.
pub(super) type DisputedRows = BTreeMap<ObjectUuid, BTreeMap<usize, IndicatorReport>>;

pub(super) struct ViewRefreshInputs<'a> {
    pub(super) context: &'a GatewayContext,
    pub(super) reader: &'a Reader<'a>,
    pub(super) tables: &'a ValueTableRegistry,
    pub(super) guard: Arc<Guard>,
    pub(super) decisions: Arc<GrowthDecisions>,
    pub(super) false_positives: FalsePositives,
    /// A pass over all objects records its progress after this many.
    pub(super) pass_step: usize,
}

impl ViewRefreshInputs<'_> {
    /// Applies sightings to an object's rows. Returns the object as every organisation sees it, and the rows that
    /// single organisations dispute.
    pub(super) fn load_object_with_disputes(
        &self,
        handle: &ObjectHandle,
        table: Arc<BlockValueTable>,
    ) -> Result<(BlockListObject, DisputedRows), StoreError> {
        // Each row is a value, with a report from which it is scored. A sighting is an organisation's feedback
        // that it has seen the value, or that it is a false positive. It changes the report for everybody
        // (`sighted`), or for single organisations (`disputed`).
        let mut sighted = Vec::new();
        let mut disputed = DisputedRows::new();

        if !table.rows.is_empty()
            && let summaries = self.context.sightings.summarise_for_all_organisations(self.reader, handle)?
            && !(summaries.is_empty() && self.false_positives.is_empty())
        {
            for (row_index, row) in table.rows.iter().enumerate() {
                // Combine the feedback on this object with the false positives that are remembered for the value
                // itself.
                let mut sightings = summaries.get(&row.indicator).cloned().unwrap_or_default();
                self.false_positives.merge_value_reports_into_sightings(&mut sightings, self.reader, table.text(row));

                // To save memory, keep only the reports that sightings have changed.
                let report = row.report.with_sightings(sightings.common);
                if report != row.report {
                    sighted.push((row_index, report));
                }

                // An organisation that disputes the value gets a report of its own.
                for organisation in sightings.disputing_organisations() {
                    let own_report = row.report.with_sightings(sightings.latest_times_for_organisation(organisation));
                    disputed.entry(*organisation).or_default().insert(row_index, own_report);
                }
            }
        }

        let object = BlockListObject {
            benign: table.get_or_compute_benign_rows(&self.guard),
            table,
            origin: handle.origin,
            stored: handle.stored.0,
            sighted: sighted.into(),
            listing_status: ListingStatus::Listed,
            base: None,
        };
        Ok((object, disputed))
    }

    /// Applies the guard and the growth limit to the `unsettled` objects of one source.
    pub(super) fn mark_benign_and_limit_growth(
        &self,
        parts: &mut BTreeMap<ObjectUuid, BlockListObject>,
        hub: &HubId,
        unsettled: &BTreeSet<ObjectUuid>,
    ) -> Result<(), StoreError> {
        let source = self.decisions.resolve_source_decisions(hub);
        let mut undecided_values = 0;
        for uuid in unsettled {
            let Some(part) = parts.get_mut(uuid) else { continue };
            part.benign = part.table.get_or_compute_benign_rows(&self.guard);
            part.listing_status = ListingStatus::Listed;
            if source.is_rejected(uuid, part.stored) {
                self.refresh_accepted_baseline(part, &source)?;
                part.listing_status = ListingStatus::Rejected;
            } else if part.stored > source.accepted_until {
                undecided_values += part.count_non_benign_rows();
            }
        }

        // Skip the costly comparison if the source is within its limit even when every value counts as new.
        if undecided_values <= source.limit.unwrap_or(GROWTH_LIMIT_MIN) {
            return Ok(());
        }
        self.apply_growth_limit(parts.values_mut().filter(|part| part.origin == *hub), &source)
    }

    /// Keeps one source from flooding the block lists, for example after a faulty import: those of its `objects` that
    /// exceed the daily limit of new values wait for an operator.
    fn apply_growth_limit<'p>(
        &self,
        objects: impl Iterator<Item = &'p mut BlockListObject>,
        source: &SourceDecisions,
    ) -> Result<(), StoreError> {
        let mut accepted = Vec::<&BlockListObject>::new();
        let mut undecided = Vec::new();
        for object in objects.filter(|object| object.listing_status != ListingStatus::Rejected) {
            if object.stored <= source.accepted_until {
                accepted.push(object);
            } else if object.count_non_benign_rows() > 0 {
                // An edited object counts only with the values that its last accepted version lacks.
                self.refresh_accepted_baseline(object, source)?;
                undecided.push(object);
            }
        }

        // Admit the objects in queue order. Those that do not fit within the limit must wait.
        undecided.sort_by_key(|object| object.queue_position());
        let unrejected = accepted.iter().copied().chain(undecided.iter().map(|object| &**object));
        let daily_limit = compute_daily_limit(unrejected, source);
        let statuses = assign_statuses_within_growth_limit(&accepted, &undecided, daily_limit);
        for (object, status) in undecided.into_iter().zip(statuses) {
            object.listing_status = status;
        }
        Ok(())
    }

    /// Sets `part.base` to the object's last version that was accepted for the block lists. A hub may add only so
    /// many new values a day, and this baseline says which are new: an event that grows from 100 to 105 addresses
    /// adds five. `source` holds the operator's decisions on the publishing hub.
    fn refresh_accepted_baseline(
        &self,
        part: &mut BlockListObject,
        source: &SourceDecisions,
    ) -> Result<(), StoreError> {
        // Nothing to do if the operator's decisions have not changed since `base` was set.
        let uuid = part.table.object.uuid;
        let revision = self.decisions.revision;
        if part.base.as_ref().is_some_and(|base| base.revision == revision) {
            return Ok(());
        }

        // Search the object's history for when its first unaccepted version arrived, and for the last accepted one.
        let mut versions = Vec::new();
        for version in self.reader.list_version_handles(&uuid)? {
            // The values of a version that was only superseded do not count as growth again.
            if !version.is_withdrawn || self.reader.is_superseded(&version)? {
                versions.push(version);
            }
        }

        let arrival = self.find_first_unaccepted_arrival(part, &versions, source)?;
        let accepted = versions.into_iter().rfind(|version| {
            let stored = version.stored.0;
            stored <= source.accepted_until && !source.is_rejected(&uuid, stored)
        });
        let version = accepted.as_ref().map(|handle| handle.object);

        // Find which current values the accepted version had too (`has_row`).
        let (has_row, replaceable) = match (part.base.take(), accepted) {
            // The baseline is the same as last time, so the earlier comparison still holds.
            (Some(previous), _) if previous.version == version => (previous.has_row, previous.replaceable),
            (_, Some(handle)) => self.find_kept_and_replaceable_values(&part.table, &handle)?,

            // No version was ever accepted, so every value is new.
            (_, None) => (Box::default(), 0),
        };

        part.base = Some(Box::new(LastAcceptedVersion { revision, version, has_row, replaceable, arrival }));
        Ok(())
    }

    /// Returns the storage time and log index of the first visible version that is not yet accepted.
    fn find_first_unaccepted_arrival(
        &self,
        part: &BlockListObject,
        versions: &[ObjectHandle],
        source: &SourceDecisions,
    ) -> Result<(u64, u64), StoreError> {
        for version in versions {
            if version.stored.0 > source.accepted_until && self.reader.decide_grant_uncached(version)?.is_some() {
                return Ok((version.stored.0, version.object.index.0));
            }
        }
        Ok((part.stored, part.table.object.index.0))
    }

    /// Computes [`LastAcceptedVersion::has_row`] and [`LastAcceptedVersion::replaceable`].
    fn find_kept_and_replaceable_values(
        &self,
        current: &BlockValueTable,
        accepted: &ObjectHandle,
    ) -> Result<(Box<[bool]>, usize), StoreError> {
        let Some(extracted) = self.reader.read_extract::<BlockListExtract>(accepted)? else {
            return Ok((Box::default(), 0));
        };

        let accepted_values: HashSet<&str> = extracted.rows.iter().map(|value| value.text.as_str()).collect();
        let has_row = current.rows.iter().map(|row| accepted_values.contains(current.text(row))).collect();

        if !extracted.grant.is_feed_edition() {
            return Ok((has_row, 0));
        }

        // Count the distinct values that a feed has dropped. Benign ones never counted, so they make no room
        // either.
        let dropped = extracted.rows.iter().filter(|value| current.find_row_index(&value.text).is_none());
        let counted = dropped.filter(|value| !current.is_guarded(value.form(), &value.text, &self.guard));
        Ok((has_row, counted.map(|value| value.text.as_str()).collect::<HashSet<_>>().len()))
    }
}

/// Objects with more units are loaded one at a time, so that concurrent requests do not each load a copy.
const BATCHED_UNITS_MAX: u64 = 4_096;

/// `None` if the object is hidden or unreadable.
type VisibleTable = Option<Arc<BlockValueTable>>;

/// Weak references to the tables in use: one for each object version and distinct grant.
#[derive(Default)]
pub(super) struct ValueTableRegistry {
    tables: Mutex<HashMap<ObjectRef, Vec<Weak<BlockValueTable>>>>,
    loading_large: Mutex<()>,
}

impl ValueTableRegistry {
    /// Returns the table of what the reader sees under its `grant`.
    fn get_or_load_visible_table(
        &self,
        reader: &Reader<'_>,
        handle: &ObjectHandle,
        grant: Option<ReadGrant>,
    ) -> Result<VisibleTable, StoreError> {
        let Some(grant) = grant else { return Ok(None) };
        let digest = grant.digest();
        let find_loaded = || find_table_for_grant(self.tables.lock().get(&handle.object)?, digest);

        let must_load_large = handle.units > BATCHED_UNITS_MAX && find_loaded().is_none();
        let _loading = if must_load_large { Some(self.loading_large.lock()) } else { None };

        // Another request may have loaded the table while this one waited for the lock.
        if let Some(table) = find_loaded() {
            return Ok(Some(table));
        }

        let reported = reader.load_report_time(handle)?;
        let new_builder = |values| TableBuilder::new(handle, reported, values);
        let loaded = reader.read_extract_into::<BlockListExtract, _>(handle, new_builder)?;
        Ok(loaded.map(|(grant, builder)| self.intern_table(builder.finish(handle, &grant))))
    }

    /// Checks policy, and visits the table of each handle. Reads the extracts of new, small objects in one batch.
    pub(super) fn for_each_table(
        &self,
        reader: &Reader<'_>,
        handles: Vec<ObjectHandle>,
        mut visit: impl FnMut(&ObjectHandle, VisibleTable) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        let is_batched = |handle: &ObjectHandle| {
            handle.units <= BATCHED_UNITS_MAX && !self.tables.lock().contains_key(&handle.object)
        };
        let (batch, others): (Vec<_>, Vec<_>) = handles.into_iter().partition(is_batched);

        let build = |handle: &ObjectHandle, extracted: Option<Extracted<ExtractedValue>>| {
            let Some(Extracted { grant, rows }) = extracted else { return Ok(None) };
            let mut builder = TableBuilder::new(handle, reader.load_report_time(handle)?, rows.len());
            builder.extend(rows);
            Ok(Some(self.intern_table(builder.finish(handle, &grant))))
        };
        for (handle, table) in batch.iter().zip(reader.map_extracts_in_parallel::<BlockListExtract, _>(&batch, build)?)
        {
            visit(handle, table)?;
        }

        let grants = reader.decide_grants(&others)?;
        for (handle, grant) in others.iter().take_while(|_| !reader.is_cancelled()).zip(grants) {
            visit(handle, self.get_or_load_visible_table(reader, handle, grant?)?)?;
        }
        Ok(())
    }

    /// Registers a table. If an equal one is already in use, returns that one instead.
    fn intern_table(&self, table: BlockValueTable) -> Arc<BlockValueTable> {
        let table = Arc::new(table);
        let mut tables = self.tables.lock();

        // Drop the entries whose tables are no longer in use, if the map would otherwise have to grow.
        if tables.len() == tables.capacity() {
            tables.retain(|_, variants| variants.iter().any(|table| table.strong_count() > 0));
            let live = tables.len();
            tables.reserve(live);
        }

        // An object has one table for each selection of its content that policy grants to some reader.
        let variants = tables.entry(table.object).or_default();
        if let Some(earlier) = find_table_for_grant(variants, table.grant_digest) {
            return earlier;
        }

        variants.retain(|table| table.strong_count() > 0);
        variants.reserve_exact(1);
        variants.push(Arc::downgrade(&table));
        table
    }
}

fn find_table_for_grant(variants: &[Weak<BlockValueTable>], grant_digest: u64) -> VisibleTable {
    variants.iter().filter_map(Weak::upgrade).find(|table| table.grant_digest == grant_digest)
}

/// The time over which a source's new values are added up.
pub(super) const GROWTH_WINDOW_S: u64 = SECONDS_PER_DAY;
/// New values that every source may add within the window.
pub(super) const GROWTH_LIMIT_MIN: usize = 10_000;
/// A large source may add its accepted value count divided by this. Only TLP:CLEAR and TLP:GREEN values count, so that all accounts
/// get about the same limit.
const GROWTH_LIMIT_DIVISOR: usize = 2;

/// Returns how many new values a source may add within the window. Duplicate values count once.
pub(super) fn compute_daily_limit<'a>(
    parts: impl Iterator<Item = &'a BlockListObject>,
    source: &SourceDecisions,
) -> usize {
    if let Some(limit) = source.limit {
        return limit;
    }

    let mut values = HashSet::<&str>::new();
    for part in parts {
        let is_accepted = part.stored <= source.accepted_until && part.listing_status != ListingStatus::Rejected;
        let rows = part
            .iter_non_benign_rows()
            .filter(|(row, is_in_base)| row.tlp <= Tlp::Green && (is_accepted || *is_in_base));
        values.extend(rows.map(|(row, _)| part.table.text(row)));
    }
    GROWTH_LIMIT_MIN.max(values.len() / GROWTH_LIMIT_DIVISOR)
}

/// Admits objects, oldest first, whose new values fit within the window's limit. A waiting object uses none of the limit, so a
/// small urgent event can overtake a large import.
fn assign_statuses_within_growth_limit(
    accepted: &[&BlockListObject],
    undecided: &[&mut BlockListObject],
    limit: usize,
) -> Vec<ListingStatus> {
    // A value is new only if no accepted object has it.
    let mut new_values: HashSet<&str> = undecided.iter().flat_map(|object| object.added_values()).collect();
    for object in accepted {
        for row in &object.table.rows {
            new_values.remove(object.table.text(row));
        }
    }

    // The arrival times and the growth of the objects that were admitted within the window, and the sum of that growth.
    let mut admitted = VecDeque::<(u64, usize)>::new();
    let mut used = 0;
    let mut statuses = Vec::with_capacity(undecided.len());

    for object in undecided {
        let (arrived, _) = object.queue_position();
        while let Some((_, count)) = admitted.pop_front_if(|(time, _)| *time + GROWTH_WINDOW_S <= arrived) {
            used -= count;
        }

        let mut added: Vec<&str> = object.added_values().filter(|text| new_values.contains(text)).collect();
        added.dedup();

        // Values that replace those which a feed has dropped are not growth.
        let replaceable = object.base.as_ref().map_or(0, |base| base.replaceable);
        let growth = added.len().saturating_sub(replaceable);
        if used + growth > limit {
            statuses.push(ListingStatus::Waiting(added.len()));
            continue;
        }

        used += growth;
        admitted.push_back((arrived, growth));
        for text in added {
            new_values.remove(text);
        }
        statuses.push(ListingStatus::Listed);
    }

    statuses
}

const KEY: &str = "growth";

/// Operators' decisions on block list growth. Times are POSIX seconds, compared with when an object version was stored here.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct GrowthDecisions {
    /// Incremented on every change.
    pub(super) revision: u64,
    /// When a non-empty list was first served. Until then no device depends on the lists, so growth is not limited.
    pub(super) in_use_since: Option<u64>,
    /// By hexadecimal hub id.
    sources: BTreeMap<String, SourceDecisions>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SourceDecisions {
    /// Versions stored up to this time are accepted, unless they are in `rejected`.
    pub(super) accepted_until: u64,
    /// The operator's replacement for the automatic limit.
    pub(super) limit: Option<usize>,
    /// Rejected versions by object UUID, as ranges of storage time (start exclusive, end inclusive).
    pub(super) rejected: BTreeMap<String, Vec<(u64, u64)>>,
}

impl GrowthDecisions {
    pub(super) fn resolve_source_decisions(&self, hub: &HubId) -> SourceDecisions {
        let source = self.sources.get(&hub.to_string()).cloned().unwrap_or_default();
        SourceDecisions { accepted_until: source.accepted_until.max(self.in_use_since.unwrap_or(u64::MAX)), ..source }
    }

    pub(super) fn has_rejections(&self) -> bool {
        self.sources.values().any(|source| !source.rejected.is_empty())
    }

    pub(super) fn get_or_insert_source(&mut self, hub: &HubId) -> &mut SourceDecisions {
        self.sources.entry(hub.to_string()).or_default()
    }
}

impl SourceDecisions {
    pub(super) fn is_rejected(&self, object: &ObjectUuid, stored: u64) -> bool {
        let covers = |(after, until): &(u64, u64)| *after < stored && stored <= *until;
        !self.rejected.is_empty() && self.rejected.get(&object.hyphenated()).is_some_and(|all| all.iter().any(covers))
    }

    pub(super) fn accept_until(&mut self, time: u64) {
        self.accepted_until = self.accepted_until.max(time);
    }
}

pub(super) struct GrowthDecisionStore {
    values: TableRows,
    /// The last value that was read, as stored and parsed.
    cached: Mutex<(Vec<u8>, Arc<GrowthDecisions>)>,
    write_lock: Mutex<()>,
}

impl GrowthDecisionStore {
    pub(super) fn new(values: TableRows) -> Self {
        Self { values, cached: Mutex::default(), write_lock: Mutex::default() }
    }

    /// Reads the database on every call, because a gateway process is not notified of changes.
    pub(super) fn read(&self) -> Result<Arc<GrowthDecisions>, ServiceError> {
        let Some(stored) = self.values.get(KEY)? else { return Ok(Arc::default()) };
        let mut cached = self.cached.lock();
        if cached.0 != stored {
            let parsed = serde_json::from_slice(&stored).map_err(|error| {
                ServiceError::integrity_error(format!("cannot read the decisions on block lists: {error}"))
            })?;
            *cached = (stored, Arc::new(parsed));
        }
        Ok(cached.1.clone())
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut GrowthDecisions)) -> Result<(), ServiceError> {
        let _writing = self.write_lock.lock();
        let mut decisions = Arc::unwrap_or_clone(self.read()?);
        change(&mut decisions);
        decisions.revision += 1;
        Ok(self.values.commit_json(KEY, &decisions)?)
    }
}
