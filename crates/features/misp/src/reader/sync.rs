//! What a connector needs to know to keep a server's copies of events up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use cresset_hub::access::{ObjectHandle, Query, ReadCheckpoint, ReadGrant, Unavailability, UnitHistory, Visibility};
use cresset_hub::withdrawal::Class;
use cresset_interop::convert::is_converted_element;
use cresset_interop::misp::served::{ElementKind, annotation_events, is_annotation_event, portable_uuid};
use cresset_misp_events::{Annotated, Annotation, CustomCluster, WithClusters};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;

use super::published::has_non_misp_format;
use super::{EventReader, EventView, ListingScope};
use crate::contributions::ContributionError;

/// How long after a start a pushed event that a restore has lost may take to come back. Emptying it alerts the server's users.
const LOST_EVENT_WAIT_S: u64 = 120;

/// Digests that detect changes in an account's view of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EventFingerprint {
    pub(crate) version: u64,
    /// Digest of the event's visible parts.
    pub(crate) view: u64,
    /// Digest of its visible sightings; 0 for none.
    pub(crate) sightings: u64,
    /// Digest of the visible notes and proposals that are stored outside it; 0 for none.
    pub(crate) annotations: u64,
}

/// The clusters and annotations that MISP servers sync separately from their event.
#[derive(Default)]
pub(crate) struct EventContext {
    pub(crate) clusters: Vec<CustomCluster>,
    pub(crate) annotations: Vec<Annotation>,
}

/// The elements of all stored versions of an event, by the UUIDs that MISP servers use.
#[derive(Debug, Default)]
pub(crate) struct KnownElements {
    pub(crate) elements: BTreeSet<ObjectUuid>,
    /// Tags in lower case, by the event or attribute that had them.
    pub(crate) tags: BTreeSet<(ObjectUuid, String)>,
    /// Whether a version is erased or damaged, so that `elements` may be incomplete.
    pub(crate) has_gaps: bool,
    /// The event's UUID if it was converted from another format. Its elements are then recognisable by their UUIDs.
    pub(crate) converted: Option<ObjectUuid>,
}

impl KnownElements {
    /// Whether a version is known to have had an element.
    pub(crate) fn contains(&self, element: &ObjectUuid) -> bool {
        self.elements.contains(element) || self.converted.is_some_and(|event| is_converted_element(&event, element))
    }

    /// Whether a server may have an element from this hub.
    pub(crate) fn may_contain(&self, element: &ObjectUuid) -> bool {
        self.has_gaps || self.contains(element)
    }
}

