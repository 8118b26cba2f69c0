//! Determines which objects an account may see in a range of the change feed, without decrypting them.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use cresset_gateway::GatewayContext;
use cresset_hub::access::{ObjectHandle, Reader};
use cresset_hub::sightings::VisibleSighting;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::{codec, domain};
use cresset_provenance::StoreError;
use cresset_provenance::catalog::Cursor;

use super::threads;

const FEED_PAGE: usize = 256;
/// The fixed size that each object adds to a lake part, on top of its number of units.
const OBJECT_WEIGHT: u64 = 8;
/// Limit on an object's exported earlier versions: this many of the oldest, plus this many of the newest.
const EARLIER_VERSIONS_MAX: usize = 64;

pub(super) struct ScannedRange {
    pub(super) members: Vec<LakeObject>,
    pub(super) until: Cursor,
    /// The size in units. Includes hidden objects, because a policy change can make them visible.
    pub(super) weight: u64,
}

pub(super) struct LakeObject {
    pub(super) current: LakeVersion,
    /// Oldest first.
    pub(super) earlier: Vec<LakeVersion>,
    /// A hash of everything that the object's rows depend on. Fingerprints of several objects are combined by addition.
    pub(super) fingerprint: u64,
}

pub(super) struct LakeVersion {
    pub(super) handle: ObjectHandle,
    pub(super) is_anonymous: bool,
    /// Digest of the access grant. It changes when policy shows more or less of the version.
    pub(super) grant: u64,
}

pub(super) struct FeedScanner<'a> {
    pub(super) context: &'a GatewayContext,
    pub(super) reader: &'a Reader<'a>,
}

