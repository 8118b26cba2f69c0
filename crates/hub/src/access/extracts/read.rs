//! Reads extracts for one principal: those of given objects, or of all recent objects in one sequential pass.
//!
//! Reading each object's record and summary, and asking policy, would cost ten times as much as reading its extract. The follower
//! therefore stores a digest of all that decisions depend on, the decision group. The scan decides for the first object of each
//! group in the usual way, and applies the result to the others.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};
use std::marker::PhantomData;
use std::sync::Arc;

use cresset_protocol::ids::{HubId, LogId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::{codec, domain};
use cresset_provenance::StoreError;
use cresset_provenance::catalog::{ExtractBytes, ExtractId};
use cresset_provenance::objects::ObjectRecord;

use super::definition::{
    DecisionGroup, EncodedRows, Extract, ExtractHeader, ExtractLayer, Extractor, LoadedExtract, classes_digest,
    extract_and_encode_rows,
};
use crate::access::grant::ReadGrant;
use crate::access::handle::{Memo, ObjectHandle, ObjectProfile};
use crate::access::reader::{ReadExtent, Reader};
use crate::access::service::AccessService;
use crate::catalog::{CatalogSummary, ChangeKind};
use crate::order::Terms;
use crate::parallel;

/// The extracts of larger objects are not read ahead, so that a batch needs little memory.
const BATCHED_UNITS_MAX: u64 = 1_024;

/// Decisions that one scan remembers.
const GROUPS_MAX: usize = 8_192;

type ExtractResult<R> = Result<Option<Extracted<R>>, StoreError>;

/// The rows that a principal may see of one version.
pub struct Extracted<R> {
    /// The parts of the version that the principal may see.
    pub grant: ReadGrant,
    /// Their rows, in the order in which they were written.
    pub rows: Vec<R>,
}

/// The rows of a redacted view, for an extract that [uses all units](Extract::USES_ALL_UNITS). Without them, one hidden unit
/// would make every list open the object.
struct RedactedRows<E>(EncodedRows, PhantomData<fn() -> E>);

impl<E: Extract> Memo for RedactedRows<E> {
    fn heap_bytes(&self) -> usize {
        self.0.bytes.capacity()
    }
}

#[derive(Default)]
struct ReadAhead {
    profile: Option<Arc<ObjectProfile>>,
    extract: Option<ExtractBytes>,
}

impl<'a> Reader<'a> {
    /// The rows of the visible part of a version, current or not. `None` if it is hidden or unreadable. Logs the read of TLP:RED.
    pub fn read_extract<E: Extract>(&self, handle: &ObjectHandle) -> ExtractResult<E::Row> {
        self.read_extract_prefetched::<E>(handle, ReadAhead::default())
    }

    /// Like [`Self::read_extract`], but adds each row to a collection as soon as it is decoded. `with_capacity` makes that
    /// collection for a number of rows. For large versions, whose decoded rows would take more memory than the result.
    pub fn read_extract_into<E: Extract, C: Extend<E::Row>>(
        &self,
        handle: &ObjectHandle,
        with_capacity: impl Fn(usize) -> C,
    ) -> Result<Option<(ReadGrant, C)>, StoreError> {
        self.collect_visible_rows::<E, C>(handle, ReadAhead::default(), with_capacity)
    }

    /// [`Self::read_extract`] for each of a few hundred versions, with a few reads of the store for all small ones.
    pub fn read_extracts<'r, E: Extract>(
        &'r self,
        handles: &'r [ObjectHandle],
    ) -> Result<impl Iterator<Item = ExtractResult<E::Row>> + use<'r, 'a, E>, StoreError> {
        let entries = handles.iter().zip(self.prefetch_extracts(Extractor::new::<E>(), handles)?);

        // Policy is asked only when the caller takes an item.
        Ok(entries.map(move |(handle, ahead)| self.read_extract_prefetched::<E>(handle, ahead)))
    }

    /// Like [`Self::read_extracts`], but spreads the versions over the cores, at a low priority, and passes each result to `convert`.
    /// For bulk reads: while the follower lags behind, they must open every object.
    pub fn map_extracts_in_parallel<E: Extract, T: Send>(
        &self,
        handles: &[ObjectHandle],
        convert: impl Fn(&ObjectHandle, Option<Extracted<E::Row>>) -> Result<T, StoreError> + Send + Sync,
    ) -> Result<Vec<T>, StoreError> {
        let entries = handles.iter().zip(self.prefetch_extracts(Extractor::new::<E>(), handles)?);

        let read = |(handle, ahead)| convert(handle, self.read_extract_prefetched::<E>(handle, ahead)?);

        // The context names the requester in the records of these reads.
        let jobs = Vec::from_iter(entries.map(|entry| cresset_tasks::bind_to_context(|| read(entry))));
        parallel::READ.map(jobs, |job| job()).into_iter().collect()
    }

    /// Loads ahead what is needed to read many small objects, with two store reads in all instead of two for each.
    /// It returns each object's profile (the facts on which access is decided) and its extract (rows precomputed
    /// from its content). Entries that stay empty are loaded singly later.
    fn prefetch_extracts(&self, extractor: Extractor, handles: &[ObjectHandle]) -> Result<Vec<ReadAhead>, StoreError> {
        let mut entries = Vec::from_iter(handles.iter().map(|_| ReadAhead::default()));
        let mut targets = Vec::new();
        let mut records = Vec::new();
        let mut ids = Vec::new();
        for (handle, ahead) in handles.iter().zip(&mut entries) {
            if let Some(record) = handle.record.as_deref()
                && record.units <= BATCHED_UNITS_MAX
                && let Some(id) = extractor.extract_id_for_record(record)
            {
                targets.push((handle, ahead));
                records.push(record);
                ids.push(id);
            }
        }

        // Returning `None` leaves the objects themselves unopened.
        self.access.catalog.open_small_versions(&records, |number, summary, _| {
            let (handle, ahead) = targets.get_mut(number)?;
            // After an error the summary is read again, which reports it.
            ahead.profile = self.access.new_profile(handle, summary).ok();
            None::<()>
        })?;

        for ((_, ahead), extract) in targets.into_iter().zip(self.access.log.store.catalog.extracts(&ids)?) {
            ahead.extract = extract;
        }
        Ok(entries)
    }

    fn read_extract_prefetched<E: Extract>(&self, handle: &ObjectHandle, ahead: ReadAhead) -> ExtractResult<E::Row> {
        let collected = self.collect_visible_rows::<E, _>(handle, ahead, Vec::with_capacity)?;
        Ok(collected.map(|(grant, rows)| Extracted { grant, rows }))
    }

    fn collect_visible_rows<E: Extract, C: Extend<E::Row>>(
        &self,
        handle: &ObjectHandle,
        ahead: ReadAhead,
        with_capacity: impl Fn(usize) -> C,
    ) -> Result<Option<(ReadGrant, C)>, StoreError> {
        let profile = match self.access.cache.get(handle).or(ahead.profile) {
            None => self.access.load_profile_uncached(handle)?,
            known => known,
        };
        let Some(profile) = profile else { return Ok(None) };
        let Some(grant) = self.decide_visibility(handle, profile, None)?.grant() else { return Ok(None) };
        if !handle.media_type().is_some_and(E::covers_media_type) {
            return Ok(Some((grant, with_capacity(0))));
        }

        let is_red = match E::USES_ALL_UNITS {
            true => grant.shows_tlp_red_metadata() || grant.may_show_red_tag(),
            false => grant.strictest_tlp() == Tlp::Red,
        };
        self.log_read_if_red(is_red, handle)?;
        self.record_read(handle, &grant, ReadExtent::Line);

        let stored = self.load_stored_rows::<E>(handle, &grant, ahead.extract)?;
        let rows = match stored.and_then(|stored| stored.decode_visible::<E::Row, C>(&grant, &with_capacity)) {
            None => self.compute_rows_from_object::<E, C>(handle, &grant, &with_capacity)?,
            decoded => decoded,
        };
        Ok(rows.map(|rows| (grant, rows)))
    }

    fn load_stored_rows<E: Extract>(
        &self,
        handle: &ObjectHandle,
        grant: &ReadGrant,
        read_ahead: Option<ExtractBytes>,
    ) -> Result<Option<EncodedRows>, StoreError> {
        let store = &self.access.log.store;
        let extractor = Extractor::new::<E>();
        let Some(id) = handle.record.as_deref().and_then(|record| extractor.extract_id_for_record(record)) else {
            return Ok(None);
        };
        if (E::USES_ALL_UNITS && !grant.shows_all_unchanged()) || store.catalog.is_unreadable(&handle.object) {
            return Ok(None);
        }

        let loaded = match read_ahead {
            None => LoadedExtract::read(store, id, extractor.revision)?,
            own => LoadedExtract::load_with_bases(store, own, extractor.revision)?,
        };

        let fits = |loaded: &LoadedExtract| {
            loaded.header.matches_version(&handle.object)
                && loaded.header.classes == classes_digest(&grant.profile.summary)
        };
        Ok(loaded.filter(fits).map(|loaded| loaded.rows))
    }

    fn compute_rows_from_object<E: Extract, C: Extend<E::Row>>(
        &self,
        handle: &ObjectHandle,
        grant: &ReadGrant,
        with_capacity: impl Fn(usize) -> C,
    ) -> Result<Option<C>, StoreError> {
        if let Some(known) = grant.find_memo::<RedactedRows<E>>() {
            return Ok(known.0.decode_all::<E::Row, C>(with_capacity));
        }

        let Some(shown) = self.open_without_access_log(handle, grant.clone())? else { return Ok(None) };
        let encoded = extract_and_encode_rows::<E>(self.access.formats(), shown.view(), None);
        let rows = encoded.decode_all::<E::Row, C>(with_capacity);
        if E::USES_ALL_UNITS {
            self.memoise(grant, || RedactedRows::<E>(encoded, PhantomData));
        }
        Ok(rows)
    }
}

