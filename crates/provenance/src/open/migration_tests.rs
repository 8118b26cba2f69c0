use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use cresset_protocol::ids::UnixSeconds;

use super::*;
use crate::catalog::tests::{attach_keys, entry, feed, find, leaks, open, reception, record, uuid};
use crate::catalog::{ChangeKind, Cursor};
use crate::db::StoreOptions;
use crate::record::{ObjectStatus, Queue};

const CHILD_DIR: &str = "CRESSET_MIGRATION_KILL_TEST_DIR";

fn set_schema(store: &Store, version: u32) {
    let mut batch = store.db.new_batch();
    batch.put(Cf::Meta, SCHEMA_KEY, version.to_be_bytes());
    batch.commit().unwrap();
}

/// Objects 1 to 3, of which 2 is held, as schema 5 stored them: half in table files and half in the write-ahead log.
fn schema_5(dir: &Path) {
    let store = open(dir);
    let held = ObjectRecord { standing: ObjectStatus::Held, ..record(2, 1) };
    store.receive([record(3, 1), held, record(1, 1)].map(|record| reception(record, None)).into()).unwrap();
    for n in 1..=3 {
        let stored = store.objects.object(&record(n, 1).object).unwrap().unwrap();
        let mut batch = store.db.new_batch();
        let key = store.logs.object_key(&stored.object).unwrap();
        batch.put_row(Cf::Object, key, &ObjectRecord { observables: vec!["canary-value".into()], ..stored });
        batch.put(Cf::Review, Key::from_number(n), "canary-case");
        batch.put(Cf::Contribution, Key::from_number(n), "canary-draft");
        batch.put(Cf::Cursor, format!("private/server/{n}"), "canary-error");
        batch.commit().unwrap();
        if n == 1 {
            store.db.flush().unwrap();
        }
    }
    set_schema(&store, 5);
    drop(store);
    let options = rocksdb::Options::default();
    let path = dir.join("db");
    let mut db = rocksdb::DB::open_cf(&options, &path, rocksdb::DB::list_cf(&options, &path).unwrap()).unwrap();
    [Cf::Summary, Cf::Index, Cf::Change].iter().for_each(|cf| db.drop_cf(cf.name()).unwrap());
    db.create_cf(PLAINTEXT_INDEX, &options).unwrap();
    let index = db.cf_handle(PLAINTEXT_INDEX).unwrap();
    db.put_cf(index, "canary-flushed", []).unwrap();
    db.flush_cf(index).unwrap();
    db.put_cf(index, "canary-logged", []).unwrap();
}

#[test]
fn schema_5_is_migrated_whole_and_leaves_no_plaintext() {
    let dir = tempfile::tempdir().unwrap();
    schema_5(dir.path());
    // First without keys, as an offline backup opens it.
    let store = Store::open(&dir.path().join("db"), &StoreOptions::default()).unwrap();
    assert!(leaks(&store, dir.path()).contains(&"object".to_owned()));
    drop(store);
    let store = Store::open(&dir.path().join("db"), &StoreOptions::default()).unwrap();
    attach_keys(&store, dir.path());
    assert_eq!(leaks(&store, dir.path()), [""; 0]);

    let [first, third] = [1, 3].map(|n| record(n, 1).object);
    let migrated = store.objects.object(&first).unwrap().unwrap();
    assert_eq!((migrated.title.as_str(), migrated.observables), ("canary-title-1", vec!["canary-value".to_owned()]));
    assert_eq!(store.queues.list(Queue::Review, 1).unwrap()[0].1, b"canary-case");
    assert_eq!(store.queues.list(Queue::Contribution, 9).unwrap().len(), 3);
    assert_eq!(store.cursors.cursor("private/server/1").unwrap().unwrap(), b"canary-error");
    assert_eq!(feed(&store), [(ChangeKind::Stored, first), (ChangeKind::Stored, third)]);

    // An unindexed object matches every query.
    assert_eq!(find(&store, &[&["a"]]), [1, 3]);
    store.catalog.set_catalog_entry(&first, migrated.title, entry(&store, &["b"])).unwrap();
    drop(store);
    let store = open(dir.path());
    assert_eq!((find(&store, &[&["a"]]), find(&store, &[&["b"]])), (vec![3], vec![1, 3]));
    assert_eq!(store.catalog.unindexed(&uuid(0), 9).unwrap(), [uuid(2), uuid(3)]);
    assert_eq!(store.objects.objects_since(UnixSeconds(0), 1).unwrap()[0].title, "canary-title-1");
}

