//! Simulates bit rot by changing single bytes in database files.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use cresset_sim::SeededRandom;

/// Chance that a change lands near another, as in a bad sector. Only such clusters lose data, because checksums can correct one
/// byte per block.
const NEIGHBOURS_PER_MILLE: u64 = 400;
const NEIGHBOUR_BYTES: u64 = 512;

/// Corrupts `bytes` random bytes in tables, blobs, write-ahead logs and the manifest. Returns each file and offset.
pub(super) fn corrupt_bytes(database: &Path, bytes: usize, random: &mut SeededRandom) -> Result<Vec<String>> {
    let files = list_database_files(database)?;
    let total = files.iter().map(|(_, len)| len).sum();
    ensure!(total > bytes as u64, "`{}` holds no database", database.display());
    pick_offsets(total, bytes, random).into_iter().map(|place| corrupt_byte(&files, place, random)).collect()
}

fn pick_offsets(total: u64, count: usize, random: &mut SeededRandom) -> BTreeSet<u64> {
    let mut places = BTreeSet::new();
    let mut last = 0;
    while places.len() < count {
        let is_neighbour = !places.is_empty() && random.next_bool_per_mille(NEIGHBOURS_PER_MILLE);
        last = if is_neighbour {
            (last + 1 + random.next_below(NEIGHBOUR_BYTES)) % total
        } else {
            random.next_below(total)
        };
        places.insert(last);
    }
    places
}

fn corrupt_byte(files: &[(PathBuf, u64)], place: u64, random: &mut SeededRandom) -> Result<String> {
    let mut offset = place;
    for (path, len) in files {
        if offset >= *len {
            offset -= len;
            continue;
        }
        let mut bytes = std::fs::read(path)?;
        bytes[usize::try_from(offset)?] ^= 1 + random.next_below(255) as u8;
        // Replace the file instead of editing it, because backups share it through a hard link.
        std::fs::remove_file(path)?;
        std::fs::write(path, bytes)?;
        return Ok(format!("{}:{offset}", path.file_name().unwrap_or_default().to_string_lossy()));
    }
    unreachable!("a place lies below the sum of all lengths")
}

/// The database's data and manifest files with their sizes, sorted by name.
fn list_database_files(database: &Path) -> Result<Vec<(PathBuf, u64)>> {
    let mut files = Vec::new();
    for entry in std::fs::read_dir(database).with_context(|| format!("cannot read `{}`", database.display()))? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.starts_with("MANIFEST-") || [".sst", ".blob", ".log"].iter().any(|end| name.ends_with(end)) {
            files.push((entry.path(), entry.metadata()?.len()));
        }
    }
    files.sort();
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn so_many_bytes_change_and_only_in_files_with_rows() {
        let directory = tempfile::tempdir().unwrap();
        let names = ["000004.sst", "000005.blob", "000006.log", "MANIFEST-000001", "LOG", "IDENTITY"];
        names.iter().for_each(|name| std::fs::write(directory.path().join(name), [7; 900]).unwrap());
        for seed in 0..50 {
            let count = |name: &&str| {
                std::fs::read(directory.path().join(name)).unwrap().iter().filter(|byte| **byte != 7).count()
            };
            let flipped = corrupt_bytes(directory.path(), 10, &mut SeededRandom::new(seed)).unwrap();
            assert_eq!((flipped.len(), names[..4].iter().map(&count).sum()), (10, 10), "{flipped:?}");
            assert_eq!(names[4..].iter().map(count).sum::<usize>(), 0);
            names.iter().for_each(|name| std::fs::write(directory.path().join(name), [7; 900]).unwrap());
        }
    }
}
