use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cresset_protocol::ids::{
    Binding, Commitment, ConsortiumId, HubId, LeafIndex, LogId, ObjectRoot, ObjectUuid, ObjectVersion, UnixSeconds,
};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::{Leaf, LeafFlags, LeafKind};
use cresset_token::{FileKeyStore, KeyName, KeyStore};
use zeroize::Zeroizing;

use super::*;
use crate::foreign::ObjectDisposition;
use crate::fsck::{FsckOptions, StorePart};
use crate::objects::NewObject;
use crate::record::{ObjectRecord, ObjectRef, ObjectStatus, QueueNumber};
use crate::schema::Cf;
use crate::withdrawal::WithdrawalBatch;
use crate::{NewPayload, ProcessedLeaf, Store, StoreOptions};

pub(crate) const LOG: LogId = LogId([2; 32]);

pub(crate) fn attach_keys(store: &Store, dir: &Path) {
    let keys = FileKeyStore::open(dir.join("keys")).unwrap();
    let wrap = KeyName::new("wrap").unwrap();
    let _ = keys.generate_wrapping(&wrap);
    store.attach_data_keys(store.open_data_keys(&dir.join("erase"), &keys, &wrap).unwrap());
}

pub(crate) fn open(dir: &Path) -> Store {
    with_keys_and_log(crate::test_backend::open(&dir.join("db")), dir)
}

/// Opens an embedded store whose term tables hold at most `size_max` pairs and stretches.
pub(crate) fn open_with_table_size_max(dir: &Path, size_max: usize) -> Store {
    let path = dir.join("db");
    let options = crate::StoreOptions::default();
    drop(Store::create(&path, &options).unwrap());

    let mut db = crate::db::Db::open(&path, &options).unwrap();
    db.term_table_size_max = size_max;
    with_keys_and_log(Store::from_db(db).unwrap(), dir)
}

fn with_keys_and_log(store: Store, dir: &Path) -> Store {
    attach_keys(&store, dir);
    store.logs.register_log(&LOG, "ee.example/prov/1", b"manifest").unwrap();
    store
}

pub(crate) fn uuid(n: u64) -> ObjectUuid {
    ObjectUuid(u128::from(n).to_be_bytes())
}

/// Version `version` of object `n`, stored at second `n`.
pub(crate) fn record(n: u64, version: u64) -> ObjectRecord {
    ObjectRecord {
        object: ObjectRef {
            uuid: uuid(n),
            version: ObjectVersion(version),
            log: LOG,
            index: LeafIndex(n * 10 + version),
        },
        origin: HubId([6; 16]),
        standing: ObjectStatus::Admitted,
        stored: UnixSeconds(n),
        object_root: ObjectRoot([7; 32]),
        header: None,
        format: "misp".into(),
        title: format!("canary-title-{n}"),
        marking: Vec::new(),
        units: 1,
        data_key: None,
        observables: Vec::new(),
        retain_until: None,
        terms: None,
    }
}

fn term(store: &Store, value: &str) -> Term {
    store.catalog.term_hasher().unwrap().term(0, value.as_bytes())
}

pub(crate) fn entry(store: &Store, values: &[&str]) -> CatalogEntry {
    let mut entry = CatalogEntry::new(b"canary-summary".to_vec(), 0);
    for value in values {
        // Both kinds of posting must give the same answers.
        match value.starts_with("two") || value.starts_with("common") {
            true => entry.add_common(term(store, value)),
            false => entry.add(term(store, value)),
        }
    }
    entry
}

pub(crate) fn reception(record: ObjectRecord, entry: Option<CatalogEntry>) -> ProcessedLeaf {
    let payload = NewPayload::from(Zeroizing::new(b"canary-payload".to_vec()));
    let payload = entry.into_iter().fold(payload, NewPayload::with_entry);
    let nothing = ProcessedLeaf::nothing(LOG, record.object.index);
    ProcessedLeaf { object: Some(NewObject { record, payload, observables: Vec::new() }), ..nothing }
}

fn put(store: &Store, record: ObjectRecord, values: &[&str]) -> ObjectRef {
    let object = record.object;
    store.receive(vec![reception(record, Some(entry(store, values)))]).unwrap();
    object
}

