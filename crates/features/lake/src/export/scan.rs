//! Determines which objects an account may see in a range of the change feed, and divides them into the parts of a
//! lake: sets of Parquet files.
//!
//! The manifest lists the parts. It is stored in the lake, so it is lost and restored together with the files. If it is
//! missing or invalid, all files are rewritten.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::num::NonZero;
use std::panic::resume_unwind;
use std::sync::atomic::{AtomicUsize, Ordering};

use cresset_gateway::GatewayContext;
use cresset_hub::access::{ObjectHandle, READERS_MAX, Reader};
use cresset_hub::sightings::VisibleSighting;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::{codec, domain};
use cresset_provenance::StoreError;
use cresset_provenance::catalog::Cursor;
use serde::{Deserialize, Serialize};

use crate::tables::Table;

const FEED_PAGE: usize = 256;
/// The fixed size that each object adds to a lake part, on top of its number of units.
const OBJECT_WEIGHT: u64 = 8;
/// Limit on an object's exported earlier versions: this many of the oldest, plus this many of the newest.
const EARLIER_VERSIONS_MAX: usize = 64;

pub(super) struct ScannedRange {
    pub(super) members: Vec<LakeObject>,
    pub(super) until: Cursor,
    /// The size in units. Includes hidden objects, because a policy change can make them visible.
    weight: u64,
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
            let results = map_in_parallel(&rows, |(_, stored)| self.load_current_object(stored));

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

/// The objects whose current version was stored in one range of the change feed. A part has at most one file per table.
#[derive(Debug)]
pub(super) struct LakePart {
    pub(super) after: Cursor,
    pub(super) until: Cursor,
    pub(super) written: ManifestPart,
    /// Fingerprints of the expected file contents.
    pub(super) objects: u64,
    pub(super) sightings: u64,
    /// Whether the files may contain rows that must be deleted.
    pub(super) is_stale: bool,
    weight: u64,
    /// [`short_hash`] of each visible object, sorted.
    hashes: Vec<u32>,
}

impl LakePart {
    pub(super) fn new(after: Cursor, until: Cursor, written: ManifestPart) -> Self {
        Self { after, until, written, objects: 0, sightings: 0, is_stale: false, weight: 0, hashes: Vec::new() }
    }

    /// Scans the part's feed range, and shortens the range if `weight_max` is reached.
    pub(super) fn scan_and_update_fingerprints(
        &mut self,
        scanner: &FeedScanner<'_>,
        weight_max: u64,
    ) -> Result<(), StoreError> {
        let scanned = scanner.scan(self.after, self.until, weight_max)?;
        self.until = scanned.until;
        self.weight = scanned.weight;

        self.objects = 0;
        self.sightings = 0;
        let sightings = map_in_parallel(&scanned.members, |it| {
            scanner.load_sightings_with_fingerprint(it).map(|(_, fingerprint)| fingerprint)
        });
        for (member, sightings) in scanned.members.iter().zip(sightings) {
            self.objects = self.objects.wrapping_add(member.fingerprint);
            self.sightings = self.sightings.wrapping_add(sightings?);
        }

        self.hashes = scanned.members.iter().map(|member| short_hash(&member.current.handle.object.uuid)).collect();
        self.hashes.sort_unstable();
        self.is_stale = !self.is_current();
        Ok(())
    }

    /// Whether the part may contain an object with one of these [`short_hash`]es.
    pub(super) fn may_contain_any(&self, hashes: &[u32]) -> bool {
        hashes.iter().any(|hash| self.hashes.binary_search(hash).is_ok())
    }

    pub(super) fn is_current(&self) -> bool {
        (self.written.objects, self.written.sightings) == (Some(self.objects), Some(self.sightings))
    }

