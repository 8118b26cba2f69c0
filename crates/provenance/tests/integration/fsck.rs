//! Corrupts database files. Reads must never return wrong data, and what checksums cannot correct is recovered from a peer.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests fail loudly")]

use std::path::{Path, PathBuf};

use cresset_protocol::ids::{LeafIndex, LogId, TreeSize};
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::record::{AuditPart, Blinding};
use cresset_provenance::fsck::{FsckOptions, FsckReport, RepairAction, RepairOutcome, StoreFinding, StorePart};
use cresset_provenance::log_writer::Lane;
use cresset_provenance::logs::StoredHead;
use cresset_provenance::{AppendResponse, NewLeaf, Store, StoreError, StoreOptions};

use crate::support::{CONSORTIUM, LOG, bound, committed, keys, origin, private, public, store, writer};

/// Another hub's own log, so that [`LOG`] is a mirror there.
const ELSEWHERE: LogId = LogId([9; 32]);
const LEAVES: u64 = 1_500;
const CALL: u64 = 100;

/// Leaves of every kind, some with a private opening.
fn leaf(n: u64) -> NewLeaf {
    match n % 4 {
        0 => NewLeaf::bare(public(n)),
        1 => {
            let audit = AuditPart { r2: Blinding::new([n as u8; 32]), audit: n.to_be_bytes().to_vec() };
            let (entry, opening) = committed(n, &audit);
            NewLeaf { opening: Some(opening), audit: Some(audit), ..NewLeaf::bare(entry) }
        }
        2 => NewLeaf { envelope: Some(vec![n as u8; 700].into()), ..NewLeaf::bare(bound(n)) },
        _ => NewLeaf::bare(private(n)),
    }
}

/// A hub that wrote its log, and another one with a mirror of it.
struct Pair {
    dir: tempfile::TempDir,
    entries: Vec<Entry>,
}

