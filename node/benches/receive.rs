//! Measures the cryptography and validation for receiving 256 small MISP events on one core: checkpoint signatures, inclusion
//! proofs, envelope checks, decryption and commitments. The baseline is one hybrid signature per object.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a benchmark fails loudly")]

use std::hint::black_box;
use std::io::Cursor;

use cresset_crypto::Verifier;
use cresset_crypto::envelope::{AudienceKey, EnvelopeDraft, encrypt_for_audience, open_for_audience};
use cresset_interop::Format;
use cresset_interop::misp::MispFormat;
use cresset_protocol::envelope::RelayScope;
use cresset_protocol::ids::{Binding, ConsortiumId, GrantSerial, LeafIndex, LogId, UnixSeconds};
use cresset_protocol::log::checkpoint::{Checkpoint, Origin};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::{Leaf, LeafFlags, LeafKind};
use cresset_protocol::log::merkle::{Frontier, MemoryTree};
use cresset_protocol::log::package::Package;
use cresset_protocol::log::record::{Blinding, Opening, empty_audit};
use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::object::view;
use cresset_protocol::signing::SignatureVerifier;
use cresset_protocol::suite::Suite;
use cresset_token::{FileKeyStore, KeyName, KeyStore};
use criterion::{Criterion, Throughput, criterion_group, criterion_main};

const CONSORTIUM: ConsortiumId = ConsortiumId([1; 32]);
const LOG: LogId = LogId([2; 32]);
const OBJECTS: u64 = 256;

/// About 1 kB of JSON with one attribute.
fn event(n: u64) -> String {
    let tag = r#""Tag":[{"name":"tlp:green"}]"#;
    format!(
        r#"{{"Event":{{"uuid":"00000000-0000-4000-8000-{n:012x}","info":"Beacon {n} of a fictional campaign, {padding}","date":"2026-09-21","timestamp":"1790000000","analysis":"0","threat_level_id":"3","distribution":"3","published":true,{tag},"Attribute":[{{"uuid":"00000000-0000-4000-9000-{n:012x}","type":"domain","category":"Network activity","to_ids":true,"timestamp":"1790000000","distribution":"5","comment":"","deleted":false,"disable_correlation":false,"value":"b{n}.example.org",{tag}}}]}}}}"#,
        padding = "as told by its finder ".repeat(22),
    )
}

fn published(n: u64, audience: &AudienceKey) -> (Entry, Vec<u8>) {
    let object = MispFormat.parse_all(event(n).as_bytes()).unwrap().remove(0).object;
    let tree = AttributeTree::build(&object, AttributeSeed::new([7; 32])).unwrap();
    let published = PublishedObject::new(&object, &tree);
    let strictest = object.strictest_marking();
    let share = PublishShare::new(Suite::Hybrid2026, published, strictest).to_bytes();
    let inner_mac = empty_audit(Blinding::new([4; 32])).inner_mac();
    let opening = Opening { r: Blinding::new([3; 32]), share, inner_mac };
    let payload = tree.full_view().to_bytes();
    let draft = EnvelopeDraft {
        consortium: &CONSORTIUM,
        log: &LOG,
        relay: RelayScope::Europe,
        opening: &opening,
        payload: &payload,
    };
    let mut body = Vec::new();
    let header = encrypt_for_audience(&draft, audience, &mut body).unwrap();
    let flags = LeafFlags { header_follows: true, ..LeafFlags::default() };
    let leaf = Leaf {
        kind: LeafKind::Publish,
        flags,
        time: UnixSeconds(1),
        commitment: opening.commitment(&CONSORTIUM, &LOG, LeafKind::Publish, flags),
        binding: Binding(header.digest().0),
    };
    (Entry { leaf, header: Some(header.to_wire()), opening: None }, body)
}

fn receive(c: &mut Criterion) {
    let audience = AudienceKey::generate(&CONSORTIUM, &LOG, GrantSerial(1)).unwrap();
    let (entries, bodies): (Vec<Entry>, Vec<Vec<u8>>) = (0..OBJECTS).map(|n| published(n, &audience)).unzip();
    let mut tree = MemoryTree::default();
    entries.iter().for_each(|entry| tree.append(entry.leaf.hash()));
    let checkpoint = Checkpoint { origin: Origin::new("at.example", 1).unwrap(), size: tree.size(), root: tree.root() };
    let package = Package::pack(LeafIndex(0), entries, tree.size(), &tree).unwrap().to_bytes();

    let dir = tempfile::tempdir().unwrap();
    let keys = FileKeyStore::open(dir.path().join("keys")).unwrap();
    let p384 = KeyName::new("p384").unwrap();
    let ml_dsa = KeyName::new("ml-dsa").unwrap();
    let p384_key = keys.generate_p384(&p384).unwrap();
    let ml_dsa_key = keys.generate_ml_dsa_65(&ml_dsa).unwrap();
    let message = checkpoint.bytes_to_sign(UnixSeconds(1)).as_bytes().to_vec();
    let first = keys.sign_p384(&p384, &message).unwrap();
    let second = keys.sign_ml_dsa_65(&ml_dsa, &message).unwrap();
    let verify = || {
        assert!(Verifier.verify_p384(&p384_key, black_box(&message), &first));
        assert!(Verifier.verify_ml_dsa_65(&ml_dsa_key, black_box(&message), &second));
    };

    let mut group = c.benchmark_group("receive");
    group.sample_size(20).throughput(Throughput::Elements(OBJECTS));
    group.bench_function("verify_and_open_1kb", |b| {
        b.iter(|| {
            verify();
            let package = Package::decode(black_box(&package)).unwrap();
            let verified = package.verify(&CONSORTIUM, &LOG, &Frontier::new(), &checkpoint).unwrap();
            for (entry, body) in verified.entries.iter().zip(&bodies) {
                let header = entry.header().unwrap();
                header.check_body(body).unwrap();
                let opened = open_for_audience(header, entry.leaf(), Cursor::new(body), &audience).unwrap();
                let share = PublishShare::from_bytes(&opened.opening.share).unwrap();
                black_box(view::verify(&opened.payload.into_vec().unwrap(), &share).unwrap());
            }
        });
    });
    group.throughput(Throughput::Elements(1));
    group.bench_function("one_hybrid_verification", |b| b.iter(verify));
    group.finish();
}

criterion_group!(benches, receive);
criterion_main!(benches);
