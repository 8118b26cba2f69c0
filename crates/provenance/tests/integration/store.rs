//! Committed data survives a reopen, erased data is gone, and invalid data is rejected.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "tests fail loudly")]

use cresset_protocol::ids::{
    AudienceId, GrantSerial, HeaderDigest, HubId, LeafIndex, LogId, NodeHash, ObjectRoot, ObjectUuid, ObjectVersion,
    TreeSize, UnixSeconds,
};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::merkle::{
    MemoryTree, prove_consistency, prove_inclusion, verify_consistency, verify_inclusion,
};
use cresset_protocol::log::writer::Head;
use cresset_provenance::envelopes::EnvelopeRetention;
use cresset_provenance::foreign::ObjectDisposition;
use cresset_provenance::keys::AudienceKeyInfo;
use cresset_provenance::logs::StoredHead;
use cresset_provenance::logs::peers::HeadObservation;
use cresset_provenance::objects::{NewObject, ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::queues::{Delivery, InboxEntry, InboxWaitReason, Queue};
use cresset_provenance::reception::ForeignEnvelope;
use cresset_provenance::store::StoreIdentity;
use cresset_provenance::{ProcessedLeaf, Store, StoreError, StoreOptions};
use zeroize::Zeroizing;

use crate::support::{CONSORTIUM, HUB, LOG, keys, name, opening, private, public, publish, search, store};

const MIRROR: LogId = LogId([9; 32]);

fn mixed(n: u64) -> Entry {
    match n % 3 {
        0 => private(n),
        1 => public(n),
        _ => publish(n),
    }
}

fn stored_head(tree: &MemoryTree, size: u64) -> StoredHead {
    let root = cresset_protocol::log::merkle::root_of(tree, TreeSize(size)).unwrap();
    StoredHead { head: Head { size: TreeSize(size), root }, timestamp: UnixSeconds(1), note: format!("note {size}") }
}

/// Commits in uneven portions across bundle and tile borders; everything is compared with a tree in memory.
#[test]
fn mirrored_leaves_read_back_and_prove_after_a_reopen() {
    let dir = tempfile::tempdir().unwrap();
    let mut memory = MemoryTree::new();
    let mut all = Vec::new();
    {
        let store = store(dir.path());
        store.logs.register_log(&MIRROR, "lu.example/prov/1", b"m").unwrap();
        let mut at = 0u64;
        for portion in [1u64, 2, 250, 3, 1, 255, 256, 700, 512, 20] {
            let entries: Vec<_> = (at..at + portion).map(mixed).collect();
            entries.iter().for_each(|entry| memory.append(entry.leaf.hash()));
            let head = stored_head(&memory, at + portion);
            let size = store.logs.commit_mirror(&MIRROR, LeafIndex(at), &entries, Some(&head), &[]).unwrap();
            assert_eq!(size, TreeSize(at + portion));
            assert_eq!(store.logs.frontier(&MIRROR).unwrap().root(), head.head.root);
            all.extend(entries);
            at += portion;
        }
    }
    let store = store(dir.path());
    let size = TreeSize(all.len() as u64);
    assert_eq!(store.logs.log_size(&MIRROR).unwrap(), size);
    assert_eq!(store.logs.entries(&MIRROR, 0..size.0).unwrap(), all);
    assert_eq!(store.logs.entries(&MIRROR, 200..600).unwrap(), all[200..600]);
    assert_eq!(store.logs.entries(&MIRROR, size.0 - 1..size.0 + 9).unwrap().len(), 1);
    let tree = store.logs.tree(&MIRROR).unwrap();
    let root = store.logs.head(&MIRROR).unwrap().unwrap().head.root;
    for index in [0, 255, 256, 511, 1_023, 1_024, size.0 - 1] {
        let hash = all[index as usize].leaf.hash();
        let proof = prove_inclusion(&tree, LeafIndex(index), size).unwrap();
        verify_inclusion(&hash, LeafIndex(index), size, &proof, &root).unwrap();
        assert_eq!(store.logs.index_of(&MIRROR, &hash).unwrap(), Some(LeafIndex(index)));
        let old = TreeSize(index + 1);
        let proof = prove_consistency(&tree, old, size).unwrap();
        let old_root = stored_head(&memory, old.0).head.root;
        verify_consistency(old, &old_root, size, &root, &proof).unwrap();
        assert_eq!(tree.frontier_at(old).unwrap().root(), old_root);
    }
    let header = HeaderDigest(publish(2).leaf.binding.0);
    assert_eq!(store.logs.locate_header(&header).unwrap(), Some((MIRROR, LeafIndex(2))));
    assert_eq!(store.logs.checkpoints(&MIRROR, TreeSize(0), 100).unwrap().len(), 10);
    assert_eq!(store.logs.checkpoint(&MIRROR, TreeSize(3)).unwrap().unwrap().note, "note 3");
    assert_eq!(store.logs.checkpoint(&MIRROR, TreeSize(4)).unwrap(), None);
}

#[test]
fn a_mirror_refuses_gaps_repetitions_and_wrong_roots() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    store.logs.register_log(&MIRROR, "lu.example/prov/1", b"m").unwrap();
    let commit = |first: u64, head: Option<&StoredHead>| {
        store.logs.commit_mirror(&MIRROR, LeafIndex(first), &[private(first)], head, &[])
    };
    assert!(matches!(commit(1, None), Err(StoreError::NotContiguous { .. })));
    let wrong = StoredHead {
        head: Head { size: TreeSize(1), root: NodeHash([0; 32]) },
        timestamp: UnixSeconds(0),
        note: String::new(),
    };
    assert!(matches!(commit(0, Some(&wrong)), Err(StoreError::RootMismatch { .. })));
    assert_eq!(store.logs.log_size(&MIRROR).unwrap(), TreeSize(0));
    commit(0, None).unwrap();
    assert!(matches!(commit(0, None), Err(StoreError::NotContiguous { .. })));
    let unknown = store.logs.log_size(&LogId([77; 32]));
    assert!(matches!(unknown, Err(StoreError::UnknownLog { .. })));
    let other = store.logs.register_log(&MIRROR, "lu.example/prov/1", b"other");
    assert!(matches!(other, Err(StoreError::Foreign { .. })));
    assert!(matches!(store.logs.entry(&MIRROR, LeafIndex(1)), Err(StoreError::OutOfRange { .. })));
}

