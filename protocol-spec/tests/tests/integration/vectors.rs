//! Recomputes the test vectors in `protocol-spec/vectors` from fixed inputs.
//!
//! `CRESSET_WRITE_VECTORS=1 cargo test -p cresset-spec-tests` writes them; a changed vector is a changed protocol.

use cresset_crypto::Verifier;
use cresset_protocol::codec::{self, Canonical};
use cresset_protocol::envelope::{
    Addressing, EnvelopeHeader, HeaderParams, RelayScope, SegmentDigests, StanzaParams, header_digest_of_wire, padme,
};
use cresset_protocol::ids::{
    AudienceId, Binding, Commitment, ConsortiumId, GrantSerial, HubId, KeyCommitment, KeyPeriod, LeafIndex, LogId,
    ObjectUuid, ObjectVersion, RosterDigest, RosterVersion, SegmentRoot, TreeSize, UnixSeconds,
};
use cresset_protocol::log::checkpoint::{
    Checkpoint, KeyHint, LONG_ID_ML_DSA_65, LONG_ID_P384, Origin, SignedCheckpoint,
};
use cresset_protocol::log::leaf::{Leaf, LeafFlags, LeafKind, WithdrawReason};
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::log::merkle::{Frontier, MemoryTree, prove_consistency, prove_inclusion};
use cresset_protocol::log::record::{AuditPart, Blinding, Opening, empty_audit};
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::roster::SignedRoster;
use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::cti::{Attribute, CtiObject, ObjectKind, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::patch::{Patch, PatchBase};
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::object::view::verify;
use cresset_protocol::signing::{LogKeys, LogSignatures, MlDsa65PublicKey, P384PublicKey};
use cresset_protocol::suite::Suite;
use cresset_spec_tests::{check_vectors, hex, signed_note, text, unhex};
use serde_json::{Value, json};

const CONSORTIUM: ConsortiumId = ConsortiumId([1; 32]);
const LOG: LogId = LogId([2; 32]);
const TIME: UnixSeconds = UnixSeconds(1_790_000_000);

#[test]
fn leaves() {
    let plain = LeafFlags::default();
    let header = LeafFlags { header_follows: true, ..plain };
    let urgent = LeafFlags { urgent: true, ..header };
    let withdraw = LeafFlags { withdraw: Some(WithdrawReason::PersonalData), ..plain };
    let cases = [
        (LeafKind::Genesis, plain),
        (LeafKind::Heads, plain),
        (LeafKind::Publish, header),
        (LeafKind::Publish, urgent),
        (LeafKind::KeyGrant, header),
        (LeafKind::Withdraw, withdraw),
        (LeafKind::Private, plain),
    ];
    let valid: Vec<Value> = cases
        .into_iter()
        .map(|(kind, flags)| {
            let leaf = Leaf { kind, flags, time: TIME, commitment: Commitment([3; 32]), binding: Binding([4; 32]) };
            assert_eq!(Leaf::from_bytes(&leaf.to_bytes()), Ok(leaf));
            json!({
                "kind": kind.name(), "flags": flags.bits(), "time": TIME.0, "c": hex(leaf.commitment),
                "x": hex(leaf.binding), "leaf": hex(leaf.to_bytes()), "leaf_hash": hex(leaf.hash()),
            })
        })
        .collect();
    let good = unhex(valid[2]["leaf"].as_str().unwrap());
    let refused: Vec<Value> = [(0, 0x44), (4, 0), (5, 1), (6, 0x01), (7, 0x00), (4, 32)]
        .into_iter()
        .map(|(at, octet): (usize, u8)| {
            let mut leaf = good.clone();
            leaf[at] = octet;
            json!({ "leaf": hex(&leaf), "reason": Leaf::from_bytes(&leaf).unwrap_err().to_string() })
        })
        .collect();
    let unknown = [(4, 99), (6, 0x10), (7, 0x05)].map(|(at, byte): (usize, u8)| {
        let mut bytes = good.clone();
        bytes[at] = byte;
        let leaf = Leaf::from_bytes(&bytes).unwrap();
        assert!(!leaf.kind.is_known() && leaf.to_bytes()[..] == bytes[..]);
        json!({ "leaf": hex(&bytes), "leaf_hash": hex(leaf.hash()) })
    });
    check_vectors("leaf.json", &json!({ "chapter": "2.3", "valid": valid, "unknown": unknown, "refused": refused }));
}

#[test]
fn records() {
    let cases = [
        ("empty audit part", LeafKind::Private, CONSORTIUM, LOG, b"share".to_vec(), Vec::new()),
        ("audit part", LeafKind::Private, CONSORTIUM, LOG, b"share".to_vec(), b"audit".to_vec()),
        ("another kind", LeafKind::Policy, CONSORTIUM, LOG, b"share".to_vec(), b"audit".to_vec()),
        ("another log", LeafKind::Private, CONSORTIUM, LogId([9; 32]), b"share".to_vec(), b"audit".to_vec()),
        ("another consortium", LeafKind::Private, ConsortiumId([9; 32]), LOG, b"share".to_vec(), b"audit".to_vec()),
    ];
    let records: Vec<Value> = cases
        .into_iter()
        .map(|(name, kind, consortium, log, share, audit)| {
            let r = Blinding::new([7; 32]);
            let r2 = Blinding::new([8; 32]);
            let inner_mac = match audit.is_empty() {
                true => empty_audit(r2).inner_mac(),
                false => AuditPart { r2, audit: audit.clone() }.inner_mac(),
            };
            let opening = Opening { r, share: share.clone(), inner_mac };
            let commitment = opening.commitment(&consortium, &log, kind, LeafFlags::default());
            json!({
                "name": name, "consortium_id": hex(consortium), "log_id": hex(log), "kind": kind.code(), "flags": 0,
                "share": hex(share), "audit": hex(audit), "r": hex([7; 32]), "r2": hex([8; 32]),
                "inner_mac": hex(inner_mac), "c": hex(commitment), "opening": hex(codec::encode(&opening)),
            })
        })
        .collect();
    check_vectors("record.json", &json!({ "chapter": "2.4", "records": records }));
}

#[test]
fn manifest_and_log_id() {
    let manifest = Canonical::new(LogManifest {
        consortium: CONSORTIUM,
        hub: HubId([5; 16]),
        origin: Origin::parse("hub.at.example/prov/1").unwrap(),
        keys: keys(),
        prologue: None,
        created: TIME,
    });
    check_vectors(
        "manifest.json",
        &json!({
            "chapter": "2.2", "manifest": hex(manifest.bytes()), "log_id": hex(LogManifest::log_id(&manifest)),
        }),
    );
}

/// Placeholder bytes of the right length, not real keys.
fn keys() -> LogKeys {
    LogKeys { p384: [3; 97].into(), ml_dsa_65: [4; 1952].into() }
}

#[test]
fn trees_and_checkpoints() {
    let leaf = |n: u8| Leaf {
        kind: LeafKind::Private,
        flags: LeafFlags::default(),
        time: TIME,
        commitment: Commitment([n; 32]),
        binding: Binding([n; 32]),
    };
    let mut tree = MemoryTree::new();
    let mut frontier = Frontier::new();
    let mut sizes = Vec::new();
    for n in 0..9u8 {
        tree.append(leaf(n).hash());
        frontier.append(leaf(n).hash());
        let hashes: Vec<String> = frontier.hashes().iter().map(hex).collect();
        sizes.push(
            json!({ "size": n + 1, "leaf": hex(leaf(n).to_bytes()), "frontier": hashes, "root": hex(frontier.root()) }),
        );
    }
    let inclusion = prove_inclusion(&tree, LeafIndex(4), TreeSize(9)).unwrap();
    let consistency = prove_consistency(&tree, TreeSize(6), TreeSize(9)).unwrap();
    let origin = Origin::parse("hub.at.example/prov/1").unwrap();
    let hint = |long_id, key: &[u8]| hex(KeyHint::of(origin.as_str(), long_id, key).0);
    let checkpoint = Checkpoint { origin: origin.clone(), size: TreeSize(9), root: frontier.root() };
    let (note, keys) = signed_note(&checkpoint);
    check_vectors(
        "tree.json",
        &json!({
            "chapter": "2.8, 2.9",
            "sizes": sizes,
            "inclusion": { "index": 4, "size": 9, "proof": inclusion.iter().map(hex).collect::<Vec<_>>() },
            "consistency": { "from": 6, "to": 9, "proof": consistency.iter().map(hex).collect::<Vec<_>>() },
            "checkpoint": {
                "text": checkpoint.to_text(), "time": TIME.0, "signed_octets": hex(checkpoint.bytes_to_sign(TIME)),
                "p384_key_id": hint(LONG_ID_P384, keys.p384.as_bytes()),
                "ml_dsa_65_key_id": hint(LONG_ID_ML_DSA_65, keys.ml_dsa_65.as_bytes()),
                "note": note, "signatures": "by the log keys of signatures.json",
            },
        }),
    );
}

/// This vector is not regenerated: its private keys were discarded, so that nobody can sign with them.
#[test]
fn a_signed_note_verifies_and_no_other_octets_do() {
    let vector: Value = serde_json::from_str(&text("protocol-spec/vectors/signed-note.json")).unwrap();
    let string = |key: &str| vector[key].as_str().unwrap();
    let keys = LogKeys {
        p384: P384PublicKey::try_from(unhex(string("p384_public_key")).as_slice()).unwrap(),
        ml_dsa_65: MlDsa65PublicKey::try_from(unhex(string("ml_dsa_65_public_key")).as_slice()).unwrap(),
    };
    let origin = Origin::parse(string("origin")).unwrap();
    let signed = SignedCheckpoint::parse(string("note"), &origin, &keys).unwrap();
    assert_eq!(signed.verify(&keys, &Verifier), Ok(()));
    let size = vector["size"].as_u64().unwrap();
    let time = vector["time"].as_u64().unwrap();
    assert_eq!((signed.checkpoint.size, signed.timestamp), (TreeSize(size), UnixSeconds(time)));
    assert_eq!(hex(signed.checkpoint.root), string("root"));
    for other in [
        SignedCheckpoint { timestamp: UnixSeconds(time + 1), ..signed.clone() },
        SignedCheckpoint {
            checkpoint: Checkpoint { size: TreeSize(size + 1), ..signed.checkpoint.clone() },
            ..signed.clone()
        },
        SignedCheckpoint {
            signatures: LogSignatures { p384: [1; 96].into(), ..signed.signatures.clone() },
            ..signed.clone()
        },
        SignedCheckpoint {
            signatures: LogSignatures { ml_dsa_65: [1; 3309].into(), ..signed.signatures.clone() },
            ..signed.clone()
        },
    ] {
        assert!(other.verify(&keys, &Verifier).is_err());
    }
}

/// The Python verifier's library made these signatures.
#[test]
fn the_signed_rosters_form_a_chain() {
    let vector: Value = serde_json::from_str(&text("protocol-spec/vectors/signatures.json")).unwrap();
    let roster = |version: usize| -> SignedRoster {
        codec::decode(&unhex(vector["rosters"][version]["signed_roster"].as_str().unwrap()), 1 << 20).unwrap()
    };
    let consortium = ConsortiumId::from_hex(vector["consortium_id"].as_str().unwrap()).unwrap();
    let mut chain = RosterChain::found(&consortium, &roster(0), &Verifier).unwrap();
    chain.accept(&roster(1), TIME, &Verifier).unwrap();
    assert_eq!(vector["rosters"][1]["digest"], hex(chain.current().digest()));
}

#[test]
fn envelope_headers() {
    let stanzas = StanzaParams {
        roster_version: RosterVersion(7),
        roster_digest: RosterDigest([8; 32]),
        period: KeyPeriod(9),
        count: 3,
    };
    let audience = AudienceId([3; 32]);
    let headers: Vec<Value> = [
        ("audience", Addressing::Audience { audience }, RelayScope::Europe),
        ("grant", Addressing::Grant { audience, serial: GrantSerial(11), stanzas }, RelayScope::Members),
        ("direct", Addressing::Direct { stanzas }, RelayScope::Nobody),
    ]
    .into_iter()
    .map(|(kind, addressing, relay)| {
        let terms = HeaderParams {
            consortium: CONSORTIUM, log: LOG, suite: 1, relay, addressing, salt: [4; 32], padded_bytes: 1_024,
        };
        let layout = terms.layout();
        let body: Vec<u8> = (0..layout.body_bytes()).map(|i| i as u8).collect();
        let root: SegmentRoot = SegmentDigests::of_body(&layout, &body).unwrap().root();
        let header = terms.complete(KeyCommitment([5; 32]), root).unwrap();
        assert!(header.check_body(&body).is_ok());
        assert_eq!(EnvelopeHeader::from_wire(&header.to_wire(), &CONSORTIUM, &LOG), Ok(header.clone()));
        assert_eq!(header_digest_of_wire(&header.to_wire(), &CONSORTIUM, &LOG), Ok(header.digest()));
        json!({
            "kind": kind, "wire": hex(header.to_wire()), "full": hex(header.to_bytes()), "prefix": hex(header.prefix()),
            "x": hex(header.digest()), "body_octets": body.len(), "body": "octet i is i mod 256", "segment_root": hex(root),
        })
    })
    .collect();
    let lengths = [0, 1, 511, 512, 513, 1_000, 1_025, 65_536, 65_537, 1_000_000, 100_000_000];
    let padding: Vec<Value> = lengths.iter().map(|len| json!({ "octets": len, "padded": padme(*len) })).collect();
    check_vectors(
        "envelope.json",
        &json!({
            "chapter": "3.3, 3.4, 3.5", "consortium_id": hex(CONSORTIUM), "log_id": hex(LOG), "headers": headers,
            "padding": padding,
        }),
    );
}

fn object() -> CtiObject {
    let unit = |number: u8, kind, tlp, attributes: u32| Unit {
        kind,
        type_name: if kind == UnitKind::Container { "event".into() } else { "ip-dst".into() },
        uuid: (number > 0).then_some(ObjectUuid([number; 16])),
        marking: Marking::new(tlp),
        attributes: (0..attributes)
            .map(|i| Attribute {
                path: match number {
                    0 => vec![PathStep::Key(format!("f{i}").into())],
                    _ => vec![
                        PathStep::Key("Attribute".into()),
                        PathStep::Uuid([number; 16]),
                        PathStep::Key(format!("f{i}").into()),
                    ],
                },
                value: format!("\"v{number}-{i}\""),
            })
            .collect(),
    };
    CtiObject {
        uuid: ObjectUuid([7; 16]),
        version: ObjectVersion(TIME.0),
        media_type: "application/vnd.misp.event+json".into(),
        kind: ObjectKind::Intelligence,
        source: None,
        marking: Marking::new(Tlp::Clear),
        units: [
            unit(0, UnitKind::Container, Tlp::Clear, 2),
            unit(1, UnitKind::Attribute, Tlp::Clear, 3),
            unit(2, UnitKind::Attribute, Tlp::Red, 2),
            unit(3, UnitKind::Attribute, Tlp::Green, 4),
        ]
        .into_iter()
        .collect(),
        native_digest: [9; 32],
    }
}

#[test]
fn coarser_forms() {
    let values = [
        "192.0.2.77",
        "192.0.2.77|443",
        "192.0.2.77/28",
        "192.0.2.77\\/28",
        "192.0.2.77/16",
        "192.0.2.077",
        "192.0.2.77/33",
        "2001:DB8:1:2::5",
        "2001:db8::/32",
        "::ffff:192.0.2.77",
        "::ffff:192.0.2.77/120",
        "2002:c000:24d::1",
        "Jane.Doe@Ministry.Example",
        "a@b@ministry.example",
        "jane@localhost",
        "https://evil.example/?to=jane@ministry.example",
        "jane@192.0.2.77",
        "2026-09-21T10:11:12.123456+02:00",
        "2026-09-21T10:11:12Z",
        "2026-09-21",
        "1790000000",
        "ministry.example",
    ];
    let cases = values.map(|text| {
        let value = format!("\"{text}\"");
        let forms =
            CoarserForm::ALL.into_iter().filter_map(|form| Some((form.name().to_owned(), form.of(&value)?.into())));
        json!({ "value": value, "forms": Value::Object(forms.collect()) })
    });
    check_vectors("coarser.json", &json!({ "chapter": "4.9", "cases": cases }));
}

#[test]
fn attribute_trees_and_views() {
    let object = object();
    let tree = AttributeTree::build(&object, AttributeSeed::new([3; 32])).unwrap();
    let redacted = tree.view(&|_, unit| unit.marking.tlp != Tlp::Red).unwrap();
    let views = vec![
        ("full", tree.full_view().to_bytes(), Tlp::Red),
        ("without the RED unit", redacted.to_bytes(), Tlp::Green),
    ];
    check_views("object.json", [3; 32], &tree, views);
}

#[test]
fn seed_trees_and_views() {
    let object = object();
    let tree = AttributeTree::build(&object, AttributeSeed::tree([4; 32])).unwrap();
    let keep = |_: usize, unit: &Unit, field: Option<&Attribute>| {
        unit.marking.tlp != Tlp::Red && field.is_none_or(|field| field.value != "\"v3-1\"")
    };

    // Nothing writes explicit salts for a seed tree any more, but stored views have them and must verify.
    let vectors: Value = serde_json::from_str(&text("protocol-spec/vectors/seed-tree.json")).unwrap();
    let stored_payload = |number: usize| unhex(vectors["views"][number]["payload"].as_str().unwrap());
    let views = vec![
        ("full", tree.full_view().to_bytes(), Tlp::Red),
        ("redacted", tree.view_attributes(&keep).unwrap().to_bytes(), Tlp::Green),
        ("full, explicit salts", stored_payload(2), Tlp::Red),
        ("redacted, explicit salts", stored_payload(3), Tlp::Green),
    ];
    check_views("seed-tree.json", [4; 32], &tree, views);
}

fn check_views(file: &str, seed: [u8; 32], tree: &AttributeTree<'_>, views: Vec<(&str, Vec<u8>, Tlp)>) {
    let share = |marking: Tlp| {
        let published = PublishedObject::new(&object(), tree);
        PublishShare::new(Suite::Hybrid2026, published, Marking::new(marking))
    };
    let views: Vec<Value> = views
        .into_iter()
        .map(|(name, bytes, tlp)| {
            let share = share(tlp);
            let verified = verify(&bytes, &share).unwrap();
            json!({
                "name": name, "share": hex(share.to_bytes()), "payload": hex(bytes), "units": verified.units().len(),
                "full": verified.is_full(),
            })
        })
        .collect();
    check_vectors(
        file,
        &json!({
            "chapter": "4.3, 4.4, 4.5",
            "seed": hex(seed),
            "native_digest": hex([9; 32]),
            "object_root": hex(tree.object_root()),
            "padded_count": tree.padded_count(),
            "views": views,
        }),
    );
}

#[test]
fn patches() {
    let new = object();
    let mut units: Vec<Unit> = new.units.clone().into_iter().collect();
    // The new version inserts a unit, and changes the order and so the numbers of two markings.
    units.remove(1);
    units.swap(1, 2);
    let old = CtiObject { version: ObjectVersion(TIME.0 - 1), units: units.into(), ..object() };
    let old_tree = AttributeTree::build(&old, AttributeSeed::tree([2; 32])).unwrap();
    let tree = AttributeTree::build(&new, AttributeSeed::tree([3; 32])).unwrap();
    let cases = [("full", Tlp::Red), ("without the RED unit", Tlp::Green)].map(|(name, tlp)| {
        let base = old_tree.view(&|_, unit| unit.marking.tlp <= tlp).unwrap().to_bytes();
        let payload = tree.view(&|_, unit| unit.marking.tlp <= tlp).unwrap().to_bytes();
        let patch = Patch::between(PatchBase { version: old.version, index: LeafIndex(5) }, &base, &payload).unwrap();
        let share = PublishShare::new(Suite::Hybrid2026, PublishedObject::new(&new, &tree), Marking::new(tlp));
        verify(&patch.expand(&base).unwrap(), &share).unwrap();
        json!({
            "name": name, "base": hex(base), "patch": hex(patch.to_bytes()), "payload": hex(payload),
            "share": hex(share.to_bytes()),
        })
    });
    check_vectors("patch.json", &json!({ "chapter": "24.1", "cases": cases }));
}
