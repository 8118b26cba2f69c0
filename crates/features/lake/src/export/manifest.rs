//! The lake's manifest. It lists the parts (sets of Parquet files), each with its range of the change feed and its contents.
//!
//! The manifest is stored in the lake, so it is lost and restored together with the files. If it is missing or invalid, all files
//! are rewritten.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::tables::Table;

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
