//! The writer thread over a real database, fence and file keys.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests fail loudly")]

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Barrier};
use std::time::{Duration, Instant};

use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, LeafIndex, RosterVersion, TreeSize, UnixSeconds};
use cresset_protocol::limits::FLUSH_LEAVES_MAX;
use cresset_protocol::log::bundle::{BundleManifest, LogPaths, MANIFEST_PATH, Sidecar, decode_leaves, file_digest};
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::merkle::{prove_inclusion, verify_inclusion};
use cresset_protocol::log::record::{AuditPart, Blinding};
use cresset_protocol::log::writer::{PeerHeadReport, WriterTiming};
use cresset_provenance::export::{BackupSelection, BundleDestination, BundleScope, RecordSelection};
use cresset_provenance::log_writer::Lane;
use cresset_provenance::own_log::PublishKey;
use cresset_provenance::queues::Delivery;
use cresset_provenance::{AppendResponse, LogWriter, NewLeaf, Store, StoreError, WriterEvent};

use crate::support::flaky::Flaky;
use crate::support::{
    CONSORTIUM, LOG, brisk, keys, opening, origin, private, public, publish, store, writer, writer_with,
};

fn leaves(range: std::ops::Range<u64>) -> Vec<NewLeaf> {
    range.map(|n| NewLeaf::bare(private(n))).collect()
}

/// The newest note verifies with both keys and signs the tree on disk.
fn check_log(dir: &Path, store: &Store) {
    let (_, keys) = keys(dir);
    let head = store.logs.head(&LOG).unwrap().unwrap();
    let note = SignedCheckpoint::open(&head.note, &origin(), &keys, &cresset_crypto::Verifier).unwrap();
    assert_eq!((note.checkpoint.size, note.checkpoint.root), (head.head.size, head.head.root));
    assert_eq!(store.logs.frontier(&LOG).unwrap().root(), head.head.root);
}

#[test]
fn an_append_is_signed_stored_provable_and_announced() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let (writer, events) = writer(dir.path(), &store, 1);
    let mut batch = leaves(0..3);
    batch.push(NewLeaf::bare(public(3)));
    batch.push(NewLeaf {
        opening: Some(opening(4)),
        audit: Some(AuditPart { r2: Blinding::new([1; 32]), audit: b"why".to_vec() }),
        envelope: Some(vec![8; 600].into()),
        deliveries: vec![Delivery {
            to: HubId([4; 16]),
            index: None,
            body: b"red".to_vec(),
            attempts: 0,
            next_try: UnixSeconds(0),
        }],
        ..NewLeaf::bare(publish(4))
    });
    let AppendResponse::Signed { first, size } = writer.append_and_wait(batch, Lane::Urgent) else { panic!() };
    assert_eq!((first, size), (LeafIndex(0), TreeSize(5)));
    check_log(dir.path(), &store);
    let tree = store.logs.tree(&LOG).unwrap();
    let proof = prove_inclusion(&tree, LeafIndex(4), size).unwrap();
    let root = store.logs.head(&LOG).unwrap().unwrap().head.root;
    verify_inclusion(&publish(4).leaf.hash(), LeafIndex(4), size, &proof, &root).unwrap();
    assert_eq!(store.logs.opening(&LOG, LeafIndex(4)).unwrap(), Some(opening(4)));
    assert_eq!(store.logs.audit_part(&LOG, LeafIndex(4)).unwrap().unwrap().audit, b"why");
    let header = publish(4).leaf.binding.0.into();
    assert_eq!(store.envelopes.envelope(&header).unwrap().unwrap(), vec![8; 600]);
    assert_eq!(store.queues.deliveries(9).unwrap()[0].1.index, Some(LeafIndex(4)));
    let flush = events.iter().find_map(|event| match event {
        WriterEvent::FlushSigned(flush) => Some(flush),
        _ => None,
    });
    let flush = flush.unwrap();
    assert_eq!((flush.first, flush.entries.len(), flush.before.size()), (LeafIndex(0), 5, TreeSize(0)));
    assert_eq!(flush.entries[3], public(3));
}

#[test]
fn a_repeated_publish_is_answered_with_the_first_index() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let (writer, _events) = writer(dir.path(), &store, 1);
    let keyed = || vec![NewLeaf { publish_key: Some(PublishKey([1; 32])), ..NewLeaf::bare(private(1)) }];
    let first = writer.append_and_wait(keyed(), Lane::Urgent);
    assert!(matches!(first, AppendResponse::Signed { first: LeafIndex(0), .. }));
    let again = writer.append_and_wait(keyed(), Lane::Urgent);
    assert!(matches!(again, AppendResponse::Repeated { first: Some(LeafIndex(0)) }), "{again:?}");
    assert_eq!(store.logs.log_size(&LOG).unwrap(), TreeSize(1));
}

