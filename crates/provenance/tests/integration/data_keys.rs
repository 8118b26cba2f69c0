//! Data keys in backups, what erasure means for them, and what a store says when they are lost.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests fail loudly")]

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cresset_protocol::ids::{LeafIndex, ObjectRoot, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::backup::{RestoreOutcome, StagedRestore, other_key_copies};
use cresset_provenance::fsck::{DamageKind, FsckOptions, StorePart};
use cresset_provenance::objects::{NewObject, ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::queues::{NewQueueEntry, Queue};
use cresset_provenance::unreadable::{KeyAccess, UnreadableCounts};
use cresset_provenance::{ProcessedLeaf, Store, StoreError, StoreOptions};
use zeroize::Zeroizing;

use crate::support::{CONSORTIUM, HUB, LOG, store};

/// A data directory with its backups. `keys/` in it stands for the token and is never lost.
struct Disk(tempfile::TempDir);

impl Disk {
    /// With objects 1 and 2 and a draft, and a backup named `1`.
    fn new() -> (Self, Arc<Store>) {
        let disk = Self(tempfile::tempdir().unwrap());
        let store = disk.open();
        add(&store, 1);
        add(&store, 2);
        let draft = NewQueueEntry { entry: vec![1], document: Zeroizing::new(b"draft".to_vec()).into() };
        store.queues.enqueue(Queue::Contribution, vec![draft]).unwrap();
        fs::create_dir(disk.path("national")).unwrap();
        fs::write(disk.path("national/accounts.cbor"), "accounts").unwrap();
        disk.back_up(&store, "1");
        (disk, store)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn open(&self) -> Arc<Store> {
        store(self.0.path())
    }

    fn back_up(&self, store: &Store, name: &str) {
        store.back_up(&self.path("backups"), name, &[("national", &self.path("national"))], UnixSeconds(1)).unwrap();
    }

    fn lose(&self, store: Arc<Store>, folders: &[&str]) {
        drop(store);
        folders.iter().for_each(|folder| fs::remove_dir_all(self.path(folder)).unwrap());
    }

    fn restore(&self, name: &str) -> (RestoreOutcome, Arc<Store>) {
        let staged = StagedRestore::new(&self.path("backups"), Some(name), self.0.path(), &CONSORTIUM).unwrap();
        (staged.commit().unwrap(), self.open())
    }
}

fn object(n: u8) -> ObjectRef {
    ObjectRef { uuid: ObjectUuid([n; 16]), version: ObjectVersion(1), log: LOG, index: LeafIndex(n.into()) }
}

fn add(store: &Store, n: u8) {
    let record = ObjectRecord {
        object: object(n),
        origin: HUB,
        standing: ObjectStatus::Own,
        stored: UnixSeconds(1),
        object_root: ObjectRoot([n; 32]),
        header: None,
        format: "misp".into(),
        title: String::new(),
        marking: Vec::new(),
        units: 1,
        data_key: None,
        observables: Vec::new(),
        retain_until: None,
        terms: None,
    };
    let new = NewObject { record, payload: Zeroizing::new(vec![n; 9]).into(), observables: Vec::new() };
    store
        .receive(vec![ProcessedLeaf { object: Some(new), ..ProcessedLeaf::nothing(LOG, LeafIndex(n.into())) }])
        .unwrap();
}

fn reads(store: &Store, n: u8) -> bool {
    store.objects.payload(&object(n)).is_ok_and(|payload| payload.is_some_and(|payload| *payload == [n; 9]))
}

fn unreadable(store: &Store) -> (u64, u64) {
    let UnreadableCounts { objects, documents } = store.find_unreadable_in_passes(|| true, || {}).unwrap();
    (objects, documents)
}

fn flip(path: &Path, at: usize) {
    let mut bytes = fs::read(path).unwrap();
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[test]
fn a_backup_restores_objects_drafts_and_accounts_on_an_empty_disk() {
    for is_running in [true, false] {
        let (disk, mut store) = Disk::new();
        add(&store, 3);
        if !is_running {
            drop(store);
            store = Arc::new(Store::open(&disk.path("db"), &StoreOptions::default()).unwrap());
        }
        disk.back_up(&store, "2");
        disk.lose(store, &["db", "erase", "national"]);
        let (restored, store) = disk.restore("2");
        assert!(restored.data_keys && (1..=3).all(|n| reads(&store, n)));
        assert_eq!(unreadable(&store), (0, 0));
        assert_eq!(fs::read(disk.path("national/accounts.cbor")).unwrap(), b"accounts");
    }
}

#[test]
fn an_erasure_reaches_older_backups_with_the_next_one() {
    let (disk, store) = Disk::new();
    store.objects.erase_object(&object(1)).unwrap();
    disk.back_up(&store, "2");
    disk.lose(store, &["db", "erase"]);
    let (_, store) = disk.restore("1");
    assert!(matches!(store.objects.payload(&object(1)), Err(StoreError::Erased)) && reads(&store, 2));
    assert_eq!(unreadable(&store), (0, 0));
}

#[test]
fn what_survived_on_the_disk_is_not_rolled_back() {
    let (disk, store) = Disk::new();
    store.objects.erase_object(&object(1)).unwrap();
    fs::write(disk.path("national/accounts.cbor"), "one is disabled").unwrap();
    disk.lose(store, &["db"]);
    let (restored, store) = disk.restore("1");
    assert!(!restored.data_keys && !reads(&store, 1) && reads(&store, 2));
    assert_eq!(restored.kept, ["keys/", "national/accounts.cbor"]);
    assert_eq!(fs::read(disk.path("national/accounts.cbor")).unwrap(), b"one is disabled");
}

#[test]
fn a_backup_after_the_loss_does_not_replace_the_only_copy_of_the_keys() {
    for lost in ["erase", "erase/kek", "erase/00000000"] {
        let (disk, store) = Disk::new();
        drop(store);
        fs::remove_file(disk.path(lost)).or_else(|_| fs::remove_dir_all(disk.path(lost))).unwrap();
        let store = disk.open();
        add(&store, 3);
        disk.back_up(&store, "2");
        assert_eq!(other_key_copies(&disk.path("backups"), "2").unwrap(), [disk.path("backups/data-keys/1")]);
        disk.lose(store, &["db"]);
        let (restored, store) = disk.restore("1");
        assert!(restored.replaced_keys.is_some() && reads(&store, 1) && reads(&store, 2), "{lost}");
    }
}

#[test]
fn a_damaged_key_file_of_a_backup_costs_one_object_and_is_named() {
    let (disk, store) = Disk::new();
    let segment = disk.path("backups/data-keys/1/00000000");
    flip(&segment, 40);
    disk.lose(store, &["db", "erase"]);
    let (restored, store) = disk.restore("1");
    assert_eq!((restored.faulty_key_files, unreadable(&store)), (vec![segment], (1, 0)));
    assert!(reads(&store, 2));
}

#[test]
fn a_damaged_key_file_of_a_backup_does_not_replace_an_intact_one() {
    let (disk, store) = Disk::new();
    flip(&disk.path("backups/data-keys/1/00000000"), 40);
    store.objects.erase_object(&object(2)).unwrap();
    disk.lose(store, &["db"]);
    let (restored, store) = disk.restore("1");
    assert!(!restored.data_keys && restored.replaced_keys.is_none());
    assert!(reads(&store, 1) && !reads(&store, 2));
}

#[test]
fn lost_keys_are_counted_also_where_their_slots_were_used_again() {
    let (disk, store) = Disk::new();
    assert_eq!(unreadable(&store), (0, 0));
    disk.lose(store, &["erase"]);
    let store = disk.open();
    // Takes the slot of object 1.
    add(&store, 3);
    assert_eq!(unreadable(&store), (2, 1));
    store.objects.erase_object(&object(1)).unwrap();
    assert!(reads(&store, 3));
    // Receiving a new copy makes the object readable again.
    add(&store, 2);
    assert_eq!(store.recheck_unreadable().unwrap(), UnreadableCounts { objects: 0, documents: 1 });
    store.discard_unreadable().unwrap();
    assert_eq!((unreadable(&store), store.queues.count(Queue::Contribution, 9).unwrap()), ((0, 0), 0));
}

#[test]
fn a_later_check_finds_a_damaged_slot_and_a_lost_segment() {
    let (disk, store) = Disk::new();
    assert_eq!(unreadable(&store), (0, 0));
    flip(&disk.path("erase/00000000"), 20);
    assert_eq!(unreadable(&store), (1, 0));
    flip(&disk.path("erase/00000000"), 20);
    assert_eq!(unreadable(&store), (0, 0));
    fs::remove_file(disk.path("erase/00000000")).unwrap();
    assert_eq!(unreadable(&store), (2, 1));
}

#[test]
fn fsck_finds_missing_keys_without_the_token() {
    let (disk, store) = Disk::new();
    drop(store);
    fs::remove_file(disk.path("erase/00000000")).unwrap();
    let store = Store::open(&disk.path("db"), &StoreOptions::default()).unwrap();
    store.attach_key_access(KeyAccess::Locked(disk.path("erase")));
    let plan = FsckOptions { consortium: CONSORTIUM, own: LOG, is_signed: &|_, _| true, progress: &|_| {} };
    let findings = store.fsck(&plan).unwrap().findings;
    assert!(
        findings.iter().any(|finding| (finding.part, finding.fault) == (StorePart::Objects, DamageKind::Unreadable))
    );
    assert_eq!(store.discard_unreadable().unwrap(), UnreadableCounts { objects: 2, documents: 1 });
    assert_eq!(store.fsck(&plan).unwrap().findings, []);
}