fn numbers(store: &Store, query: CatalogQuery) -> Vec<u64> {
    store.catalog.scan(query).unwrap().map(|record| u128::from_be_bytes(record.unwrap().object.uuid.0) as u64).collect()
}

fn query(store: &Store, groups: &[&[&str]]) -> CatalogQuery {
    let terms = groups.iter().map(|group| group.iter().map(|value| term(store, value)).collect()).collect();
    CatalogQuery { terms, ..CatalogQuery::default() }
}

pub(crate) fn find(store: &Store, groups: &[&[&str]]) -> Vec<u64> {
    numbers(store, query(store, groups))
}

pub(crate) fn feed(store: &Store) -> Vec<(ChangeKind, ObjectRef)> {
    store
        .catalog
        .changes(Cursor::START, 99)
        .unwrap()
        .items
        .iter()
        .map(|change| (change.kind, change.record.object))
        .collect()
}

/// The files below a directory, and the families whose decompressed rows hold `canary`.
pub(crate) fn leaks(store: &Store, dir: &Path) -> Vec<String> {
    fn holds(bytes: &[u8]) -> bool {
        bytes.windows(6).any(|window| window == b"canary")
    }
    fn files(dir: &Path) -> Vec<String> {
        let paths = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        let leaks = |path: std::path::PathBuf| match path.is_dir() {
            true => files(&path),
            false => Vec::from_iter(std::fs::read(&path).is_ok_and(|bytes| holds(&bytes)).then(|| format!("{path:?}"))),
        };
        paths.flat_map(leaks).collect()
    }
    let has_row =
        |cf: &&Cf| store.db.scan(**cf, &[], None).map(Result::unwrap).any(|(key, value)| holds(&key) || holds(&value));
    Cf::ALL.iter().filter(has_row).map(|cf| cf.name().to_owned()).chain(files(dir)).collect()
}

#[test]
fn the_newest_version_decides_and_its_withdrawal_hides_the_object() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let live = || store.catalog.current(&uuid(1)).unwrap().live().map(|record| record.object);
    assert_eq!(store.catalog.current(&uuid(1)).unwrap(), CurrentVersion::Absent);
    let [first, second] = [1, 2].map(|version| put(&store, record(1, version), &["a"]));
    let held = put(&store, ObjectRecord { standing: ObjectStatus::Held, ..record(1, 3) }, &["a"]);
    assert_eq!(live(), Some(second));
    let set_status =
        |status| store.update(WithdrawalBatch { standings: vec![(held, status)], ..Default::default() }).unwrap();
    set_status(ObjectStatus::Admitted);
    assert_eq!(live(), Some(held));
    set_status(ObjectStatus::Withdrawn);
    assert!(
        matches!(store.catalog.current(&uuid(1)).unwrap(), CurrentVersion::Withdrawn(record) if record.object == held)
    );
    assert!(find(&store, &[&["a"]]).is_empty() && find(&store, &[]).is_empty());
    store.objects.erase_object(&held).unwrap();
    store.objects.erase_object(&held).unwrap();
    let history: Vec<_> = store.catalog.version_history(&uuid(1)).unwrap().iter().map(|record| record.object).collect();
    assert_eq!(history, [first, second, held]);
    use ChangeKind::{Erased, Stored, Withdrawn};
    assert_eq!(feed(&store), [(Stored, first), (Stored, second), (Stored, held), (Withdrawn, held), (Erased, held)]);
    let first_four = store.catalog.removals(Cursor::START, 4).unwrap();
    let rest = store.catalog.removals(first_four.next, 4).unwrap();
    let kinds = |page: Page<Change>| (Vec::from_iter(page.items.iter().map(|change| change.kind)), page.more);
    assert_eq!([kinds(first_four), kinds(rest)], [(vec![Withdrawn], true), (vec![Erased], false)]);
}

#[test]
fn erasing_the_held_copy_of_another_hub_does_not_hide_the_owners_object() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let owners = put(&store, record(1, 1), &["a"]);
    let copy =
        put(&store, ObjectRecord { standing: ObjectStatus::Held, origin: HubId([9; 16]), ..record(1, 2) }, &["a"]);
    store.objects.erase_object(&copy).unwrap();
    assert_eq!((find(&store, &[&["a"]]), feed(&store)), (vec![1], vec![(ChangeKind::Stored, owners)]));
}

