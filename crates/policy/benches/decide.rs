//! Decisions, cached and not; a plan of 100 marking classes x 30 hubs; its replay.
#![allow(clippy::indexing_slicing, clippy::panic, reason = "test code fails loudly")]

use std::collections::BTreeSet;
use std::hint::black_box;

use cresset_policy::{
    Addressing, BundleSet, DecisionContext, DecisionInput, Engine, HubPrincipal, Lane, MarkingClass, Recipient, plan,
    plan_release_in, replay,
};
use cresset_protocol::ids::{Country, HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::membership::roster::{HubStatus, PqCustody};
use cresset_protocol::object::cti::{CtiObject, ObjectKind, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, Marking, Tlp};
use cresset_protocol::object::schema::MispSchema;
use criterion::{Criterion, criterion_group, criterion_main};

const NOW: UnixSeconds = UnixSeconds(1_790_000_000);

fn country(code: &str) -> Country {
    Country::parse(code).expect("two capitals")
}

/// The decisions needed to publish one large event: 100 marking classes x 30 hubs.
fn inputs() -> Vec<DecisionInput> {
    let hub = |n: u8| HubPrincipal {
        hub: HubId([n; 16]),
        country: country("LU"),
        jurisdiction: country("LU"),
        status: HubStatus::Active,
        roles: BTreeSet::new(),
        groups: BTreeSet::new(),
        named: n == 2,
        pq: PqCustody::Token,
        refused_by: BTreeSet::new(),
    };
    let ask = |class: usize, n: u8| {
        DecisionInput::release(MarkingClass::from(&marking(class)), hub(n), DecisionContext::new(NOW, country("AT")))
    };
    (0..100).flat_map(|class| (1..=30).map(move |n| ask(class, n))).collect()
}

/// Every TLP but RED, each with one of 100 purposes.
fn marking(n: usize) -> Marking {
    let purposes = BTreeSet::from([format!("p{}", n % 100)]);
    Marking::stated(HandlingRules { purposes, ..HandlingRules::new(Tlp::ALL[n % 4]) }).expect("within limits")
}

fn recipients() -> Vec<Recipient> {
    let recipient = |n: u8| Recipient {
        hub: HubId([n; 16]),
        country: country("LU"),
        jurisdiction: country("LU"),
        domain: "hub.lu.example".to_owned(),
        status: HubStatus::Active,
        roles: BTreeSet::new(),
        groups: BTreeSet::new(),
        pq: PqCustody::Token,
        refused_by: BTreeSet::new(),
    };
    (1..=30).map(recipient).collect()
}

/// 100 marking classes, ten units of each.
fn object() -> CtiObject {
    let unit = |n: usize| Unit {
        kind: if n == 0 { UnitKind::Container } else { UnitKind::Attribute },
        type_name: "ip-dst".to_owned(),
        uuid: None,
        marking: marking(n),
        attributes: Vec::new(),
    };
    CtiObject {
        uuid: ObjectUuid([1; 16]),
        version: ObjectVersion(1),
        media_type: "application/vnd.misp.event+json".to_owned(),
        kind: ObjectKind::Intelligence,
        source: None,
        marking: Marking::new(Tlp::Clear),
        units: (0..1000).map(unit).collect(),
        native_digest: [0; 32],
    }
}

fn decisions(c: &mut Criterion) {
    let engine = Engine::baseline().expect("the shipped baseline loads");
    let inputs = inputs();
    let mut next = inputs.iter().cycle();
    c.bench_function("policy/decide_cached", |b| b.iter(|| engine.decide(black_box(next.next().expect("a cycle")))));
    c.bench_function("policy/decide_uncached", |b| {
        b.iter(|| engine.evaluate(black_box(next.next().expect("a cycle"))))
    });
    // A million decisions, of which the first 3,000 miss the cache.
    c.bench_function("policy/million_decisions", |b| {
        b.iter(|| {
            let engine = Engine::baseline().expect("the shipped baseline loads");
            inputs.iter().cycle().take(1_000_000).filter(|input| engine.decide(input).is_permit()).count()
        });
    });
    c.bench_function("policy/load_baseline", |b| b.iter(Engine::baseline));
}

fn plans(c: &mut Criterion) {
    let engine = Engine::baseline().expect("the shipped baseline loads");
    let object = object();
    let recipients = recipients();
    let origin = plan::ReleaseOrigin {
        source: None,
        sectors: Default::default(),
        hub: HubId([99; 16]),
        country: country("AT"),
        now: NOW,
        lane: Lane::Normal,
    };
    let planned = || {
        plan_release_in(&MispSchema, &engine, &object, &recipients, &Addressing::default(), &origin).expect("plannable")
    };
    c.bench_function("policy/plan_100_classes_30_hubs", |b| b.iter(planned));
    let audit = planned().audit;
    let bundles = BundleSet::with_baseline();
    c.bench_function("policy/replay_3000_decisions", |b| b.iter(|| replay(black_box(&audit), &bundles)));
}

criterion_group! {
    name = benches;
    config = Criterion::default().sample_size(20).measurement_time(std::time::Duration::from_secs(2));
    targets = decisions, plans
}
criterion_main!(benches);