    /// Merges the next part into this one. Only one part's files are kept; they need no rewrite if the other part was empty.
    fn merge_with_next(&mut self, next: Self) {
        if self.hashes.is_empty() {
            self.written = next.written;
            self.is_stale = next.is_stale;
        }

        self.until = next.until;
        self.weight += next.weight;
        self.objects = self.objects.wrapping_add(next.objects);
        self.sightings = self.sightings.wrapping_add(next.sightings);
        self.hashes.extend(next.hashes);
        self.hashes.sort_unstable();
    }
}

/// Merges adjacent parts that fit into one, so that small files do not accumulate.
pub(super) fn merge_small_parts(parts: Vec<LakePart>, part_weight: u64) -> Vec<LakePart> {
    let mut merged: Vec<LakePart> = Vec::new();
    for part in parts {
        match merged.last_mut() {
            Some(last) if last.weight + part.weight <= part_weight || last.weight.min(part.weight) == 0 => {
                last.merge_with_next(part)
            }
            _ => merged.push(part),
        }
    }
    merged
}

/// Query engines skip file names that begin with `_`.
pub(super) const MANIFEST: &str = "_manifest.json";
/// Increment this whenever a code change produces different rows for the same objects.
pub(super) const FORMAT: u32 = 3;
/// The part number of each table's empty placeholder file.
pub(super) const EMPTY: u64 = 0;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) format: u32,
    /// Id of the hub that writes the lake.
    pub(super) hub: String,
    /// Pseudonym of the account.
    pub(super) account: Option<String>,
    /// In change feed order.
    pub(super) parts: Vec<ManifestPart>,
}

/// The manifest entry of one part. A fingerprint is `None` while its files are being replaced, because a crash could leave either
/// the old or the new content.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ManifestPart {
    pub(super) number: u64,
    /// The end of the part's feed range, as an opaque cursor. The range starts where the previous part ends.
    pub(super) until: String,
    /// Fingerprint of this part's rows in all tables except `sightings`.
    pub(super) objects: Option<u64>,
    pub(super) sightings: Option<u64>,
    /// Rows by table. Only these tables have a file.
    pub(super) rows: BTreeMap<Table, u64>,
}

pub(super) fn file_path(table: Table, number: u64) -> String {
    format!("{}/part-{number:08}.parquet", table.name())
}

/// Parses a path produced by [`file_path`]. Returns `None` for other files, which are never modified.
pub(super) fn parse_part_number(table: Table, path: &str) -> Option<u64> {
    let number = path.rsplit_once('-')?.1.strip_suffix(".parquet")?.parse().ok()?;
    (file_path(table, number) == path).then_some(number)
}

/// Fewer items are not worth starting a thread.
const ITEMS_PER_THREAD_MIN: usize = 16;

/// Runs `work` once in each of up to `threads_max` threads, including this one.
pub(super) fn run_in_parallel<T: Send>(threads_max: usize, work: impl Fn() -> T + Sync) -> Vec<T> {
    let threads = std::thread::available_parallelism().map_or(1, NonZero::get).min(READERS_MAX).min(threads_max);
    std::thread::scope(|scope| {
        let spawn = |_| std::thread::Builder::new().name("lake".to_owned()).spawn_scoped(scope, &work).ok();
        let helpers: Vec<_> = (1..threads).filter_map(spawn).collect();
        let own = work();
        let others = helpers.into_iter().map(|helper| helper.join().unwrap_or_else(|cause| resume_unwind(cause)));
        others.chain([own]).collect()
    })
}

/// Applies a function to every item. The results are in the order of the items.
fn map_in_parallel<T: Sync, U: Send>(items: &[T], function: impl Fn(&T) -> U + Sync) -> Vec<U> {
    let next = AtomicUsize::new(0);
    let numbered = || {
        let positions = std::iter::repeat_with(|| next.fetch_add(1, Ordering::Relaxed));
        Vec::from_iter(positions.map_while(|at| Some((at, function(items.get(at)?)))))
    };
    let mut results: Vec<_> =
        run_in_parallel(items.len() / ITEMS_PER_THREAD_MIN, numbered).into_iter().flatten().collect();
    results.sort_unstable_by_key(|(at, _)| *at);
    results.into_iter().map(|(_, result)| result).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn results_keep_their_order() {
        for count in [0, 1, 1_000] {
            assert_eq!(
                map_in_parallel(&Vec::from_iter(0..count), |n| 2 * n),
                Vec::from_iter((0..count).map(|n| 2 * n))
            );
        }
    }
}
