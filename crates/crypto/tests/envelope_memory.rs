//! Encrypting and opening a large envelope needs little memory. Runs in its own process to measure peak usage.
#![allow(clippy::indexing_slicing, clippy::panic, reason = "test code fails loudly")]
#![cfg(target_os = "linux")]

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::Path;

use cresset_crypto::envelope::{AudienceKey, EnvelopeDraft, Payload, encrypt_for_audience, open_for_audience};
use cresset_protocol::envelope::RelayScope;
use cresset_protocol::ids::{Binding, ConsortiumId, GrantSerial, LogId, UnixSeconds};
use cresset_protocol::log::leaf::{Leaf, LeafFlags, LeafKind};
use cresset_protocol::log::record::{Blinding, Opening};

const PAYLOAD_BYTES: u64 = 100_000_000;
const MEMORY_KB_MAX: u64 = 4_000;

/// A generated payload that is never fully in memory.
struct Counted;

impl Payload for Counted {
    fn payload_bytes(&self) -> u64 {
        PAYLOAD_BYTES
    }

    fn write_to(&self, out: &mut dyn Write) -> io::Result<()> {
        (0..PAYLOAD_BYTES / 8).try_for_each(|n| out.write_all(&n.to_be_bytes()))
    }
}

fn peak_kb() -> u64 {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.trim().strip_suffix(" kB"));
    peak.and_then(|peak| peak.parse().ok()).expect("the kernel tells the peak")
}

#[test]
fn a_large_envelope_needs_little_memory() {
    let consortium = ConsortiumId([1; 32]);
    let log = LogId([2; 32]);
    let audience = AudienceKey::generate(&consortium, &log, GrantSerial(1)).unwrap();
    let opening = Opening { r: Blinding::new([3; 32]), share: vec![4; 200], inner_mac: [5; 32] };
    let draft = EnvelopeDraft {
        consortium: &consortium,
        log: &log,
        relay: RelayScope::Europe,
        opening: &opening,
        payload: &Counted,
    };
    let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join("large-envelope");
    let before = peak_kb();

    let header = encrypt_for_audience(&draft, &audience, &mut File::create(&path).unwrap()).unwrap();
    let flags = LeafFlags { header_follows: true, ..LeafFlags::default() };
    let leaf = Leaf {
        kind: LeafKind::Publish,
        flags,
        time: UnixSeconds(1),
        commitment: opening.commitment(&consortium, &log, LeafKind::Publish, flags),
        binding: Binding(header.digest().0),
    };
    let mut payload = open_for_audience(&header, &leaf, File::open(&path).unwrap(), &audience).unwrap().payload;
    let mut number = [0; 8];
    for n in 0..PAYLOAD_BYTES / 8 {
        payload.read_exact(&mut number).unwrap();
        assert_eq!(u64::from_be_bytes(number), n);
    }
    assert!(payload.is_empty());
    fs::remove_file(&path).unwrap();
    assert!(peak_kb() - before < MEMORY_KB_MAX, "{} kB", peak_kb() - before);
}