/// A visible object that has one version, is not withdrawn, and did not come as history.
pub struct ScannedObject<'a> {
    pub uuid: ObjectUuid,
    pub version: ObjectVersion,
    /// When it was stored here.
    pub stored: UnixSeconds,
    /// The hub that published it. Policy does not ask to withhold it.
    pub origin: HubId,
    /// Its format.
    pub media_type: &'a str,
    /// As [`ReadGrant::digest`].
    pub grant_digest: u64,
    /// As [`Reader::was_released_to_all`].
    pub went_to_all: Option<bool>,
}

enum GroupDecision {
    Hidden,
    Visible(Box<VisibleGroup>),
}

/// The first object of a group, and what was decided for it.
struct VisibleGroup {
    handle: ObjectHandle,
    grant: ReadGrant,
    grant_digest: u64,
    went_to_all: Option<bool>,
}

impl GroupDecision {
    /// Passes a member of the group to `visit`, unless it is hidden. `false` if its rows cannot be read from `layer`.
    fn try_visit_member_rows<E: Extract>(
        &self,
        layer: &ExtractLayer,
        id: ExtractId,
        visit: &mut impl FnMut(&ScannedObject<'_>, Vec<E::Row>),
    ) -> bool {
        let Self::Visible(first) = self else { return true };
        let Some(encoded) = layer.rows_unless_patch() else { return false };
        let Some(rows) = encoded.decode_visible::<E::Row, _>(&first.grant, Vec::with_capacity) else { return false };
        let object = ScannedObject {
            uuid: layer.header.uuid,
            version: layer.header.version,
            stored: id.stored(),
            origin: first.handle.origin,
            media_type: first.handle.media_type().unwrap_or_default(),
            grant_digest: first.grant_digest,
            went_to_all: first.went_to_all,
        };
        visit(&object, rows);
        true
    }
}

/// The decisions of one scan, so that policy is asked once for each group.
struct GroupDecisions {
    forked: BTreeSet<LogId>,
    known: HashMap<(DecisionGroup, Option<u64>), GroupDecision>,
}

impl GroupDecisions {
    /// Starts without decisions. They need to know which logs are forked, that is, have two signed histories.
    fn new(access: &AccessService) -> Result<Self, StoreError> {
        let forked = BTreeSet::from_iter(access.log.store.logs.all_evidence()?.into_iter().map(|(log, ..)| log));
        Ok(Self { forked, known: HashMap::new() })
    }