impl Pair {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let at = dir.path().join("own");
        let mirror_at = dir.path().join("mirror/db");
        // A start turns the write-ahead log into tables, so that both hold a part in the end.
        for range in [0..LEAVES - CALL, LEAVES - CALL..LEAVES] {
            let own = store(&at);
            {
                let (writer, _events) = writer(&at, &own, 1);
                for first in range.step_by(CALL as usize) {
                    let answer = writer.append_and_wait((first..first + CALL).map(leaf).collect(), Lane::Urgent);
                    assert!(matches!(answer, AppendResponse::Signed { .. }), "{answer:?}");
                }
            }
            catch_up(&Store::create(&mirror_at, &StoreOptions::default()).unwrap(), &own);
        }
        let own = Store::open(&at.join("db"), &StoreOptions::default()).unwrap();
        let mirror = Store::open(&mirror_at, &StoreOptions::default()).unwrap();
        let entries = own.logs.entries(&LOG, 0..LEAVES).unwrap();
        assert_eq!(mirror.logs.entries(&LOG, 0..LEAVES).unwrap(), entries);
        Self { dir, entries }
    }

    fn db(&self, hub: &str) -> PathBuf {
        self.dir.path().join(hub).join("db")
    }

    /// Copies a hub's database, for the test to corrupt.
    fn copy(&self, hub: &str, to: &Path) {
        std::fs::create_dir_all(to).unwrap();
        for file in std::fs::read_dir(self.db(hub)).unwrap() {
            let file = file.unwrap();
            std::fs::copy(file.path(), to.join(file.file_name())).unwrap();
        }
    }

    fn is_signed(&self, log: &LogId, head: &StoredHead) -> bool {
        let (_, keys) = keys(&self.dir.path().join("own"));
        *log == LOG && SignedCheckpoint::open(&head.note, &origin(), &keys, &cresset_crypto::Verifier).is_ok()
    }

    fn look(&self, store: &Store, own: LogId) -> FsckReport {
        let is_signed = |log: &LogId, head: &StoredHead| self.is_signed(log, head);
        store.fsck(&FsckOptions { consortium: CONSORTIUM, own, is_signed: &is_signed, progress: &|_| {} }).unwrap()
    }

    fn repair(&self, db: &Path, own: LogId) -> (Store, RepairOutcome) {
        let is_signed = |log: &LogId, head: &StoredHead| self.is_signed(log, head);
        let plan = FsckOptions { consortium: CONSORTIUM, own, is_signed: &is_signed, progress: &|_| {} };
        Store::repair(db, &StoreOptions::default(), &plan).unwrap()
    }

    /// Asserts that every readable leaf is correct, and returns the number of unreadable ones.
    fn refused(&self, store: &Store) -> usize {
        let size = store.logs.log_size(&LOG).unwrap_or_default().0;
        let wrong = |index: &u64| match store.logs.entry(&LOG, LeafIndex(*index)) {
            Ok(entry) => {
                assert_eq!(entry, self.entries[*index as usize], "a wrong answer for leaf {index}");
                false
            }
            Err(_) => true,
        };
        (0..size.min(LEAVES)).filter(wrong).count() + (LEAVES - size.min(LEAVES)) as usize
    }

    /// Corrupts copies of both databases, repairs each from the other hub, and expects full recovery.
    fn survives(&self, seed: u64, ruin: impl Fn(&Path, &mut Random)) -> RepairOutcome {
        let mut last = None;
        for (hub, helper, own) in [("own", "mirror", LOG), ("mirror", "own", ELSEWHERE)] {
            let dir = tempfile::tempdir().unwrap();
            let db = dir.path().join("db");
            self.copy(hub, &db);
            ruin(&db, &mut Random(seed));
            if let Ok(store) = Store::open(&db, &StoreOptions::default()) {
                self.refused(&store);
            }
            let (store, repair) = self.repair(&db, own);
            let refused = self.refused(&store);
            let peer = Store::open(&self.db(helper), &StoreOptions::default()).unwrap();
            let gaps = store.logs.gaps().unwrap();
            for (log, range) in &gaps {
                store.logs.fill_gap(log, range.clone(), &peer.logs.entries(log, range.clone()).unwrap()).unwrap();
            }
            catch_up(&store, &peer);
            let context = format!("seed {seed}, {hub}: {refused} refused, {gaps:?}, {repair:?}");
            assert_eq!(self.refused(&store), 0, "{context}");
            assert_eq!(store.logs.frontier(&LOG).unwrap(), peer.logs.frontier(&LOG).unwrap(), "{context}");
            let left = self.look(&store, own);
            // The mirror of these tests holds no envelopes to give back, and no writer signs a pending head here.
            let is_left = |finding: &&StoreFinding| {
                finding.remedy != RepairAction::Backup
                    && !matches!(finding.part, StorePart::Envelopes | StorePart::Heads)
            };
            let from_peers = left.findings.iter().filter(is_left).count();
            assert_eq!(from_peers, 0, "{context}\n{left:?}");
            last = Some(repair);
        }
        last.unwrap()
    }
}

/// Copies missing leaves from a peer, as replication does.
fn catch_up(store: &Store, peer: &Store) {
    if store.logs.log(&LOG).is_err() {
        store.logs.register_log(&LOG, origin().as_str(), b"manifest").unwrap();
    }
    for head in peer.logs.checkpoints(&LOG, TreeSize(0), usize::MAX).unwrap() {
        let size = store.logs.log_size(&LOG).unwrap().0;
        let end = head.head.size.0;
        if size < end {
            let entries = peer.logs.entries(&LOG, size..end).unwrap();
            store.logs.commit_mirror(&LOG, LeafIndex(size), &entries, Some(&head), &[]).unwrap();
        }
    }
}

struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        // SplitMix64.
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut word = self.0;
        word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((word ^ (word >> 31)) % end as u64) as usize
    }
}