#[test]
fn scans_agree_with_a_filter_and_read_no_more_than_their_page() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let object = |n: u64| {
        let values = [format!("v{n}"), format!("two{}", n % 2), format!("seven{}", n % 7)];
        reception(record(n, n), Some(entry(&store, &values.each_ref().map(String::as_str))))
    };
    store.receive((0..1_000).map(object).collect()).unwrap();
    let expected = |keep: fn(&u64) -> bool| (0..1_000).filter(keep).collect::<Vec<_>>();
    assert_eq!(
        find(&store, &[&["two0"], &["seven1", "seven3"]]),
        expected(|n| n % 2 == 0 && [1, 3].contains(&(n % 7)))
    );
    assert_eq!(find(&store, &[&["v5", "v900", "none"]]), [5, 900]);
    assert!(find(&store, &[&["v5"], &[]]).is_empty());
    let wide = CatalogQuery { stored: 300..=899, modified_since: 500, ..query(&store, &[&["two1"]]) };
    assert_eq!(numbers(&store, wide), expected(|n| n % 2 == 1 && (500..900).contains(n)));
    assert_eq!(
        numbers(&store, CatalogQuery { uuids: uuid(7)..=uuid(9), versions: 0..=8, ..CatalogQuery::default() }),
        [7, 8]
    );
    let groups = [vec![term(&store, "v3"), term(&store, "v4")], vec![term(&store, "none")], vec![term(&store, "v3")]];
    assert_eq!(
        store.catalog.candidates(&groups).unwrap(),
        [[uuid(3), uuid(4)].into(), [].into(), [uuid(3)].into()].map(Some)
    );

    let rows = |query: CatalogQuery, limit: usize| {
        let before = store.catalog.catalog_rows_read();
        store.catalog.scan(query).unwrap().take(limit).for_each(drop);
        store.catalog.catalog_rows_read() - before
    };
    assert!(rows(query(&store, &[&["v5"]]), 9) < 10);
    assert!(rows(query(&store, &[&["two0"]]), 10) < 200);
    assert!(rows(CatalogQuery { stored: 1_000..=u64::MAX, ..CatalogQuery::default() }, 9) < 10);
    assert!(rows(CatalogQuery { modified_since: 1_000, ..CatalogQuery::default() }, 9) < 10);
    assert!(rows(CatalogQuery { modified_since: 1, ..CatalogQuery::default() }, 10) < 300);
}

#[test]
fn a_term_with_many_runs_fills_a_page_unread_and_is_found_completely() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let values = |n: u64| [if n.is_multiple_of(5) { "common-fifth" } else { "common-rest" }, "common-all"];
    // Each batch spans all uuids.
    for batch in 0..41 {
        let object = |n: u64| reception(record(n, 1), Some(entry(&store, &values(n))));
        store.receive((0..20).map(|n| object(41 * n + batch)).collect()).unwrap();
    }
    put(&store, record(820, 1), &values(820));
    let fifths: Vec<u64> = (0..=820).step_by(5).collect();
    assert_eq!(find(&store, &[&["common-fifth"]]), fifths);
    assert_eq!(find(&store, &[&["common-all"], &["common-fifth", "none"]]), fifths);
    assert!(find(&store, &[&["common-rest"], &["common-fifth"]]).is_empty());
    let candidates = store.catalog.candidates(&[vec![term(&store, "common-fifth")]]).unwrap();
    assert_eq!(candidates, [Some(fifths.into_iter().map(uuid).collect())]);
    let before = store.catalog.catalog_rows_read();
    assert_eq!(store.catalog.scan(query(&store, &[&["common-all"]])).unwrap().take(10).count(), 10);
    assert!(store.catalog.catalog_rows_read() - before < 41);
}