#[test]
fn a_start_without_the_data_keys_encrypts_nothing_under_a_new_key() {
    let dir = tempfile::tempdir().unwrap();
    let elsewhere = tempfile::tempdir().unwrap();
    schema_5(dir.path());
    attach_keys(&Store::open(&dir.path().join("db"), &StoreOptions::default()).unwrap(), elsewhere.path());
    let store = open(dir.path());
    assert_eq!(store.queues.list(Queue::Review, 1).unwrap()[0].1, b"canary-case");
    assert_eq!(store.objects.object(&record(1, 1).object).unwrap().unwrap().title, "canary-title-1");
    assert_eq!(leaks(&store, dir.path()), [""; 0]);
}

#[test]
fn reviews_of_schema_2_are_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    store.queues.enqueue_note(Queue::Review, b"5f1c2d8e another hub owns this uuid").unwrap();
    set_schema(&store, 2);
    drop(store);
    let store = open(dir.path());
    assert_eq!(store.queues.count(Queue::Review, 9).unwrap(), 0);
    assert_eq!(store.db.get(Cf::Meta, SCHEMA_KEY).unwrap().unwrap(), SCHEMA_VERSION.to_be_bytes());
}

#[test]
fn a_newer_schema_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    set_schema(&open(dir.path()), SCHEMA_VERSION + 1);
    let newer = Store::open(&dir.path().join("db"), &StoreOptions::default());
    assert!(
        matches!(newer, Err(StoreError::NewerSchema { found, known: SCHEMA_VERSION }) if found == SCHEMA_VERSION + 1)
    );
}

/// The entry point of the child process of [`a_killed_migration_resumes`].
#[test]
fn child() {
    let Ok(dir) = std::env::var(CHILD_DIR) else { return };
    println!("\nbegins");
    open(Path::new(&dir));
}

/// On either back end. Each child lives twice as long as the one before, so the kills fall into different steps.
#[test]
fn a_killed_migration_resumes() {
    const OBJECTS: u64 = 2_000;
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    store.receive((1..=OBJECTS).map(|n| reception(record(n, 1), None)).collect()).unwrap();
    let mut batch = store.db.new_batch();
    for n in 1..=OBJECTS {
        let with_title = store.objects.object(&record(n, 1).object).unwrap().unwrap();
        batch.put_row(Cf::Object, store.logs.object_key(&with_title.object).unwrap(), &with_title);
    }
    [Cf::Summary, Cf::Index, Cf::Change].into_iter().for_each(|cf| batch.delete_prefixed_rows_from(cf, &[], &[]));
    batch.commit().unwrap();
    set_schema(&store, 5);
    drop(store);

    for round in 0..8 {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["open::migration_tests::child", "--exact", "--nocapture"])
            .env(CHILD_DIR, dir.path())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        assert!(lines.by_ref().map_while(Result::ok).any(|line| line == "begins"), "the child did not start");
        std::thread::sleep(Duration::from_millis(10 << round));
        child.kill().unwrap();
        child.wait().unwrap();
    }

    let store = open(dir.path());
    assert_eq!(read_schema_version(&store.db).unwrap(), SCHEMA_VERSION);
    assert_eq!(leaks(&store, dir.path()), [""; 0]);
    assert_eq!(find(&store, &[&["a"]]), Vec::from_iter(1..=OBJECTS));
    assert_eq!(store.catalog.changes(Cursor::START, 2 * OBJECTS as usize).unwrap().items.len() as u64, OBJECTS);
    for expected in (1..=OBJECTS).map(|n| record(n, 1)) {
        assert_eq!(store.objects.object(&expected.object).unwrap().unwrap().title, expected.title);
        assert_eq!(*store.objects.payload(&expected.object).unwrap().unwrap(), b"canary-payload");
    }
}