#[test]
fn a_head_never_goes_back() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    store.logs.register_log(&MIRROR, "lu.example/prov/1", b"m").unwrap();
    let head = |size: u64| StoredHead {
        head: Head { size: TreeSize(size), root: NodeHash([size as u8; 32]) },
        timestamp: UnixSeconds(0),
        note: String::new(),
    };
    store.logs.commit_head(&MIRROR, &head(5)).unwrap();
    store.logs.commit_head(&MIRROR, &head(4)).unwrap();
    assert_eq!(store.logs.head(&MIRROR).unwrap(), Some(head(5)));
}

#[test]
fn opening_a_database_names_what_is_wrong() {
    let dir = tempfile::tempdir().unwrap();
    let absent = Store::open(&dir.path().join("db"), &StoreOptions::default());
    assert!(matches!(absent, Err(StoreError::Absent { .. })));
    let first = store(dir.path());
    let second = Store::open(&dir.path().join("db"), &StoreOptions::default());
    assert!(matches!(second, Err(StoreError::Locked { .. })), "{:?}", second.err());
    let foreign = first.bind(&StoreIdentity { consortium: CONSORTIUM, hub: HubId([8; 16]), log: LOG });
    assert!(matches!(foreign, Err(StoreError::Foreign { what: "hub" })));
}