    /// The decision for an extract's group. `None` if there is none yet, and this object cannot stand for the group.
    fn get_or_decide(
        &mut self,
        reader: &Reader<'_>,
        group: DecisionGroup,
        header: &ExtractHeader,
        id: ExtractId,
    ) -> Result<Option<&GroupDecision>, StoreError> {
        if self.known.len() >= GROUPS_MAX {
            self.known.clear();
        }

        // If a rule reads the clock, the time of storage matters too.
        let stored_at = reader.decider.storage_time_if_clock_dependent(id.stored());
        match self.known.entry((group, stored_at)) {
            Entry::Occupied(known) => Ok(Some(known.into_mut())),
            Entry::Vacant(place) => {
                let Some(decision) = reader.decide_group_visibility(header, id, &self.forked)? else { return Ok(None) };
                Ok(Some(place.insert(decision)))
            }
        }
    }
}

/// The objects in a part of the change feed.
struct ChangedObjects {
    /// Sorted. An object is there several times unless it was only stored, and only once.
    uuids: Vec<u128>,
    is_done: Vec<bool>,
}

impl ChangedObjects {
    fn load_since(access: &AccessService, since: UnixSeconds) -> Result<Self, StoreError> {
        let catalog = &access.log.store.catalog;
        let unreadable = BTreeSet::from_iter(catalog.unreadable_versions().into_iter().map(|object| object.uuid));
        let mut uuids = Vec::new();
        for change in catalog.changed_objects(catalog.cursor_at(since)?) {
            let (uuid, kind) = change?;
            let times = if kind == ChangeKind::Stored && !unreadable.contains(&uuid) { 1 } else { 2 };
            uuids.extend(std::iter::repeat_n(u128::from_be_bytes(uuid.0), times));
        }
        uuids.sort_unstable();
        Ok(Self { is_done: vec![false; uuids.len()], uuids })
    }

