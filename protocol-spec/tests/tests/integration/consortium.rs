//! Checks the vectors of one consortium, which `audit/python/tests/sign_consortium.py` built from the text: its rosters, a
//! hello, a key grant and history.

use std::io::Cursor;
use std::sync::Arc;

use cresset_crypto::envelope::{OpenError, open_grant};
use cresset_crypto::{EncryptionKeyPair, Verifier};
use cresset_network::transport::{Hello, HelloError, Membership, Role, Serial, ShownCertificate};
use cresset_policy::ReleaseAudit;
use cresset_policy::history::{HistoryRecord, first_released};
use cresset_protocol::codec;
use cresset_protocol::envelope::EnvelopeHeader;
use cresset_protocol::ids::{ConsortiumId, HubId, LogId, SpkiDigest, UnixSeconds};
use cresset_protocol::limits::ROSTER_BYTES_MAX;
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::membership::chain::{RosterAcceptance, RosterChain};
use cresset_protocol::membership::roster::SignedRoster;
use cresset_protocol::membership::snapshot::VerifiedRoster;
use cresset_protocol::object::publish_share::PublishShare;
use cresset_spec_tests::{hex, text, unhex};
use serde_json::{Value, json};

const TIME: UnixSeconds = UnixSeconds(1_790_000_000);

fn read_vector(name: &str) -> Value {
    serde_json::from_str(&text(&format!("protocol-spec/vectors/{name}.json"))).unwrap()
}

fn to_bytes(value: &Value) -> Vec<u8> {
    unhex(value.as_str().unwrap())
}

fn to_array<const N: usize>(value: &Value) -> [u8; N] {
    to_bytes(value).try_into().unwrap()
}

fn decode_roster(vector: &Value, name: &str) -> SignedRoster {
    codec::decode(&to_bytes(&vector["rosters"][name]["signed_roster"]), ROSTER_BYTES_MAX).unwrap()
}

fn found_chain(vector: &Value) -> RosterChain {
    let consortium = ConsortiumId(to_array(&vector["consortium_id"]));
    RosterChain::found(&consortium, &decode_roster(vector, "founding"), &Verifier).unwrap()
}

/// The roster under which the hello, the grant and the history are made.
fn verify_roster_of_three_hubs() -> Arc<VerifiedRoster> {
    let vector = read_vector("rosters");
    let mut chain = found_chain(&vector);
    chain.accept(&decode_roster(&vector, "three hubs"), TIME, &Verifier).unwrap();
    chain.current()
}

#[test]
fn conflicts_rescues_and_handovers_have_the_results_of_the_vector() {
    let vector = read_vector("rosters");
    for case in ["conflict", "rescue", "handover"] {
        let mut chain = found_chain(&vector);
        for step in vector["cases"][case].as_array().unwrap() {
            let name = step["roster"].as_str().unwrap();
            let result = match chain.accept(&decode_roster(&vector, name), TIME, &Verifier) {
                Ok(RosterAcceptance::Newer(_)) => "accepted",
                Ok(RosterAcceptance::Twin(evidence)) => {
                    if case == "conflict" {
                        assert_eq!(vector["twin_evidence"], hex(codec::encode(&evidence)));
                    }
                    "twin"
                }
                Ok(_) => "known",
                Err(error) => {
                    let is_expected = step["reason"].as_str().is_some_and(|reason| error.to_string().contains(reason));
                    assert!(is_expected, "{name}: {error}");
                    "refused"
                }
            };
            assert_eq!(step["result"], result, "{name}");

            let in_force = &vector["rosters"][step["in_force"].as_str().unwrap()];
            assert_eq!(in_force["digest"], hex(chain.effective().digest()), "{name}");
            let taken_out: Vec<String> = chain.taken_out_by_twins().into_iter().map(hex).collect();
            assert_eq!(step["taken_out"], json!(taken_out), "{name}");
        }
    }
}