/// A byte is flipped in the middle of every table file: reading says so instead of serving it.
#[test]
fn a_damaged_file_is_reported() {
    let dir = tempfile::tempdir().unwrap();
    {
        let store = store(dir.path());
        let entries: Vec<_> = (0..3_000).map(private).collect();
        store.logs.register_log(&MIRROR, "lu.example/prov/1", b"m").unwrap();
        store.logs.commit_mirror(&MIRROR, LeafIndex(0), &entries, None, &[]).unwrap();
    }
    // A clean reopen moves the write-ahead log into table files.
    drop(store(dir.path()));
    let mut flipped = 0;
    for file in std::fs::read_dir(dir.path().join("db")).unwrap() {
        let path = file.unwrap().path();
        if path.extension().is_some_and(|extension| extension == "sst") {
            let mut bytes = std::fs::read(&path).unwrap();
            let middle = bytes.len() / 2;
            bytes[middle] ^= 1;
            std::fs::write(&path, bytes).unwrap();
            flipped += 1;
        }
    }
    assert!(flipped > 0);
    let outcome = Store::open(&dir.path().join("db"), &StoreOptions::default())
        .and_then(|store| store.logs.entries(&MIRROR, 0..3_000).map(drop));
    assert!(matches!(outcome, Err(StoreError::Damaged { .. })), "{outcome:?}");
}

fn object(n: u64) -> NewObject {
    let record = ObjectRecord {
        object: ObjectRef { uuid: ObjectUuid([n as u8; 16]), version: ObjectVersion(1), log: LOG, index: LeafIndex(n) },
        origin: HUB,
        standing: ObjectStatus::Admitted,
        stored: UnixSeconds(100 + n),
        object_root: ObjectRoot([1; 32]),
        header: None,
        format: "misp".into(),
        title: format!("canary-title-{n}"),
        marking: vec![1],
        units: 3,
        data_key: None,
        observables: Vec::new(),
        retain_until: None,
        terms: None,
    };
    let payload = Zeroizing::new(format!("canary-payload-{n}").into_bytes());
    NewObject {
        record,
        payload: payload.into(),
        observables: vec![format!("198.51.100.{n}"), "beacon.example.org".into()],
    }
}

#[test]
fn objects_are_found_opened_and_erased_for_good() {
    let dir = tempfile::tempdir().unwrap();
    let name_of = |n: u64| object(n).record.object;
    {
        let store = store(dir.path());
        let with_object = |n| ProcessedLeaf { object: Some(object(n)), ..ProcessedLeaf::nothing(LOG, LeafIndex(n)) };
        store.receive((0..5).map(with_object).collect()).unwrap();
        assert_eq!(store.objects.payload(&name_of(3)).unwrap().unwrap().as_slice(), b"canary-payload-3");
        assert_eq!(search(&store, "198.51.100.", 10).len(), 5);
        assert_eq!(search(&store, "198.51.100.2", 10)[0].1.title, "canary-title-2");
        assert_eq!(search(&store, "beacon.example.org", 3).len(), 3);
        assert_eq!(store.objects.objects_since(UnixSeconds(103), 10).unwrap().len(), 2);
        let standings = vec![(name_of(1), ObjectStatus::Held)];
        store.update(cresset_provenance::withdrawal::WithdrawalBatch { standings, ..Default::default() }).unwrap();
        assert_eq!(store.objects.object_versions(&ObjectUuid([1; 16])).unwrap()[0].standing, ObjectStatus::Held);
        // No lookup treats an object past a fork as valid.
        store.logs.put_evidence(&LOG, TreeSize(4), b"shallow").unwrap();
        store.logs.put_evidence(&LOG, TreeSize(2), b"deep").unwrap();
        store.logs.put_evidence(&LOG, TreeSize(3), b"between").unwrap();
        assert_eq!(store.logs.evidence(&LOG).unwrap(), [(TreeSize(2), b"deep".to_vec())]);
        let standings = search(&store, "198.51.100.", 10).into_iter().map(|(_, record)| record.standing);
        let [admitted, held] = [ObjectStatus::Admitted, ObjectStatus::Held];
        assert_eq!(standings.collect::<Vec<_>>(), [admitted, held, held, held, held]);
        assert_eq!(store.objects.object(&name_of(2)).unwrap().unwrap().standing, held);
        assert_eq!(store.objects.object_versions(&ObjectUuid([0; 16])).unwrap()[0].standing, admitted);
        store.objects.erase_object(&name_of(3)).unwrap();
        store.objects.erase_object(&name_of(3)).unwrap();
        assert!(matches!(store.objects.payload(&name_of(3)), Err(StoreError::Erased)));
        assert_eq!(search(&store, "198.51.100.3", 10).len(), 0);
        assert_eq!(store.objects.object(&name_of(3)).unwrap().unwrap().title, "");
    }
    let store = store(dir.path());
    assert_eq!(store.objects.payload(&name_of(4)).unwrap().unwrap().as_slice(), b"canary-payload-4");
    assert!(matches!(store.objects.payload(&name_of(3)), Err(StoreError::Erased)));
    // Payloads are never on disk in the clear.
    for file in std::fs::read_dir(dir.path().join("db")).unwrap() {
        let bytes = std::fs::read(file.unwrap().path()).unwrap();
        assert!(!bytes.windows(14).any(|window| window == b"canary-payload"));
    }
}

