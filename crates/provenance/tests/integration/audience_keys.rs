//! Audience keys are destroyed when their time is over, and not while an envelope may need them.

use std::sync::Arc;

use cresset_protocol::envelope::{Addressing, HeaderParams, RelayScope, StanzaParams};
use cresset_protocol::ids::{
    AudienceId, GrantSerial, KeyCommitment, KeyPeriod, LeafIndex, LogId, RosterDigest, RosterVersion, SegmentRoot,
    UnixSeconds,
};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::suite::Suite;
use cresset_provenance::Store;
use cresset_provenance::keys::{AUDIENCE_GRACE_S, AUDIENCE_LIFE_S, AudienceKeyInfo};

use crate::support::{CONSORTIUM, private, publish, store};

const MIRROR: LogId = LogId([9; 32]);
const AUDIENCE: AudienceId = AudienceId([8; 32]);
const GRANT: LeafIndex = LeafIndex(1);
/// In another bundle than its grant.
const ENVELOPE: LeafIndex = LeafIndex(300);
const DUE: u64 = AUDIENCE_LIFE_S + AUDIENCE_GRACE_S;

fn entry(index: u64) -> Entry {
    let stanzas = StanzaParams {
        roster_version: RosterVersion(1),
        roster_digest: RosterDigest([1; 32]),
        period: KeyPeriod(0),
        count: 2,
    };
    let addressing = match LeafIndex(index) {
        GRANT => Addressing::Grant { audience: AUDIENCE, serial: GrantSerial(5), stanzas },
        ENVELOPE => Addressing::Audience { audience: AUDIENCE },
        _ => return private(index),
    };
    let terms = HeaderParams {
        consortium: CONSORTIUM,
        log: MIRROR,
        suite: Suite::Hybrid2026.code(),
        relay: RelayScope::Members,
        addressing,
        salt: [0; 32],
        padded_bytes: 512,
    };
    let header = terms.complete(KeyCommitment([0; 32]), SegmentRoot([0; 32])).unwrap();
    Entry { header: Some(header.to_wire()), ..publish(index) }
}

/// Holds a key granted at time 0, and an envelope under it in the inbox.
fn mirror() -> (tempfile::TempDir, Arc<Store>) {
    let dir = tempfile::tempdir().unwrap();
    let store = store(dir.path());
    store.logs.register_log(&MIRROR, "lu.example/prov/1", b"manifest").unwrap();
    let entries: Vec<Entry> = (0..=ENVELOPE.0).map(entry).collect();
    store.logs.commit_mirror(&MIRROR, LeafIndex(0), &entries, None, &[ENVELOPE]).unwrap();
    let info = AudienceKeyInfo { serial: GrantSerial(5), granted: UnixSeconds(0), destroy_after: None };
    store.keys.put_audience_key(&MIRROR, &AUDIENCE, &[7; 32], info).unwrap();
    (dir, store)
}

fn expire(store: &Store, followed: u64, now: u64) -> usize {
    store.expire_audience_keys(&CONSORTIUM, &MIRROR, UnixSeconds(followed), UnixSeconds(now)).unwrap()
}

#[test]
fn a_key_goes_after_its_grace_period_once_everything_under_it_is_dealt_with() {
    let (_dir, store) = mirror();
    assert_eq!(expire(&store, DUE, DUE), 0, "an envelope waits");
    store.queues.remove_inbox(&MIRROR, ENVELOPE).unwrap();
    assert_eq!(expire(&store, AUDIENCE_LIFE_S - 1, 10 * DUE), 0, "the log is not followed up to the rotation");
    assert_eq!(expire(&store, DUE - 1, DUE - 1), 0, "the grace period is not over");
    assert_eq!(expire(&store, AUDIENCE_LIFE_S, DUE), 1);
    assert!(store.keys.audience_key(&MIRROR, &AUDIENCE).unwrap().is_none());
    assert_eq!(store.highest_grant_serial(&MIRROR).unwrap(), GrantSerial(5));
}

#[test]
fn a_late_envelope_has_its_grant_opened_again() {
    let (_dir, store) = mirror();
    let is_reopened = || {
        store.reopen_grant(&CONSORTIUM, &MIRROR, &AUDIENCE, ENVELOPE).unwrap();
        store.queues.inbox_entry(&MIRROR, GRANT).unwrap().is_some()
    };
    assert!(!is_reopened(), "the key is still here");
    store.queues.remove_inbox(&MIRROR, ENVELOPE).unwrap();
    assert_eq!(expire(&store, DUE, DUE), 1);
    assert!(is_reopened());
}
