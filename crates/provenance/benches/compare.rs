//! Benchmarks a head comparison between two hubs that agree, with a million leaves in a thousand logs.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a benchmark fails loudly")]

#[path = "../tests/support/mod.rs"]
mod support;

use cresset_protocol::ids::{LeafIndex, LogId, TreeSize, UnixSeconds};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::merkle::MemoryTree;
use cresset_protocol::log::writer::Head;
use cresset_protocol::sync::comparison::{HeadRangeDigest, HeadsComparison};
use cresset_protocol::{codec, domain};
use cresset_provenance::Store;
use cresset_provenance::logs::StoredHead;
use criterion::{Criterion, criterion_group, criterion_main};

const LOGS: u64 = 1_000;
const LEAVES: u64 = 1_000;
/// A checkpoint's note, as long as a real one.
const NOTE_BYTES: usize = 4_700;

fn fill(store: &Store, log: u64) {
    let id = LogId(domain::LOG.digest(&[&log.to_be_bytes()]));
    store.logs.register_log(&id, &format!("hub{log}.example/prov/1"), &log.to_be_bytes()).unwrap();
    let entries: Vec<Entry> = (log * LEAVES..(log + 1) * LEAVES).map(support::private).collect();
    let tree: MemoryTree = entries.iter().map(|entry| entry.leaf.hash()).collect();
    let head = Head { size: TreeSize(LEAVES), root: tree.root() };
    let head = StoredHead { head, timestamp: UnixSeconds(1), note: "n".repeat(NOTE_BYTES) };
    store.logs.commit_mirror(&id, LeafIndex(0), &entries, Some(&head), &[]).unwrap();
}

fn nothing_differs(c: &mut Criterion) {
    let dir = tempfile::tempdir().unwrap();
    let store = support::store(dir.path());
    (0..LOGS).for_each(|log| fill(&store, log));
    let table = store.logs.heads().unwrap();
    let question = HeadRangeDigest::whole(&table);
    let answer = HeadsComparison::answer(&table, &question);
    assert_eq!((table.iter().count() as u64, &answer), (LOGS, &HeadsComparison::Same));
    println!("bytes both ways: {}", codec::encode(&question).len() + codec::encode(&answer).len());
    c.bench_function("compare_heads/1000_logs_of_1000_leaves", |b| {
        b.iter(|| {
            let question = HeadRangeDigest::whole(&store.logs.heads().unwrap());
            assert_eq!(HeadsComparison::answer(&store.logs.heads().unwrap(), &question), HeadsComparison::Same);
        });
    });
}

criterion_group!(benches, nothing_differs);
criterion_main!(benches);
