//! Chunked views in a real store: sharing, erasure, crashes and damage.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use cresset_protocol::hash::sha256;
use cresset_protocol::ids::{ConsortiumId, HubId, ObjectUuid, UnixSeconds};
use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::cti::{Attribute, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::{VerifiedView, verify};
use cresset_protocol::suite::Suite;
use cresset_token::{FileKeyStore, KeyName};

use super::{ChunkedView, write_front};
use crate::backup::restore;
use crate::catalog::tests::{LOG, entry, leaks, open, record};
use crate::objects::{NewObject, ObjectRef};
use crate::schema::Cf;
use crate::store::StoreIdentity;
use crate::withdrawal::WithdrawalBatch;
use crate::{NewPayload, ProcessedLeaf, Store, StoreError, StoreOptions};

const OBJECT: u64 = 80;

fn unit(kind: UnitKind, prefix: &[PathStep], fields: &[(&str, &str)]) -> Unit {
    let field = |(name, value): &(&str, &str)| Attribute {
        path: [prefix, &[PathStep::Key((*name).into())]].concat(),
        value: format!("\"{value}\""),
    };
    let attributes = fields.iter().map(field).collect();
    Unit { kind, type_name: "domain".into(), uuid: None, marking: Marking::new(Tlp::Green), attributes }
}

fn id(n: u64) -> [u8; 16] {
    *sha256(&[&n.to_be_bytes()]).first_chunk().unwrap()
}

fn attribute(n: u64, comment: &str) -> Unit {
    let value = format!("canary-{n}.example");
    let uuid = ObjectUuid(id(n)).hyphenated();
    let fields = [("uuid", uuid.as_str()), ("category", "Network activity"), ("value", &value), ("comment", comment)];
    unit(UnitKind::Attribute, &[PathStep::Key("Attribute".into()), PathStep::Uuid(id(n))], &fields)
}

/// A tag of attribute `n`. Its stricter marking moves it away from the attribute in a redacted copy.
fn tag(n: u64) -> Unit {
    let prefix = [PathStep::Key("Attribute".into()), PathStep::Uuid(id(n)), PathStep::Tag("c2".into())];
    Unit { marking: Marking::new(Tlp::Amber), ..unit(UnitKind::Tag, &prefix, &[("name", "c2")]) }
}

/// A list in which each edition replaces a scattered 1 % of the values.
fn edition(version: u64, len: u64) -> Vec<Unit> {
    (0..len).map(|slot| attribute(slot + len * ((version + slot) / 100), "")).collect()
}

fn name(version: u64) -> ObjectRef {
    record(OBJECT, version).object
}

struct Version {
    number: u64,
    stored: Vec<u8>,
    view: VerifiedView,
}

impl Version {
    fn full(number: u64, units: Vec<Unit>) -> Self {
        Self::new(number, units, AttributeSeed::tree, usize::MAX)
    }

    fn new(number: u64, mut units: Vec<Unit>, seed: fn([u8; 32]) -> AttributeSeed, withheld: usize) -> Self {
        units.insert(0, unit(UnitKind::Container, &[], &[("timestamp", &number.to_string())]));
        let units = Units::from(units);
        let tree = AttributeTree::from_units(&units, [9; 32], seed([number as u8; 32])).unwrap();
        let published = PublishedObject {
            uuid: name(number).uuid,
            version: name(number).version,
            object_root: tree.object_root(),
            padded_count: tree.padded_count(),
            media_type: "application/json".into(),
        };
        let share = PublishShare::new(Suite::Hybrid2026, published, Marking::new(Tlp::Amber));
        let payload = tree.view(&|position, _| position != withheld).unwrap().to_bytes();
        let mut stored = Vec::new();
        write_front(&share.to_bytes(), payload.len() as u64, &mut stored).unwrap();
        stored.extend_from_slice(&payload);
        Self { number, stored, view: verify(&payload, &share).unwrap() }
    }

    fn prepare(&self, store: &Store) -> NewPayload {
        let mut writer = store.objects.view_writer(&name(self.number)).unwrap();
        writer.write_all(&self.stored).unwrap();
        writer.finish(self.view.units(), None).unwrap()
    }

    fn commit(&self, store: &Store, payload: NewPayload) {
        let object = Some(NewObject {
            record: record(OBJECT, self.number),
            payload: payload.with_entry(entry(store, &[])),
            observables: Vec::new(),
        });
        store.receive(vec![ProcessedLeaf { object, ..ProcessedLeaf::nothing(LOG, name(self.number).index) }]).unwrap();
    }

    /// Returns the bytes written.
    fn put(&self, store: &Store) -> u64 {
        let before = store.db.counters.load_counts().bytes_written;
        self.commit(store, self.prepare(store));
        store.db.counters.load_counts().bytes_written - before
    }

    fn assert_whole(&self, store: &Store) {
        assert!(*store.objects.payload(&name(self.number)).unwrap().unwrap() == self.stored, "{}", self.number);
        assert_eq!(chunked(store, self.number).open().unwrap(), self.view);
    }
}

pub(crate) fn put_edition(store: &Store, version: u64) {
    Version::full(version, edition(version, 400)).put(store);
}

pub(crate) fn assert_edition(store: &Store, version: u64) {
    Version::full(version, edition(version, 400)).assert_whole(store);
}

fn chunked(store: &Store, version: u64) -> ChunkedView {
    store.objects.chunked(&name(version)).unwrap().unwrap()
}

fn new_units(store: &Store, version: u64) -> usize {
    chunked(store, version).manifest.segments.last().unwrap().unit_count()
}

fn chunk_bytes(store: &Store) -> usize {
    store.db.scan(Cf::Chunk, &[], None).map(Result::unwrap).map(|(key, value)| key.len() + value.len()).sum()
}

/// Whether the keys of a version reveal `text` in its manifest or in any unit of any chunk, whatever its ranges say.
fn reveals(store: &Store, version: u64, text: &str) -> bool {
    let view = chunked(store, version);
    let mut plain = minicbor::to_vec(&*view.manifest).unwrap();
    for segment in &view.manifest.segments {
        for leaf in 0..segment.unit_count() {
            let (chunk, leaves) = segment.chunk_at(leaf);
            let Some(row) = store.db.get(Cf::Chunk, view.id.chunk_key(chunk)).unwrap() else { continue };
            let record = segment.decrypt_chunk_to_records(chunk, row).unwrap().remove(leaf - leaves.start);
            match segment.unit_keys.derive_keys(leaf..leaf + 1) {
                Some(keys) => plain.extend(record.decrypt_and_decompress(&keys[0], &view.manifest.templates).unwrap()),
                None => plain.extend(record.bytes),
            }
        }
    }
    plain.windows(text.len()).any(|window| window == text.as_bytes())
}

#[test]
fn every_kind_of_copy_reads_back_exactly_and_shares_its_units() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    // The explicit salts take several rows, and that copy does not fit in one spooled piece.
    let units = || edition(1, 4_000);
    let versions = [
        Version::new(1, units(), AttributeSeed::new, usize::MAX),
        Version::new(2, units(), AttributeSeed::new, 7),
        Version::new(3, units(), AttributeSeed::tree, 7),
        Version::full(4, units().into_iter().rev().collect()),
    ];
    for version in &versions {
        version.put(&store);
    }
    drop(store);
    let store = open(dir.path());
    versions.iter().for_each(|version| version.assert_whole(&store));
    assert_eq!([1, 2, 3, 4].map(|version| new_units(&store, version)), [4_001, 1, 1, 2]);
    assert_eq!(leaks(&store, dir.path()), Vec::<String>::new());
}

