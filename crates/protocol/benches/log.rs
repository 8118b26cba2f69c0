//! Leaf hashing, appending to a frontier, and verifying packages: what replay and every mirror do for each leaf.
#![allow(clippy::indexing_slicing, clippy::panic, reason = "test code fails loudly")]

use std::hint::black_box;

use cresset_protocol::ids::{Binding, Commitment, ConsortiumId, LeafIndex, LogId, TreeSize, UnixSeconds};
use cresset_protocol::log::checkpoint::{Checkpoint, Origin};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::{Leaf, LeafFlags, LeafKind};
use cresset_protocol::log::merkle::{Frontier, MemoryTree};
use cresset_protocol::log::package::Package;
use criterion::{Criterion, Throughput, criterion_group, criterion_main};

const LEAVES: u64 = 1 << 16;

fn leaf(number: u64) -> Leaf {
    Leaf {
        kind: LeafKind::Private,
        flags: LeafFlags::default(),
        time: UnixSeconds(number),
        commitment: Commitment([1; 32]),
        binding: Binding([2; 32]),
    }
}

fn append(c: &mut Criterion) {
    let mut group = c.benchmark_group("log");
    group.throughput(Throughput::Elements(LEAVES));
    group.bench_function("hash_and_append", |b| {
        b.iter(|| {
            let mut frontier = Frontier::new();
            (0..LEAVES).for_each(|number| frontier.append(black_box(leaf(number)).hash()));
            frontier.root()
        });
    });
    group.bench_function("parse_hash_and_append", |b| {
        let encoded: Vec<_> = (0..LEAVES).map(|number| leaf(number).to_bytes()).collect();
        b.iter(|| {
            let mut frontier = Frontier::new();
            encoded
                .iter()
                .filter_map(|bytes| Leaf::from_bytes(bytes).ok())
                .for_each(|leaf| frontier.append(leaf.hash()));
            frontier.root()
        });
    });
    group.finish();
}

/// Catch-up after downtime: decodes every package and verifies it against one checkpoint.
fn catch_up(c: &mut Criterion) {
    let entries: Vec<Entry> = (0..LEAVES).map(|number| Entry::bare(leaf(number))).collect();
    let mut tree = MemoryTree::default();
    entries.iter().for_each(|entry| tree.append(entry.leaf.hash()));
    let size = TreeSize(LEAVES);
    let mut packages = Vec::new();
    let mut start = 0;
    while start < LEAVES {
        let rest = entries.iter().skip(start as usize).take(256).cloned().collect();
        let package = Package::pack(LeafIndex(start), rest, size, &tree).expect("the leaves are in the tree");
        start += package.entries.len() as u64;
        packages.push(package.to_bytes());
    }
    let origin = Origin::parse("hub.example/prov/1").expect("well-formed");
    let checkpoint = Checkpoint { origin, size, root: tree.root() };
    let consortium = ConsortiumId([3; 32]);
    let log = LogId([4; 32]);
    let mut group = c.benchmark_group("log");
    group.throughput(Throughput::Elements(LEAVES));
    group.bench_function("catch_up", |b| {
        b.iter(|| {
            packages.iter().fold(Frontier::new(), |frontier, bytes| {
                let package = Package::decode(bytes).expect("a package");
                package.verify(&consortium, &log, &frontier, &checkpoint).expect("it verifies").frontier
            })
        });
    });
    group.finish();
}

criterion_group!(benches, append, catch_up);
criterion_main!(benches);