#[test]
fn data_keys_of_an_erased_object_do_not_come_back_with_the_database() {
    let dir = tempfile::tempdir().unwrap();
    let (key_store, _) = keys(dir.path());
    let open = || {
        let store = crate::support::backend::open(&dir.path().join("db"));
        store.open_data_keys(&dir.path().join("erase"), &*key_store, &name("wrap")).unwrap()
    };
    let data_keys = open();
    let sealed = data_keys.encrypt(&[(b"a", b"one"), (b"b", b"two")]).unwrap();
    let [(first, one), (second, two)] = &sealed[..] else { panic!() };
    assert_eq!(data_keys.decrypt(*first, b"a", one).unwrap().as_slice(), b"one");
    assert!(matches!(data_keys.decrypt(*first, b"b", one), Err(StoreError::DataKeys { .. })));
    assert!(matches!(data_keys.decrypt(*first, b"a", two), Err(StoreError::DataKeys { .. })));
    data_keys.destroy(&[*first]).unwrap();
    drop(data_keys);
    let data_keys = open();
    assert!(matches!(data_keys.decrypt(*first, b"a", one), Err(StoreError::Erased)));
    assert_eq!(data_keys.decrypt(*second, b"b", two).unwrap().as_slice(), b"two");
    // An id is never given twice.
    assert_eq!(data_keys.encrypt(&[(b"c", b"three")]).unwrap()[0].0.0, 2);
}

#[test]
fn the_next_contacts_of_a_hub_destroy_the_last() {
    let dir = tempfile::tempdir().unwrap();
    let one = HubId([1; 16]);
    let other = HubId([2; 16]);
    let cards = |store: &Store| -> Vec<(HubId, u64, Vec<u8>)> {
        store.contacts().unwrap().into_iter().map(|held| (held.hub, held.issued.0, held.card.to_vec())).collect()
    };
    let store = store(dir.path());
    let put =
        |hub: &HubId, issued: u64, card: &[u8]| store.put_contacts(hub, UnixSeconds(issued), UnixSeconds(9), card);
    assert!(put(&one, 5, b"canary-contact-1").unwrap());
    assert!(put(&other, 5, b"canary-contact-2").unwrap());
    let erase = std::fs::read(dir.path().join("erase/00000000")).unwrap();
    assert!(put(&one, 6, b"canary-contact-3").unwrap());
    assert!(!put(&one, 6, b"canary-contact-4").unwrap(), "not newer");
    assert_eq!(cards(&store), [(one, 6, b"canary-contact-3".to_vec()), (other, 5, b"canary-contact-2".to_vec())]);
    let after = std::fs::read(dir.path().join("erase/00000000")).unwrap();
    assert!(erase[..60].iter().any(|byte| *byte != 0xff) && after[..60] == [0xff; 60], "the data key is gone");

    store.erase_contacts(&one).unwrap();
    store.erase_contacts(&one).unwrap();
    assert!(!put(&one, 5, b"canary-contact-1").unwrap(), "an older card stays away");
    assert_eq!(cards(&store).len(), 1);
    assert!(put(&one, u64::MAX, b"canary-contact-5").unwrap());
    assert!(put(&one, 7, b"canary-contact-6").unwrap(), "a card from the future holds back none");
    for file in std::fs::read_dir(dir.path().join("db")).unwrap() {
        let bytes = std::fs::read(file.unwrap().path()).unwrap();
        assert!(!bytes.windows(14).any(|window| window == b"canary-contact"));
    }
}