/// During the start-up check an append returns `Queued`, and so must a retry of it.
#[test]
fn a_repetition_of_what_waits_is_answered_and_a_new_view_beside_it_is_not_lost() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let (writer, _events) = writer(dir.path(), &store, 3);
    let view = |n: u8| NewLeaf { publish_key: Some(PublishKey([n; 32])), ..NewLeaf::bare(private(u64::from(n))) };
    for _ in 0..2 {
        let answer = writer.append_and_wait(vec![view(1)], Lane::Urgent);
        assert!(matches!(answer, AppendResponse::Queued | AppendResponse::Repeated { .. }), "{answer:?}");
    }
    // The same view for one hub, and a new one for another.
    assert!(matches!(writer.append_and_wait(vec![view(1), view(2)], Lane::Urgent), AppendResponse::Queued));
    writer.peer_head(HubId([9; 16]), PeerHeadReport::Nothing);
    writer.peers_asked();
    let deadline = Instant::now() + Duration::from_secs(20);
    while store.publish_state(&PublishKey([2; 32])).unwrap().is_none_or(|state| state.index.is_none()) {
        assert!(Instant::now() < deadline, "the new view never reached the log");
        std::thread::yield_now();
    }
}

#[test]
fn a_restart_continues_where_the_log_ended() {
    let dir = tempfile::tempdir().unwrap();
    for run in 0..3u64 {
        let store = store(dir.path());
        let (writer, _events) = writer(dir.path(), &store, 1);
        let answer = writer.append_and_wait(leaves(run * 300..run * 300 + 300), Lane::Normal);
        assert!(matches!(answer, AppendResponse::Signed { first, .. } if first.0 == run * 300), "{answer:?}");
        check_log(dir.path(), &store);
    }
}

#[test]
fn while_gated_a_publish_is_durable_and_signed_after_the_gate_opens_in_the_next_run() {
    let dir = tempfile::tempdir().unwrap();
    {
        let store = store(dir.path());
        let (writer, events) = writer(dir.path(), &store, 3);
        assert!(matches!(events.recv().unwrap(), WriterEvent::AskPeers));
        let keyed = vec![NewLeaf { publish_key: Some(PublishKey([1; 32])), ..NewLeaf::bare(private(1)) }];
        assert!(matches!(writer.append_and_wait(keyed, Lane::Urgent), AppendResponse::Queued));
        assert_eq!(store.publish_state(&PublishKey([1; 32])).unwrap().unwrap().index, None);
        assert_eq!(store.logs.log_size(&LOG).unwrap(), TreeSize(0));
    }
    let store = store(dir.path());
    let (writer, events) = writer(dir.path(), &store, 3);
    writer.peer_head(HubId([9; 16]), PeerHeadReport::Nothing);
    writer.peers_asked();
    let signed =
        events.iter().any(|event| matches!(event, WriterEvent::FlushSigned(flush) if flush.entries.len() == 1));
    assert!(signed);
    assert_eq!(store.publish_state(&PublishKey([1; 32])).unwrap().unwrap().index, Some(LeafIndex(0)));
    check_log(dir.path(), &store);
}

/// The next HEADS leaf depends on this one, so the status must show that it is waiting.
#[test]
fn a_heads_leaf_is_said_to_wait_until_it_has_its_place() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let (writer, events) = writer(dir.path(), &store, 3);
    let mut heads = private(1);
    heads.leaf.kind = LeafKind::Heads;
    assert!(matches!(writer.append_and_wait(leaves(0..1), Lane::Urgent), AppendResponse::Queued));
    assert!(!writer.status().heads_wait);
    assert!(matches!(writer.append_and_wait(vec![NewLeaf::bare(heads)], Lane::Urgent), AppendResponse::Queued));
    assert!(writer.status().heads_wait);
    writer.peer_head(HubId([9; 16]), PeerHeadReport::Nothing);
    writer.peers_asked();
    assert!(events.iter().any(|event| matches!(event, WriterEvent::FlushSigned(_))));
    assert_eq!(store.logs.log_size(&LOG).unwrap(), TreeSize(2));
    assert!(!writer.status().heads_wait);
}

#[test]
fn a_second_writer_of_the_log_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let (_writer, _events) = writer(dir.path(), &store, 1);
    let fence = cresset_provenance::fence::Fence::open(&dir.path().join("fence"), &origin());
    assert!(matches!(fence, Err(StoreError::Locked { .. })));
}

/// A short signing timeout.
fn impatient() -> WriterTiming {
    WriterTiming { sign_wait_ms: 200, ..brisk() }
}