    /// The flag of an object to which nothing has happened since it was stored.
    fn find_unchanged_object_done_flag(&mut self, uuid: &ObjectUuid) -> Option<&mut bool> {
        let uuid = u128::from_be_bytes(uuid.0);
        let at = self.uuids.partition_point(|other| *other < uuid);
        let is_once = self.uuids.get(at) == Some(&uuid) && self.uuids.get(at + 1) != Some(&uuid);
        self.is_done.get_mut(at).filter(|is_done| is_once && !**is_done)
    }

    fn list_unfinished_uuids(&self) -> Vec<ObjectUuid> {
        let open = self.uuids.iter().zip(&self.is_done).filter(|(_, is_done)| !**is_done);
        let mut uuids = Vec::from_iter(open.map(|(uuid, _)| ObjectUuid(uuid.to_be_bytes())));
        uuids.dedup();
        uuids
    }
}

impl AccessService {
    /// The decision group of a version. `None` if it needs a decision of its own.
    pub(super) fn compute_decision_group(
        &self,
        handle: &ObjectHandle,
        profile: &ObjectProfile,
    ) -> Result<Option<DecisionGroup>, StoreError> {
        let Some(record) = handle.record.as_deref() else { return Ok(None) };

        // Who reads a kept object depends on its author.
        let terms = Terms::of(record).unwrap_or_default();
        if terms.reach.is_kept()
            || profile.imported_from.is_some()
            || profile.redaction.is_some()
            || self.load_history_release_time(handle)?.is_some()
        {
            return Ok(None);
        }
        let Some(recipients) = self.load_recipients(record)? else { return Ok(None) };

        // Names what is left out, so that a new field of the summary separates groups. The title is not encoded.
        let summary =
            CatalogSummary { tags: Vec::new(), more_tags: false, authorship: None, ..profile.summary.clone() };
        let inputs = codec::encode(&(record.origin, record.object.log, &record.format, summary, recipients));
        let digest = domain::AT_REST.digest(&[b"decision group", &inputs, terms.source.unwrap_or_default().as_bytes()]);
        let halves = digest.first_chunk().zip(digest.last_chunk());
        Ok(halves.map(|(first, last)| (u64::from_be_bytes(*first), u64::from_be_bytes(*last))))
    }
}

impl Reader<'_> {
    /// The fast way to read many objects: scans their precomputed rows (extracts), and asks policy only once for
    /// each group of similar objects. Most visible objects stored since `since` go to `visit`, oldest first, with
    /// their visible rows. Returns all other objects that have changed since then, for [`Self::read_extract`].
    /// Never serve that list: it may name hidden objects.
    pub fn scan_extracts<E: Extract>(
        &self,
        since: UnixSeconds,
        mut visit: impl FnMut(&ScannedObject<'_>, Vec<E::Row>),
    ) -> Result<Vec<ObjectUuid>, StoreError> {
        let mut changed = ChangedObjects::load_since(self.access, since)?;
        if E::USES_ALL_UNITS || self.needs_decision_per_object() {
            return Ok(changed.list_unfinished_uuids());
        }

        let mut visited = 0;
        let mut count_and_visit = |object: &ScannedObject<'_>, rows: Vec<E::Row>| {
            visited += 1;
            visit(object, rows);
        };

        let mut decisions = GroupDecisions::new(self.access)?;
        let revision = Extractor::new::<E>().revision;
        self.access.log.store.catalog.scan_extracts(E::KIND as u8, since, |id, bytes| {
            // Handle an object here if its extract decodes, it has a group, it is unchanged since it was stored,
            // and the group can be decided. Any other is not marked as done, and so is left to the caller.
            if let Some(layer) = ExtractLayer::decode(bytes, revision)
                && let Some(group) = layer.header.group
                && let Some(is_done) = changed.find_unchanged_object_done_flag(&layer.header.uuid)
                && let Some(decision) = decisions.get_or_decide(self, group, &layer.header, id)?
            {
                *is_done |= decision.try_visit_member_rows::<E>(&layer, id, &mut count_and_visit);
            }

            // Returning `false` stops the scan.
            Ok(!self.is_cancelled())
        })?;

        self.record_bulk_read(visited);
        Ok(changed.list_unfinished_uuids())
    }

