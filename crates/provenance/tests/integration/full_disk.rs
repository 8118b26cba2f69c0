//! On a real file system that fills up, reads continue, and writes fail with a specific error until space is freed.

use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use cresset_protocol::ids::{HeaderDigest, LeafIndex, TreeSize, UnixSeconds};
use cresset_provenance::reception::ForeignEnvelope;
use cresset_provenance::{ProcessedLeaf, StorageProblem, Store, StoreError, StoreOptions};

use crate::support::{LOG, origin, private};

/// Time for RocksDB to notice free space, which it checks every five seconds.
const RECOVERY: Duration = Duration::from_secs(60);

/// A small file system in memory, unmounted when it is dropped.
struct SmallDisk(PathBuf);

impl SmallDisk {
    /// Only root may mount.
    fn mount(at: &Path) -> Option<Self> {
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", "size=160m", "tmpfs"]).arg(at);
        mount.output().is_ok_and(|output| output.status.success()).then(|| Self(at.to_owned()))
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Lazily, since the database may still be closing.
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

/// RocksDB deletes obsolete files and clears its errors in background threads.
fn wait_until_writable(store: &Store) {
    let deadline = Instant::now() + RECOVERY;
    while let Err(error) = store.try_writing() {
        assert!(Instant::now() < deadline, "{error}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

/// A large value that does not fit frees the space that it took.
#[test]
fn a_value_that_is_too_large_for_the_disk_leaves_no_trace() {
    let dir = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(dir.path()) else {
        return cresset_test_support::report_skip_or_panic("root", "root, to mount a file system");
    };
    let store = Store::create(&disk.0.join("db"), &StoreOptions::default()).unwrap();
    for _ in 0..3 {
        let mut spool = store.envelopes.spool().unwrap();
        let refused = (0..200).find_map(|_| spool.write_all(&[7; 1 << 20]).err()).expect("the disk has an end");
        assert!(matches!(StoreError::of_stream(refused), StoreError::DiskFull { .. }));
        assert!(matches!(store.try_writing(), Err(StoreError::DiskFull { .. })));
        drop(spool);
        wait_until_writable(&store);
    }
}

#[test]
fn a_full_disk_refuses_writes_serves_reads_and_recovers() {
    let dir = tempfile::tempdir().unwrap();
    let Some(disk) = SmallDisk::mount(dir.path()) else {
        return cresset_test_support::report_skip_or_panic("root", "root, to mount a file system");
    };
    let db = disk.0.join("db");
    let ballast = disk.0.join("ballast");
    std::fs::write(&ballast, vec![1; 40 << 20]).unwrap();
    let store = Store::create(&db, &StoreOptions::default()).unwrap();
    store.logs.register_log(&LOG, origin().as_str(), b"manifest").unwrap();
    let commit = |first: u64| {
        let entries: Vec<_> = (first..first + 100).map(private).collect();
        store.logs.commit_mirror(&LOG, LeafIndex(first), &entries, None, &[])
    };
    commit(0).unwrap();
    let fill = |n: u32| {
        let mut digest = [0; 32];
        digest[..4].copy_from_slice(&n.to_be_bytes());
        let bytes = vec![n as u8; 256 << 10].into();
        let envelope = ForeignEnvelope { digest: HeaderDigest(digest), bytes, expires: UnixSeconds(9) };
        store.receive(vec![ProcessedLeaf { envelope: Some(envelope), ..ProcessedLeaf::nothing(LOG, LeafIndex(0)) }])
    };
    let refused = (0..1_000).find_map(|n| fill(n).err()).expect("the disk has an end");
    assert!(matches!(refused, StoreError::DiskFull { .. }), "{refused:?}");
    assert_eq!(store.trouble(), Some(StorageProblem::Full));
    assert!(matches!(commit(100), Err(StoreError::DiskFull { .. })));
    assert_eq!(store.logs.entry(&LOG, LeafIndex(42)).unwrap(), private(42));

    std::fs::remove_file(&ballast).unwrap();
    wait_until_writable(&store);
    assert_eq!(store.trouble(), None);
    assert_eq!(commit(100).unwrap(), TreeSize(200));
    drop(store);
    let store = Store::open(&db, &StoreOptions::default()).unwrap();
    assert_eq!(store.logs.entry(&LOG, LeafIndex(199)).unwrap(), private(199));
}
