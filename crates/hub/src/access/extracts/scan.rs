//! Reads the extracts of all recent objects in one sequential pass.
//!
//! Reading each object's record and summary, and asking policy, would cost ten times as much as reading its extract. The follower
//! therefore stores a digest of all that decisions depend on, the decision group. The scan decides for the first object of each
//! group in the usual way, and applies the result to the others.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};

use cresset_protocol::ids::{HubId, LogId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::{codec, domain};
use cresset_provenance::StoreError;
use cresset_provenance::catalog::ExtractId;
use cresset_provenance::objects::ObjectRecord;

use super::definition::{Extract, Extractor};
use super::stored::{DecisionGroup, ExtractHeader, ExtractLayer};
use crate::access::cache::ObjectProfile;
use crate::access::grant::ReadGrant;
use crate::access::handle::ObjectHandle;
use crate::access::reader::Reader;
use crate::access::service::AccessService;
use crate::catalog::{CatalogSummary, ChangeKind};
use crate::order::Terms;

/// Decisions that one scan remembers.
const GROUPS_MAX: usize = 8_192;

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
