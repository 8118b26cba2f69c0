//! A member gets new keys without its old token, and replaces its recovery key with it.

use std::fs;

use cresset_crypto::{EncryptionKeyPair, Verifier, encryption_key_id};
use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, HubId, KeyPeriod, SECONDS_PER_DAY, SpkiDigest, UnixSeconds};
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::packet::PartKind;
use cresset_protocol::membership::recovery::{RecoveryBody, takeover_digest};
use cresset_protocol::membership::renewal::{RenewalBody, RenewalPossession, RenewalRequest};
use cresset_protocol::membership::roster::{EncryptionKeyEntry, HubEntry, RosterBody};
use cresset_protocol::membership::welcome::WelcomeBundle;
use cresset_protocol::signing::EncryptionPublicKey;
use cresset_token::KeyStore;
use cresset_token::csr::HubKeyNames;
use data_encoding::HEXLOWER;

use crate::support::Hub;
use crate::support::machines::Machines;

#[track_caller]
fn says(text: &str, expected: &str) {
    assert!(text.contains(expected), "`{expected}` is not in:\n{text}");
}

fn generate_encryption_key() -> EncryptionPublicKey {
    EncryptionKeyPair::generate().unwrap().public().clone()
}

/// Writes a request for `count` monthly encryption keys, and for a recovery key if one is given.
fn write_renewal(
    machines: &mut Machines,
    hub: &Hub,
    name: &str,
    count: u64,
    recovery_key: Option<&EncryptionPublicKey>,
) {
    let monthly_key = |month: u64| EncryptionKeyEntry {
        period: KeyPeriod(month),
        active_from: UnixSeconds(machines.now().0 + month * 31 * SECONDS_PER_DAY),
        key: generate_encryption_key(),
    };
    let body = RenewalBody {
        consortium: hub.body.consortium,
        hub: hub.body.hub,
        created: machines.now(),
        tls_key: hub.body.tls_key.clone(),
        log: None,
        encryption_keys: (1..=count).map(monthly_key).collect(),
        next_tls_key: None,
        next_authentication_key: None,
    };
    let body = body.to_bytes_with_recovery_key(recovery_key);

    let names = HubKeyNames::standard().unwrap();
    let message = RenewalRequest::signing_bytes(&body);
    let possession = RenewalPossession {
        tls: hub.store.sign_p384(&names.tls, &message).unwrap(),
        authentication: hub.store.sign_ml_dsa_65(&names.authentication, &message).unwrap(),
        log: None,
        next_tls: None,
        next_authentication: None,
    };
    fs::write(machines.consortium.path(name), RenewalRequest { body, possession }.to_bytes()).unwrap();
    machines.hub_wrote(name);
}

#[test]
fn a_quorum_gives_a_member_new_keys_at_once_and_each_signer_sees_the_takeover() {
    let mut machines = Machines::founded();
    let (old, _) = machines.join("AT");
    let before = machines.hub_imports().effective().hubs()[0].clone();
    machines.write_recovery(&old, "abandoned", |body| body.encryption_keys[0].period = KeyPeriod(200));
    machines.go_to_day(1);
    write_renewal(&mut machines, &old, "stolen", 1, None);
    let (new, request) = machines.write_recovery(&old, "genuine", |_| {});

    let issue = "issue --request ../genuine --welcome ../welcome";
    says(&machines.expect("issuing", issue, 9).1, "does not list the keys of this recovery request");
    says(
        &machines.expect("officer-3", "roster next --recovery ../genuine --renewal ../stolen", 2).1,
        "another request",
    );
    for officer in ["officer-3", "officer-1"] {
        let shown = machines.pass(officer, "continue ../stolen");
        says(&shown, "TAKEOVER of at.hub.example");
        says(&shown, &format!("    recovery digest {}", HEXLOWER.encode(&request.body().digest())));
        says(&shown, "no word on whether at.hub.example still signs");
    }
    machines.pass("issuing", "continue");
    let certificate = machines.hub_finishes(&new);
    let certified = certificate.tbs_certificate().subject_public_key_info().subject_public_key.raw_bytes();
    assert_eq!(certified, new.body.tls_key.as_bytes());

    let roster = machines.hub_imports().effective();
    let after = &roster.hubs()[0];
    assert_eq!(after.tls_keys, [p384_spki_digest(&new.body.tls_key)]);
    assert_eq!((after.id, after.logs[0].id, &after.recovery_key), (before.id, before.logs[0].id, &before.recovery_key));
    assert_eq!(after.logs[0].keys_at(request.body().created), Some(&before.logs[0].keys[0].keys));
    assert_eq!(after.logs[0].keys_at(UnixSeconds(roster.body().issued.0 + 1)), Some(&request.body().log));

    machines.expect("issuing", issue, 0);
    let welcome = WelcomeBundle::from_bytes(&fs::read(machines.consortium.path("welcome")).unwrap()).unwrap();
    assert_eq!(welcome.key, encryption_key_id(new.encryption.public()));

    for (option, refusal) in [
        ("--recovery ../genuine", "already lists the keys"),
        ("--recovery ../abandoned", "recovered with other keys"),
        ("--renewal ../stolen", "TLS key is not in the roster"),
    ] {
        says(&machines.expect("officer-1", &format!("roster next {option}"), 9).1, refusal);
    }
}

