//! Converts between the rows of a PostgreSQL store and backup files.
//!
//! File boundaries depend on row keys, so an unchanged range yields the same file in every backup and is stored once.

use std::fs;
use std::path::Path;

use aws_lc_rs::digest::{SHA256, digest};

use super::BackedUpFile;
use crate::db::{Db, StoreOptions};
use crate::error::{Result, StoreError};
use crate::files::{create_private_folder, remove_folder};
use crate::postgres::Snapshot;
use crate::schema::Cf;

/// The directory of these files in a manifest.
pub(super) const FOLDER: &str = "rows";
const FILE_BYTES_MEAN: usize = 2 << 20;
/// Size threshold: a new file is started after the row that exceeds it.
const FILE_BYTES_MAX: usize = 16 << 20;

/// Serialises the rows of a PostgreSQL snapshot into backup files, and calls `write_file` with each file's name and
/// content.
///
/// The rows themselves decide where a file ends, not a fixed size. An unchanged range of rows thus gives the same
/// file in every backup, and is stored only once.
pub(super) fn export_rows_to_files(
    snapshot: &Snapshot<'_>,
    mut write_file: impl FnMut(String, &[u8]) -> Result<()>,
) -> Result<()> {
    // Each table (column family) gets its own numbered series of files.
    for cf in Cf::ALL {
        let mut rows = snapshot.rows(*cf).peekable();
        let mut content = Vec::new();
        let mut number = 0_u64;
        while let Some((key, value)) = rows.next().transpose()? {
            append_row(&mut content, *cf, &key, &value)?;

            // End the file after the table's last row, at the size limit, or where the hash of the key says so.
            let is_last_row = rows.peek().is_none();
            let is_full = content.len() >= FILE_BYTES_MAX;
            if is_last_row || is_full || is_file_boundary(&key, key.len() + value.len()) {
                write_file(format!("{FOLDER}/{}.{number}", cf.name()), &content)?;
                content.clear();
                number += 1;
            }
        }
    }
    Ok(())
}

/// Encodes a row as its key and then its value, each preceded by its length in four bytes.
fn append_row(content: &mut Vec<u8>, cf: Cf, key: &[u8], value: &[u8]) -> Result<()> {
    for part in [key, value] {
        let length = u32::try_from(part.len()).map_err(|_| StoreError::Inconsistent { what: cf.name() })?;
        content.extend(length.to_be_bytes());
        content.extend(part);
    }
    Ok(())
}

fn is_file_boundary(key: &[u8], row_bytes: usize) -> bool {
    let hash = digest(&SHA256, key).as_ref().first_chunk().copied().map_or(0, u32::from_be_bytes);
    hash as usize % FILE_BYTES_MEAN < row_bytes
}

/// Turns the verified files in `staging` into the embedded database `db/` there. Each is deleted when it is loaded, to save space.
pub(super) fn import_and_delete_staged_files(staging: &Path, files: &[BackedUpFile]) -> Result<()> {
    let damaged = || StoreError::Inconsistent { what: "rows of a backup" };
    let database = staging.join("db");
    create_private_folder(&database)?;
    let db = Db::open(&database, &StoreOptions::default())?;

    for file in files {
        let Some(name) = file.name.strip_prefix(FOLDER).and_then(|name| name.strip_prefix('/')) else { continue };
        let family = name.rsplit_once('.').ok_or_else(damaged)?.0;
        let cf = Cf::ALL.iter().find(|cf| cf.name() == family).ok_or_else(damaged)?;
        let path = staging.join(&file.name);
        let content = fs::read(&path).map_err(StoreError::from_io(&path))?;
        db.import_rows(*cf, &decode_rows(&content).ok_or_else(damaged)?)?;
        fs::remove_file(&path).map_err(StoreError::from_io(&path))?;
    }

    db.flush()?;
    remove_folder(&staging.join(FOLDER))
}

fn decode_rows(mut content: &[u8]) -> Option<Vec<(&[u8], &[u8])>> {
    fn take_field<'a>(content: &mut &'a [u8]) -> Option<&'a [u8]> {
        let (length, rest) = content.split_first_chunk()?;
        let (part, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        *content = rest;
        Some(part)
    }

    let mut rows = Vec::new();
    while !content.is_empty() {
        rows.push((take_field(&mut content)?, take_field(&mut content)?));
    }
    Some(rows)
}
