//! Backups are incremental and consistent during writes. A restore needs an intact backup and an empty destination.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests fail loudly")]

use std::path::{Path, PathBuf};

use cresset_protocol::ids::{ConsortiumId, LeafIndex, TreeSize, UnixSeconds};
use cresset_provenance::backup::{BackupFileLocation, RestoreError, latest, restore};
use cresset_provenance::log_writer::Lane;
use cresset_provenance::{AppendResponse, NewLeaf, Store, StoreError, StoreOptions};

use crate::support::{CONSORTIUM, LOG, private, store, writer};

/// Leaves of the first backup.
const MANY: u64 = 16_000;

fn append(writer: &cresset_provenance::LogWriter, range: std::ops::Range<u64>) {
    let answer = writer.append_and_wait(range.map(|n| NewLeaf::bare(private(n))).collect(), Lane::Urgent);
    assert!(matches!(answer, AppendResponse::Signed { .. }), "{answer:?}");
}

/// A hub's directory with two backups in `backups`, the second after more leaves.
fn backed_up() -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let backups = dir.path().join("backups");
    let store = store(dir.path());
    let (writer, _events) = writer(dir.path(), &store, 1);
    let keys = dir.path().join("keys");
    (0..MANY).step_by(2_000).for_each(|first| append(&writer, first..first + 2_000));
    let first = store.back_up(&backups, "1", &[("keys", &keys)], UnixSeconds(1)).unwrap();
    append(&writer, MANY..MANY + 10);
    let second = store.back_up(&backups, "2", &[("keys", &keys)], UnixSeconds(2)).unwrap();
    assert_eq!(second.manifest.head.unwrap().size, TreeSize(MANY + 10));
    assert!(second.new_bytes < first.new_bytes / 2, "{} after {}", second.new_bytes, first.new_bytes);
    (dir, backups)
}

fn leaves(data_dir: &Path) -> u64 {
    let store = Store::open(&data_dir.join("db"), &StoreOptions::default()).unwrap();
    let size = store.logs.log_size(&LOG).unwrap().0;
    assert_eq!(store.logs.entry(&LOG, LeafIndex(size - 1)).unwrap(), private(size - 1));
    size
}

/// Names of the key files; the lock file is in no backup.
fn keys(data_dir: &Path) -> std::collections::BTreeSet<std::ffi::OsString> {
    let names = std::fs::read_dir(data_dir.join("keys")).unwrap().map(|entry| entry.unwrap().file_name());
    names.filter(|name| name != ".lock").collect()
}

#[test]
fn each_backup_is_restored_as_it_was() {
    let (dir, backups) = backed_up();
    for (name, expected) in [(None, MANY + 10), (Some("1"), MANY)] {
        let target = tempfile::tempdir().unwrap();
        // Files left by `cresset hub init` do not block a restore.
        std::fs::create_dir(target.path().join("keys")).unwrap();
        let key = Path::new("keys").join(keys(dir.path()).first().unwrap());
        std::fs::copy(dir.path().join(&key), target.path().join(&key)).unwrap();
        restore(&backups, name, target.path(), &CONSORTIUM).unwrap();
        assert_eq!(leaves(target.path()), expected);
        assert!(!target.path().join("fence").exists() && target.path().join("erase/kek").exists());
        assert_eq!(keys(target.path()), keys(dir.path()));
    }
}

#[test]
fn what_must_not_be_restored_is_refused_by_name() {
    let (dir, backups) = backed_up();
    let occupied = restore(&backups, None, dir.path(), &CONSORTIUM);
    assert!(matches!(occupied, Err(RestoreError::Occupied { .. })), "{occupied:?}");
    let target = tempfile::tempdir().unwrap();
    let unknown = restore(&backups, Some("3"), target.path(), &CONSORTIUM);
    assert!(matches!(unknown, Err(RestoreError::Absent { .. })), "{unknown:?}");
    let foreign = restore(&backups, None, target.path(), &ConsortiumId([0xee; 32]));
    assert!(matches!(foreign, Err(RestoreError::OtherConsortium { found: CONSORTIUM })), "{foreign:?}");
    assert!(std::fs::read_dir(target.path()).unwrap().next().is_none());

    let (_, manifest) = latest(&backups).unwrap();
    let table = manifest.files.iter().find(|file| file.place == BackupFileLocation::Pool).unwrap();
    let path = backups.join("files").join(data_encoding::HEXLOWER.encode(&table.digest));
    let mut content = std::fs::read(&path).unwrap();
    content[100] ^= 1;
    // The pool and the running database share this file by a hard link; only the backup's is to be ruined.
    std::fs::remove_file(&path).unwrap();
    std::fs::write(&path, content).unwrap();
    let damaged = restore(&backups, None, target.path(), &CONSORTIUM);
    assert!(matches!(&damaged, Err(RestoreError::Damaged { file }) if *file == table.name), "{damaged:?}");
    assert!(!target.path().join("db").exists());

    std::fs::create_dir(backups.join("fence")).unwrap();
    assert!(matches!(restore(&backups, None, target.path(), &CONSORTIUM), Err(RestoreError::Fence { .. })));
}

#[test]
fn an_interrupted_backup_is_none() {
    let (_dir, backups) = backed_up();
    std::fs::remove_file(backups.join("2/manifest.cbor")).unwrap();
    assert_eq!(latest(&backups).unwrap().0, "1");
    std::fs::write(backups.join("1/manifest.cbor"), b"something else").unwrap();
    let none = latest(&backups).map(|(name, _)| name);
    assert!(matches!(none, Err(RestoreError::Absent { .. })), "{none:?}");
    let nowhere = Store::open(&backups.join("db"), &StoreOptions::default());
    assert!(matches!(nowhere, Err(StoreError::Absent { .. })));
}
