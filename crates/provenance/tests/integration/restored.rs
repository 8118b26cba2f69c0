//! This hub's log after its disk was restored: cutting the unsigned tail, taking leaves from peers, settling the queue.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests fail loudly")]

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use cresset_protocol::ids::{HubId, LeafIndex, LogId, ObjectRoot, ObjectUuid, ObjectVersion, TreeSize, UnixSeconds};
use cresset_protocol::log::record::{AuditPart, Blinding};
use cresset_protocol::log::writer::WriterTiming;
use cresset_provenance::log_writer::Lane;
use cresset_provenance::objects::{NewObject, ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::own_log::PublishKey;
use cresset_provenance::queues::Delivery;
use cresset_provenance::restored::QueueReconciliation;
use cresset_provenance::{AppendResponse, LogWriter, NewLeaf, Store};
use zeroize::Zeroizing;

use crate::support::flaky::Flaky;
use crate::support::{HUB, LOG, brisk, keys, opening, private, publish, search, store, writer, writer_with};

const KEY: PublishKey = PublishKey([1; 32]);
const UUID: ObjectUuid = ObjectUuid([9; 16]);

/// A PUBLISH leaf with all associated data.
fn full(n: u64) -> NewLeaf {
    let object = ObjectRef { uuid: UUID, version: ObjectVersion(1), log: LOG, index: LeafIndex(0) };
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
    let payload = Zeroizing::new(b"payload".to_vec());
    NewLeaf {
        opening: Some(opening(n)),
        audit: Some(AuditPart { r2: Blinding::new([1; 32]), audit: b"why".to_vec() }),
        envelope: Some(vec![8; 600].into()),
        object: Some(NewObject { record, payload: payload.into(), observables: vec!["198.51.100.7".into()] }),
        deliveries: vec![Delivery {
            to: HubId([4; 16]),
            index: None,
            body: b"red".to_vec(),
            attempts: 0,
            next_try: UnixSeconds(0),
        }],
        publish_key: Some(KEY),
        ..NewLeaf::bare(publish(n))
    }
}

/// A writer whose token signs nothing.
fn unsigned(dir: &Path, store: &Arc<Store>) -> LogWriter {
    let (inner, log_keys) = keys(dir);
    let flaky = Arc::new(Flaky { inner, away: Arc::new(AtomicBool::new(true)) });
    writer_with(dir, store, 1, flaky, log_keys, WriterTiming { sign_wait_ms: 100, ..brisk() }).0
}

/// Asserts that the publish and all its associated data are stored at `index`.
fn assert_is_at(store: &Store, index: u64, n: u64) {
    let index = LeafIndex(index);
    assert_eq!(store.logs.entry(&LOG, index).unwrap(), publish(n));
    assert_eq!(store.logs.opening(&LOG, index).unwrap(), Some(opening(n)));
    assert_eq!(store.publish_state(&KEY).unwrap().unwrap().index, Some(index));
    assert_eq!(store.logs.locate_header(&publish(n).leaf.binding.0.into()).unwrap(), Some((LOG, index)));
    assert_eq!(store.queues.deliveries(9).unwrap().iter().map(|(_, d)| d.index).collect::<Vec<_>>(), [Some(index)]);
    let found = search(store, "198.51.100.7", 9);
    assert_eq!(found.iter().map(|(_, record)| record.object.index).collect::<Vec<_>>(), [index]);
    assert_eq!(store.objects.payload(&found[0].1.object).unwrap().unwrap().as_slice(), b"payload");
}

/// Truncation restores the signed log, within or across bundles. The removed leaves are appended after the recovered ones.
#[test]
fn what_was_never_signed_is_cut_and_queued_again() {
    for (signed, pending) in [(0, 1), (3, 4), (250, 6), (250, 7), (256, 300), (300, 900)] {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path());
        if signed > 0 {
            let (writer, _events) = writer(dir.path(), &store, 1);
            writer.append_and_wait((0..signed).map(|n| NewLeaf::bare(private(n))).collect(), Lane::Urgent);
        }
        let before = store.logs.frontier(&LOG).unwrap();
        let mut tail: Vec<_> = (0..pending - 1).map(|n| NewLeaf::bare(private(10_000 + n))).collect();
        tail.push(full(7));
        let answer = unsigned(dir.path(), &store).append_and_wait(tail, Lane::Urgent);
        assert!(matches!(answer, AppendResponse::Pending { first } if first.0 == signed), "{answer:?}");
        assert_is_at(&store, signed + pending - 1, 7);

        assert_eq!(store.set_aside_unsigned(&LOG).unwrap(), pending);
        assert_eq!(store.logs.frontier(&LOG).unwrap(), before, "{signed} signed, {pending} pending");
        assert_eq!(store.logs.entries(&LOG, 0..2_000).unwrap().len() as u64, signed);
        assert_eq!(store.publish_state(&KEY).unwrap().unwrap().index, None);
        assert!(store.queues.deliveries(9).unwrap().is_empty() && search(&store, "198.51.100.7", 9).is_empty());
        assert!(!store.is_incomplete(&LOG).unwrap());
        assert_eq!(store.set_aside_unsigned(&LOG).unwrap(), 0);

        // A leaf that a peer knew comes first; then the queue follows.
        store.logs.commit_mirror(&LOG, LeafIndex(signed), &[private(77)], None, &[]).unwrap();
        assert!(store.is_incomplete(&LOG).unwrap());
        assert_eq!(store.settle_queue(&LOG).unwrap(), QueueReconciliation { found: 0, waiting: 1 });
    }
}

