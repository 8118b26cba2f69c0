//! The issuing service as the officers' mailbox: what it keeps, and what officers send to it and take from it.

use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};

use cresset_protocol::codec;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::membership::RosterFile;
use cresset_protocol::membership::approval::ApprovalVerdict;
use cresset_protocol::membership::packet::{Packet, PacketPart, PartKind};
use cresset_protocol::membership::proposals::ProposalMessage;
use cresset_protocol::membership::renewal::{RenewalBody, RenewalPossession};
use cresset_protocol::membership::roster::RosterBody;
use cresset_token::csr::HubKeyNames;
use cresset_token::{KeyName, KeyStore};

use crate::support::service::{Connected, renewal};
use crate::support::{Hub, now};

/// Posts `parts` with the first officer's pass.
fn post(connected: &Connected, parts: Vec<PacketPart>) -> ProposalMessage {
    let pass = fs::read(connected.consortium.path("officer-1/service.pass")).unwrap();
    let pass = Some(codec::decode(&pass, pass.len()).unwrap());
    let message = ProposalMessage { parts, pass, ..ProposalMessage::default() };

    let mut response =
        ProposalMessage::from_bytes(&connected.service.ask("POST", "/v1/exchange", &message.to_bytes()).1).unwrap();
    response.parts.retain(|part| part.kind != PartKind::CERTIFICATE);
    response
}

pub(crate) fn fetch(connected: &Connected) -> ProposalMessage {
    post(connected, Vec::new())
}

/// Puts a mock in the service's place. It answers every request with the returned message.
pub(crate) fn replace_service(connected: &mut Connected) -> Arc<Mutex<ProposalMessage>> {
    connected.service.stop();
    let listener = TcpListener::bind(connected.service.1).unwrap();
    let response = Arc::new(Mutex::new(ProposalMessage::default()));
    let served = response.clone();
    std::thread::spawn(move || listener.incoming().try_for_each(|stream| serve(stream?, &served)));
    response
}

fn serve(stream: TcpStream, response: &Mutex<ProposalMessage>) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while stream.read_line(&mut head)? > "\r\n".len() {}
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    stream.read_exact(&mut vec![0; length.parse().unwrap()])?;

    let body = response.lock().unwrap().to_bytes();
    let mut stream = stream.into_inner();
    write!(stream, "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", body.len())?;
    stream.write_all(&body)
}

fn read_part(connected: &Connected, kind: PartKind, name: &str) -> PacketPart {
    PacketPart { kind, bytes: fs::read(connected.consortium.path(name)).unwrap() }
}

/// A proposal that was issued `delay` seconds after `body`, and one officer's signature.
fn sign(connected: &Connected, body: &RosterBody, delay: u64, role: &str) -> Vec<PacketPart> {
    let body = RosterBody { issued: UnixSeconds(body.issued.0 + delay), ..body.clone() };
    let signed = connected.consortium.signed(&body, &[role]);
    let signature = PacketPart { kind: PartKind::SIGNATURE, bytes: codec::encode(&signed.signatures[0]) };
    vec![PacketPart { kind: PartKind::PROPOSAL, bytes: signed.body }, signature]
}

fn draft(connected: &Connected, options: &str) -> RosterBody {
    connected.run(1, &format!("roster next {options} --out ../draft"), "", 0);
    let bytes = fs::read(connected.consortium.path("draft")).unwrap();
    codec::decode(&bytes, bytes.len()).unwrap()
}

fn request_new_tls_key(hub: &Hub, name: &str, created: UnixSeconds) -> Vec<u8> {
    let names = HubKeyNames::standard().unwrap();
    let next = KeyName::new(name).unwrap();
    let plain = renewal(hub, created).body;
    let next_tls_key = Some(hub.store.generate_p384(&next).unwrap());
    let body = RenewalBody { next_tls_key, ..codec::decode(&plain, plain.len()).unwrap() };

    let message = body.signing_bytes();
    let possession = RenewalPossession {
        tls: hub.store.sign_p384(&names.tls, &message).unwrap(),
        authentication: hub.store.sign_ml_dsa_65(&names.authentication, &message).unwrap(),
        log: None,
        next_tls: Some(hub.store.sign_p384(&next, &message).unwrap()),
        next_authentication: None,
    };
    body.with_possession(possession).to_bytes()
}

