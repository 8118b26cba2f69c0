//! The parts of a lake: sets of Parquet files, each for a range of the change feed, and which of them are out of date.
//!
//! The manifest lists them. It is stored in the lake, so it is lost and restored together with the files. If it is
//! missing or invalid, all files are rewritten.

use std::collections::BTreeMap;

use cresset_provenance::StoreError;
use cresset_provenance::catalog::Cursor;
use serde::{Deserialize, Serialize};

use super::scan::{FeedScanner, short_hash};
use super::threads;
use crate::tables::Table;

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
        let sightings = threads::map_in_parallel(&scanned.members, |it| {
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