/// The backup was made between a flush and its signature, so the recovered log has exactly these leaves.
#[test]
fn leaves_that_the_recovered_log_holds_are_not_written_again() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let answer = unsigned(dir.path(), &store).append_and_wait(vec![NewLeaf::bare(private(1)), full(7)], Lane::Urgent);
    assert!(matches!(answer, AppendResponse::Pending { .. }), "{answer:?}");
    store.set_aside_unsigned(&LOG).unwrap();
    store.logs.commit_mirror(&LOG, LeafIndex(0), &[private(1), publish(7), private(2)], None, &[]).unwrap();
    assert_eq!(store.settle_queue(&LOG).unwrap(), QueueReconciliation { found: 1, waiting: 0 });
    assert_is_at(&store, 1, 7);
}

/// Two nodes with one key start from the same queue. The other node writes it, while this one accepts a further publish.
#[test]
fn what_another_node_wrote_takes_nothing_else_out_of_the_queue() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let answer = unsigned(dir.path(), &store).append_and_wait(vec![NewLeaf::bare(private(1)), full(7)], Lane::Urgent);
    assert!(matches!(answer, AppendResponse::Pending { .. }), "{answer:?}");
    store.set_aside_unsigned(&LOG).unwrap();
    store.logs.commit_mirror(&LOG, LeafIndex(0), &[private(1), private(2)], None, &[]).unwrap();
    assert_eq!(store.settle_queue(&LOG).unwrap(), QueueReconciliation { found: 1, waiting: 1 });
    assert_eq!(store.publish_state(&KEY).unwrap().unwrap().index, None);
    assert_eq!(store.settle_queue(&LOG).unwrap(), QueueReconciliation { found: 0, waiting: 1 });
}

/// Appends that are queued during recovery are signed afterwards.
#[test]
fn a_paused_writer_queues_and_a_resumed_one_signs() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let (inner, log_keys) = keys(dir.path());
    let away = Arc::new(AtomicBool::new(true));
    let flaky = Arc::new(Flaky { inner, away: Arc::clone(&away) });
    let (writer, _events) = writer_with(dir.path(), &store, 1, flaky, log_keys, brisk());
    let (sender, answers) = std::sync::mpsc::channel();
    writer.append(vec![full(7)], Lane::Urgent, Box::new(move |answer| drop(sender.send(answer))));
    writer.pause();
    assert!(matches!(answers.recv().unwrap(), AppendResponse::Queued));
    assert!(!writer.status().gate_open);
    store.set_aside_unsigned(&LOG).unwrap();
    assert!(matches!(writer.append_and_wait(vec![full(7)], Lane::Urgent), AppendResponse::Repeated { first: None }));
    assert!(matches!(writer.append_and_wait(vec![NewLeaf::bare(private(2))], Lane::Normal), AppendResponse::Queued));
    // A paused writer releases the fence.
    drop(cresset_provenance::fence::Fence::open(&dir.path().join("fence"), &crate::support::origin()).unwrap());

    away.store(false, Ordering::SeqCst);
    writer.resume().unwrap();
    let AppendResponse::Signed { first, .. } = writer.append_and_wait(vec![NewLeaf::bare(private(3))], Lane::Normal)
    else {
        panic!("not signed")
    };
    assert_eq!(first, LeafIndex(2));
    assert_eq!(store.logs.log_size(&LOG).unwrap(), TreeSize(3));
    assert_is_at(&store, 0, 7);
}