/// The database was restored without `erase/`, so its key ids now refer to other payloads.
#[test]
fn contacts_without_their_data_key_are_none_and_take_no_other_with_them() {
    let dir = tempfile::tempdir().unwrap();
    let [one, two, other] = [1, 2, 3].map(|n| HubId([n; 16]));
    let put = |store: &Store, hub: &HubId, card: &[u8], issued| {
        store.put_contacts(hub, UnixSeconds(issued), UnixSeconds(9), card).unwrap()
    };
    {
        let store = store(dir.path());
        assert!(put(&store, &one, b"before", 5) && put(&store, &two, b"before", 5));
    }
    std::fs::remove_dir_all(dir.path().join("erase")).unwrap();
    let store = store(dir.path());
    assert!(store.contacts().unwrap().is_empty());
    assert!(put(&store, &other, b"unrelated", 5));
    assert!(put(&store, &one, b"after", 6));
    store.erase_contacts(&two).unwrap();
    let held: Vec<_> = store.contacts().unwrap().into_iter().map(|held| (held.hub, held.card.to_vec())).collect();
    assert_eq!(held, [(one, b"after".to_vec()), (other, b"unrelated".to_vec())]);
}

#[test]
fn envelopes_expire_and_erased_ones_are_never_taken_again() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let digest = |n: u8| HeaderDigest([n; 32]);
    let receive = |n: u8, bytes: Vec<u8>| {
        let envelope = ForeignEnvelope { digest: digest(n), bytes: bytes.into(), expires: UnixSeconds(u64::from(n)) };
        let reception =
            ProcessedLeaf { envelope: Some(envelope), ..ProcessedLeaf::nothing(LOG, LeafIndex(u64::from(n))) };
        store.receive(vec![reception]).unwrap();
    };
    (1..=4).for_each(|n| receive(n, vec![n; 10_000]));
    assert_eq!(store.envelopes.expire_envelopes(UnixSeconds(2), u64::MAX, 100).unwrap(), 2);
    assert_eq!(store.envelopes.envelope(&digest(2)).unwrap(), None);
    assert_eq!(store.envelopes.envelope(&digest(3)).unwrap().unwrap(), vec![3; 10_000]);
    store.envelopes.erase_envelopes(&[digest(3)]).unwrap();
    store.envelopes.erase_envelopes(&[digest(9)]).unwrap();
    for n in [3, 9] {
        receive(n, vec![1]);
        assert_eq!(store.envelopes.envelope(&digest(n)).unwrap(), None);
        assert_eq!(store.envelopes.status(&digest(n)).unwrap().unwrap().holding, EnvelopeRetention::Erased);
    }
    // An erased envelope is not stored, even if another leaf of the same batch carries it.
    let envelope = |n: u8| Some(ForeignEnvelope { digest: digest(n), bytes: vec![n].into(), expires: UnixSeconds(9) });
    let unwanted = ProcessedLeaf { destroyed: Some(digest(5)), ..ProcessedLeaf::nothing(LOG, LeafIndex(5)) };
    let beside = ProcessedLeaf { envelope: envelope(5), ..ProcessedLeaf::nothing(LOG, LeafIndex(6)) };
    store.receive(vec![unwanted, beside]).unwrap();
    receive(5, vec![1]);
    assert_eq!(store.envelopes.envelope(&digest(5)).unwrap(), None);
    assert_eq!(store.envelopes.expire_envelopes(UnixSeconds(99), u64::MAX, 100).unwrap(), 1);
    assert_eq!(store.envelopes.status(&digest(3)).unwrap().unwrap().holding, EnvelopeRetention::Erased);
}

