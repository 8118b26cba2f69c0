use std::sync::Arc;

use cresset_policy::{Layer, PolicyBundle};
use cresset_protocol::codec::Canonical;
use cresset_protocol::ids::{Binding, ConsortiumId, HubId, NodeHash, TreeSize, UnixSeconds};
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::log::manifest::{EndReason, LogManifest, PreviousGeneration};
use cresset_protocol::log::public::PublicShare;
use cresset_protocol::log::writer::WriterTiming;
use cresset_protocol::signing::LogKeys;
use cresset_provenance::log_writer::{Lane, LogKeyNames, LogWriterConfig, SigningPeriod};
use cresset_provenance::{LogWriter, NewLeaf, StoreOptions};
use cresset_token::{FileKeyStore, KeyName, KeyStore};

use super::*;
use crate::log::records::LeafMaker;
use cresset_protocol::ids::LogId;

const CONSORTIUM: ConsortiumId = ConsortiumId([1; 32]);

fn national(version: u64) -> PolicyBundle {
    let text = r#"@id("ours") @words("ours") forbid (principal, action == Action::"release", resource);"#;
    PolicyBundle::overlay("law", version, Layer::National, text)
}

#[test]
fn only_the_bundle_that_the_roster_names_is_taken_from_a_peer() {
    let directory = tempfile::tempdir().unwrap();
    let store = Store::create(directory.path(), &StoreOptions::default()).unwrap();
    let agreed = PolicyBundle { layer: Layer::Consortium, ..national(1) };
    let digest = agreed.digest();
    let bytes = agreed.to_bytes();
    let mut altered = bytes.clone();
    *altered.last_mut().unwrap() ^= 1;
    for other in [altered, national(1).to_bytes(), vec![], vec![0xff; 9]] {
        assert!(!bundles::store_bundle_if_digest_matches(&store, &digest, &other).unwrap());
    }
    let ours = national(1);
    assert!(
        !bundles::store_bundle_if_digest_matches(&store, &ours.digest(), &ours.to_bytes()).unwrap(),
        "nobody else makes our laws"
    );
    assert_eq!(load_stored_bundle(&store, &digest).unwrap(), None);
    assert!(bundles::store_bundle_if_digest_matches(&store, &digest, &bytes).unwrap());
    assert_eq!(load_stored_bundle(&store, &digest).unwrap(), Some(agreed));
}

/// A POLICY leaf that puts a national bundle in force.
fn leaf(log: &LogId, version: u64) -> NewLeaf {
    let engine = Engine::with_bundles(&[PolicyBundle::baseline(), national(version)]).unwrap();
    let maker = LeafMaker { consortium: &CONSORTIUM, log, time: UnixSeconds(version), urgent: false };
    maker.build_public_leaf(&PublicShare::Policy(build_policy_share(&engine)), Binding([0; 32])).unwrap()
}

/// A restart must not revert a policy change that is queued but not yet logged.
#[test]
fn the_history_has_what_waits_for_the_writer_and_what_is_logged() {
    let directory = tempfile::tempdir().unwrap();
    let (store, log, writer) = paused_log(directory.path());
    let append = |version: u64| writer.append_and_wait(vec![leaf(&log, version)], Lane::Barrier);
    let seen = || {
        let changes = history::load_logged_and_queued_changes(&store, &log).unwrap();
        changes.iter().map(|change| (change.index.map(|index| index.0), change.at.0)).collect::<Vec<_>>()
    };
    assert_eq!(seen(), []);
    append(1);
    assert_eq!(seen(), [(None, 1)]);
    writer.resume().unwrap();
    append(2);
    assert_eq!(seen(), [(Some(0), 1), (Some(1), 2)]);
}

/// A new log generation starts on a disk that has all, part or none of the previous generation.
#[test]
fn a_new_generation_goes_on_with_the_national_policy_and_never_silently_without() {
    let directory = tempfile::tempdir().unwrap();
    let (store, log, writer) = paused_log(directory.path());
    writer.resume().unwrap();
    writer.append_and_wait(vec![leaf(&log, 1)], Lane::Barrier);
    let manifest = LogManifest::decode(&store.logs.log(&log).unwrap().manifest).unwrap();
    let next = |log: LogId, size: u64| {
        let before = PreviousGeneration {
            log,
            origin: manifest.value().origin.clone(),
            size: TreeSize(size),
            root: NodeHash([0; 32]),
            reason: EndReason::Lost,
        };
        let origin = before.origin.next_generation().unwrap();
        let manifest = Canonical::new(LogManifest { origin, prologue: Some(before), ..manifest.value().clone() });
        let id = LogManifest::log_id(&manifest);
        store.logs.register_log(&id, manifest.value().origin.as_str(), manifest.bytes()).unwrap();
        bundles::load_last_policy_change(&store, &id)
    };
    let expected = national(1).digest();
    assert_eq!(next(log, 1).unwrap().unwrap().top_layer_bundle_digest(), Some(&expected));
    assert!(matches!(next(log, 2), Err(PolicyError::HistoryMissing(_))));
    assert!(matches!(next(LogId([9; 32]), 1), Err(PolicyError::HistoryMissing(_))));
}

fn paused_log(directory: &std::path::Path) -> (Arc<Store>, LogId, LogWriter) {
    let name = |text| KeyName::new(text).unwrap();
    let keys = FileKeyStore::open(directory.join("keys")).unwrap();
    let log_keys = LogKeys {
        p384: keys.generate_p384(&name("log-p384")).unwrap(),
        ml_dsa_65: keys.generate_ml_dsa_65(&name("log-ml-dsa")).unwrap(),
    };
    let origin = Origin::new("hub.example", 1).unwrap();
    let manifest = Canonical::new(LogManifest {
        consortium: CONSORTIUM,
        hub: HubId([1; 16]),
        origin: origin.clone(),
        keys: log_keys.clone(),
        prologue: None,
        created: UnixSeconds(0),
    });
    let log = LogManifest::log_id(&manifest);
    let store = Arc::new(Store::create(&directory.join("db"), &StoreOptions::default()).unwrap());
    store.logs.register_log(&log, origin.as_str(), manifest.bytes()).unwrap();
    let names = LogKeyNames { p384: name("log-p384"), ml_dsa_65: name("log-ml-dsa") };
    let config = LogWriterConfig {
        log,
        origin,
        keys: vec![SigningPeriod { period: LogKeyPeriod::from_the_start(log_keys), names }],
        // A single hub signs without waiting for peers.
        active_hubs: 1,
        pace: WriterTiming { normal_interval_ms: 1, ..WriterTiming::default() },
        fence_dir: directory.join("fence"),
        clock: Arc::new(|| UnixSeconds(1_000)),
    };
    let writer = LogWriter::paused(store.clone(), Arc::new(keys), config, Box::new(|_| {}));
    (store, log, writer)
}
