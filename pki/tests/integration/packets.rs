//! One packet is enough for each step, although no two key holders share a folder.

use std::fs;

use cresset_protocol::codec;
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_protocol::membership::extensions::CertificateRenewal;
use cresset_protocol::membership::packet::{Packet, PartKind};
use cresset_protocol::membership::renewal::{RenewalBody, RenewalPossession, RenewalRequest};
use cresset_protocol::membership::roster::RosterBody;
use cresset_token::csr::HubKeyNames;
use cresset_token::{KeyName, KeyStore};
use data_encoding::HEXLOWER;

use crate::support::machines::{Machines, PLAN};
use crate::support::{Hub, now};

#[track_caller]
fn says(text: &str, expected: &str) {
    assert!(text.contains(expected), "`{expected}` is not in:\n{text}");
}

/// `continue` must refuse the file with this exit code and message, and change nothing.
#[track_caller]
fn refuses(machines: &Machines, holder: &str, bytes: &[u8], code: i32, message: &str) {
    fs::write(machines.consortium.path("given"), bytes).unwrap();
    let before = machines.snapshot(holder);
    says(&machines.expect(holder, "continue ../given", code).1, message);
    assert!(machines.snapshot(holder) == before, "files changed after `{message}`");
}

fn without(packet: &Packet, kind: PartKind) -> Vec<u8> {
    packet.parts().filter(|part| part.kind != kind).cloned().collect::<Packet>().to_bytes()
}

/// Flips a bit in the signature of the last part.
fn damaged(packet: &Packet) -> Vec<u8> {
    let mut bytes = packet.to_bytes();
    let at = bytes.len() - 20;
    bytes[at] ^= 1;
    bytes
}

fn request_tls_key(hub: &Hub, next: &KeyName) -> RenewalRequest {
    let names = HubKeyNames::standard().unwrap();
    let body = RenewalBody {
        consortium: hub.body.consortium,
        hub: hub.body.hub,
        created: now(),
        tls_key: hub.body.tls_key.clone(),
        log: None,
        encryption_keys: vec![],
        next_tls_key: Some(hub.store.generate_p384(next).unwrap()),
        next_authentication_key: None,
    };
    let message = body.signing_bytes();
    body.with_possession(RenewalPossession {
        tls: hub.store.sign_p384(&names.tls, &message).unwrap(),
        authentication: hub.store.sign_ml_dsa_65(&names.authentication, &message).unwrap(),
        log: None,
        next_tls: Some(hub.store.sign_p384(next, &message).unwrap()),
        next_authentication: None,
    })
}

#[test]
fn a_plan_may_have_an_upper_case_extension_but_must_be_utf8() {
    let machines = Machines::start();
    let path = machines.consortium.path("WINDOWS.TOML");
    let command = "init ../WINDOWS.TOML --role officer-2 --key-files --desk manual";
    fs::write(&path, b"name = '\xd6sterreich'").unwrap();
    assert!(machines.expect("officer-2", command, 2).1.contains("UTF-8"));
    fs::copy(machines.consortium.path("plan.toml"), &path).unwrap();
    machines.expect("officer-2", command, 0);
}

