use super::{PAGE, table_row_kind_prefix};
use crate::catalog::tests::{entry, find, open, open_with_table_size_max, reception, record};
use crate::catalog::{CatalogEntry, Term, rebuild};
use crate::objects::put_objects;
use crate::record::ObjectRecord;
use crate::schema::Cf;
use crate::{ProcessedLeaf, Store};

fn term(store: &Store, value: impl ToString) -> Term {
    store.catalog.term_hasher().unwrap().term(0, value.to_string().as_bytes())
}

/// One unit for each value. Every tenth value has the term `tenth`, too.
fn listing(store: &Store, values: &[u64]) -> CatalogEntry {
    let mut entry = entry(store, &["origin"]);
    for value in values {
        entry.begin_unit();
        entry.add(term(store, value));
        if value.is_multiple_of(10) {
            entry.add(term(store, "tenth"));
        }
    }
    entry
}

fn edition(store: &Store, version: u64, values: &[u64]) -> ProcessedLeaf {
    reception(record(1, version), Some(listing(store, values)))
}

fn locate(store: &Store, version: u64, value: impl ToString) -> Option<Vec<usize>> {
    let record = ObjectRecord { units: 10_000, ..record(1, version) };
    store.catalog.units_with(&record, &[term(store, value)]).unwrap()
}

fn rows(store: &Store) -> [usize; 2] {
    [Cf::Index, Cf::Summary].map(|cf| store.db.scan(cf, &[], None).count())
}

#[test]
fn one_more_unit_writes_a_few_rows() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut values = Vec::from_iter(0..5_000);
    store.receive(vec![edition(&store, 1, &values)]).unwrap();
    values.insert(70, 9_999);
    let object = store
        .objects
        .encrypt_objects_and_persist_keys(vec![edition(&store, 2, &values).object.unwrap()])
        .unwrap()
        .remove(0);
    let name = object.record.object;
    let mut batch = store.db.new_batch();
    put_objects(&mut batch, &[(store.logs.log_number(&name.log).unwrap(), name.index, &object)]).unwrap();
    assert!(batch.size_in_bytes() < 2_000, "{}", batch.size_in_bytes());
    batch.commit().unwrap();
    assert_eq!([1, 2].map(|version| locate(&store, version, 9_999).unwrap()), [vec![], vec![70]]);
    assert_eq!([1, 2].map(|version| locate(&store, version, 4_000).unwrap()), [[4_000], [4_001]]);
    assert_eq!(locate(&store, 2, "tenth").unwrap().len(), 500);
}

#[test]
fn editions_with_churn_are_located_and_leave_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut values = Vec::from_iter(0..600);
    let erase = |version| {
        let mut batch = store.db.new_batch();
        crate::catalog::entry::delete_version_entry(
            &mut batch,
            &store.logs.object_key(&record(1, version).object).unwrap(),
        )
        .unwrap();
        batch.commit_unsynced().unwrap();
    };
    for version in (2..=60).step_by(2) {
        // Two editions share a batch, as when a hub catches up.
        let editions = [version - 1, version].map(|version| {
            for new in version * 1_000..version * 1_000 + 12 {
                values.remove((new * 7_919 % 599) as usize);
                values.insert((new * 104_729 % 593) as usize, new);
            }
            edition(&store, version, &values)
        });
        store.receive(editions.into()).unwrap();
        (version - 2..version).for_each(erase);
        for (position, value) in values.iter().enumerate().step_by(23) {
            assert_eq!(locate(&store, version, value), Some(vec![position]));
            assert_eq!(find(&store, &[&[&value.to_string()]]), [1]);
        }
        // The values, `tenth`, `origin`, the time and the marker.
        let [postings, summaries] = rows(&store);
        assert!(postings == 604 && summaries < 20, "{postings} {summaries}");
    }
    erase(60);
    assert_eq!(rows(&store), [0, 0]);
}

#[test]
fn a_version_that_does_not_fit_the_table_is_found_and_erased() {
    let dir = tempfile::tempdir().unwrap();
    let size_max: usize = 1 << 14;
    let store = open_with_table_size_max(dir.path(), size_max);
    let half = size_max as u64 / 2;
    let second = Vec::from_iter(half..2 * half);
    store.receive(vec![edition(&store, 1, &Vec::from_iter(0..half)), edition(&store, 2, &second)]).unwrap();
    assert_eq!((locate(&store, 1, 7), locate(&store, 2, half)), (Some(vec![7]), None));
    store.objects.erase_object(&record(1, 1).object).unwrap();
    let first_of_second = half.to_string();
    assert_eq!(["7", "tenth", first_of_second.as_str()].map(|value| find(&store, &[&[value]]).len()), [0, 1, 1]);
    store.objects.erase_object(&record(1, 2).object).unwrap();
    assert_eq!(rows(&store), [0, 0]);
}

#[test]
fn small_and_large_versions_keep_the_postings_that_they_share() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let large = Vec::from_iter(0..300);
    store.receive(vec![edition(&store, 1, &[1, 900]), edition(&store, 2, &large), edition(&store, 3, &[2])]).unwrap();
    let found = || ["900", "1", "2"].map(|value| find(&store, &[&[value]]).len());
    store.objects.erase_object(&record(1, 1).object).unwrap();
    assert_eq!(found(), [0, 1, 1]);
    store.objects.erase_object(&record(1, 2).object).unwrap();
    assert_eq!(found(), [0, 0, 1]);
}

#[test]
fn a_lost_page_makes_a_version_unindexed_until_it_gets_a_new_entry() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let values = Vec::from_iter(0..300);
    store.receive(vec![edition(&store, 1, &values)]).unwrap();
    let object = record(1, 1).object;
    let key = store.logs.object_key(&object).unwrap();
    store.db.write(|batch| batch.delete_prefixed_rows_from(Cf::Index, &[], &[])).unwrap();
    rebuild::rebuild_indexes(&store.db).unwrap();
    assert_eq!([find(&store, &[&["7"]]), find(&store, &[&["absent"]])], [vec![1], vec![]]);

    let page = store.db.last_key(Cf::Summary, &table_row_kind_prefix(&key, PAGE)).unwrap().unwrap();
    store.db.write(|batch| batch.delete(Cf::Summary, page)).unwrap();
    assert!(rebuild::lacks_complete_entry(&store.db, &key).unwrap());
    rebuild::rebuild_indexes(&store.db).unwrap();
    assert_eq!((locate(&store, 1, 7), find(&store, &[&["absent"]])), (None, vec![1]));
    store.catalog.set_catalog_entry(&object, String::new(), listing(&store, &values)).unwrap();
    assert!((0..300).all(|value| locate(&store, 1, value) == Some(vec![value])));
    assert_eq!([find(&store, &[&["7"]]), find(&store, &[&["absent"]])], [vec![1], vec![]]);
}