#[test]
fn erasure_takes_each_version_out_of_its_run() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let records = [(1, 1), (1, 2), (2, 1), (3, 1), (4, 1)].map(|(n, version)| record(n, version));
    let objects = records.each_ref().map(|record| record.object);
    store.receive(records.map(|record| reception(record, Some(entry(&store, &["common"])))).into()).unwrap();
    let runs = || store.db.scan(Cf::Index, &[], None).map(|row| row.unwrap().1.len() / 16).filter(|uuids| *uuids > 0);
    let holders = || store.catalog.candidates(&[vec![term(&store, "common")]]).unwrap().remove(0).unwrap();
    assert_eq!(Vec::from_iter(runs()), [5]);
    store.objects.erase_object(&objects[0]).unwrap();
    store.catalog.set_catalog_entry(&objects[2], String::new(), entry(&store, &["other"])).unwrap();
    assert_eq!((Vec::from_iter(runs()), holders()), (vec![3], [1, 3, 4].map(uuid).into()));
    // A repair adds single postings, and a batch cannot read the run that it has just shortened.
    rebuild::rebuild_indexes(&store.db).unwrap();
    let mut batch = store.db.new_batch();
    for object in &objects[1..] {
        store.objects.delete_content(&mut batch, object).unwrap();
    }
    batch.commit().unwrap();
    assert_eq!([Cf::Index, Cf::Summary].map(|cf| store.db.scan(cf, &[], None).count()), [0, 0]);
}

#[test]
fn a_batch_of_lookups_agrees_with_single_ones() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let records = (1..=9).flat_map(|n| (1..=n).map(move |version| record(n, version)));
    store.receive(records.map(|record| reception(record, Some(entry(&store, &["a"])))).collect()).unwrap();
    store.objects.erase_object(&record(3, 3).object).unwrap();
    let uuids: Vec<_> = (0..=10).map(uuid).collect();
    let single: Vec<_> = uuids.iter().map(|uuid| store.catalog.current(uuid).unwrap()).collect();
    assert_eq!(store.catalog.currents(&uuids).unwrap(), single);
    let mut live: Vec<_> = single.into_iter().filter_map(CurrentVersion::live).collect();
    assert_eq!(Vec::from_iter(store.catalog.scan(CatalogQuery::default()).unwrap().map(Result::unwrap)), live);

    store.objects.erase_object(&live[0].object).unwrap();
    live[1].data_key = None;
    let admit = |number: usize, details: &VersionDetails| (number != 2).then(|| details.title.clone());
    let opened = store.objects.open_many(&Vec::from_iter(&live[..5]), admit).unwrap();
    assert_eq!(Vec::from_iter(opened.iter().map(|(title, _)| title)), ["canary-title-5", "canary-title-6"]);
    assert!(opened.iter().all(|(_, payload)| **payload == b"canary-payload"));
}

#[test]
fn a_nested_term_is_found_by_each_level_above_it() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let hasher = store.catalog.term_hasher().unwrap();
    let nested = |levels: &[&str]| {
        hasher.nested(1, &levels.iter().map(|level| level.as_bytes()).zip([3, 2, 2]).collect::<Vec<_>>())
    };
    for (n, levels) in [(3, ["a", "a.b", "a.b.c"]), (1, ["a", "a.d", "a.d.c"]), (2, ["e", "e.b", "e.b.c"])] {
        let mut entry = CatalogEntry::new(Vec::new(), 100 * n);
        entry.add(nested(&levels));
        store.receive(vec![reception(record(n, 1), Some(entry))]).unwrap();
    }
    let below = |levels: &[&str]| {
        numbers(&store, CatalogQuery { terms: vec![vec![nested(levels)]], ..CatalogQuery::default() })
    };
    assert_eq!([below(&[]), below(&["a"]), below(&["a", "a.b"])], [vec![1, 2, 3], vec![1, 3], vec![3]]);
    assert_eq!(numbers(&store, CatalogQuery { modified_since: 200, ..CatalogQuery::default() }), [2, 3]);
}

#[test]
fn single_terms_and_ranges_of_one_query_are_found_in_every_table() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let hasher = store.catalog.term_hasher().unwrap();
    for n in 1..=6 {
        let mut entry = entry(&store, &[&format!("value {n}"), "shared"]);
        entry.add(hasher.nested(1, &[(&[n as u8 % 3], 3), (&[n as u8], 4)]));
        store.receive(vec![reception(record(n, 1), Some(entry))]).unwrap();
        if n % 2 == 1 {
            store.db.flush().unwrap();
        }
    }
    let mut mixed = query(&store, &[&["value 1", "absent", "value 4"], &["shared"]]);
    mixed.terms[0].push(hasher.nested(1, &[(&[0], 3)]));
    assert_eq!(numbers(&store, mixed), [1, 3, 4, 6]);
}