#[test]
fn each_task_takes_the_documented_number_of_commands_and_files() {
    let mut machines = Machines::founded();
    assert_eq!(machines.take_counts(), (9, 8), "found");
    let (first, _) = machines.join("AT");
    machines.take_counts();

    let (second, shown) = machines.join("EE");
    machines.hub_finishes(&second);
    let roster = machines.hub_imports().effective();
    assert_eq!(machines.take_counts(), (7, 6), "join");
    says(&shown, "history for EE ee.hub.example");
    assert_eq!(
        (roster.body().issued.0 - roster.extensions().history_from(&second.body.hub).unwrap().0) / SECONDS_PER_DAY,
        90
    );
    assert_eq!(roster.extensions().renewal, Some(CertificateRenewal::Manual));

    let next = KeyName::new("next-tls").unwrap();
    let request = request_tls_key(&first, &next);
    fs::write(machines.consortium.path("AT.renewal"), request.to_bytes()).unwrap();
    machines.hub_wrote("AT.renewal");
    for officer in ["officer-3", "officer-1"] {
        says(&machines.pass(officer, "continue"), &HEXLOWER.encode(&request.digest()));
    }
    machines.pass("issuing", "continue");
    let certificate = machines.hub_finishes(&first);
    let certified = certificate.tbs_certificate().subject_public_key_info().subject_public_key.raw_bytes();
    assert_eq!(certified, first.store.p384(&next).unwrap().as_bytes());
    assert_eq!(machines.take_counts(), (5, 4), "rotate");

    for day in [61, 200] {
        machines.go_to_day(day);
        machines.run("issuing", "continue");
        machines.hub_finishes(&first);
        machines.hub_finishes(&second);
        assert_eq!(machines.take_counts(), (3, 2), "renew two certificates on day {day}");
    }

    machines.go_to_day(304);
    assert!(!machines.expect("officer-1", "continue", 0).0.contains("Signed"));
    for (day, author, other) in [(306, "officer-1", "officer-2"), (800, "officer-2", "officer-1")] {
        machines.go_to_day(day);
        machines.run(author, "continue");
        machines.pass(other, "continue");
        assert_eq!(machines.next_reader.as_deref(), Some("any hub"));
        assert!(machines.hub_imports().effective().body().expires.0 > machines.now().0 + 364 * SECONDS_PER_DAY);
        assert_eq!(machines.take_counts(), (3, 2), "renew the roster on day {day}");
    }
}

#[test]
fn officers_see_certificate_dates_or_learn_that_they_are_unknown() {
    let mut machines = Machines::founded();
    machines.join("AT");
    machines.run("officer-1", "continue ../issuing/exchange/issuing.packet");
    for (day, date) in [(85, "expires on"), (91, "OVERDUE")] {
        machines.go_to_day(day);
        for (holder, expected) in [("officer-3", "unknown"), ("officer-1", date), ("issuing", "Next: you run")] {
            let (status, _) = machines.expect(holder, "status", 0);
            says(&status, "certificate of at.hub.example");
            says(&status, expected);
            assert!(!status.contains("nothing for you to do"), "{status}");
        }
    }
    machines.expect("issuing", "crl --revoke AT", 0);
    says(&machines.run("issuing", "continue"), "its key is revoked");
    assert_eq!(machines.last_packet().of_kind(PartKind::WELCOME).count(), 0);
}

#[test]
fn the_root_renews_the_issuing_ca_a_year_ahead_and_after_expiry() {
    let mut machines = Machines::founded();
    let path = machines.consortium.path("issuing/exchange/issuing.pem");
    for day in [4 * 365 + 1, 10 * 365] {
        machines.go_to_day(day);
        let before = fs::read(&path).unwrap();
        machines.run("issuing", "continue");
        assert_eq!(machines.next_reader.as_deref(), Some("root"));
        says(&machines.pass_along(&["root", "issuing"]), "Certified the issuing CA");
        assert_ne!(fs::read(&path).unwrap(), before);
        assert_eq!(machines.last_packet().of_kind(PartKind::ISSUING_REQUEST).count(), 0);
    }
}

#[test]
fn an_officer_is_replaced_and_the_successor_signs() {
    let mut machines = Machines::founded();
    machines.pass("successor", "init --role officer-3 --key-files --consortium ../public/consortium.id");
    assert!(!machines.run("successor", "continue").contains("Signed"));
    says(&machines.pass_along(&["officer-1", "officer-2"]), "REPLACE the officer `officer-3`");
    assert!(machines.hub_imports().has_unconfirmed_authority());

    // The replaced keys could still undo that, so the next version is proposed without being asked for.
    says(&machines.expect("officer-2", "status", 0).0, "is final only once another version follows it");
    says(&machines.run("officer-2", "continue"), "Signed version 2");
    let arguments = "continue ../officer-2/exchange/officer-2.packet";
    says(&machines.expect("officer-3", arguments, 9).1, "lists other keys");
    says(&machines.run("successor", arguments), "Version 2 is valid");
    assert!(!machines.hub_imports().has_unconfirmed_authority());
    assert!(!machines.run("successor", "continue").contains("Signed"));
}

