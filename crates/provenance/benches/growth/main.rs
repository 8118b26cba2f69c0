//! Measures write rate, disk usage, start-up and proofs at 10^4 to 10^6 leaves (10^7 with `CRESSET_BENCH_LARGE`), without signing.
//!
//! The baselines are measured in the same run: appending the same bytes to a plain file with as many syncs, the raw data size, and
//! opening an empty database. `CRESSET_GROWTH_SVG` names a file for the plot.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a benchmark fails loudly")]

#[path = "../../tests/support/mod.rs"]
mod support;

mod plot;

use std::hint::black_box;
use std::io::Write;
use std::path::Path;
use std::time::Instant;

use cresset_protocol::ids::{Binding, Commitment, LeafIndex, TreeSize, UnixSeconds};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::{LEAF_BYTES, Leaf, LeafFlags, LeafKind};
use cresset_protocol::log::merkle::prove_inclusion;
use cresset_protocol::log::writer::Head;
use cresset_provenance::logs::StoredHead;
use cresset_provenance::{Store, StoreOptions};

use plot::Series;
use support::{LOG, keys, store, writer};

/// Leaves of one flush.
const BATCH: u64 = 2_048;
const HEADER_BYTES: usize = 156;
/// Raw size of a leaf with its header and hash.
const CONTENT_BYTES: usize = LEAF_BYTES + HEADER_BYTES + 32;
const PROOFS: u64 = 1_000;

struct Row {
    leaves: u64,
    write_s: f64,
    plain_write_s: f64,
    bytes_per_leaf: f64,
    start_ms: f64,
    proof_us: f64,
}

fn main() {
    let mut sizes = vec![10_000, 100_000, 1_000_000];
    if std::env::var_os("CRESSET_BENCH_LARGE").is_some() {
        sizes.push(10_000_000);
    }
    let empty_ms = start_of_an_empty_database();
    println!("start of an empty database {empty_ms:.0} ms; content of a leaf {CONTENT_BYTES} B");
    println!(
        "{:>10} {:>12} {:>14} {:>8} {:>9} {:>10}",
        "leaves", "written/s", "plain file/s", "B/leaf", "start ms", "proof us"
    );
    let rows: Vec<Row> = sizes.into_iter().map(grow).collect();
    if let Some(file) = std::env::var_os("CRESSET_GROWTH_SVG") {
        let series = |name, limit, value: fn(&Row) -> f64| Series {
            name,
            limit,
            points: rows.iter().map(|row| (row.leaves as f64, value(row))).collect(),
        };
        let plot = plot::svg(&[
            series("microseconds to write a leaf", None, |row| row.write_s * 1e6 / row.leaves as f64),
            series("bytes on disk for a leaf", Some(450.0), |row| row.bytes_per_leaf),
            series("milliseconds to start", Some(1_000.0), |row| row.start_ms),
            series("microseconds for an inclusion proof", None, |row| row.proof_us),
        ]);
        std::fs::write(file, plot).unwrap();
    }
}

fn grow(leaves: u64) -> Row {
    let dir = tempfile::tempdir().unwrap();
    let write_s = write(dir.path(), leaves);
    let plain_write_s = write_plainly(&dir.path().join("plain"), leaves);
    // The first start also turns the write-ahead log into tables, as after a crash; the second is an ordinary one.
    drop(start(dir.path()));
    let begun = Instant::now();
    let store = start(dir.path());
    let start_ms = begun.elapsed().as_secs_f64() * 1e3;
    let bytes_per_leaf = store.log_bytes() as f64 / leaves as f64;
    let proof_us = prove(&store, leaves);
    let row = Row { leaves, write_s, plain_write_s, bytes_per_leaf, start_ms, proof_us };
    let per_s = |seconds: f64| leaves as f64 / seconds;
    println!(
        "{leaves:>10} {:>12.0} {:>14.0} {:>8.0} {:>9.0} {:>10.1}",
        per_s(row.write_s),
        per_s(row.plain_write_s),
        row.bytes_per_leaf,
        row.start_ms,
        row.proof_us
    );
    row
}

/// Writes the log with one synced batch per flush. Returns the seconds taken, excluding leaf generation.
fn write(dir: &Path, leaves: u64) -> f64 {
    let store = store(dir);
    let mut seconds = 0.0;
    for first in (0..leaves).step_by(BATCH as usize) {
        let entries: Vec<Entry> = (first..leaves.min(first + BATCH)).map(entry).collect();
        let begun = Instant::now();
        store.logs.commit_mirror(&LOG, LeafIndex(first), &entries, None, &[]).unwrap();
        seconds += begun.elapsed().as_secs_f64();
    }
    let head = Head { size: TreeSize(leaves), root: store.logs.frontier(&LOG).unwrap().root() };
    store.logs.commit_head(&LOG, &StoredHead { head, timestamp: UnixSeconds(1), note: String::new() }).unwrap();
    seconds
}

fn write_plainly(file: &Path, leaves: u64) -> f64 {
    let mut file = std::fs::File::create(file).unwrap();
    let begun = Instant::now();
    for first in (0..leaves).step_by(BATCH as usize) {
        let count = BATCH.min(leaves - first) as usize;
        file.write_all(&vec![first as u8; count * CONTENT_BYTES]).unwrap();
        file.sync_data().unwrap();
    }
    begun.elapsed().as_secs_f64()
}

/// Opens everything needed to append: database, data keys, fence, frontier and writer.
fn start(dir: &Path) -> std::sync::Arc<Store> {
    let store = store(dir);
    drop(writer(dir, &store, 1));
    store
}

fn start_of_an_empty_database() -> f64 {
    let dir = tempfile::tempdir().unwrap();
    keys(dir.path());
    drop(Store::create(&dir.path().join("db"), &StoreOptions::default()).unwrap());
    let begun = Instant::now();
    drop(Store::open(&dir.path().join("db"), &StoreOptions::default()).unwrap());
    begun.elapsed().as_secs_f64() * 1e3
}

fn prove(store: &Store, leaves: u64) -> f64 {
    let begun = Instant::now();
    for n in 0..PROOFS {
        // Use a new tree for each proof, so that nothing is cached.
        let tree = store.logs.tree(&LOG).unwrap();
        let index = LeafIndex(n.wrapping_mul(0x9e37_79b9_7f4a_7c15) % leaves);
        black_box(prove_inclusion(&tree, index, TreeSize(leaves)).unwrap());
    }
    begun.elapsed().as_secs_f64() * 1e6 / PROOFS as f64
}

/// A PUBLISH leaf whose digests do not compress, as real ones do not.
fn entry(n: u64) -> Entry {
    let mut noise = [0; 64 + HEADER_BYTES + 4];
    let mut state = n.wrapping_mul(0x2545_f491_4f6c_dd1d);
    for chunk in noise.as_chunks_mut::<8>().0 {
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let word = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        chunk.copy_from_slice(&(word ^ (word >> 27)).to_le_bytes());
    }
    let flags = LeafFlags { header_follows: true, ..LeafFlags::default() };
    let commitment = Commitment(noise[..32].try_into().unwrap());
    let binding = Binding(noise[32..64].try_into().unwrap());
    let leaf = Leaf { kind: LeafKind::Publish, flags, time: UnixSeconds(1_790_000_000 + n / 100), commitment, binding };
    Entry { leaf, header: Some(noise[64..64 + HEADER_BYTES].to_vec()), opening: None }
}