#[test]
fn a_later_check_finds_a_lost_payload_among_many_and_reads_no_other() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    store.receive((1..=600).map(|n| reception(record(n, 1), None)).collect()).unwrap();
    assert_eq!(store.find_unreadable_in_passes(|| true, || {}).unwrap().objects, 0);
    let key = |n| store.logs.object_key(&record(n, 1).object).unwrap();
    let mut batch = store.db.new_batch();
    batch.delete(Cf::Payload, key(555));
    // This damage is only detectable by decrypting.
    batch.put(Cf::Payload, key(300), [0; 40]);
    batch.commit().unwrap();
    assert_eq!(store.find_unreadable_in_passes(|| true, || {}).unwrap().objects, 1);
}

#[test]
fn erasure_leaves_no_entry_and_keeps_the_postings_of_other_versions() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let first = put(&store, record(1, 1), &["canary-old", "canary-both"]);
    let second = put(&store, record(1, 2), &["canary-both"]);
    let current = store.catalog.current(&uuid(1)).unwrap().live().unwrap();
    let details = store.catalog.details(&current).unwrap().unwrap();
    assert_eq!((details.title.as_str(), details.summary()), ("canary-title-1", Some(b"canary-summary".as_slice())));
    assert_eq!(leaks(&store, dir.path()), [""; 0]);
    store.objects.erase_object(&first).unwrap();
    assert_eq!((find(&store, &[&["canary-old"]]), find(&store, &[&["canary-both"]])), (vec![], vec![1]));
    store.objects.erase_object(&second).unwrap();
    assert_eq!([Cf::Index, Cf::Summary].map(|cf| store.db.scan(cf, &[], None).count()), [0, 0]);
    assert_eq!(store.catalog.details(&current).unwrap().and_then(|details| details.summary().map(<[u8]>::len)), None);
}

#[test]
fn dropping_a_case_and_leaving_destroy_every_entry() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let leaf = |n: u8| Entry {
        leaf: Leaf {
            kind: LeafKind::Private,
            flags: LeafFlags::default(),
            time: UnixSeconds(1),
            commitment: Commitment([n; 32]),
            binding: Binding([0; 32]),
        },
        header: None,
        opening: None,
    };
    store.logs.commit_mirror(&LOG, LeafIndex(0), &(0..20).map(leaf).collect::<Vec<_>>(), None, &[]).unwrap();
    // Both versions go in one batch, and share a posting.
    for version in [1, 2] {
        put(&store, record(0, version), &["canary-shared"]);
    }
    let held = ObjectRecord { standing: ObjectStatus::Held, ..record(1, 1) };
    let object = held.object;
    let review = Some(b"canary-case".to_vec());
    store.receive(vec![ProcessedLeaf { review, ..reception(held, Some(entry(&store, &["canary-held"]))) }]).unwrap();
    store.objects.erase_object(&object).unwrap();
    store.queues.remove(crate::queues::Queue::Review, &[QueueNumber(0)]).unwrap();
    assert_eq!(store.catalog.candidates(&[vec![term(&store, "canary-held")]]).unwrap(), [Some([].into())]);
    assert_eq!(leaks(&store, dir.path()), [""; 0]);
    assert_eq!(
        store.destroy_foreign_objects(&HubId([1; 16]), |_, _| ObjectDisposition::Destroyed(Vec::new())).unwrap(),
        2
    );
    for cf in [Cf::Index, Cf::Summary] {
        assert!(store.db.scan(cf, &[], None).next().is_none() && (store.is_postgres() || store.db.disk_bytes(cf) == 0));
    }
    assert_eq!(leaks(&store, dir.path()), [""; 0]);
}

#[test]
fn a_version_that_a_repair_stores_again_is_in_the_feed_once() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let repaired = put(&store, record(1, 1), &["one"]);
    let intact = put(&store, record(2, 1), &["two"]);
    put(&store, ObjectRecord { stored: UnixSeconds(9), ..record(1, 1) }, &["one"]);
    assert_eq!(feed(&store), [(ChangeKind::Stored, intact), (ChangeKind::Stored, repaired)]);
    let newest = store.catalog.changes_before(store.catalog.changes_head().unwrap(), 2).unwrap();
    assert_eq!(Vec::from_iter(newest.items.iter().map(|change| change.record.object)), [repaired, intact]);
    assert!(store.catalog.changes_before(newest.next, 2).unwrap().items.is_empty());
}