#[test]
fn every_command_fetches_or_says_how_old_its_answer_is() {
    let mut connected = Connected::found();
    connected.admit("AT");

    let stale = connected.run(3, "--offline roster history", "", 0);
    assert!(stale.starts_with("Roster 0, as of ") && !stale.contains("at.hub.example"), "{stale}");
    assert!(connected.json(3, "roster history --offline")[0]["as_of"].as_u64().unwrap() <= now().0);

    // Fetching needs no key.
    fs::remove_dir_all(connected.consortium.path("officer-3/keys")).unwrap();
    for command in ["roster history", "roster show", "status"] {
        let shown = connected.run(3, command, "", 0);
        assert!(shown.starts_with("Roster 1, fetched just now.") && shown.contains("at.hub.example"), "{shown}");
    }

    let before = connected.json(3, "roster show")["as_of"].clone();
    connected.service.stop();
    let shown = connected.run(3, "status", "", 0);
    assert!(shown.starts_with("Roster 1, as of ") && shown.contains("cannot use the issuing service"), "{shown}");
    assert_eq!(connected.json(3, "status")["as_of"], before);
}

#[test]
fn a_directory_of_an_earlier_release_connects_with_its_next_continue() {
    let connected = Connected::found();
    fs::remove_file(connected.consortium.path("officer-3/service.pass")).unwrap();
    assert!(connected.run(3, "status", "", 0).contains("run `cresset-pki continue` once"));
    assert!(connected.run(3, "continue", "", 0).starts_with("Roster 0, fetched just now."));
}

#[test]
fn an_uninvited_request_takes_two_rounds_and_the_history_names_its_approvers() {
    let connected = Connected::found();
    connected.consortium.request("AT");
    assert!(connected.run(1, "continue ../AT.request --evidence ../plan.toml", "yes\n", 0).contains("Not approved"));
    assert_eq!(fetch(&connected).parts, []);

    assert!(connected.run(1, "continue", "yes\n", 0).contains("Posted"));
    connected.run(2, "continue", "yes\nyes\n", 0);
    let shown = connected.run(3, "continue", "yes\n", 0);
    assert!(shown.split_once("Sign version").unwrap().0.contains("approved by officer-1, officer-2"), "{shown}");

    let history = connected.run(1, "roster history", "", 0);
    assert!(history.contains("signed by officer-2, officer-3"), "{history}");
    assert!(history.contains("at.hub.example approved by officer-1, officer-2"), "{history}");
}

#[test]
fn an_officer_ignores_what_no_officer_has_signed_for() {
    let mut connected = Connected::found();
    connected.consortium.request("AT");
    draft(&connected, "--renew");
    let parts = vec![
        read_part(&connected, PartKind::JOIN_REQUEST, "AT.request"),
        read_part(&connected, PartKind::PROPOSAL, "draft"),
    ];
    assert_eq!(post(&connected, parts.clone()).parts, []);

    let mut rosters = fetch(&connected).rosters;
    let service = replace_service(&mut connected);
    service.lock().unwrap().parts = parts;
    let shown = connected.run(3, "continue", "yes\nyes\n", 0);
    assert!(!shown.contains("at.hub.example") && !shown.contains("Version 1"), "{shown}");

    rosters[0].body.pop();
    service.lock().unwrap().rosters = rosters;
    assert!(connected.run(3, "status", "", 0).contains("its roster is refused"));
}

#[test]
fn one_officer_cannot_displace_the_parts_of_another() {
    let connected = Connected::found();
    let request = connected.consortium.hub("AT", now()).body;
    let reject = |role, digest| {
        let rejection = connected.consortium.approval(&request, role, |body| {
            body.request = [digest; 32];
            body.verdict = ApprovalVerdict::Reject;
            body.reason = Some("no".to_owned());
        });
        PacketPart { kind: PartKind::DECISION, bytes: rejection.to_bytes() }
    };

    let body = draft(&connected, "--renew");
    let honest = [sign(&connected, &body, 0, "officer-1"), vec![reject("officer-1", 0)]].concat();
    post(&connected, honest.clone());
    for delay in 1..4 {
        post(&connected, sign(&connected, &body, delay, "officer-2"));
    }
    let held = post(&connected, (0..34).map(|digest| reject("officer-2", digest)).collect()).parts;
    assert!(honest.iter().all(|part| held.contains(part)));
    assert_eq!((held.len(), connected.version()), (honest.len() + 2 + 32, 0));
}

