use cresset_protocol::ids::{HubId, LeafIndex, LogId, ObjectRoot, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_token::{FileKeyStore, KeyName, KeyStore};

use super::*;
use crate::objects::NewObject;
use crate::reception::ProcessedLeaf;
use crate::record::ObjectRecord;
use crate::record::{ObjectRef, ObjectStatus};
use crate::store::Store;

const LOG: LogId = LogId([2; 32]);

fn store(dir: &std::path::Path) -> Store {
    let store = crate::test_backend::open(&dir.join("db"));
    let keys = FileKeyStore::open(dir.join("keys")).unwrap();
    let wrap = KeyName::new("wrap").unwrap();
    let _ = keys.generate_wrapping(&wrap);
    store.attach_data_keys(store.open_data_keys(&dir.join("erase"), &keys, &wrap).unwrap());
    store
}

fn new(n: u8) -> NewQueueEntry {
    NewQueueEntry { entry: vec![n], document: Zeroizing::new(format!("canary-document-{n}").into_bytes()).into() }
}

#[test]
fn what_waits_survives_a_restart_and_is_gone_when_dealt_with() {
    let dir = tempfile::tempdir().unwrap();
    let numbers = store(dir.path()).queues.enqueue(Queue::Hold, vec![new(1), new(2)]).unwrap();
    let store = store(dir.path());
    let [first, second] = numbers[..] else { panic!("{numbers:?}") };
    assert_eq!(store.queues.list(Queue::Hold, 9).unwrap(), [(first, vec![1]), (second, vec![2])]);
    assert_eq!((store.queues.count(Queue::Hold, 9).unwrap(), store.queues.count(Queue::Review, 9).unwrap()), (2, 0));
    assert_eq!(store.queues.document(Queue::Hold, second).unwrap().unwrap().as_slice(), b"canary-document-2");
    store.queues.replace_entry(Queue::Hold, first, &[7]).unwrap();
    assert_eq!(store.queues.entry(Queue::Hold, first).unwrap(), Some(vec![7]));
    store.queues.remove(Queue::Hold, &[first]).unwrap();
    store.queues.remove(Queue::Hold, &[first]).unwrap();
    assert_eq!(store.queues.list(Queue::Hold, 9).unwrap(), [(second, vec![2])]);
    assert!(store.queues.document(Queue::Hold, first).unwrap().is_none());
    // Numbers are never reused, so that a cancellation cannot hit the wrong entry.
    assert_eq!(store.queues.enqueue(Queue::Hold, vec![new(3)]).unwrap(), [QueueNumber(second.0 + 1)]);
}

#[test]
fn an_entry_outlives_its_document() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let [number] = store.queues.enqueue(Queue::Contribution, vec![new(1)]).unwrap()[..] else { panic!() };
    store.queues.close_entry(Queue::Contribution, number, &[7]).unwrap();
    store.queues.close_entry(Queue::Contribution, number, &[8]).unwrap();
    let noted = store.queues.enqueue_note(Queue::Contribution, &[9]).unwrap();
    assert_eq!(store.queues.list(Queue::Contribution, 9).unwrap(), [(number, vec![8]), (noted, vec![9])]);
    assert!(store.queues.document(Queue::Contribution, number).unwrap().is_none());
    assert!(store.queues.list(Queue::Hold, 9).unwrap().is_empty());
}

/// A restored database has the row again, but not its key.
#[test]
fn a_document_that_was_dealt_with_does_not_come_back_with_the_database() {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    let [number] = store.queues.enqueue(Queue::Hold, vec![new(1)]).unwrap()[..] else { panic!() };
    let row = store.db.get(Cf::Document, Queue::Hold.document_key(number)).unwrap().unwrap();
    assert!(!row.windows(6).any(|window| window == b"canary"));
    store.queues.remove(Queue::Hold, &[number]).unwrap();
    let mut batch = store.db.new_batch();
    batch.put(Cf::Document, Queue::Hold.document_key(number), &row);
    batch.commit().unwrap();
    assert!(matches!(store.queues.document(Queue::Hold, number), Err(StoreError::Erased)));
}

/// If a database is restored without `erase/`, old key ids are reassigned to other data.
#[test]
fn what_a_restored_desk_names_by_an_old_number_is_not_destroyed() {
    let dir = tempfile::tempdir().unwrap();
    let numbers = store(dir.path()).queues.enqueue(Queue::Contribution, vec![new(1), new(2)]).unwrap();
    std::fs::remove_dir_all(dir.path().join("erase")).unwrap();
    let store = store(dir.path());
    // Nothing was ever encrypted here.
    store.queues.close_entry(Queue::Contribution, numbers[0], &[7]).unwrap();
    let mut batch = store.db.new_batch();
    for number in &numbers {
        batch.put(Cf::Document, Queue::Contribution.document_key(*number), [&[0; 8][..], &[9; 40]].concat());
    }
    batch.commit().unwrap();
    store.logs.register_log(&LOG, "ee.example/prov/1", b"manifest").unwrap();
    store.receive(vec![held(1)]).unwrap();
    let object = store.objects.object_versions(&ObjectUuid([5; 16])).unwrap().remove(0).object;
    store.queues.close_entry(Queue::Contribution, numbers[0], &[7]).unwrap();
    store.queues.remove(Queue::Contribution, &numbers).unwrap();
    assert_eq!(store.objects.payload(&object).unwrap().unwrap().as_slice(), [8]);
}

fn held(index: u64) -> ProcessedLeaf {
    let object =
        ObjectRef { uuid: ObjectUuid([5; 16]), version: ObjectVersion(index), log: LOG, index: LeafIndex(index) };
    let record = ObjectRecord {
        object,
        origin: HubId([6; 16]),
        standing: ObjectStatus::Held,
        stored: UnixSeconds(1),
        object_root: ObjectRoot([7; 32]),
        header: None,
        format: "misp".into(),
        title: "title".into(),
        marking: Vec::new(),
        units: 1,
        data_key: None,
        observables: Vec::new(),
        retain_until: None,
        terms: None,
    };
    let object = NewObject { record, payload: Zeroizing::new(vec![8]).into(), observables: vec!["192.0.2.1".into()] };
    ProcessedLeaf { object: Some(object), review: Some(vec![0]), ..ProcessedLeaf::nothing(LOG, LeafIndex(index)) }
}
