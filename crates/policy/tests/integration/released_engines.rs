//! Decisions of every released engine, recorded with the bundles of their time, still replay as they were logged.
//!
//! `engines/` has one file for each engine. A new engine gets its file from
//! `cargo test -p cresset-policy --test integration released_engines -- --ignored`; existing files are never rewritten.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::path::{Path, PathBuf};

use cresset_policy::detectors::DETECTORS_VERSION;
use cresset_policy::engine::ENGINE_VERSION;
use cresset_policy::release::{RecordedDecision, ReleaseAudit, UnitRun};
use cresset_policy::replay::{BundleSet, ReplayResult, engine_versions, replay};
use cresset_policy::{DecisionInput, Engine, HubPrincipal, Layer, MarkingClass, PolicyBundle, Principal};
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion};
use minicbor::bytes::ByteVec;
use sha2::{Digest, Sha256};

const TABLES: usize = 40;
const CLASSES_PER_TABLE: usize = 16;
const HUBS_PER_TABLE: usize = 6;
/// Uses what the baseline does not: Cedar's strings, sets, arithmetic and the clock.
const NATIONAL: &str = r#"
@id("pinned-pattern") @words("pattern") forbid (principal, action == Action::"release", resource)
when { principal.country like "L*" && ["AMBER", "RED"].contains(resource.pap) };
@id("pinned-sum") @words("sum") forbid (principal, action == Action::"release", resource)
when { principal.contribution * 2 + 1 < 3 } unless { context.lane == "urgent" };
"#;

/// Encoded bundles, and encoded decision tables.
type Recording = (Vec<ByteVec>, Vec<ByteVec>);

fn file_of(engine: &str) -> PathBuf {
    Path::new("tests/engines").join(engine.replace(['/', ' '], "_") + ".cbor")
}

#[test]
fn the_current_engine_is_replayable_and_no_released_one_was_dropped() {
    assert_eq!(engine_versions().last(), Some(ENGINE_VERSION));
    let files = std::fs::read_dir(file_of("").parent().unwrap()).unwrap().map(|entry| entry.unwrap().path());
    assert_eq!(files.collect::<BTreeSet<_>>(), engine_versions().map(file_of).collect());
}

#[test]
fn the_baseline_and_its_schema_are_never_edited() {
    let baseline = PolicyBundle::baseline();
    for (file, text, digest) in [
        ("baseline.cedar", baseline.policies, "9eb3350f6fe962df4090738c171c255f12dcea4e2fae65474efa45977f6ba5ce"),
        ("schema.cedarschema", baseline.schema, "31d2e7fa9f93362ba5c6c5933865d706787ed525b666fab80ca006e3e1ea81c6"),
    ] {
        assert_eq!(
            data_encoding::HEXLOWER.encode(&Sha256::digest(text)),
            digest,
            "any edit of {file}, even of a comment, makes every old log unreplayable: releases record its digest, and \
             the engine accepts only the built-in baseline. Undo the edit, and put the restriction into the hub's code"
        );
    }
}

#[test]
fn released_decisions_replay_as_logged() {
    for engine in engine_versions() {
        let (encoded, tables): Recording = minicbor::decode(&std::fs::read(file_of(engine)).unwrap()).unwrap();
        let mut bundles = BundleSet::default();
        for bundle in &encoded {
            bundles.insert(PolicyBundle::from_bytes(bundle).unwrap());
        }
        let mut decided = 0;
        let mut rules = BTreeSet::new();
        for table in &tables {
            let audit = ReleaseAudit::from_bytes(table).unwrap();
            assert_eq!(audit.engine, engine);
            match replay(&audit, &bundles) {
                ReplayResult::Confirmed { decisions } => decided += decisions,
                other => panic!("{engine}: {other:?}"),
            }
            rules.extend(audit.answers.into_iter().flat_map(|answer| answer.rules));
        }
        assert!(decided > 3_000 && rules.len() > 15, "{engine} pins only {decided} decisions by {rules:?}");
    }
}

#[test]
#[ignore = "records the current engine, once"]
fn record_the_current_engine() {
    let bundles = [PolicyBundle::baseline(), PolicyBundle::overlay("pinned", 1, Layer::National, NATIONAL)];
    let engine = Engine::with_bundles(&bundles).unwrap();
    let books = crate::rules::RuleBook::some();
    let mut inputs = (0..).map(|seed| crate::cases::case(seed, &books).unit).filter(|input| hub_of(input).is_some());
    let tables = (0..TABLES).map(|_| table(&engine, &Vec::from_iter(inputs.by_ref().take(CLASSES_PER_TABLE))));
    let recording: Recording = (
        bundles.iter().map(|bundle| bundle.to_bytes().into()).collect(),
        tables.map(|table| table.to_bytes().unwrap().into()).collect(),
    );
    std::fs::create_dir_all(file_of("").parent().unwrap()).unwrap();
    let mut file = std::fs::File::create_new(file_of(ENGINE_VERSION)).unwrap();
    file.write_all(&minicbor::to_vec(recording).unwrap()).unwrap();
}

fn hub_of(input: &DecisionInput) -> Option<HubPrincipal> {
    match &input.principal {
        Principal::Hub(hub) => Some(hub.clone()),
        _ => None,
    }
}

/// The markings of these inputs against their first hubs, in the situation of the first.
fn table(engine: &Engine, inputs: &[DecisionInput]) -> ReleaseAudit {
    let sorted: BTreeMap<_, _> = inputs.iter().map(|input| (input.marking.to_bytes(), input.marking.clone())).collect();
    let classes: Vec<MarkingClass> = sorted.into_values().collect();
    let hubs = (1..).zip(inputs.iter().filter_map(hub_of).take(HUBS_PER_TABLE));
    let recipients: Vec<HubPrincipal> = hubs.map(|(n, hub)| HubPrincipal { hub: HubId([n; 16]), ..hub }).collect();
    let mut situation = inputs[0].situation.clone();
    situation.exercise = classes[0].exercise;
    let mut answers = Vec::new();
    let mut decisions = Vec::new();
    for (class, hub) in classes.iter().flat_map(|class| recipients.iter().map(move |hub| (class, hub))) {
        let answer = RecordedDecision::from(&engine.evaluate(&DecisionInput::release(
            class.clone(),
            hub.clone(),
            situation.clone(),
        )));
        if !answers.contains(&answer) {
            answers.push(answer.clone());
        }
        decisions.push(answers.iter().position(|known| *known == answer).unwrap() as u32);
    }
    ReleaseAudit {
        ceiling: None,
        engine: ENGINE_VERSION.to_owned(),
        schema: engine.schema_digest(),
        bundles: engine.bundles().to_vec(),
        object: ObjectUuid([1; 16]),
        version: ObjectVersion(1),
        named: recipients.iter().filter(|hub| hub.named).map(|hub| hub.hub).collect(),
        units: (0..classes.len() as u32).map(|class| UnitRun { count: 1, class }).collect(),
        relay: classes.iter().map(|class| engine.relay(class, &situation)).collect(),
        situation,
        classes,
        recipients,
        answers,
        decisions,
        approval: None,
        detectors: DETECTORS_VERSION.to_owned(),
    }
}