#[test]
fn queues_keys_and_marks_survive_a_reopen() {
    let dir = tempfile::tempdir().unwrap();
    let info = AudienceKeyInfo { serial: GrantSerial(1), granted: UnixSeconds(5), destroy_after: None };
    let delivery =
        Delivery { to: HubId([4; 16]), index: None, body: b"x".to_vec(), attempts: 0, next_try: UnixSeconds(0) };
    let observation = HeadObservation {
        head: Head { size: TreeSize(3), root: NodeHash([1; 32]) },
        heard: UnixSeconds(2),
        confirmed_by: Some(7),
    };
    {
        let store = store(dir.path());
        store.keys.put_audience_key(&LOG, &AudienceId([1; 32]), &[42; 32], info).unwrap();
        store.keys.put_audience_key(&LOG, &AudienceId([2; 32]), &[43; 32], info).unwrap();
        store.keys.retire_audience_key(&LOG, &AudienceId([2; 32]), UnixSeconds(9)).unwrap();
        store.queues.put_delivery(&delivery).unwrap();
        let awaits = InboxEntry { awaits: InboxWaitReason::Key, attempts: 0, next_try: UnixSeconds(10) };
        let reception = ProcessedLeaf {
            statement: Some(b"s".to_vec()),
            review: Some(b"r".to_vec()),
            awaits: Some(awaits),
            ..ProcessedLeaf::nothing(LOG, LeafIndex(5))
        };
        let second = ProcessedLeaf { statement: Some(b"t".to_vec()), ..ProcessedLeaf::nothing(LOG, LeafIndex(6)) };
        store.receive(vec![reception, second]).unwrap();
        store.cursors.set_cursor("c", b"1").unwrap();
        store.logs.put_observation(&HubId([4; 16]), &LOG, &observation).unwrap();
        store.logs.put_evidence(&LOG, TreeSize(3), b"first").unwrap();
        store.logs.put_evidence(&LOG, TreeSize(3), b"second").unwrap();
        store.policies.put_access(b"a").unwrap();
    }
    let store = store(dir.path());
    assert_eq!(*store.keys.audience_key(&LOG, &AudienceId([1; 32])).unwrap().unwrap().0, [42; 32]);
    assert!(store.keys.audience_key(&LogId([8; 32]), &AudienceId([1; 32])).unwrap().is_none());
    assert_eq!(store.keys.audiences(&LOG).unwrap()[1].1.destroy_after, Some(UnixSeconds(9)));
    let (number, found) = store.queues.deliveries_to(&HubId([4; 16]), 10).unwrap().remove(0);
    assert_eq!(found, delivery);
    store.queues.finish_delivery(&HubId([4; 16]), number).unwrap();
    assert!(store.queues.deliveries(10).unwrap().is_empty());
    assert!(store.queues.due_inbox(UnixSeconds(9), 10).unwrap().is_empty());
    assert_eq!(store.queues.due_inbox(UnixSeconds(10), 10).unwrap()[0].1, LeafIndex(5));
    store.queues.remove_inbox(&LOG, LeafIndex(5)).unwrap();
    assert!(store.queues.due_inbox(UnixSeconds(10), 10).unwrap().is_empty());
    let statements = store.queues.statements(10).unwrap();
    assert_eq!(statements.iter().map(|(_, bytes)| bytes.as_slice()).collect::<Vec<_>>(), [b"s", b"t"]);
    store.queues.remove_statements(&[statements[0].0, statements[1].0]).unwrap();
    assert!(store.queues.statements(10).unwrap().is_empty());
    assert_eq!(store.queues.list(Queue::Review, 10).unwrap()[0].1, b"r");
    assert_eq!(store.cursors.cursor("c").unwrap().unwrap(), b"1");
    assert_eq!(store.logs.observations(&LOG).unwrap(), [(HubId([4; 16]), observation)]);
    assert_eq!(store.logs.evidence(&LOG).unwrap(), [(TreeSize(3), b"first".to_vec())]);
    assert_eq!(store.policies.accesses(0, 10).unwrap().len(), 1);
}

