//! Measures peak memory while a 250 MB value is stored and read. A separate program, so that other tests do not affect it.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "tests fail loudly")]

mod support;

use std::io::{Read, Write};

use cresset_protocol::ids::{HeaderDigest, LeafIndex, ObjectRoot, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::ProcessedLeaf;
use cresset_provenance::objects::{NewObject, ObjectRecord, ObjectRef, ObjectStatus};
use cresset_provenance::reception::ForeignEnvelope;

use support::{HUB, LOG, store};

const MEGABYTES: u64 = 250;
/// Memtables, the file that is being written, one buffer for each writer.
const RESIDENT_MAX: u64 = 32 << 20;

/// The most that this process ever had resident.
fn peak() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() << 10
}

mod slow {
    use super::*;

    #[test]
    fn an_envelope_and_a_payload_of_250_mb_take_less_than_32_mib() {
        let dir = tempfile::tempdir().unwrap();
        let store = store(dir.path());
        let object = ObjectRef { uuid: ObjectUuid([9; 16]), version: ObjectVersion(1), log: LOG, index: LeafIndex(0) };
        let before = peak();
        let mut envelope = store.envelopes.spool().unwrap();
        let mut payload = store.objects.payload_writer(&object).unwrap();
        let portion: Vec<u8> = (0..1_000_000u32).map(|at| (at.wrapping_mul(2_654_435_761) >> 24) as u8).collect();
        for _ in 0..MEGABYTES {
            envelope.write_all(&portion).unwrap();
            payload.write_all(&portion).unwrap();
        }
        let record = ObjectRecord {
            object,
            origin: HUB,
            standing: ObjectStatus::Admitted,
            stored: UnixSeconds(5),
            object_root: ObjectRoot([3; 32]),
            header: None,
            format: "misp".into(),
            title: "large".into(),
            marking: Vec::new(),
            units: 200_000,
            data_key: None,
            observables: Vec::new(),
            retain_until: None,
            terms: None,
        };
        let digest = HeaderDigest([1; 32]);
        let envelope = ForeignEnvelope { digest, bytes: envelope.finish().unwrap(), expires: UnixSeconds(9) };
        let object_in = NewObject { record, payload: payload.finish().unwrap(), observables: Vec::new() };
        let envelope = Some(envelope);
        let object_in = Some(object_in);
        store
            .receive(vec![ProcessedLeaf { envelope, object: object_in, ..ProcessedLeaf::nothing(LOG, LeafIndex(0)) }])
            .unwrap();
        let stored = peak() - before;

        let mut envelope = store.envelopes.envelope_reader(&digest).unwrap().unwrap();
        let mut payload = store.objects.read_payload(&object).unwrap().unwrap();
        let mut from_envelope = vec![0; portion.len()];
        let mut from_payload = vec![0; portion.len()];
        for _ in 0..MEGABYTES {
            envelope.read_exact(&mut from_envelope).unwrap();
            payload.read_exact(&mut from_payload).unwrap();
            assert!(from_envelope == portion && from_payload == portion);
        }
        let taken = peak() - before;
        eprintln!("{} MiB to store, {} MiB with reading", stored >> 20, taken >> 20);
        assert!(taken < RESIDENT_MAX, "{} MiB", taken >> 20);
    }
}