/// Without a token, the first publish is `Pending` and the second `Queued`. After a restart both are signed.
#[test]
fn an_absent_token_loses_nothing() {
    let dir = tempfile::tempdir().unwrap();
    {
        let store = store(dir.path());
        let (inner, log_keys) = keys(dir.path());
        let flaky = Arc::new(Flaky { inner, away: Arc::new(AtomicBool::new(true)) });
        let (writer, events) = writer_with(dir.path(), &store, 1, flaky, log_keys, impatient());
        let first = writer.append_and_wait(leaves(0..1), Lane::Urgent);
        assert!(matches!(first, AppendResponse::Pending { first: LeafIndex(0) }), "{first:?}");
        let second = writer.append_and_wait(leaves(1..2), Lane::Urgent);
        assert!(matches!(second, AppendResponse::Queued), "{second:?}");
        assert!(events.try_iter().any(|event| matches!(event, WriterEvent::TokenTrouble(_))));
    }
    let store = store(dir.path());
    let (_writer, events) = writer(dir.path(), &store, 1);
    let sizes: Vec<_> = events
        .iter()
        .filter_map(|event| match event {
            WriterEvent::FlushSigned(flush) => Some((flush.checkpoint.checkpoint.size.0, flush.entries.len())),
            _ => None,
        })
        .take(2)
        .collect();
    assert_eq!(sizes, [(1, 1), (2, 1)]);
    check_log(dir.path(), &store);
}

#[test]
fn a_token_that_comes_back_signs_in_the_same_run() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let (inner, log_keys) = keys(dir.path());
    let away = Arc::new(AtomicBool::new(true));
    let flaky = Arc::new(Flaky { inner, away: Arc::clone(&away) });
    let (writer, events) = writer_with(dir.path(), &store, 1, flaky, log_keys, impatient());
    writer.append(leaves(0..1), Lane::Urgent, Box::new(drop));
    assert!(events.iter().any(|event| matches!(event, WriterEvent::TokenTrouble(_))));
    away.store(false, Ordering::SeqCst);
    let signed = events.recv_timeout(Duration::from_secs(10)).into_iter().chain(events.iter());
    assert!(signed.into_iter().any(|event| matches!(event, WriterEvent::FlushSigned(_))));
}

/// Many callers at once: every answer is true, indexes are distinct, one root covers all.
#[test]
fn concurrent_callers_share_flushes() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let (writer, _events) = writer(dir.path(), &store, 1);
    let barrier = Barrier::new(8);
    let mut firsts: Vec<u64> = std::thread::scope(|scope| {
        let call = |caller: u64| {
            let writer = &writer;
            let barrier = &barrier;
            scope.spawn(move || {
                barrier.wait();
                let start = caller * 1_000;
                (0..10u64)
                    .map(|call| {
                        match writer.append_and_wait(leaves(start + call * 3..start + call * 3 + 3), Lane::Urgent) {
                            AppendResponse::Signed { first, .. } => first.0,
                            other => panic!("{other:?}"),
                        }
                    })
                    .collect::<Vec<_>>()
            })
        };
        let threads: Vec<_> = (0..8).map(call).collect();
        threads.into_iter().flat_map(|thread| thread.join().unwrap()).collect()
    });
    firsts.sort_unstable();
    assert_eq!(firsts, (0..80).map(|n| n * 3).collect::<Vec<_>>());
    check_log(dir.path(), &store);
    assert!(
        store.logs.checkpoints(&LOG, TreeSize(0), 1_000).unwrap().len() < 80,
        "every call had a signature of its own"
    );
}

fn scope() -> BundleScope {
    BundleScope {
        backups: BackupSelection::LeftOut,
        consortium: CONSORTIUM,
        own: LOG,
        rosters: vec![(RosterVersion(0), b"roster".to_vec())],
        suspensions: Vec::new(),
        created: UnixSeconds(7),
    }
}

#[test]
fn an_exported_bundle_lists_every_file_and_reads_back() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let (writer, _events) = writer(dir.path(), &store, 1);
    writer.append_and_wait(leaves(0..300), Lane::Urgent);
    let audited = NewLeaf {
        opening: Some(opening(300)),
        audit: Some(AuditPart { r2: Blinding::new([1; 32]), audit: vec![5; 9_000] }),
        ..NewLeaf::bare(publish(300))
    };
    writer.append_and_wait(vec![audited, NewLeaf::bare(public(301))], Lane::Urgent);
    let out = dir.path().join("bundle");
    let manifest = store.export_bundle(&out, &scope()).unwrap();
    assert_eq!(BundleManifest::decode(&std::fs::read(out.join(MANIFEST_PATH)).unwrap()).unwrap(), manifest);
    for file in &manifest.files {
        assert!(file.matches(&std::fs::read(out.join(&file.path)).unwrap()), "{}", file.path);
    }
    let paths = LogPaths(LOG);
    let rest = std::fs::read(out.join(paths.leaves(1, 46))).unwrap();
    assert_eq!(decode_leaves(&rest).unwrap()[44], publish(300).leaf);
    let audit: AuditPart =
        codec::decode(&std::fs::read(out.join(paths.audit(LeafIndex(300)))).unwrap(), 1 << 20).unwrap();
    assert_eq!(audit.audit, vec![5; 9_000]);
    let again = store.export_bundle(&out, &scope());
    assert!(matches!(again, Err(StoreError::Foreign { .. })));
}

