//! Both back ends give the same answers to the same seeded batches and reads.

use super::*;
use crate::StoreOptions;
use crate::db::Db;
use crate::schema::Cf;

struct Random(u64);

impl Random {
    fn below(&mut self, end: usize) -> usize {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) as usize % end
    }

    /// Few byte values, so that keys collide and are prefixes of each other.
    fn key(&mut self, lengths: std::ops::RangeInclusive<usize>) -> Vec<u8> {
        let length = *lengths.start() + self.below(lengths.count());
        (0..length).map(|_| [0, 1, 0x80, 0xff][self.below(4)]).collect()
    }
}

/// Runs the seeded operations, and returns everything that was read.
fn exercise(db: &Db) -> Vec<Vec<u8>> {
    let mut random = Random(19);
    let mut read = Vec::new();
    let mut held = Vec::new();
    for round in 0..40 {
        // Held across later commits, which must discard what they change.
        let hinted: Vec<_> = (0..30).map(|_| random.key(3..=5)).collect();
        let set =
            db.postgres_databases().map(|it| it.main.prefetch(Cf::Cursor.name(), hinted.iter().cloned()).unwrap());
        held.push((hinted, set));
        let mut batch = db.new_batch();
        for _ in 0..100 {
            let key = random.key(1..=5);
            match random.below(100) {
                0 => batch.delete_prefixed_rows_from(Cf::Cursor, &key[..key.len().min(2)], &key),
                1..20 => batch.delete(Cf::Cursor, key),
                // Larger than a first page.
                20 => batch.put(Cf::Cursor, key, vec![round; 70_000]),
                _ => batch.put(Cf::Cursor, key, vec![round; random.below(4)]),
            }
        }
        batch.commit_unsynced().unwrap();
        for prefix in held.iter().rev().take(3).flat_map(|(hinted, _)| hinted) {
            let rows = db.scan(Cf::Cursor, prefix, None).chain(db.scan_back(Cf::Cursor, prefix, None));
            read.extend(rows.map(|row| row.map(|(key, value)| [key, value].concat()).unwrap()));
            read.push(db.get(Cf::Cursor, prefix).unwrap().unwrap_or(vec![9; 9]));
        }
        let prefix = random.key(0..=2);
        let from = [prefix.clone(), random.key(0..=2)].concat();
        for from in [None, Some(from.as_slice())] {
            let rows = db.scan(Cf::Cursor, &prefix, from).chain(db.scan_back(Cf::Cursor, &prefix, from));
            read.extend(rows.map(|row| row.map(|(key, value)| [key, value].concat()).unwrap()));
        }
        let wanted: Vec<_> = (0..20).map(|_| random.key(1..=3)).collect();
        read.extend(db.get_many(Cf::Cursor, &wanted).unwrap().into_iter().map(|value| value.unwrap_or(vec![9; 9])));
        let mut ranges: Vec<_> = wanted.into_iter().map(|from| (from, random.key(1..=3))).collect();
        ranges[..10].sort();
        for rows in db.read_ranges(Cf::Cursor, &ranges, 60).unwrap() {
            read.extend(rows.into_iter().map(|(key, value)| [key, value].concat()).chain([Vec::new()]));
        }
    }
    read
}

#[test]
fn postgres_reads_and_writes_like_rocksdb() {
    let (Some(server), dir) = (Server::start(), tempfile::tempdir().unwrap()) else { return };
    let expected = exercise(&Db::open(dir.path(), &StoreOptions::default()).unwrap());
    let found = exercise(&Db::from_postgres(acquire(&server.settings()).databases, dir.path()));
    assert_eq!(expected.iter().zip(&found).position(|(expected, found)| expected != found), None);
    assert!(found.len() == expected.len() && found.len() > 20_000);
}

#[test]
fn prefetched_rows_last_until_a_commit_touches_them_or_the_set_or_lease_ends() {
    let Some(server) = Server::start() else { return };
    let lease = acquire(&server.settings());
    let tables = lease.databases.main.clone();
    let family = Cf::Cursor.name();
    let prefetch = || tables.prefetch(family, [b"a", b"b", b"c"].into_iter().map(Vec::from));
    let counts = || [b"a", b"b", b"c"].map(|prefix| tables.get_prefetched_rows(family, prefix).map(|rows| rows.len()));
    tables.put(family, b"a1", b"small").unwrap();
    tables.put(family, b"c", &[0; 5_000]).unwrap();

    let set = prefetch();
    assert_eq!(counts(), [Some(1), Some(0), None]);
    tables.put(family, b"b1", b"new").unwrap();
    assert_eq!(counts(), [Some(1), None, None]);
    drop(set);
    assert_eq!(counts(), [None; 3]);

    let PgTables::Writer(writer) = &tables else { panic!("not the writer") };
    let mut writes = PostgresBatch::default();
    writes.put_or_delete(family, b"a2", Some(b"in progress"));
    let _set = writer.prefetched.invalidate_and_commit(writes, |_| prefetch());
    assert_eq!(counts(), [None, Some(1), None]);
    writer.release_lease();
    assert_eq!(counts(), [None; 3]);
}