#[test]
fn the_feed_is_read_from_any_position_within_a_run() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    store.receive((0..90).map(|n| reception(record(n, 1), None)).collect()).unwrap();
    assert_eq!(store.db.scan(Cf::Change, &[], None).count(), 3);
    let catalog = &store.catalog;
    let times = |page: Page<Change>| Vec::from_iter(page.items.iter().map(|it| it.record.stored.0));
    for n in 0..=90 {
        let cursor = catalog.cursor_at(UnixSeconds(n)).unwrap();
        assert_eq!(times(catalog.changes(cursor, 45).unwrap()), Vec::from_iter((n..90).take(45)));
        assert_eq!(times(catalog.changes_before(cursor, 45).unwrap()), Vec::from_iter((0..n).rev().take(45)));
        assert_eq!(catalog.decode_cursor(&catalog.encode_cursor(cursor).unwrap()).unwrap(), Some(cursor));
    }
}

#[test]
fn a_cursor_is_opaque_survives_a_restart_and_names_one_history() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let commits = Arc::new(AtomicUsize::new(0));
    let counter = commits.clone();
    store.catalog.on_change(move || _ = counter.fetch_add(1, Ordering::Relaxed));
    let objects = [5, 9, 7].map(|n| put(&store, record(n, 1), &[]));
    store.cursors.set_cursor("unrelated", &[]).unwrap();
    assert_eq!(commits.load(Ordering::Relaxed), 3);
    let page = store.catalog.changes(Cursor::START, 2).unwrap();
    let text = store.catalog.encode_cursor(page.next).unwrap();
    assert!(page.more && !text.contains("00000000"), "{text}");
    assert_eq!([6, 8, 10].map(|time| store.catalog.cursor_at(UnixSeconds(time)).unwrap()), {
        [page.items[0].cursor, page.items[0].cursor, store.catalog.changes_head().unwrap()]
    });
    drop(store);

    let store = open(dir.path());
    let of = |page: Page<Change>| (page.items.iter().map(|change| change.record.object).collect::<Vec<_>>(), page.more);
    assert_eq!(
        of(store.catalog.changes(store.catalog.decode_cursor(&text).unwrap().unwrap(), 9).unwrap()),
        (vec![objects[2]], false)
    );
    let newest = store.catalog.changes_before(store.catalog.changes_head().unwrap(), 2).unwrap();
    assert_eq!(of(store.catalog.changes_before(newest.next, 2).unwrap()), (vec![objects[0]], false));
    assert_eq!(of(newest), (vec![objects[2], objects[1]], true));
    for invalid in ["", "zz", &text[2..], &"0".repeat(text.len())] {
        assert_eq!(store.catalog.decode_cursor(invalid).unwrap(), None);
    }
    // As after a restore: the same number, another change.
    let mut batch = store.db.new_batch();
    batch.delete_prefixed_rows_from(Cf::Change, &[], &2u64.to_be_bytes());
    batch.commit().unwrap();
    put(&store, record(11, 1), &[]);
    assert_eq!(store.catalog.decode_cursor(&text).unwrap(), None);
}

#[test]
fn an_object_whose_entry_was_lost_matches_everything_after_a_repair() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let object = put(&store, record(1, 1), &["a"]);
    let mut batch = store.db.new_batch();
    [Cf::Summary, Cf::Index].into_iter().for_each(|cf| batch.delete_prefixed_rows_from(cf, &[], &[]));
    batch.commit().unwrap();
    drop(store);
    let plan = FsckOptions { consortium: ConsortiumId([1; 32]), own: LOG, is_signed: &|_, _| true, progress: &|_| {} };
    let (store, repair) = Store::repair(&dir.path().join("db"), &StoreOptions::default(), &plan).unwrap();
    assert_eq!((repair.found.findings[0].part, repair.left.findings), (StorePart::Indexes, vec![]));
    attach_keys(&store, dir.path());
    assert_eq!((find(&store, &[&["a"]]), find(&store, &[&["b"]])), (vec![1], vec![1]));
    store.catalog.set_catalog_entry(&object, "from the content".into(), entry(&store, &["a"])).unwrap();
    assert_eq!(store.objects.object(&object).unwrap().unwrap().title, "from the content");
    assert_eq!((find(&store, &[&["a"]]), find(&store, &[&["b"]])), (vec![1], vec![]));
}