#[test]
fn an_archive_has_the_selected_records_and_no_name_until_it_is_finished() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let (writer, _events) = writer(dir.path(), &store, 1);
    let audit = Some(AuditPart { r2: Blinding::new([1; 32]), audit: Vec::new() });
    let record = |n| NewLeaf { opening: Some(opening(n)), audit: audit.clone(), ..NewLeaf::bare(private(n)) };
    writer.append_and_wait((0..300).map(record).collect(), Lane::Urgent);
    let out = dir.path().join("out");
    let scope = scope();
    let archive = out.join("part.tar");
    let write = || {
        // Leaf n is dated n.
        let period = Period { since: Some(UnixSeconds(254)), until: Some(UnixSeconds(257)) };
        let selection = RecordSelection { period, filter: &mut |index, _, _| Ok(index.0 != 255) };
        store.write_bundle(BundleDestination::Archive(&archive), &scope, selection)
    };
    drop(write().unwrap());
    assert_eq!(std::fs::read_dir(&out).unwrap().count(), 0);

    let mut bundle = write().unwrap();
    bundle.add_unlisted("README.txt", b"read me").unwrap();
    let digest = bundle.digest();
    let manifest = bundle.finish().unwrap();
    assert!(matches!(write(), Err(StoreError::Io { .. })));
    tar::Archive::new(std::fs::File::open(&archive).unwrap()).unpack(&out).unwrap();
    let read = |path: &str| std::fs::read(out.join("part").join(path)).unwrap();
    assert!(manifest.files.iter().all(|file| file.matches(&read(&file.path))));
    assert_eq!((file_digest(&read(MANIFEST_PATH)), read("README.txt")), (digest, b"read me".to_vec()));
    let paths = LogPaths(LOG);
    let audited: Vec<u64> = (0..300).filter(|n| manifest.file(&paths.audit(LeafIndex(*n))).is_some()).collect();
    assert_eq!(audited, [254, 256, 257]);
    let opened = |n, width| Sidecar::decode(&read(&paths.sidecar(n, width))).unwrap().items.len();
    assert_eq!((opened(0, 256), opened(1, 44)), (1, 2));
}

/// Whatever was appended before CLOSE is in the log before it, and nothing comes after it, restarts included.
#[test]
fn a_close_leaf_ends_the_log() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let (log, _events) = writer(dir.path(), &store, 1);
    let close = || {
        let mut entry = public(9);
        entry.leaf.kind = LeafKind::Close;
        NewLeaf { publish_key: Some(PublishKey([9; 32])), ..NewLeaf::bare(entry) }
    };
    for n in 0..50 {
        log.append(leaves(n..n + 1), Lane::Normal, Box::new(drop));
    }
    // A rejected CLOSE leaf does not end the log.
    let too_many = (0..=FLUSH_LEAVES_MAX).map(|_| NewLeaf { publish_key: None, ..close() }).collect();
    assert!(matches!(log.append_and_wait(too_many, Lane::Normal), AppendResponse::TooLarge));
    let answer = log.append_and_wait(leaves(50..51), Lane::Normal);
    assert!(matches!(answer, AppendResponse::Signed { first: LeafIndex(50), .. }), "{answer:?}");
    let answer = log.append_and_wait(vec![close()], Lane::Normal);
    assert!(matches!(answer, AppendResponse::Signed { first: LeafIndex(51), .. }), "{answer:?}");
    let refused = |log: &LogWriter| {
        let answer = log.append_and_wait(leaves(60..61), Lane::Urgent);
        assert!(
            matches!(&answer, AppendResponse::Refused(fault) if matches!(**fault, StoreError::Closed)),
            "{answer:?}"
        );
        let again = log.append_and_wait(vec![close()], Lane::Normal);
        assert!(matches!(again, AppendResponse::Repeated { first: Some(LeafIndex(51)) }), "{again:?}");
    };
    refused(&log);
    drop(log);
    refused(&writer(dir.path(), &store, 1).0);
    assert_eq!(store.logs.log_size(&LOG).unwrap(), TreeSize(52));
    check_log(dir.path(), &store);
}