/// Corrupts uniformly random positions in the database files.
fn change(db: &Path, random: &mut Random, places: usize, bytes: usize) {
    let mut files: Vec<PathBuf> = std::fs::read_dir(db).unwrap().map(|file| file.unwrap().path()).collect();
    files.retain(|path| path.file_name().is_some_and(|name| name != "LOG" && name != "LOCK"));
    files.sort();
    let lengths: Vec<usize> = files.iter().map(|path| std::fs::metadata(path).unwrap().len() as usize).collect();
    for _ in 0..places {
        let mut at = random.below(lengths.iter().sum());
        let file = lengths
            .iter()
            .position(|len| {
                at < *len || {
                    at -= len;
                    false
                }
            })
            .unwrap();
        let mut content = std::fs::read(&files[file]).unwrap();
        for byte in content.iter_mut().skip(at).take(bytes) {
            *byte ^= 1 + random.below(255) as u8;
        }
        std::fs::write(&files[file], content).unwrap();
    }
}

#[test]
fn a_sound_store_has_no_findings() {
    let pair = Pair::new();
    // The second case is an earlier generation of a hub that now writes another log.
    for (hub, own) in [("own", LOG), ("own", ELSEWHERE), ("mirror", ELSEWHERE)] {
        let store = Store::open(&pair.db(hub), &StoreOptions::default()).unwrap();
        let report = pair.look(&store, own);
        assert_eq!(report.findings, [], "{hub}");
        assert_eq!((report.leaves, report.heads), (LEAVES, LEAVES / CALL), "{hub}");
        drop(store);
        let (_, repair) = pair.repair(&pair.db(hub), own);
        assert_eq!((repair.corrected.len(), repair.dropped.len(), repair.set_aside), (0, 0, None), "{hub}");
    }
}

#[test]
fn a_gap_takes_only_the_leaves_that_were_there() {
    let pair = Pair::new();
    let db = pair.db("mirror");
    let file = table_of_leaves(&db);
    let mut content = std::fs::read(&file).unwrap();
    let middle = content.len() / 2;
    content[middle..middle + 64].fill(0x55);
    std::fs::write(&file, content).unwrap();
    let (store, repair) = pair.repair(&db, ELSEWHERE);
    assert!(repair.found.findings.iter().any(|finding| finding.part == StorePart::Leaves), "{repair:?}");
    let gaps = store.logs.gaps().unwrap();
    let (log, range) = gaps.first().unwrap_or_else(|| panic!("no gap: {repair:?}"));
    let asked = store.logs.entry(log, LeafIndex(range.start));
    assert!(matches!(asked, Err(StoreError::Gap { .. })), "{asked:?}");
    let mut others = pair.entries[range.start as usize..range.end as usize].to_vec();
    others.swap(3, 7);
    assert!(matches!(store.logs.fill_gap(log, range.clone(), &others), Err(StoreError::Refilled { .. })));
    others.swap(3, 7);
    assert!(matches!(store.logs.fill_gap(log, range.clone(), &others[1..]), Err(StoreError::Refilled { .. })));
    store.logs.fill_gap(log, range.clone(), &others).unwrap();
    assert_eq!(store.logs.entries(log, range.clone()).unwrap(), others);
}

/// Finds the table file that holds the leaf bundles.
fn table_of_leaves(db: &Path) -> PathBuf {
    let files = std::fs::read_dir(db).unwrap().map(|file| file.unwrap().path());
    let tables = files.filter(|path| path.extension().is_some_and(|extension| extension == "sst"));
    let leaves = |path: &PathBuf| std::fs::read(path).unwrap().windows(4).filter(|bytes| bytes == b"CRL1").count();
    tables.max_by_key(leaves).unwrap()
}

mod slow {
    use super::*;

    /// Ten flipped bytes a round, in whatever file they fall.
    #[test]
    fn flipped_bytes_give_no_wrong_answer_and_everything_comes_back() {
        let pair = Pair::new();
        for seed in 0..10 {
            pair.survives(seed, |db, random| change(db, random, 10, 1));
        }
    }

    /// A checksum cannot correct a whole lost sector.
    #[test]
    fn lost_sectors_come_back_from_a_peer() {
        let pair = Pair::new();
        for seed in 100..106 {
            pair.survives(seed, |db, random| change(db, random, 2, 512));
        }
    }
}
