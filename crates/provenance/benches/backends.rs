//! RocksDB and PostgreSQL in one run: events appended through the log writer, then searches for one value.
//!
//! `.ci/test-postgres cargo bench --bench backends`; `CRESSET_BENCH_EVENTS` sets the size.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a benchmark fails loudly")]

#[path = "../tests/support/mod.rs"]
mod support;

use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::channel;
use std::time::Instant;

use cresset_protocol::ids::{LeafIndex, ObjectRoot, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::catalog::{CatalogEntry, CatalogQuery, Term};
use cresset_provenance::log_writer::Lane;
use cresset_provenance::objects::{NewObject, ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::{AppendResponse, NewLeaf, NewPayload, Store, StoreOptions};
use zeroize::Zeroizing;

use support::{HUB, LOG, backend, opening, prepared, publish, writer};

const VALUES_PER_EVENT: u64 = 10;
/// Events of one call, and calls in flight.
const CALL: u64 = 250;
const CALLS: u64 = 4;
const SEARCHES: u64 = 1_000;

fn main() {
    if std::env::var_os("CRESSET_TEST_POSTGRES").is_none() {
        return println!("skipped: run this benchmark through .ci/test-postgres");
    }
    let events = std::env::var("CRESSET_BENCH_EVENTS").map_or(20_000, |events| events.parse().unwrap());
    let embedded = measure("RocksDB", events, |path| Store::create(path, &StoreOptions::default()).unwrap());
    let postgres = measure("PostgreSQL", events, backend::open);
    println!("PostgreSQL appends at {:.2} of RocksDB's rate", postgres / embedded);
}

/// Returns events per second.
fn measure(name: &str, events: u64, open: impl Fn(&Path) -> Store) -> f64 {
    let dir = tempfile::tempdir().unwrap();
    let store = prepared(open(&dir.path().join("db")), dir.path());
    let started = Instant::now();
    append(&store, dir.path(), events);
    let rate = events as f64 / started.elapsed().as_secs_f64();
    let mut times: Vec<f64> = (0..SEARCHES).map(|search| search_ms(&store, search * 7_919 % events)).collect();
    times.sort_by(f64::total_cmp);
    let [median, p99] = [50, 99].map(|percent| times.get(times.len() * percent / 100).unwrap());
    println!(
        "{name}: {events} events of {VALUES_PER_EVENT} values at {rate:.0}/s; one value in {median:.2} ms (p99 {p99:.2} ms)"
    );
    rate
}

fn append(store: &Arc<Store>, dir: &Path, events: u64) {
    let (writer, _) = writer(dir, store, 1);
    for round in (0..events).step_by((CALL * CALLS) as usize) {
        let (sender, answers) = channel();
        for first in (round..events.min(round + CALL * CALLS)).step_by(CALL as usize) {
            let leaves = (first..events.min(first + CALL)).map(|n| event(store, n)).collect();
            let sender = sender.clone();
            writer.append(leaves, Lane::Normal, Box::new(move |answer| drop(sender.send(answer))));
        }
        drop(sender);
        answers.iter().for_each(|answer| assert!(matches!(answer, AppendResponse::Signed { .. }), "{answer:?}"));
    }
}

/// Finds the event with a value and decrypts it.
fn search_ms(store: &Store, event: u64) -> f64 {
    let started = Instant::now();
    let query = CatalogQuery { terms: vec![vec![term(store, event * VALUES_PER_EVENT)]], ..CatalogQuery::default() };
    let found = store
        .catalog
        .scan(query)
        .unwrap()
        .map(|record| store.objects.payload(&record.unwrap().object).unwrap().unwrap());
    assert_eq!(found.count(), 1);
    started.elapsed().as_secs_f64() * 1e3
}

fn term(store: &Store, value: u64) -> Term {
    store.catalog.term_hasher().unwrap().term(0, &value.to_be_bytes())
}

fn event(store: &Store, n: u64) -> NewLeaf {
    // Scattered, like real uuids.
    let uuid = ObjectUuid(u128::from(n).reverse_bits().to_be_bytes());
    let record = ObjectRecord {
        object: ObjectRef { uuid, version: ObjectVersion(1), log: LOG, index: LeafIndex(0) },
        origin: HUB,
        standing: ObjectStatus::Own,
        stored: UnixSeconds(n),
        object_root: ObjectRoot([1; 32]),
        header: None,
        format: "misp".into(),
        title: "beacon".into(),
        marking: vec![1],
        units: VALUES_PER_EVENT,
        data_key: None,
        observables: Vec::new(),
        retain_until: None,
        terms: None,
    };
    let mut entry = CatalogEntry::new(vec![0; 100], n);
    (0..VALUES_PER_EVENT).for_each(|value| entry.add(term(store, n * VALUES_PER_EVENT + value)));
    let mut content = vec![0; 1_024];
    aws_lc_rs::rand::fill(&mut content).unwrap();
    let payload = NewPayload::from(Zeroizing::new(content.clone())).with_entry(entry);
    NewLeaf {
        opening: Some(opening(n)),
        envelope: Some(content.into()),
        object: Some(NewObject { record, payload, observables: Vec::new() }),
        ..NewLeaf::bare(publish(n))
    }
}