#[test]
fn an_element_is_read_from_one_chunk_even_if_it_grew_later() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let mut units = edition(0, 1_000);
    Version::new(1, units.clone(), AttributeSeed::tree, 7).put(&store);
    units.insert(51, tag(50));
    let second = Version::new(2, units, AttributeSeed::tree, 7);
    second.put(&store);
    second.assert_whole(&store);
    let view = chunked(&store, 2);
    let position = second.view.units().iter().position(|unit| *unit == attribute(50, "")).unwrap();
    let reads = store.db.counters.load_counts().reads;
    let (part, positions) = view.open_chunks(&[view.layout().chunk_of(position).unwrap()]).unwrap();
    assert_eq!(store.db.counters.load_counts().reads - reads, 2);
    let kinds = Vec::from_iter(part.units().iter().map(|unit| unit.kind));
    assert_eq!(kinds, [UnitKind::Tag, UnitKind::Container, UnitKind::Attribute]);
    for (unit, position) in part.units().iter().zip(positions) {
        assert_eq!(*unit, *second.view.units().get(position).unwrap());
    }
}

#[test]
fn one_more_attribute_writes_no_more_than_a_small_object() {
    let [small, large] = [50, 20_000].map(|len| {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let units = |len: u64| Vec::from_iter((0..len).map(|n| attribute(n, "")));
        Version::full(1, units(len)).put(&store);
        Version::full(2, units(len + 1)).put(&store)
    });
    assert!(large <= small, "{large} beside {small}");
}

