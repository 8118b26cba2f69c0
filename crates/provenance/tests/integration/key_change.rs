//! A log that changes its keys while leaves come in.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cresset_crypto::Verifier;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::signing::LogKeys;
use cresset_provenance::log_writer::{Lane, LogKeyNames, LogWriterConfig, SigningPeriod};
use cresset_provenance::{AppendResponse, LogWriter, NewLeaf, Store, WriterEvent};
use cresset_token::{FileKeyStore, KeyStore};

const CHANGEOVER: u64 = 1_800_000_100;

fn names(period: usize) -> LogKeyNames {
    LogKeyNames {
        p384: crate::support::name(&format!("log-p384-1-{period}")),
        ml_dsa_65: crate::support::name(&format!("log-ml-dsa-1-{period}")),
    }
}

fn generate(keys: &FileKeyStore, period: usize) -> LogKeys {
    let names = names(period);
    LogKeys {
        p384: keys.generate_p384(&names.p384).unwrap(),
        ml_dsa_65: keys.generate_ml_dsa_65(&names.ml_dsa_65).unwrap(),
    }
}

fn append(writer: &LogWriter, n: u64) -> AppendResponse {
    writer.append_and_wait(vec![NewLeaf::bare(crate::support::private(n))], Lane::Urgent)
}

/// Whether the newest stored note is signed with these keys.
fn is_signed_with(store: &Store, keys: &LogKeys) -> bool {
    let head = store.logs.head(&crate::support::LOG).unwrap().unwrap();
    SignedCheckpoint::open(&head.note, &crate::support::origin(), keys, &Verifier).is_ok()
}

#[test]
fn each_time_has_its_keys_and_the_old_ones_are_not_missed() {
    let dir = tempfile::tempdir().unwrap();
    let store = crate::support::store(dir.path());
    let keys = FileKeyStore::open(dir.path().join("keys")).unwrap();
    let pairs = [generate(&keys, 0), generate(&keys, 1)];
    let keys: Arc<dyn KeyStore> = Arc::new(keys);
    let period = |number: usize, from, until: Option<u64>| SigningPeriod {
        period: LogKeyPeriod { from: UnixSeconds(from), until: until.map(UnixSeconds), keys: pairs[number].clone() },
        names: names(number),
    };
    let now = Arc::new(AtomicU64::new(CHANGEOVER - 1));
    let clock = Arc::clone(&now);
    let config = LogWriterConfig {
        log: crate::support::LOG,
        origin: crate::support::origin(),
        keys: vec![period(0, 0, None)],
        active_hubs: 1,
        pace: crate::support::brisk(),
        fence_dir: dir.path().join("fence"),
        clock: Arc::new(move || UnixSeconds(clock.load(Ordering::Relaxed))),
    };
    let (writer, events) = crate::support::start(&store, Arc::clone(&keys), config);
    assert!(matches!(append(&writer, 0), AppendResponse::Signed { .. }));

    // The roster announces the change: until then nothing is different.
    writer.roster_changed(vec![period(0, 0, Some(CHANGEOVER)), period(1, CHANGEOVER, None)], 1);
    assert!(matches!(append(&writer, 1), AppendResponse::Signed { .. }));
    assert!(is_signed_with(&store, &pairs[0]) && !is_signed_with(&store, &pairs[1]));

    now.store(CHANGEOVER, Ordering::Relaxed);
    assert!(matches!(append(&writer, 2), AppendResponse::Signed { .. }));
    assert!(is_signed_with(&store, &pairs[1]) && !is_signed_with(&store, &pairs[0]));

    // A clock that goes back does not bring the old keys back.
    now.store(CHANGEOVER - 50, Ordering::Relaxed);
    assert!(matches!(append(&writer, 3), AppendResponse::Signed { .. }));
    assert!(is_signed_with(&store, &pairs[1]));

    let old = names(0);
    keys.destroy(&old.p384).unwrap();
    keys.destroy(&old.ml_dsa_65).unwrap();
    assert!(matches!(append(&writer, 4), AppendResponse::Signed { size, .. } if size.0 == 5));

    now.store(CHANGEOVER, Ordering::Relaxed);
    // Without keys for the current time, nothing is signed and an event reports it.
    writer.roster_changed(vec![period(0, 0, Some(CHANGEOVER))], 1);
    writer.append(vec![NewLeaf::bare(crate::support::private(5))], Lane::Urgent, Box::new(drop));
    let told = events.iter().find(|event| matches!(event, WriterEvent::NoKeys { .. }));
    assert!(matches!(told, Some(WriterEvent::NoKeys { at }) if at.0 == CHANGEOVER));
    assert_eq!(store.logs.head(&crate::support::LOG).unwrap().unwrap().head.size.0, 5);
    // Signing resumes once the roster is corrected.
    writer.roster_changed(vec![period(1, CHANGEOVER, None)], 1);
    assert!(matches!(append(&writer, 6), AppendResponse::Signed { size, .. } if size.0 == 7));
}
