//! Large values of this hub's leaves survive the durable queue, a failed signature, and the end of a log generation.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests fail loudly")]

use std::io::Write;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use cresset_protocol::ids::{HeaderDigest, LeafIndex, ObjectRoot, ObjectUuid, ObjectVersion, TreeSize, UnixSeconds};
use cresset_protocol::log::record::{AuditPart, Blinding};
use cresset_protocol::log::writer::WriterTiming;
use cresset_provenance::log_writer::Lane;
use cresset_provenance::objects::{NewObject, ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::own_log::PublishKey;
use cresset_provenance::{AppendResponse, NewLeaf, Store};

use crate::support::flaky::Flaky;
use crate::support::{HUB, LOG, brisk, keys, opening, private, publish, store, writer, writer_with};

/// Beyond what is kept in memory.
const LEN: usize = 3_000_000;

fn bytes(seed: u8) -> Vec<u8> {
    (0..LEN).map(|at| (at / 251) as u8 ^ seed).collect()
}

/// A publish with an envelope and an own copy that are both large.
fn large(store: &Store, n: u64) -> NewLeaf {
    let object = ObjectRef { uuid: ObjectUuid([9; 16]), version: ObjectVersion(n), log: LOG, index: LeafIndex(0) };
    let mut payload = store.objects.payload_writer(&object).unwrap();
    payload.write_all(&bytes(1)).unwrap();
    let mut envelope = store.envelopes.spool().unwrap();
    envelope.write_all(&bytes(2)).unwrap();
    let record = ObjectRecord {
        object,
        origin: HUB,
        standing: ObjectStatus::Own,
        stored: UnixSeconds(5),
        object_root: ObjectRoot([3; 32]),
        header: None,
        format: "misp".into(),
        title: "beacon".into(),
        marking: Vec::new(),
        units: 1,
        data_key: None,
        observables: Vec::new(),
        retain_until: None,
        terms: None,
    };
    NewLeaf {
        opening: Some(opening(n)),
        audit: Some(AuditPart { r2: Blinding::new([1; 32]), audit: b"why".to_vec() }),
        envelope: Some(envelope.finish().unwrap()),
        object: Some(NewObject { record, payload: payload.finish().unwrap(), observables: Vec::new() }),
        publish_key: Some(PublishKey([n as u8; 32])),
        ..NewLeaf::bare(publish(n))
    }
}

fn assert_is_at(store: &Store, index: u64, n: u64) {
    let object = ObjectRef { uuid: ObjectUuid([9; 16]), version: ObjectVersion(n), log: LOG, index: LeafIndex(index) };
    assert!(*store.objects.payload(&object).unwrap().unwrap() == bytes(1));
    assert!(store.envelopes.envelope(&HeaderDigest(publish(n).leaf.binding.0)).unwrap().unwrap() == bytes(2));
}

#[test]
fn what_waits_in_the_queue_survives_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    {
        let store = store(dir.path());
        let (writer, _events) = writer(dir.path(), &store, 1);
        writer.pause();
        assert!(matches!(writer.append_and_wait(vec![large(&store, 7)], Lane::Normal), AppendResponse::Queued));
    }
    for _ in 0..2 {
        drop(store(dir.path()));
    }
    let store = store(dir.path());
    let (writer, _events) = writer(dir.path(), &store, 1);
    let answer = writer.append_and_wait(vec![NewLeaf::bare(private(1)), large(&store, 8)], Lane::Normal);
    assert!(matches!(answer, AppendResponse::Signed { first: LeafIndex(1), .. }), "{answer:?}");
    assert_is_at(&store, 0, 7);
    assert_is_at(&store, 2, 8);
}

/// An unsigned leaf keeps its pieces when it moves to a new index.
#[test]
fn what_is_set_aside_keeps_its_pieces() {
    let dir = tempfile::tempdir().unwrap();
    {
        let store = store(dir.path());
        let (inner, log_keys) = keys(dir.path());
        let away = Arc::new(Flaky { inner, away: Arc::new(AtomicBool::new(true)) });
        let (writer, _events) =
            writer_with(dir.path(), &store, 1, away, log_keys, WriterTiming { sign_wait_ms: 100, ..brisk() });
        let answer = writer.append_and_wait(vec![NewLeaf::bare(private(1)), large(&store, 7)], Lane::Urgent);
        assert!(matches!(answer, AppendResponse::Pending { .. }), "{answer:?}");
        assert_is_at(&store, 1, 7);
    }
    let store_again = store(dir.path());
    assert_eq!(store_again.set_aside_unsigned(&LOG).unwrap(), 2);
    drop(store_again);
    let store = store(dir.path());
    store.logs.commit_mirror(&LOG, LeafIndex(0), &[private(3), private(1)], None, &[]).unwrap();
    store.settle_queue(&LOG).unwrap();
    store.close_generation(&LOG, TreeSize(0)).unwrap();
    let closed = store.closed_publishes().unwrap();
    assert_eq!(closed.len(), 1);
    assert!(*store.closed_publish(closed[0]).unwrap().object == bytes(1));
    store.finish_closed_publish(closed[0]).unwrap();
    assert!(store.closed_publishes().unwrap().is_empty());
}