#[test]
fn both_ends_of_the_hello_send_and_accept_the_frames_of_the_vector() {
    let vector = read_vector("hello");
    let roster = verify_roster_of_three_hubs();
    let root = to_bytes(&read_vector("rosters")["root_certificate"]);
    let membership = Membership::new(roster.consortium(), roster.digest(), roster.body(), &root.into()).unwrap();
    let membership = Arc::new(membership);

    let dialer = &vector["dialer"];
    let listener = &vector["listener"];
    for (role, own, peer) in [(Role::Dialer, dialer, listener), (Role::Listener, listener, dialer)] {
        let answer = |proof: &Value| {
            let hub = HubId(to_array(&own["hub"]));
            let key = SpkiDigest(to_array(&own["spki_digest"]));
            let shown = ShownCertificate { key: SpkiDigest(to_array(&peer["spki_digest"])), serial: Serial::new(&[1]) };
            let (hello, body) = Hello::start(membership.clone(), role, to_array(&vector["exporter"]), hub, key, shown);
            assert_eq!(own["body"], hex(body));

            let agreed = hello.on_body(&to_bytes(&peer["body"]), TIME).unwrap();
            assert_eq!(own["signed_message"], hex(agreed.message_to_sign()));
            agreed.on_proof(&to_bytes(proof), &Verifier).map(|session| (session.hub, session.limited))
        };

        let hub = HubId(to_array(&peer["hub"]));
        assert_eq!(answer(&peer["proof"]), Ok((hub, false)));
        assert_eq!(answer(&peer["proof_for_another_exporter"]), Err(HelloError::Signature { hub }));
        assert!(matches!(answer(&vector["refusal"]), Err(HelloError::Refused { .. })));
    }
}

#[test]
fn the_grant_of_the_vector_gives_its_key_to_members_only() {
    let vector = read_vector("grant");
    let roster = verify_roster_of_three_hubs();
    let hubs: Vec<HubId> = roster.active_hubs().map(|hub| hub.id).collect();
    let log = LogId(to_array(&vector["log_id"]));
    let header = EnvelopeHeader::from_wire(&to_bytes(&vector["wire"]), &roster.consortium(), &log).unwrap();
    let leaf = Leaf::from_bytes(&to_bytes(&vector["leaf"])).unwrap();
    let body = to_bytes(&vector["body"]);

    for (position, hub) in hubs.iter().enumerate() {
        let recipient = &vector["recipients"][position];
        let pair = EncryptionKeyPair::from_secret_bytes(&to_bytes(&recipient["seed"])).unwrap();
        assert_eq!(pair.public(), &roster.encryption_key_at(hub, TIME).unwrap().key);

        let opened = open_grant(&header, &leaf, Cursor::new(&body), &hubs, hub, &pair);
        if !recipient["member"].as_bool().unwrap() {
            assert_eq!(opened.unwrap_err(), OpenError::NotAddressed);
            continue;
        }
        let grant = opened.unwrap();
        assert_eq!(vector["audience_key"], hex(grant.audience.secret_bytes()));
        assert_eq!(vector["share"], hex(codec::encode(&grant.share)));
    }
}

#[test]
fn history_has_the_records_and_covers_the_classes_of_the_vector() {
    let vector = read_vector("history");
    let roster = verify_roster_of_three_hubs();
    assert_eq!(vector["grant"], hex(codec::encode(&roster.extensions().history[0])));

    let share = PublishShare::from_bytes(&to_bytes(&vector["earlier_share"])).unwrap();
    for case in vector["cases"].as_array().unwrap() {
        let bytes = to_bytes(&case["table"]);
        let table = ReleaseAudit::from_bytes(&bytes).unwrap();
        let record = HistoryRecord::of_table(&bytes).unwrap();
        assert_eq!(case["covered"], json!(record.scope.covered_classes(&table)), "{}", case["name"]);

        let mut encoded = table.to_bytes().unwrap();
        record.add_to_table(&mut encoded).unwrap();
        assert_eq!(encoded, bytes);
        assert_eq!(vector["share"], hex(record.encode_share(share.clone())));
        assert_eq!(first_released(&to_bytes(&vector["share"])), Some(record.first_released));
    }
}