#[test]
fn a_feed_that_retires_its_oldest_edition_stops_growing() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let version = |number| Version::full(number, edition(number, 1_000));
    let first = version(1).put(&store);
    let one = chunk_bytes(&store);
    let mut written = 0;
    for number in 2..=60 {
        written += version(number).put(&store);
        if number > 10 {
            store.objects.erase_object(&name(number - 10)).unwrap();
        }
        let copies = if number <= 10 { 3 } else { 4 };
        assert!(chunk_bytes(&store) <= copies * one, "{} beside {one} at {number}", chunk_bytes(&store));
    }
    assert!(written / 59 < first / 4, "{written} beside {first}");
    (51..=60).for_each(|number| version(number).assert_whole(&store));
    store.update(WithdrawalBatch { erased: (51..=60).map(name).collect(), ..WithdrawalBatch::default() }).unwrap();
    assert_eq!(chunk_bytes(&store), 0);
}

#[test]
fn no_remaining_key_reveals_an_erased_value() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let rest = Vec::from_iter((0..600).map(|n| attribute(n, "")));
    // One value is in the unit that a template starts from. The other is common to a whole shape, and so is in its template.
    let mut units = vec![attribute(1_000, "rare-secret")];
    units.extend((2_000..2_040).map(|n| Unit { type_name: "email".into(), ..attribute(n, "common-secret") }));
    units.extend(rest.clone());
    Version::full(1, units).put(&store);
    let second = Version::full(2, rest);
    second.put(&store);
    assert_eq!(new_units(&store, 2), 1);
    assert!(reveals(&store, 1, "rare-secret") && reveals(&store, 1, "common-secret"));

    store.objects.erase_object(&name(1)).unwrap();
    assert!(matches!(store.objects.payload(&name(1)), Err(StoreError::Erased)));
    assert!(!reveals(&store, 2, "secret") && reveals(&store, 2, "canary-0."));
    second.assert_whole(&store);
}

#[test]
fn an_uncommitted_version_keeps_its_chunks_until_it_is_dropped() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    put_edition(&store, 1);
    let one = chunk_bytes(&store);
    let second = Version::full(2, edition(2, 400));
    drop(second.prepare(&store));
    assert_eq!(chunk_bytes(&store), one);
    let payload = second.prepare(&store);
    store.objects.erase_object(&name(1)).unwrap();
    second.commit(&store, payload);
    second.assert_whole(&store);
    // A copy that replaces its own base.
    second.put(&store);
    second.assert_whole(&store);
    assert_eq!((new_units(&store, 2), store.db.list_chunked_payloads().unwrap().len()), (0, 1));
}

#[test]
fn a_lost_chunk_costs_only_the_versions_that_use_it() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let versions = [1, 2, 3, 4].map(|number| Version::full(number, edition(number, 400)));
    for version in &versions[..3] {
        version.put(&store);
    }
    let view = chunked(&store, 2);
    let (chunk, _) = view.manifest.segments.last().unwrap().chunk_at(1);
    store.db.write(|batch| batch.delete(Cf::Chunk, view.id.chunk_key(chunk))).unwrap();
    assert!(matches!(store.objects.payload(&name(3)), Err(StoreError::PayloadLost)));
    versions[3].put(&store);

    // A damaged version still loses its key when it is erased.
    let stored = |number| store.objects.object(&name(number)).unwrap().unwrap();
    let key = stored(2).data_key.unwrap();
    store.objects.erase_object(&name(2)).unwrap();
    assert!(matches!(store.keys.data_keys().unwrap().load_key(key), Err(StoreError::Erased)));

    assert!(!store.delete_incomplete_values().unwrap());
    assert_eq!([1, 3, 4].map(|number| store.objects.has_lost_payload(&stored(number)).unwrap()), [false, true, false]);
    versions[2].put(&store);
    [0, 2, 3].into_iter().for_each(|at: usize| versions[at].assert_whole(&store));
}

#[test]
fn a_version_counts_as_unreadable_while_a_chunk_is_missing() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    put_edition(&store, 1);
    let view = chunked(&store, 1);
    let chunk = view.layout().chunk_of(300).unwrap();
    let key = view.id.chunk_key(chunk.0);
    let row = store.db.get(Cf::Chunk, &key).unwrap().unwrap();
    store.db.write(|batch| batch.delete(Cf::Chunk, &key)).unwrap();
    assert!(matches!(view.open_chunks(&[chunk]), Err(StoreError::PayloadLost)));
    assert!(chunked(&store, 1).open_chunks(&[]).is_ok());
    assert_eq!(store.recheck_unreadable().unwrap().objects, 1);
    store.db.write(|batch| batch.put(Cf::Chunk, &key, row)).unwrap();
    assert_eq!(store.recheck_unreadable().unwrap().objects, 0);
}

