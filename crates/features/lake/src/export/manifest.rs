//! The manifest: which range of the change feed each part covers, and what its files hold.
//!
//! It is kept in the lake, so that it is lost and restored with the files. Without it, or with an invalid one, every file is written anew.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::tables::Table;

/// Its path. Engines skip names that begin with `_`.
pub(super) const MANIFEST: &str = "_manifest.json";
/// Raise this whenever the same objects get other rows.
pub(super) const FORMAT: u32 = 2;
/// The number of each table's file without rows.
pub(super) const EMPTY: u64 = 0;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Manifest {
    pub(super) format: u32,
    /// Id of the hub that writes the lake.
    pub(super) hub: String,
    /// Pseudonym of the account.
    pub(super) account: Option<String>,
    /// In the order of the feed.
    pub(super) parts: Vec<Written>,
}

/// What the files of one part hold. A fingerprint is `None` from before they are replaced until after: a crash in between leaves
/// either content.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Written {
    pub(super) number: u64,
    /// The end of its range, as an opaque cursor. It begins where the part before it ends.
    pub(super) until: String,
    /// Fingerprint of the rows of every table but the sightings.
    pub(super) objects: Option<u64>,
    /// Fingerprint of the sightings.
    pub(super) sightings: Option<u64>,
    /// Rows by table. Only these tables have a file.
    pub(super) rows: BTreeMap<Table, u64>,
}

/// The path of a part's file.
pub(super) fn file_path(table: Table, number: u64) -> String {
    format!("{}/part-{number:08}.parquet", table.name())
}

/// The number of the part, if the path is one that [`file_path`] makes. Other files are never touched.
pub(super) fn part_number(table: Table, path: &str) -> Option<u64> {
    let number = path.rsplit_once('-')?.1.strip_suffix(".parquet")?.parse().ok()?;
    (file_path(table, number) == path).then_some(number)
}