#[test]
fn repeats_do_not_fill_the_queue_of_a_paused_writer() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let (writer, _events) = writer(dir.path(), &store, 1);
    writer.pause();

    let leaf = || NewLeaf { publish_key: Some(KEY), ..NewLeaf::bare(publish(7)) };
    assert!(matches!(writer.append_and_wait(vec![leaf()], Lane::Normal), AppendResponse::Queued));
    for _ in 0..cresset_protocol::limits::WRITER_OUTSTANDING_MAX {
        assert!(matches!(writer.append_and_wait(vec![leaf()], Lane::Normal), AppendResponse::Repeated { .. }));
    }
}

/// A forked log ends at the fork. Later publishes, signed or queued, can be repeated.
#[test]
fn a_closed_generation_gives_back_what_it_did_not_keep() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let frontier = {
        let (writer, _events) = writer(dir.path(), &store, 1);
        writer.append_and_wait((0..300).map(|n| NewLeaf::bare(private(n))).collect(), Lane::Urgent);
        let frontier = store.logs.frontier(&LOG).unwrap();
        writer.append_and_wait(vec![NewLeaf::bare(private(900)), full(7)], Lane::Urgent);
        writer.pause();
        let queued = NewLeaf { publish_key: Some(PublishKey([2; 32])), ..full(8) };
        assert!(matches!(writer.append_and_wait(vec![queued], Lane::Urgent), AppendResponse::Queued));
        frontier
    };
    for cut in [2, 0] {
        assert_eq!(store.close_generation(&LOG, TreeSize(300)).unwrap(), cut);
        assert_eq!(store.logs.frontier(&LOG).unwrap(), frontier);
        assert_eq!(store.logs.head(&LOG).unwrap().unwrap().head.size, TreeSize(300));
        assert!(store.queues.deliveries(9).unwrap().is_empty() && search(&store, "198.51.100.7", 9).is_empty());
        assert!(store.publish_state(&KEY).unwrap().is_none());
    }
    let numbers = store.closed_publishes().unwrap();
    assert_eq!(numbers.len(), 2);
    for number in numbers {
        let closed = store.closed_publish(number).unwrap();
        assert_eq!((closed.object.as_slice(), closed.audit.audit.as_slice()), (&b"payload"[..], &b"why"[..]));
        store.finish_closed_publish(number).unwrap();
    }
    assert!(store.closed_publishes().unwrap().is_empty());
    // The writer ignores closed publishes.
    let (writer, _events) = writer(dir.path(), &store, 1);
    assert_eq!(writer.status().outstanding, 0);
}

/// A restored hub queued two publishes, one under a policy that the recovered log has since replaced.
#[test]
fn a_queued_publish_that_does_not_stand_is_made_again_and_no_other() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let (inner, log_keys) = keys(dir.path());
    let (writer, _events) = writer_with(dir.path(), &store, 1, inner, log_keys, brisk());
    writer.pause();
    let other = NewLeaf { publish_key: Some(PublishKey([2; 32])), ..full(8) };
    for leaf in [full(7), other, NewLeaf::bare(private(1))] {
        assert!(matches!(writer.append_and_wait(vec![leaf], Lane::Normal), AppendResponse::Queued));
    }
    let falls = publish(7);
    for taken in [1, 0] {
        assert_eq!(store.take_back_publishes(|entry, table| table.is_none() || *entry != falls).unwrap(), taken);
        assert_eq!(store.closed_publishes().unwrap().len(), 1);
    }
    writer.resume().unwrap();
    let answer = writer.append_and_wait(vec![NewLeaf::bare(private(2))], Lane::Normal);
    assert!(matches!(answer, AppendResponse::Signed { first: LeafIndex(2), .. }), "{answer:?}");
    assert_eq!(store.logs.entries(&LOG, 0..9).unwrap(), [publish(8), private(1), private(2)]);
}

/// Both generations have a leaf at this index. The first one's pending deliveries must remain.
#[test]
fn closing_one_generation_keeps_the_deliveries_of_another() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let (writer, _events) = writer(dir.path(), &store, 1);
    writer.append_and_wait(vec![full(7)], Lane::Urgent);
    let next = LogId([9; 32]);
    store.logs.register_log(&next, "at.example/prov/2", b"next").unwrap();
    store.close_generation(&next, TreeSize(0)).unwrap();
    assert_eq!(store.queues.deliveries(9).unwrap().len(), 1);
    writer.pause();
    store.close_generation(&LOG, TreeSize(0)).unwrap();
    assert!(store.queues.deliveries(9).unwrap().is_empty());
}