#[test]
fn a_bad_or_declined_request_goes_no_further() {
    type Change = fn(&mut RecoveryBody, &Hub);
    let mut machines = Machines::founded();
    let (old, _) = machines.join("AT");
    let cases: [(Change, &str); 8] = [
        (|body, _| body.consortium = ConsortiumId([1; 32]), "request of consortium"),
        (|body, _| body.hub = HubId([1; 16]), "not a current member"),
        (|body, _| body.created.0 -= 14 * SECONDS_PER_DAY, "older than 14 days"),
        (|body, old| body.tls_key = old.body.tls_key.clone(), "possession of the tls key"),
        (|body, old| body.log.p384 = old.body.tls_key.clone(), "possession of the log key"),
        (|body, _| body.encryption_keys.clear(), "no new encryption key"),
        (|body, _| body.encryption_keys[0].period = KeyPeriod(0), "must come after"),
        (|body, old| body.encryption_keys[0].key = old.body.recovery_key.clone(), "occurs twice"),
    ];
    for (number, (change, refusal)) in cases.into_iter().enumerate() {
        machines.write_recovery(&old, &format!("bad-{number}"), |body| change(body, &old));
        says(&machines.expect("officer-3", &format!("continue ../bad-{number}"), 9).1, refusal);
    }

    fs::copy(machines.consortium.path("bad-0"), machines.consortium.path("officer-3/exchange/bad")).unwrap();
    says(&machines.expect("officer-3", "status", 0).0, "ignored exchange/bad: request of consortium");

    machines.write_recovery(&old, "forged", |_| {});
    says(&machines.consortium.run_as("officer-3", "continue ../forged", "no\n", 0).0, "Not proposed");
    machines.run("officer-3", "continue");
    assert!(!machines.last_packet().parts().any(|part| [PartKind::RECOVERY, PartKind::SIGNATURE].contains(&part.kind)));
}

#[test]
fn the_digest_follows_from_the_proposal_and_covers_each_added_key() {
    let mut machines = Machines::founded();
    let (old, _) = machines.join("AT");
    let roster = machines.hub_imports().effective();
    let before = &roster.hubs()[0];

    // The hub's clock is ahead, and still nothing in this version may be encrypted to the lost key.
    let (new, request) = machines.write_recovery(&old, "request", |body| {
        body.created.0 += 200;
        body.encryption_keys[0].active_from = body.created;
    });
    machines.expect("officer-3", "roster next --recovery ../request -o ../body", 0);
    let bytes = fs::read(machines.consortium.path("body")).unwrap();
    let body: RosterBody = codec::decode(&bytes, bytes.len()).unwrap();
    assert_eq!(&body.hubs[0].encryption_key_at(body.issued).unwrap().key, new.encryption.public());
    let digest = request.body().digest();

    let sign = "roster sign ../body --yes -o ../signature";
    let right = format!("--recovery-digest {}", HEXLOWER.encode(&digest));
    let wrong = format!("--recovery-digest {}", HEXLOWER.encode(&[0; 32]));
    for (command, refusal) in [
        (sign.to_owned(), "at.hub.example needs its recovery digest"),
        (format!("{sign} {wrong}"), "no takeover in this proposal has"),
        (format!("{sign} {right} {wrong}"), "no takeover in this proposal has"),
    ] {
        says(&machines.expect("officer-3", &command, 2).1, refusal);
    }
    assert!(!machines.consortium.path("signature").exists());
    says(&machines.expect("officer-3", &format!("{sign} {right}"), 0).1, &HEXLOWER.encode(&digest));

    let changes: [fn(&mut HubEntry); 3] = [
        |hub| hub.tls_keys.push(SpkiDigest([255; 32])),
        |hub| hub.logs[0].keys.extend_from_within(..1),
        |hub| hub.encryption_keys[0].key = generate_encryption_key(),
    ];
    for change in changes {
        let mut altered = body.hubs[0].clone();
        change(&mut altered);
        assert_ne!(takeover_digest(&roster.consortium(), before, &altered), digest);
    }

    // Keys that are scheduled for later keep a period, because hubs refuse a roster that takes one back.
    let mut rotating = before.clone();
    let scheduled = UnixSeconds(body.issued.0 + SECONDS_PER_DAY);
    rotating.logs[0].keys[0].from = scheduled;
    request.check(&roster, machines.now(), &Verifier).unwrap().apply(&mut rotating, body.issued);
    assert_eq!(rotating.logs[0].keys[1].from.0, scheduled.0 + 1);
}

#[test]
fn a_recovery_key_is_replaced_and_an_earlier_request_cannot_bring_it_back() {
    let mut machines = Machines::founded();
    let (hub, _) = machines.join("AT");
    let exposed = generate_encryption_key();
    write_renewal(&mut machines, &hub, "first", 0, Some(&exposed));
    says(&machines.pass_along(&["officer-3", "officer-1"]), "recovery key: ");
    assert_eq!(machines.hub_imports().effective().hubs()[0].recovery_key, exposed);

    let newest = generate_encryption_key();
    write_renewal(&mut machines, &hub, "second", 11, Some(&newest));
    says(&machines.pass_along(&["officer-1", "officer-2"]), "11 new encryption keys");
    assert_eq!(machines.hub_imports().effective().hubs()[0].recovery_key, newest);

    says(&machines.expect("officer-2", "roster next --renewal ../first", 9).1, "the request is outdated");
    assert!(!machines.run("officer-2", "continue ../first").contains("Signed"));
}