#[test]
fn rival_proposals_and_their_policy_are_shown_before_the_first_question() {
    let mut machines = Machines::founded();
    machines.pass("officer-1", "continue");
    fs::write(machines.consortium.path("rule.cedar"), "// The agreed rules.\n").unwrap();
    machines.expect("officer-1", "policy bundle ../rule.cedar --version 1 -o agreed.bundle", 0);
    for (officer, change) in [("officer-1", "--policy agreed.bundle"), ("officer-3", "--renew")] {
        machines.expect(officer, &format!("roster next {change}"), 0);
        machines.run(officer, "continue");
    }
    let both = "continue ../officer-1/exchange/officer-1.packet ../officer-3/exchange/officer-3.packet";
    fs::write(machines.consortium.path("officer-2/exchange/cut.packet"), &machines.last_packet().to_bytes()[..99])
        .unwrap();
    let (_, shown) = machines.consortium.run_as("officer-2", both, "no\nyes\n", 0);
    let (before_question, _) = shown.split_once("[y/N]").unwrap();
    says(before_question, "ignored exchange/cut.packet");
    for expected in ["signed by officer-1", "signed by officer-3", "The agreed rules.", "there are 2 proposals"] {
        says(before_question, expected);
    }
    machines.run("officer-2", "continue");
    let roster = machines.hub_imports().effective();
    assert_eq!((roster.version().0, roster.body().policy), (1, None));
}

#[test]
fn a_wrong_founding_packet_changes_nothing() {
    let mut machines = Machines::start();
    machines.pass("officer-2", "init --role officer-2 --key-files");
    let packet = machines.last_packet();
    refuses(&machines, "officer-1", &Machines::start().last_packet().to_bytes(), 9, "step of `officer-1` differs");
    refuses(&machines, "officer-1", &damaged(&packet), 9, "step of `officer-2`");
    let mut other_plan = Packet::default();
    other_plan.insert(PartKind::PLAN, PLAN.replace("Test", "Other").into_bytes());
    refuses(&machines, "officer-1", &other_plan.to_bytes(), 9, "different plan");

    machines.expect("stranger", &format!("init {} --role officer-9 --key-files", machines.last_file), 2);
    assert!(machines.snapshot("stranger").is_empty());
    for role in ["officer-3", "issuing", "root"] {
        machines.pass(role, &format!("init --role {role} --key-files"));
    }
    let draft = fs::read(machines.consortium.path("root/exchange/root.draft")).unwrap();
    refuses(&machines, "officer-1", &draft, 5, "keys are missing from: officer-2, officer-3, issuing");
    says(&machines.run("undecided", "init ../plan.toml --role officer-1 --key-files"), "no issuing service is named");
}