#[test]
fn an_older_backup_restores_the_versions_that_were_not_erased_since() {
    let [dir, disk] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let store = open(dir.path());
    let consortium = ConsortiumId([1; 32]);
    store.bind(&StoreIdentity { consortium, hub: HubId([2; 16]), log: LOG }).unwrap();
    let backups = dir.path().join("backups");
    (1..=2).for_each(|number| put_edition(&store, number));
    let uncommitted = Version::full(3, edition(3, 400)).prepare(&store);
    store.back_up(&backups, "1", &[], UnixSeconds(1)).unwrap();
    drop(uncommitted);
    // Version 1 wrote nearly all the chunks of version 2.
    store.objects.erase_object(&name(1)).unwrap();
    store.back_up(&backups, "2", &[], UnixSeconds(2)).unwrap();

    restore(&backups, Some("1"), disk.path(), &consortium).unwrap();
    let store = Store::open(&disk.path().join("db"), &StoreOptions::default()).unwrap();
    let token = FileKeyStore::open(dir.path().join("keys")).unwrap();
    let keys = store.open_data_keys(&disk.path().join("erase"), &token, &KeyName::new("wrap").unwrap());
    store.attach_data_keys(keys.unwrap());
    assert!(matches!(store.objects.payload(&name(1)), Err(StoreError::Erased)));
    assert_eq!(store.db.list_chunked_payloads().unwrap().len(), 2);
    put_edition(&store, 3);
    assert_eq!(new_units(&store, 3), 5);
    (2..=3).for_each(|number| assert_edition(&store, number));
}

const CHILD_DIR: &str = "CRESSET_CHUNKS_KILL_TEST_DIR";

fn stored_versions(store: &Store) -> BTreeSet<u64> {
    let records = store.catalog.object_records(&name(1).uuid).unwrap();
    records.iter().filter(|record| record.data_key.is_some()).map(|record| record.object.version.0).collect()
}

/// The entry point of the child process: stores editions, and keeps the newest three.
#[test]
fn child() {
    let Ok(dir) = std::env::var(CHILD_DIR) else { return };
    let store = open(Path::new(&dir));
    let first = stored_versions(&store).last().map_or(1, |last| last + 1);
    for number in first..first + 100 {
        put_edition(&store, number);
        println!("\nstored {number}");
        let erased = stored_versions(&store).into_iter().rev().skip(3).map(name).collect();
        store.update(WithdrawalBatch { erased, ..WithdrawalBatch::default() }).unwrap();
    }
}

#[test]
fn kills_leave_surviving_versions_whole_and_no_unused_chunk() {
    let dir = tempfile::tempdir().unwrap();
    for round in 0..12 {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["chunks::tests::child", "--exact", "--nocapture"])
            .env(CHILD_DIR, dir.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines().map_while(Result::ok);
        let mut acknowledged = lines.filter_map(|line| line.strip_prefix("stored ")?.parse::<u64>().ok());
        let first = acknowledged.next();
        std::thread::sleep(Duration::from_micros(round * round * 331));
        child.kill().unwrap();
        child.wait().unwrap();

        let store = open(dir.path());
        let stored = stored_versions(&store);
        assert!(stored.contains(&acknowledged.max().or(first).unwrap()));
        stored.iter().rev().take(3).for_each(|at| assert_edition(&store, *at));
        assert_eq!(store.db.list_chunked_payloads().unwrap().len(), stored.len());
    }
    let store = open(dir.path());
    stored_versions(&store).into_iter().for_each(|number| store.objects.erase_object(&name(number)).unwrap());
    assert_eq!(chunk_bytes(&store), 0);
}

#[test]
fn units_that_were_read_for_a_patch_are_shared_only_while_their_version_is_the_base() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    let [first, second, third, fourth, fifth] = [1, 2, 3, 4, 5].map(|n| Version::full(n, edition(n, 2_000)));
    first.put(&store);
    second.put(&store);
    let (payload, units) = chunked(&store, 2).read_as_base().unwrap();
    assert!(payload == second.stored[super::parse_front(&second.stored).unwrap().1..]);

    let put = |version: &Version| {
        let (share, start, _) = super::parse_front(&version.stored).unwrap();
        let payload = &version.stored[start..];
        let new = store.objects.store_view(&name(version.number), share, payload, version.view.units(), Some(&units));
        version.commit(&store, new.unwrap());
        version.assert_whole(&store);
        new_units(&store, version.number)
    };
    assert_eq!([put(&third), put(&fourth)], [21, 21]);

    for version in 1..=4 {
        store.objects.erase_object(&name(version)).unwrap();
    }
    assert_eq!(put(&fifth), 2_001);
}