#[test]
fn a_roster_waits_for_its_policy_bundle_which_hubs_then_fetch() {
    let connected = Connected::found();
    let hub = connected.admit("AT");
    fs::write(connected.consortium.path("rule.cedar"), "// A draft.\n").unwrap();
    connected.run(1, "policy bundle ../rule.cedar --version 1 -o ../bundle", "", 0);
    let body = draft(&connected, "--policy ../bundle");
    connected.run(1, "continue ../draft", "no\n", 0);
    assert_eq!(fetch(&connected).parts.iter().filter(|part| part.kind != PartKind::INVITATION).count(), 0);

    post(&connected, sign(&connected, &body, 0, "officer-1"));
    assert!(post(&connected, sign(&connected, &body, 0, "officer-2")).refusals[0].contains("waits for policy bundle"));
    assert_eq!(connected.version(), 1);

    let bundle = read_part(&connected, PartKind::POLICY, "bundle");
    assert!(post(&connected, vec![bundle.clone()]).refusals[0].contains("no hub fetches policy bundles"));
    assert_eq!(connected.version(), 1);

    connected.check_in(&hub);
    assert_eq!(fetch(&connected).refusals, [""; 0]);
    assert_eq!(connected.version(), 2);
    assert_eq!(connected.service.ask("POST", "/v1/policy", &renewal(&hub, now()).to_bytes()), (200, bundle.bytes));
}

#[test]
fn a_dishonest_hub_can_post_its_own_renewal_but_hide_no_proposal() {
    let mut connected = Connected::found();
    let hub = connected.admit("AT");
    connected.run(1, "roster next --remove AT", "", 0);
    connected.run(1, "continue", "yes\n", 0);
    let before: Packet = fetch(&connected).parts.into_iter().collect();

    let older = request_new_tls_key(&hub, "older", now());
    let newer = request_new_tls_key(&hub, "newer", UnixSeconds(now().0 + 1));
    let plain = renewal(&hub, now()).to_bytes();

    // A restart ends the minute for which a hub must wait after each new request.
    for round in [[(&older, 200), (&older, 200), (&newer, 403)], [(&plain, 403), (&newer, 200), (&newer, 200)]] {
        for (request, status) in round {
            assert_eq!(connected.service.ask("POST", "/v1/renewal", request).0, status);
        }
        connected.restart_service();
    }
    assert_eq!(connected.service.ask("POST", "/v1/renewal", &older).0, 403);

    let mut expected = before;
    expected.insert(PartKind::RENEWAL, newer);
    assert_eq!(Packet::from_iter(fetch(&connected).parts), expected);

    // The service could withhold a removal, so it also goes to a hub by file.
    assert!(connected.run(2, "continue", "yes\n", 0).contains("cresset roster import PACKET"));
    let saved = fs::read(connected.consortium.path("issuing/roster.cbor")).unwrap();
    assert_eq!(RosterFile::from_bytes(&saved).unwrap().rosters.len(), 3);
}

#[test]
fn a_version_goes_by_file_unless_a_hub_checks_in_and_nobody_is_shut_out() {
    let connected = Connected::found();
    let hub = connected.admit("AT");
    let needs_import = |options: &str| {
        connected.run(1, &format!("roster next {options}"), "", 0);
        connected.run(1, "continue", "yes\n", 0);
        let shown = connected.run(2, "continue", "yes\n", 0);
        assert_ne!(shown.contains("roster import"), shown.contains("within a minute"), "{shown}");
        shown.contains("roster import")
    };
    assert!(needs_import("--renew"));

    connected.check_in(&hub);
    assert!(!needs_import("--renew"));
    assert!(needs_import("--remove-officer officer-3"));
}

#[test]
fn the_last_of_two_simultaneous_signers_is_told_to_hand_on_a_removal() {
    let connected = Connected::found();
    connected.check_in(&connected.admit("AT"));
    draft(&connected, "--remove AT");

    let colleague = || drop(connected.run(1, "continue ../draft", "yes\n", 0));
    let shown = connected.run_with_pause(2, "continue ../draft", "[y/N]", colleague, "yes\n");
    assert!(shown.contains("Version 2 is valid") && shown.contains("cresset roster import PACKET"), "{shown}");

    let packet = fs::read(connected.consortium.path("officer-2/exchange/officer-2.packet")).unwrap();
    let rosters = RosterFile::from_bytes(Packet::from_bytes(&packet).unwrap().rosters().unwrap()).unwrap().rosters;
    assert_eq!(rosters.len(), 3);
}

#[test]
fn an_officer_is_warned_if_the_hub_to_recover_still_signs() {
    let connected = Connected::found();
    let member = connected.admit("AT");
    connected.consortium.write_recovery(&member, "request", now(), |_| {});

    for (age_seconds, expected) in [(7200, "note: the last signature"), (60, "STILL SIGNED"), (7200, "STILL SIGNED")] {
        let call = renewal(&member, UnixSeconds(now().0 - age_seconds));
        assert_eq!(connected.service.ask("POST", "/v1/check-in", &call.to_bytes()).0, 200);
        let shown = connected.run(3, "continue ../request", "yes\nno\n", 0);
        assert!(shown.split_once("Sign version").unwrap().0.contains(expected), "{shown}");
    }
}