impl EventReader<'_> {
    /// The fingerprint of each visible event among `events`, or among all.
    pub(crate) fn compute_fingerprints(
        &self,
        events: Option<&BTreeSet<ObjectUuid>>,
    ) -> Result<BTreeMap<ObjectUuid, EventFingerprint>, StoreError> {
        let mut fingerprints = BTreeMap::new();
        let Some(events) = events else {
            for handle in self.scan_current_versions(&Query::default()) {
                self.add_fingerprint(&handle?, &mut fingerprints)?;
            }
            self.add_annotation_digests(annotation_events(None), &mut fingerprints)?;
            return Ok(fingerprints);
        };

        for event in events {
            if let Some(handle) = self.current_handle(event)? {
                self.add_fingerprint(&handle, &mut fingerprints)?;
            }
        }

        // The annotation events of one event have adjacent UUIDs, so each needs only a short scan.
        let ranges: Vec<_> = fingerprints.keys().map(|event| annotation_events(Some(event))).collect();
        for uuids in ranges {
            self.add_annotation_digests(uuids, &mut fingerprints)?;
        }
        Ok(fingerprints)
    }

    /// Adds the fingerprint of an event, without its annotations, unless the event is hidden.
    fn add_fingerprint(
        &self,
        handle: &ObjectHandle,
        fingerprints: &mut BTreeMap<ObjectUuid, EventFingerprint>,
    ) -> Result<(), StoreError> {
        let Some(grant) = self.decide_visibility(handle)?.grant() else { return Ok(()) };
        let version = handle.object.version.0;
        let sightings = self.compute_sightings_digest(handle)?;

        // An older version that replaces one in quarantine is pushed at once, unlike after a restore.
        let is_fallback = self.objects.is_newest_version_quarantined(&handle.object.uuid)?;
        let view = if is_fallback { !grant.digest() ^ version } else { grant.digest() };
        let fingerprint = EventFingerprint { version, view, sightings, annotations: 0 };
        fingerprints.insert(handle.object.uuid, fingerprint);
        Ok(())
    }

    /// Mixes each visible annotation event in a range of UUIDs into the fingerprint of the event that it annotates.
    fn add_annotation_digests(
        &self,
        uuids: RangeInclusive<ObjectUuid>,
        fingerprints: &mut BTreeMap<ObjectUuid, EventFingerprint>,
    ) -> Result<(), StoreError> {
        let reader = self.for_kind_of_event(uuids.start());
        for handle in reader.scan_current_versions(&Query { uuids, ..Query::default() }) {
            let handle = handle?;
            let Some((event, grant)) = reader.find_annotated_event_and_grant(&handle)? else { continue };

            let uuid_bits = handle.object.uuid.0.last_chunk().map_or(0, |last| u64::from_be_bytes(*last));
            let digest = (uuid_bits ^ grant.digest()).wrapping_add(handle.object.version.0);
            if let Some(fingerprint) = fingerprints.get_mut(&event) {
                fingerprint.annotations = fingerprint.annotations.wrapping_add(digest);
            }
        }
        Ok(())
    }

    /// The event that a visible annotation event refers to, and the account's read permission for the annotation event.
    fn find_annotated_event_and_grant(
        &self,
        handle: &ObjectHandle,
    ) -> Result<Option<(ObjectUuid, ReadGrant)>, StoreError> {
        let about = self.load_index_entry(handle)?.and_then(|line| line.annotated_event());
        Ok(about.zip(self.decide_visibility(handle)?.grant()))
    }

    /// An event's custom clusters, notes and proposals. Unless `with_own`, only those added by other organisations.
    pub(crate) fn load_event_context(
        &self,
        event: &ObjectUuid,
        with_own: bool,
    ) -> Result<EventContext, ContributionError> {
        let handle = self.current_handle(event)?.filter(|handle| !has_non_misp_format(handle));
        let Some(event) = handle.map_or(Ok(None), |handle| self.load_content(&handle))? else {
            return Ok(EventContext::default());
        };

        let mut context = if with_own { collect_embedded_context(&event) } else { EventContext::default() };
        context.annotations.extend(self.load_external_annotations(ListingScope::Published, &event)?);
        Ok(context)
    }

    /// See [`cresset_hub::access::Reader::find_changes_since`]. A new note or proposal changes the event that it is about.
    pub(crate) fn find_changes_since(
        &self,
        earlier: Option<&ReadCheckpoint>,
    ) -> Result<(ReadCheckpoint, Option<BTreeSet<ObjectUuid>>), StoreError> {
        let (checkpoint, mut changed) = self.objects.find_changes_since(earlier)?;
        let holders: Vec<ObjectUuid> = changed.iter().flatten().copied().filter(is_annotation_event).collect();
        for holder in holders {
            let reader = self.for_kind_of_event(&holder);
            if let Some(handle) = reader.current_handle(&holder)?
                && let Some((event, _)) = reader.find_annotated_event_and_grant(&handle)?
                && let Some(changed) = &mut changed
            {
                changed.insert(event);
            }
        }
        Ok((checkpoint, changed))
    }

    /// See [`Reader::find_unavailability_reason`](cresset_hub::access::Reader::find_unavailability_reason). An event that was withdrawn as an error or has expired is
    /// often published again, so it counts as temporarily unavailable.
    pub(crate) fn classify_unavailability(
        &self,
        event: &ObjectUuid,
        pushed: ObjectVersion,
    ) -> Result<Option<Unavailability>, StoreError> {
        // The end of an older version says nothing about one that a restore has lost.
        if self.objects.list_versions_with_lost(event, &[pushed])?.last().is_some_and(ObjectHandle::is_lost) {
            return Ok(self.has_waited_for_lost_versions().then_some(Unavailability::Temporarily));
        }

        let reason = self.objects.find_unavailability_reason(event)?;
        if reason.is_none() {
            let is_gone = match self.current_handle(event)? {
                // Policy shows it, but it has no indicator left, or its format is not served any more.
                Some(handle) => matches!(self.decide_visibility(&handle)?, Visibility::Hidden),
                None => self.has_waited_for_lost_versions(),
            };
            return Ok(is_gone.then_some(Unavailability::Temporarily));
        }

        if reason == Some(Unavailability::Permanently) && self.may_be_republished(event)? {
            return Ok(Some(Unavailability::Temporarily));
        }
        Ok(reason)
    }

    pub(crate) fn has_waited_for_lost_versions(&self) -> bool {
        self.now().0 >= self.events.started.0.saturating_add(LOST_EVENT_WAIT_S)
    }

    /// Whether an event was withdrawn as an error or, without a withdrawal, has expired.
    fn may_be_republished(&self, event: &ObjectUuid) -> Result<bool, StoreError> {
        if let Some(class) = self.events.withdrawals.latest_withdrawal_class(event)? {
            return Ok(class == Class::Error);
        }
        let versions = self.objects.list_version_handles(event)?;
        Ok(versions.last().is_some_and(|newest| newest.has_expired_unit(self.now())))
    }

    /// The elements and tags of all versions of an event, to compare with a server's copy. Includes hidden ones: never serve it.
    pub(crate) fn collect_known_elements(&self, event: &ObjectUuid) -> Result<KnownElements, StoreError> {
        if self.objects.ignoring_quarantine().list_version_handles(event)?.last().is_some_and(has_non_misp_format) {
            return Ok(KnownElements { converted: Some(*event), ..KnownElements::default() });
        }

        let UnitHistory { units, tags, has_gaps } = self.objects.load_unit_history(event)?;
        let tags = tags.into_iter().map(|(owner, tag)| (portable_uuid(&owner), tag)).collect();
        let mut elements: BTreeSet<ObjectUuid> = units.iter().map(portable_uuid).collect();
        self.load_outlines(event)?.iter().for_each(|(_, outline)| elements.extend(outline.uuids()));
        Ok(KnownElements { elements, tags, has_gaps, converted: None })
    }
}

/// Collects the custom clusters and annotations that are stored in the event itself, each once.
fn collect_embedded_context(event: &EventView) -> EventContext {
    let mut context = EventContext::default();
    let mut seen = BTreeSet::new();
    for portion in event.readable_portions() {
        let mut portion = portion.into_owned();
        portion.leave_out_own_notes();

        let clusters = portion.custom_clusters(&|_| true).into_iter();
        context.clusters.extend(clusters.filter(|cluster| seen.insert((ElementKind::Cluster, cluster.uuid))));
        let annotations = portion.annotations().into_iter();
        context.annotations.extend(annotations.filter(|one| seen.insert((one.own.kind, one.own.uuid))));
    }
    context
}