#[test]
fn a_wrong_stale_or_repeated_packet_is_named_and_changes_nothing() {
    let mut machines = Machines::founded();
    machines.consortium.request("AT");
    let request = fs::read(machines.consortium.path("AT.request")).unwrap();
    refuses(&machines, "officer-1", &request, 5, "the signed roster is missing");
    machines.run("officer-3", "continue ../AT.request");
    let approved = machines.last_packet();
    for (bytes, code, message) in [
        (without(&approved, PartKind::JOIN_REQUEST), 5, "the request that `officer-3` decided on is missing"),
        (damaged(&approved), 9, "does not verify"),
        (approved.to_bytes()[..1000].to_vec(), 9, "damaged or incomplete"),
        (Machines::founded().last_packet().to_bytes(), 9, "belongs to consortium"),
        (b"%PDF-1.7".to_vec(), 9, "it is a PDF document"),
    ] {
        refuses(&machines, "officer-1", &bytes, code, message);
    }
    machines.pass("officer-1", "continue");
    refuses(
        &machines,
        "officer-2",
        &without(&machines.last_packet(), PartKind::PROPOSAL),
        9,
        "`officer-1` signed is missing",
    );
    machines.pass("officer-2", "continue");
    says(&machines.run("issuing", "continue ../officer-2/roster.cbor"), "its request is missing");
    machines.run("issuing", "continue ../officer-2/exchange/officer-2.packet");

    let before = machines.snapshot("issuing");
    for (officer, message) in [("officer-1", "it lacks roster version 1"), ("officer-2", "has nothing new")] {
        says(&machines.run("issuing", &format!("continue ../{officer}/exchange/{officer}.packet")), message);
        assert!(machines.snapshot("issuing") == before, "files changed after `{message}`");
    }
}

#[test]
fn an_officer_packet_of_an_earlier_release_still_counts() {
    let mut machines = Machines::founded();
    machines.consortium.request("AT");
    machines.run("officer-3", "continue ../AT.request");
    let packet = machines.last_packet();
    let approval = packet.of_kind(PartKind::DECISION).next().unwrap();
    let legacy = [b"\xa2\x00\x78\x18cresset officer packet 1\x01\x81".as_slice(), approval].concat();
    fs::write(machines.consortium.path("officer-1/exchange/officer-3.packet"), legacy).unwrap();
    says(&machines.run("officer-1", "continue ../officer-3/roster.cbor"), "decided on is missing");
    says(&machines.run("officer-1", "continue ../AT.request"), "Signed version 1");
}

#[test]
fn a_proposal_with_an_unreadable_group_is_not_signed_and_blocks_no_other() {
    let mut machines = Machines::founded();
    machines.join("AT");
    machines.expect("officer-3", "roster next --group energy=AT --out ../body", 0);
    let mut bytes = fs::read(machines.consortium.path("body")).unwrap();
    let body: RosterBody = codec::decode(&bytes, bytes.len()).unwrap();
    let at = bytes.windows(32).position(|window| window == body.groups[0].commitment).unwrap();
    bytes[at] ^= 1;
    fs::write(machines.consortium.path("officer-3/exchange/unreadable.body"), bytes).unwrap();
    says(&machines.run("officer-3", "continue"), "invalid or not encrypted to you");
    assert_eq!(machines.last_packet().of_kind(PartKind::SIGNATURE).count(), 0);
    says(&machines.run("officer-3", "continue ../body"), "Signed version 2");
}

#[test]
fn an_officer_cannot_draft_a_version_again_after_signing_it() {
    let mut machines = Machines::founded();
    machines.expect("officer-3", "roster next --renew", 0);
    machines.run("officer-3", "continue");
    machines.pass("officer-1", "continue");

    let before = machines.snapshot("officer-3");
    says(&machines.expect("officer-3", "roster next --quorum 3", 9).1, "already signed a proposal for version 1");
    assert!(machines.snapshot("officer-3") == before);
    machines.run("officer-3", "continue ../officer-1/exchange/officer-1.packet");
    says(&machines.expect("officer-3", "roster next --quorum 3", 0).0, "Version 2");
}

#[test]
fn the_root_is_told_how_to_get_the_roster_for_a_new_issuing_ca() {
    let mut machines = Machines::founded();
    let packet = "../officer-3/exchange/officer-3.packet";
    machines
        .run("successor", &format!("init {packet} --role issuing --key-files --consortium ../public/consortium.id"));
    says(&machines.expect("successor", "issuing request -o ../request", 0).0, "continue PACKET");

    let certify = "issuing certify ../request --yes -o ../issuing.pem";
    says(&machines.expect("root", certify, 5).1, "run `cresset-pki continue PACKET` first");
    machines.run("root", &format!("continue {packet}"));
    machines.expect("root", certify, 0);
}