impl FeedScanner<'_> {
    /// Collects the visible objects whose current version lies in a range of the change feed. Stops early once
    /// their size reaches `weight_max`; the result says where the scan ended.
    pub(super) fn scan(&self, after: Cursor, until: Cursor, weight_max: u64) -> Result<ScannedRange, StoreError> {
        let mut scanned = ScannedRange { members: Vec::new(), until: after, weight: 0 };
        let mut seen = BTreeSet::new();

        'pages: while scanned.until < until {
            let page = self.context.access.changes_after(scanned.until, FEED_PAGE).next_page()?;
            let page_end = if page.more { page.next.min(until) } else { until };
            let mut rows: Vec<_> = page.into_stored_versions().take_while(|(cursor, _)| *cursor <= until).collect();
            let is_truncated = truncate_to_capacity(&mut rows, weight_max.saturating_sub(scanned.weight));

            // Load the objects in parallel, then take them in order. Holding `_prefetch` only speeds up the reads.
            let uuids: Vec<_> = rows.iter().map(|(_, stored)| stored.object.uuid).collect();
            let _prefetch = self.context.access.prefetch_current_versions(&uuids);
            let results = threads::map_in_parallel(&rows, |(_, stored)| self.load_current_object(stored));

            for ((cursor, stored), result) in rows.iter().zip(results) {
                scanned.until = *cursor;

                // Skip versions that are no longer current, and objects that were already counted.
                let Some((weight, member)) = result? else { continue };
                if !seen.insert(stored.object.uuid) {
                    continue;
                }

                // `member` is `None` if the account may not see the object. Its weight still counts, because a policy
                // change can make it visible.
                scanned.weight += weight;
                scanned.members.extend(member);
                if scanned.weight >= weight_max {
                    break 'pages;
                }
            }

            // After a truncated page, the next one starts at the first row that was dropped.
            if !is_truncated {
                scanned.until = page_end;
            }
        }

        // A repaired version appears twice in the change feed. Keep it only in the range of the later entry.
        while let Some(latest) = scanned.members.iter().map(|member| member.current.handle.stored).max()
            && self.context.access.cursor_at(latest)? >= scanned.until
        {
            scanned.members.retain(|member| member.current.handle.stored != latest);
        }
        Ok(scanned)
    }

    pub(super) fn load_sightings_with_fingerprint(
        &self,
        member: &LakeObject,
    ) -> Result<(Vec<VisibleSighting>, u64), StoreError> {
        let sightings = self.context.sightings.list_visible(self.reader, &member.current.handle)?;
        let facts: Vec<_> =
            sightings.iter().map(|visible| (visible.reported.sighting.uuid, visible.is_attributable)).collect();
        let fingerprint = if facts.is_empty() { 0 } else { compute_fingerprint(&codec::encode(&facts)) };
        Ok((sightings, fingerprint))
    }

    /// Returns the weight of an object's current version, and the object if it is visible. Other versions give `None`.
    fn load_current_object(&self, handle: &ObjectHandle) -> Result<Option<(u64, Option<LakeObject>)>, StoreError> {
        let Some(earlier) = self.load_earlier_versions(handle)? else { return Ok(None) };
        let weight = handle.units + OBJECT_WEIGHT + earlier.len() as u64;
        Ok(Some((weight, self.build_visible_object(handle.clone(), earlier)?)))
    }

    /// Returns the versions before `handle`, or `None` if `handle` is withdrawn, superseded or only a reference.
    fn load_earlier_versions(&self, handle: &ObjectHandle) -> Result<Option<Vec<ObjectHandle>>, StoreError> {
        if handle.is_withdrawn || handle.is_auxiliary() {
            return Ok(None);
        }
        let mut versions = self.reader.list_version_handles(&handle.object.uuid)?;
        if !versions.pop().is_some_and(|newest| newest.object == handle.object && !newest.is_withdrawn) {
            return Ok(None);
        }
        versions.retain(|version| !version.is_withdrawn);
        if versions.len() > 2 * EARLIER_VERSIONS_MAX {
            versions.drain(EARLIER_VERSIONS_MAX..versions.len() - EARLIER_VERSIONS_MAX);
        }
        Ok(Some(versions))
    }

    fn build_visible_object(
        &self,
        handle: ObjectHandle,
        versions: Vec<ObjectHandle>,
    ) -> Result<Option<LakeObject>, StoreError> {
        let Some(current) = self.authorise_version(handle)? else { return Ok(None) };
        let mut earlier = Vec::new();
        for version in versions {
            let Some(mut version) = self.authorise_version(version)? else { continue };
            // If the current version is anonymous, the log entry of an earlier version would reveal which hub published it.
            version.is_anonymous |= current.is_anonymous;
            earlier.push(version);
        }

        let membership = self.context.hub.membership();
        let facts = |visible: &LakeVersion| {
            let ObjectHandle { object, origin, stored, units, .. } = &visible.handle;
            // Omit an anonymous origin, because it could be guessed from the fingerprints in the manifest.
            let hub = if visible.is_anonymous { None } else { membership.roster.hub(origin) };
            let origin = hub.map(|hub| (hub.domain.clone(), object.log, object.index));
            (object.uuid, object.version, *stored, *units, visible.grant, origin)
        };
        let facts: Vec<_> = earlier.iter().chain([&current]).map(facts).collect();
        let fingerprint = compute_fingerprint(&codec::encode(&facts));
        Ok(Some(LakeObject { current, earlier, fingerprint }))
    }

    /// Returns the version if policy lets the account see it. Bypasses the decision cache, which a full scan would flood.
    fn authorise_version(&self, handle: ObjectHandle) -> Result<Option<LakeVersion>, StoreError> {
        let grant = self.reader.decide_grant_uncached(&handle)?;
        Ok(grant.map(|grant| LakeVersion { handle, is_anonymous: grant.is_anonymous(), grant: grant.digest() }))
    }
}

/// Truncates `rows` once they can fill the part, to avoid examining the rest twice. Returns whether any were dropped.
fn truncate_to_capacity(rows: &mut Vec<(Cursor, ObjectHandle)>, mut room: u64) -> bool {
    let fills = |(_, stored): &(Cursor, ObjectHandle)| {
        room = room.saturating_sub(stored.units + OBJECT_WEIGHT);
        room == 0
    };
    let length = rows.iter().position(fills).map_or(rows.len(), |last| last + 1);
    rows.drain(length..).len() > 0
}

/// A compact hash for tracking which objects are in a part. A collision only causes an extra scan.
pub(super) fn short_hash(uuid: &ObjectUuid) -> u32 {
    let mut hasher = DefaultHasher::new();
    uuid.0.hash(&mut hasher);
    hasher.finish() as u32
}

fn compute_fingerprint(facts: &[u8]) -> u64 {
    domain::NATIVE.digest(&[facts]).first_chunk().map_or(0, |first| u64::from_be_bytes(*first))
}
