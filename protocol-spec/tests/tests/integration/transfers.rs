//! Checks `vectors/transfer.json`, which the Python verifier's library built from chapter 18 with real signatures. This
//! implementation must read the transfer file and reproduce every other value in the vector.

use std::io::Read;

use cresset_crypto::EncryptionKeyPair;
use cresset_federation::{
    CachingVerifier, DecryptingReader, ImportContext, OriginProof, Partner, PartnerLinkKind, PartnerLogHeads, Partners,
    ReceiverKey, ReceiverKeyPair, TransferAudit, TransferItem, TransferShare, Withdrawal, file_name, verify,
};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::view;
use cresset_protocol::{codec, domain};
use cresset_spec_tests::{hex, text, unhex};
use serde_json::{Value, json};

#[test]
fn the_file_of_another_implementation_gives_the_values_of_the_vector() {
    let vector: Value = serde_json::from_str(&text("protocol-spec/vectors/transfer.json")).unwrap();
    let string = |pointer: &str| vector.pointer(pointer).unwrap().as_str().unwrap().to_owned();
    let receiver = ReceiverKey::parse(&string("/receiver/key_file")).unwrap().receiver;
    let pair = EncryptionKeyPair::from_secret_bytes(&unhex(&string("/receiver/seed"))).unwrap();
    let key = ReceiverKeyPair { receiver, pair };
    let now = UnixSeconds(vector["time"].as_u64().unwrap());
    let partner = Partner {
        name: "north".into(),
        consortium: string("/consortium_id").parse().unwrap(),
        hub: receiver.hub,
        link: PartnerLinkKind::Bridge,
        agreement: [0; 32],
        ceiling: Tlp::Green,
        until: UnixSeconds(u64::MAX),
        sender: None,
    };
    let file = unhex(&string("/file"));
    let verifier = CachingVerifier::default();
    let heads = PartnerLogHeads::default();
    let known = ImportContext { partner: &partner, chain: None, heads: &heads, now, verifier: &verifier };
    let transfer = verify(file.as_slice(), &key, &known).unwrap();

    let mut objects = Vec::new();
    for object in &transfer.objects {
        let proof = object.origin_proof().to_bytes();
        let origin = &object.origin;
        let verified = |bytes: &[u8]| OriginProof::decode(bytes)?.verify(&object.share, &transfer.chain, &verifier);
        assert_eq!((verified(&proof).as_ref(), object.barred), (Ok(origin), None));
        // A cached verification must not make another checkpoint or signature pass.
        let mut forged = proof.clone();
        forged[proof.len() / 2] ^= 1;
        assert!(verified(&forged).is_err());
        view::verify(&object.view, &object.share).unwrap();
        objects.push(json!({
            "share": hex(object.share.to_bytes()), "view": hex(&object.view), "origin_proof": hex(&proof),
            "origin": {
                "hub": hex(origin.hub), "country": origin.country.as_str(), "log": hex(origin.leaf.log),
                "leaf_hash": hex(origin.leaf.leaf),
            },
        }));
    }
    let share = TransferShare::decode(&unhex(&string("/record/share"))).unwrap();
    let audit = TransferAudit::decode_and_verify(&unhex(&string("/record/audit")), &share).unwrap();
    let new = Withdrawal::new(ObjectUuid([9; 16]), ObjectVersion(3), WithdrawReason::PersonalData);
    let repeated = Withdrawal::new(ObjectUuid([10; 16]), ObjectVersion(1), WithdrawReason::Error);
    assert_eq!((&audit.items[2], &transfer.withdrawals), (&TransferItem::Withdrawal(new), &vec![repeated, new]));

    let mut plaintext = Vec::new();
    DecryptingReader::open(file.as_slice(), &key).unwrap().read_to_end(&mut plaintext).unwrap();
    let manifest = minicbor::Decoder::new(&plaintext).bytes().unwrap();
    assert_eq!([transfer.digest, share.manifest], [domain::TRANSFER.digest(&[&[2], manifest]); 2]);
    let roster = transfer.chain.current();
    let partners = Partners::from_chain(&transfer.chain).unwrap();
    assert_eq!(partners.replace_in_roster_body(&codec::encode(roster.body())).unwrap(), roster.signed().body);

    let rosters: Vec<String> = transfer.chain.iter().map(|roster| hex(codec::encode(roster.signed()))).collect();
    let computed = json!({
        "signed_rosters": rosters,
        "partners": hex(codec::encode(&partners.all())),
        "receiver": {
            "seed": hex(key.pair.to_secret_bytes().as_slice()), "key_file": key.public_key().to_text(),
            "fingerprint": key.public_key().fingerprint().to_string(),
        },
        "manifest": hex(manifest),
        "record": { "share": hex(share.to_bytes()), "audit": hex(audit.to_bytes()), "root": hex(audit.compute_merkle_root().unwrap()) },
        "objects": objects,
        "file_name": file_name(&transfer.sender.hub, &receiver, transfer.number),
    });
    for (name, value) in computed.as_object().unwrap() {
        assert_eq!(&vector[name], value, "{name}");
    }
}