/// Only three of ten envelopes fit, so the seven oldest are deleted before they expire.
#[test]
fn the_oldest_envelopes_of_others_make_room() {
    let dir = tempfile::tempdir().unwrap();
    let digest = |n: u8| HeaderDigest([n; 32]);
    let receive = |n: u8| {
        let envelope =
            ForeignEnvelope { digest: digest(n), bytes: vec![n; 10_000].into(), expires: UnixSeconds(n.into()) };
        ProcessedLeaf { envelope: Some(envelope), ..ProcessedLeaf::nothing(LOG, LeafIndex(n.into())) }
    };
    store(dir.path()).receive((10..20).map(receive).collect()).unwrap();
    // Reopen to flush the write-ahead log, because disk usage only counts table and blob files.
    let store = store(dir.path());
    assert_eq!(store.envelopes.expire_envelopes(UnixSeconds(0), 200_000, 100).unwrap(), 0);
    assert_eq!(store.envelopes.expire_envelopes(UnixSeconds(0), 30_000, 100).unwrap(), 7);
    let held: Vec<u8> = (10..20).filter(|n| store.envelopes.envelope(&digest(*n)).unwrap().is_some()).collect();
    assert_eq!(held, [17, 18, 19]);
}

/// A leaving hub destroys other hubs' data and reports each destruction once. Kept objects, its own objects and all logs remain.
#[test]
fn what_is_held_of_others_is_destroyed_and_stated() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    store.logs.register_log(&MIRROR, "lu.example/prov/1", b"m").unwrap();
    let entries: Vec<_> = (0..6).map(mixed).collect();
    store.logs.commit_mirror(&MIRROR, LeafIndex(0), &entries, None, &[LeafIndex(2)]).unwrap();
    let me = HUB;
    let other = HubId([8; 16]);
    let received = |index: u64, uuid: u8| {
        let object =
            ObjectRef { uuid: ObjectUuid([uuid; 16]), version: ObjectVersion(1), log: MIRROR, index: LeafIndex(index) };
        let bytes = vec![uuid; 64].into();
        let envelope = ForeignEnvelope { digest: HeaderDigest([uuid; 32]), bytes, expires: UnixSeconds(99) };
        let object = NewObject {
            record: ObjectRecord {
                object,
                origin: if uuid == 3 { me } else { other },
                standing: ObjectStatus::Admitted,
                stored: UnixSeconds(7),
                object_root: ObjectRoot([0; 32]),
                header: None,
                format: "misp".into(),
                title: "a title".into(),
                marking: Vec::new(),
                units: 1,
                data_key: None,
                observables: Vec::new(),
                retain_until: None,
                terms: None,
            },
            payload: Zeroizing::new(b"content".to_vec()).into(),
            observables: vec!["192.0.2.7".into()],
        };
        let envelope = Some(envelope);
        let object = Some(object);
        let opening = Some(opening(index));
        ProcessedLeaf { envelope, object, opening, ..ProcessedLeaf::nothing(MIRROR, LeafIndex(index)) }
    };
    let refs = [(0, 1), (2, 2), (3, 3)].map(|(index, uuid)| received(index, uuid).object.unwrap().record.object);
    store.receive(vec![received(0, 1), received(2, 2), received(3, 3)]).unwrap();
    let info = AudienceKeyInfo { serial: GrantSerial(1), granted: UnixSeconds(1), destroy_after: None };
    for log in [MIRROR, LOG] {
        store.keys.put_audience_key(&log, &AudienceId([1; 32]), &[5; 32], info).unwrap();
    }
    let own = std::collections::BTreeSet::from([LOG]);
    let held = store.foreign_holdings(&me, &own).unwrap();
    assert_eq!((held.objects[&other], held.envelopes, held.audience_keys), (2, 3, 1));

    let fate = |record: &ObjectRecord, leaf: NodeHash| {
        assert_eq!(leaf, entries[record.object.index.0 as usize].leaf.hash());
        let statement = record.object.uuid.0[..1].to_vec();
        if record.object.uuid.0[0] == 2 {
            ObjectDisposition::Kept(statement)
        } else {
            ObjectDisposition::Destroyed(statement)
        }
    };
    assert_eq!(store.destroy_foreign_objects(&me, fate).unwrap(), 1);
    store.destroy_foreign_envelopes(&me, &own).unwrap();
    assert!(matches!(store.objects.payload(&refs[0]), Err(StoreError::Erased)));
    assert!(store.objects.object(&refs[0]).unwrap().unwrap().title.is_empty());
    assert!([1, 2].iter().all(|at| store.objects.payload(&refs[*at]).unwrap().is_some()));
    assert_eq!(search(&store, "192.0.2.7", 9).len(), 2);
    assert!(store.keys.audience_key(&MIRROR, &AudienceId([1; 32])).unwrap().is_none());
    assert!(store.keys.audience_key(&LOG, &AudienceId([1; 32])).unwrap().is_some());
    assert!(store.envelopes.envelope(&HeaderDigest([1; 32])).unwrap().is_none());
    assert!(store.queues.inbox_entry(&MIRROR, LeafIndex(2)).unwrap().is_none());
    let left = store.logs.entries(&MIRROR, 0..6).unwrap();
    assert!(left.iter().zip(&entries).all(|(left, entry)| left.leaf == entry.leaf), "the log is whole");
    let opened: Vec<u64> = (0..6).filter(|at| store.logs.opening(&MIRROR, LeafIndex(*at)).unwrap().is_some()).collect();
    assert_eq!(opened, [1, 2, 4], "public openings, and that of the object that is kept");

    // Repeating the call, as after a crash, queues no second statement for destroyed objects.
    assert_eq!(store.destroy_foreign_objects(&me, fate).unwrap(), 0);
    let statements: Vec<Vec<u8>> = store.queues.statements(9).unwrap().into_iter().map(|(_, bytes)| bytes).collect();
    assert_eq!(statements, [vec![1], vec![2], vec![2]]);
    assert_eq!(store.destroy_foreign_objects(&me, |_, _| ObjectDisposition::Stated).unwrap(), 0);
    assert_eq!(store.queues.statements(9).unwrap().len(), 3);
    let held = store.foreign_holdings(&me, &own).unwrap();
    assert_eq!((held.objects.values().sum::<u64>(), held.envelopes, held.audience_keys), (1, 0, 0));
}

#[test]
fn nothing_follows_a_close() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    store.logs.register_log(&MIRROR, "lu.example/prov/1", b"m").unwrap();
    let mut close = public(1);
    close.leaf.kind = LeafKind::Close;
    let commit =
        |first: u64, entries: &[Entry]| store.logs.commit_mirror(&MIRROR, LeafIndex(first), entries, None, &[]);
    assert!(matches!(commit(0, &[close.clone(), private(2)]), Err(StoreError::Closed)));
    commit(0, &[private(0), close]).unwrap();
    assert!(store.logs.is_closed(&MIRROR).unwrap());
    assert!(matches!(commit(2, &[private(2)]), Err(StoreError::Closed)));
}