    /// Whether access depends on the reader's own networks or on other hubs' confirmations, which a group ignores.
    fn needs_decision_per_object(&self) -> bool {
        self.principal().assets.is_some() || self.decider.engine.reads_anchoring()
    }

    /// Decides for one object. `None` if the result may not hold for its group.
    fn decide_group_visibility(
        &self,
        header: &ExtractHeader,
        id: ExtractId,
        forked: &BTreeSet<LogId>,
    ) -> Result<Option<GroupDecision>, StoreError> {
        // The current version must be the one that the extract was made from.
        let Some(handle) = self.current_handle(&header.uuid)? else { return Ok(None) };
        if !header.matches_version(&handle.object) || handle.stored != id.stored() {
            return Ok(None);
        }
        if self.access.log.membership.snapshot().quarantine_of(&handle.origin).is_some() {
            return Ok(None);
        }

        // The groups that earlier releases stored mix the sources of this hub's objects.
        let lacks_source = |record: &ObjectRecord| record.origin == self.access.log.me && record.terms.is_none();
        if self.decider.engine.reads_source() && handle.record.as_deref().is_some_and(lacks_source) {
            return Ok(None);
        }

        let Some(profile) = self.access.load_profile_uncached(&handle)? else { return Ok(None) };
        if forked.contains(&handle.object.log) || self.access.compute_decision_group(&handle, &profile)? != header.group
        {
            return Ok(None);
        }

        // Which parts are about victims depends on the values, in which the objects of a group differ.
        if self.principal().victim_scope().is_some()
            && self.decider.decide_grant(&handle, profile.clone()).is_some_and(|grant| grant.may_show_victims())
        {
            return Ok(None);
        }

        let Some(grant) = self.decide_visibility(&handle, profile, None)?.grant() else {
            return Ok(Some(GroupDecision::Hidden));
        };
        // Each read of TLP:RED is logged.
        if grant.strictest_tlp() == Tlp::Red {
            return Ok(None);
        }

        let went_to_all = self.was_released_to_all(&handle, &grant)?;
        let first = VisibleGroup { grant_digest: grant.digest(), handle, grant, went_to_all };
        Ok(Some(GroupDecision::Visible(Box::new(first))))
    }
}
