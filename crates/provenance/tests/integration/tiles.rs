//! Reads exported tiles with an independent implementation of C2SP tlog-tiles and RFC 6962.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests fail loudly")]

use std::path::Path;

use aws_lc_rs::digest::{Context, SHA256};
use cresset_protocol::ids::{LeafIndex, LogId, TreeSize};
use cresset_provenance::log_writer::Lane;
use cresset_provenance::{AppendResponse, NewLeaf, StoreError};

use crate::support::{LOG, private, store, writer};

type Hash = Vec<u8>;

fn hash(prefix: u8, parts: &[&[u8]]) -> Hash {
    let mut context = Context::new(&SHA256);
    context.update(&[prefix]);
    parts.iter().for_each(|part| context.update(part));
    context.finish().as_ref().to_vec()
}

/// Merkle Tree Hash by its definition: split at the largest power of two below the size.
fn root(leaves: &[Hash]) -> Hash {
    if leaves.len() == 1 {
        return leaves[0].clone();
    }
    let (left, right) = leaves.split_at(leaves.len().next_power_of_two() / 2);
    hash(1, &[&root(left), &root(right)])
}

/// `<N>[.p/<W>]`: every test log has fewer than 1000 tiles.
fn read(dir: &Path, folder: &str, number: usize, width: usize) -> Vec<u8> {
    let partial = if width < 256 { format!(".p/{width}") } else { String::new() };
    std::fs::read(dir.join(format!("tile/{folder}/{number:03}{partial}"))).unwrap()
}

/// Verifies all files that the checkpoint covers, and returns its size.
fn check(dir: &Path) -> usize {
    let checkpoint = std::fs::read_to_string(dir.join("checkpoint")).unwrap();
    let lines: Vec<&str> = checkpoint.lines().collect();
    let size: usize = lines[1].parse().unwrap();
    let mut level: Vec<Hash> = Vec::new();
    for start in (0..size).step_by(256) {
        let width = (size - start).min(256);
        let mut bundle = read(dir, "entries", start / 256, width).into_iter();
        for _ in 0..width {
            let len = u16::from_be_bytes([bundle.next().unwrap(), bundle.next().unwrap()]);
            let entry: Vec<u8> = bundle.by_ref().take(len.into()).collect();
            level.push(hash(0, &[&entry]));
        }
        assert_eq!(bundle.next(), None);
    }
    assert_eq!(lines[2], data_encoding::BASE64.encode(&root(&level)));
    for number in 0.. {
        for start in (0..level.len()).step_by(256) {
            let width = (level.len() - start).min(256);
            let tile = read(dir, &number.to_string(), start / 256, width);
            assert_eq!(tile, level[start..start + width].concat(), "tile {number}/{start}");
        }
        level = level.as_chunks::<256>().0.iter().map(|tile| root(tile)).collect();
        if level.is_empty() {
            return size;
        }
    }
    unreachable!("levels end")
}

#[test]
fn a_stranger_reads_the_exported_log_and_a_second_export_adds_what_is_new() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let (writer, _events) = writer(dir.path(), &store, 1);
    let files = dir.path().join("static");
    let none = store.write_tiles(&LOG, &files);
    assert!(matches!(none, Err(StoreError::OutOfRange { .. })), "{none:?}");
    let mut size = 0;
    for more in [1, 299, 212, 600] {
        let leaves = (size..size + more).map(|n| NewLeaf::bare(private(n))).collect();
        assert!(matches!(writer.append_and_wait(leaves, Lane::Urgent), AppendResponse::Signed { .. }));
        size += more;
        let export = store.write_tiles(&LOG, &files).unwrap();
        assert_eq!((export.size, check(&files)), (TreeSize(size), size as usize));
    }
    // 1,112 leaves: four full bundles and tiles, one partial of each, one partial tile above. The first two were there.
    let again = store.write_tiles(&LOG, &files).unwrap();
    assert_eq!((again.written, again.kept), (0, 11));
    assert!(!files.join("tile/0/000.p").exists(), "partial tiles stay behind");
}

#[test]
fn another_log_is_not_completed_with_this_one() {
    let one = tempfile::tempdir().unwrap();
    let two = tempfile::tempdir().unwrap();
    let files = one.path().join("static");
    for (dir, first) in [(&one, 0), (&two, 7)] {
        let store = store(dir.path());
        let (writer, _events) = writer(dir.path(), &store, 1);
        let leaves = (first..first + 3).map(|n| NewLeaf::bare(private(n))).collect();
        assert!(matches!(writer.append_and_wait(leaves, Lane::Urgent), AppendResponse::Signed { .. }));
        let export = store.write_tiles(&LOG, &files);
        assert_eq!(export.is_ok(), first == 0, "{export:?}");
    }
}

/// Without a checkpoint, only the `origin` file identifies the log.
#[test]
fn an_interrupted_export_is_not_completed_with_another_log() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let files = dir.path().join("static");
    let (writer, _events) = writer(dir.path(), &store, 1);
    let leaves = (0..3).map(|n| NewLeaf::bare(private(n))).collect();
    assert!(matches!(writer.append_and_wait(leaves, Lane::Urgent), AppendResponse::Signed { .. }));
    store.write_tiles(&LOG, &files).unwrap();
    std::fs::remove_file(files.join("checkpoint")).unwrap();
    let other = LogId([9; 32]);
    store.logs.register_log(&other, "lu.example/prov/1", b"manifest").unwrap();
    let entries = store.logs.entries(&LOG, 0..3).unwrap();
    let head = store.logs.head(&LOG).unwrap();
    store.logs.commit_mirror(&other, LeafIndex(0), &entries, head.as_ref(), &[]).unwrap();
    let mixed = store.write_tiles(&other, &files);
    assert!(matches!(mixed, Err(StoreError::Foreign { .. })), "{mixed:?}");
    assert_eq!(store.write_tiles(&LOG, &files).unwrap().written, 0);
}
