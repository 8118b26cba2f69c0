//! Verifying backups finds every damaged file, and pruning never takes what is still needed.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cresset_protocol::ids::UnixSeconds;
use cresset_provenance::backup::{
    RestoreError, discard_unfinished_backups, latest, prune_backups, verify_all_backups, verify_backup,
};
use cresset_provenance::queues::{NewQueueEntry, Queue};
use cresset_provenance::{Store, StoreError};
use cresset_test_support::files_under;
use zeroize::Zeroizing;

use crate::support::store;

struct Backups {
    store: Arc<Store>,
    directory: PathBuf,
    root: tempfile::TempDir,
}

fn name(time: u64) -> String {
    format!("1970-01-01T{time:06}Z")
}

/// Replaces the file, because the database may share it by a hard link.
fn replace(path: &Path, content: &[u8]) {
    fs::remove_file(path).unwrap();
    fs::write(path, content).unwrap();
}

impl Backups {
    fn made_at(times: &[u64]) -> Self {
        let root = tempfile::tempdir().unwrap();
        let backups = Self { store: store(root.path()), directory: root.path().join("backups"), root };
        times.iter().for_each(|time| backups.add(*time));
        backups
    }

    fn add(&self, time: u64) {
        let draft = NewQueueEntry { entry: vec![1], document: Zeroizing::new(b"draft".to_vec()).into() };
        self.store.queues.enqueue(Queue::Contribution, vec![draft]).unwrap();
        self.store.back_up(&self.directory, &name(time), &[], UnixSeconds(time)).unwrap();
    }

    fn faults(&self) -> Vec<String> {
        verify_all_backups(&self.directory).unwrap().into_iter().flat_map(|check| check.faults).collect()
    }

    fn prune(&self, successor: u64, cutoff: u64) -> Result<Vec<String>, StoreError> {
        let successor = verify_backup(&self.directory, &name(successor));
        Ok(prune_backups(&self.directory, &successor, UnixSeconds(cutoff))?.deleted)
    }
}

#[test]
fn any_changed_or_missing_file_is_found() {
    let backups = Backups::made_at(&[1, 2]);
    for path in files_under(&backups.directory) {
        assert_eq!(backups.faults(), [""; 0]);
        let content = fs::read(&path).unwrap();

        replace(&path, &[content.as_slice(), b"!"].concat());
        assert!(backups.faults().concat().contains("is damaged"), "{path:?}");
        fs::remove_file(&path).unwrap();
        let faults = backups.faults().concat();
        assert!(faults.contains("is missing") || faults.contains("no manifest"), "{path:?}");

        fs::write(&path, content).unwrap();
    }
    assert!(matches!(verify_all_backups(backups.root.path()), Err(RestoreError::Absent { .. })));
}

#[test]
fn pruning_takes_only_old_and_interrupted_backups_and_unused_files() {
    let backups = Backups::made_at(&[1, 2, 3, 4, 5, 9]);
    let directory = &backups.directory;
    fs::rename(directory.join(name(1)), directory.join("0-before-upgrade")).unwrap();
    fs::remove_file(directory.join(name(4)).join("manifest.cbor")).unwrap();
    let unused = directory.join("files").join("ab".repeat(32));
    let foreign = directory.join("files/notes.txt");
    fs::write(&unused, "table").unwrap();
    fs::write(&foreign, "notes").unwrap();

    assert_eq!(backups.prune(5, 3).unwrap(), [name(2), name(4)]);
    assert_eq!(backups.prune(5, u64::MAX).unwrap(), [name(3)]);
    assert_eq!((unused.exists(), foreign.exists()), (false, true));
    assert_eq!((verify_all_backups(directory).unwrap().len(), backups.faults()), (3, Vec::new()));
}

#[test]
fn the_backup_made_last_is_the_newest_whatever_the_clock_said() {
    let backups = Backups::made_at(&[2]);
    for time in [900, 3, 1, 4] {
        backups.add(time);
        assert_eq!(latest(&backups.directory).unwrap().0, name(time));
        assert_eq!(verify_all_backups(&backups.directory).unwrap().pop().unwrap().name, name(time));
    }
}

#[test]
fn a_damaged_backup_replaces_nothing() {
    let backups = Backups::made_at(&[1, 2]);
    replace(&backups.directory.join(name(2)).join("db/CURRENT"), b"damaged");
    let before = files_under(&backups.directory);
    assert!(matches!(backups.prune(2, 2), Err(StoreError::Unusable(_))));
    assert_eq!(files_under(&backups.directory), before);
}

#[test]
fn a_backup_with_keys_that_the_hub_has_lost_stays() {
    let Backups { store: before, directory, root } = Backups::made_at(&[1]);
    drop(before);
    fs::remove_dir_all(root.path().join("erase")).unwrap();

    let backups = Backups { store: store(root.path()), directory, root };
    backups.add(2);
    backups.add(3);
    assert_eq!(backups.store.decrypt_every_object().unwrap().unreadable, 1);
    assert_eq!(backups.prune(3, 3).unwrap(), [name(2)]);
}

#[test]
fn failed_and_interrupted_backups_go_with_the_files_that_only_they_used() {
    let backups = Backups::made_at(&[1]);
    let pool = backups.directory.join("files");
    let used_by_first = files_under(&pool).len();
    backups.add(2);
    backups.add(3);
    fs::remove_file(backups.directory.join(name(2)).join("manifest.cbor")).unwrap();
    assert!(files_under(&pool).len() > used_by_first);

    discard_unfinished_backups(&backups.directory, Some(&name(3))).unwrap();
    assert_eq!(latest(&backups.directory).unwrap().0, name(1));
    assert_eq!(backups.faults(), [""; 0]);
    assert_eq!(files_under(&pool).len(), used_by_first);
}
