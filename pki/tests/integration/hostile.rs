//! Hostile files at every step up to certificate issuance. Each must be rejected for the right reason and change nothing.

use std::cell::{Cell, RefCell};
use std::fs;

use cresset_protocol::codec;
use cresset_protocol::ids::{ConsortiumId, Country, HubId, RosterDigest, RosterVersion, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::{ENROLMENT_BYTES_MAX, ROSTER_BYTES_MAX};
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::membership::RosterFile;
use cresset_protocol::membership::approval::{Approval, ApprovalVerdict};
use cresset_protocol::membership::digest::roster_digest;
use cresset_protocol::membership::enrolment::{EnrolmentBody, EnrolmentRequest, VettingEvidence};
use cresset_protocol::membership::roster::{HubStatus, RosterBody, SignedRoster};
use cresset_token::csr::{HubKeyNames, prove_possession};
use x509_cert::attr::Attribute;
use x509_cert::der::Decode;
use x509_cert::der::asn1::{Any, SetOfVec};
use x509_cert::der::oid::ObjectIdentifier;

use crate::support::forger::renamed;
use crate::support::{Consortium, Hub, now, with_manifest};

/// Asserts and counts rejections of crafted files.
struct RejectionHarness {
    consortium: Consortium,
    refused: Cell<usize>,
    faults: RefCell<Vec<String>>,
}

impl RejectionHarness {
    /// The command must fail, and say why.
    fn refuse(&self, what: &str, arguments: &str, reason: &str) {
        let arguments = format!("{arguments} --roster public/roster.cbor --consortium public/consortium.id");
        self.refuse_alone(what, &arguments, reason);
    }

    fn refuse_alone(&self, what: &str, arguments: &str, reason: &str) {
        let (agreed, text) = self.consortium.attempt(arguments);
        if agreed || !text.contains(reason) {
            self.faults.borrow_mut().push(format!("{what}: `{reason}` is not in {text}"));
        }
        self.refused.set(self.refused.get() + 1);
    }

    fn write(&self, name: &str, bytes: &[u8]) {
        fs::write(self.consortium.path(name), bytes).unwrap();
    }

    /// Asserts that the request cannot be approved after `change`, even with fresh proofs of possession.
    fn refuse_request(&self, hub: &Hub, what: &str, change: impl FnOnce(&mut EnrolmentBody), reason: &str) {
        let mut body = hub.body.clone();
        change(&mut body);
        let request = prove_possession(&hub.store, &HubKeyNames::standard().unwrap(), &body).unwrap();
        self.refuse_file(what, &request, reason);
    }

    fn refuse_file(&self, what: &str, request: &EnrolmentRequest, reason: &str) {
        self.write("hostile.request", &request.to_bytes());
        self.refuse(what, "approve hostile.request --officer officer-1/config.toml -o x", reason);
    }

    /// Asserts that the next version cannot be signed after `change`.
    fn refuse_body(&self, what: &str, change: impl FnOnce(&mut RosterBody), reason: &str) {
        let mut body: RosterBody =
            codec::decode(&fs::read(self.consortium.path("next.body")).unwrap(), ROSTER_BYTES_MAX).unwrap();
        change(&mut body);
        self.write("hostile.body", &codec::encode(&body));
        self.refuse(what, "roster sign hostile.body --officer officer-1/config.toml --yes -o x", reason);
    }
}

fn requests_by_form(court: &RejectionHarness, hub: &Hub) {
    let refuse = |what: &str, change: &dyn Fn(&mut EnrolmentBody), reason: &str| {
        court.refuse_request(hub, what, change, reason);
    };
    let limits = "is empty or over its limit";
    refuse("foreign consortium", &|body| body.consortium = ConsortiumId([1; 32]), "request to join consortium 0101");
    let dated = |at: u64| {
        move |body: &mut EnrolmentBody| {
            body.created = UnixSeconds(at);
            body.encryption_keys[0].active_from = UnixSeconds(1);
        }
    };
    refuse("expired", &dated(now().0 - 14 * SECONDS_PER_DAY), "older than 14 days");
    refuse("from the future", &dated(now().0 + 3_600), "dated in the future");
    refuse("no designation act", &|body| body.evidence[0].kind = "letter".to_owned(), "`designation-act` is missing");
    refuse("no evidence", &|body| body.evidence.clear(), "`designation-act` is missing");
    refuse("too much evidence", &|body| body.evidence = vec![body.evidence[0].clone(); 17], limits);
    let escape = VettingEvidence { kind: "\u{1b}[2Jact".to_owned(), digest: [1; 32] };
    refuse("terminal control in a name", &|body| body.evidence.push(escape.clone()), limits);
    for domain in ["FI.hub.example", "localhost", "f\u{456}.hub.example", "fi.hub.example.", "*.hub.example"] {
        refuse("bad domain", &|body| body.domain = domain.to_owned(), "invalid domain");
    }
    refuse("port 0", &|body| body.endpoints[0].port = 0, "invalid endpoint `fi.hub.example:0`");
    refuse("host with a space", &|body| body.endpoints[0].host = "a b".to_owned(), "invalid endpoint");
    refuse("too many endpoints", &|body| body.endpoints = vec![body.endpoints[0].clone(); 17], limits);

    let manifest = "the log manifest does not belong to this request";
    refuse("another hub's log", &|body| with_manifest(body, |log| log.hub = HubId([1; 16])), manifest);
    let foreign = |body: &mut EnrolmentBody| with_manifest(body, |log| log.consortium = ConsortiumId([1; 32]));
    refuse("a log of another consortium", &foreign, manifest);
    let origin = |text: &'static str| {
        move |body: &mut EnrolmentBody| with_manifest(body, |log| log.origin = Origin::parse(text).unwrap())
    };
    refuse("a log under another domain", &origin("at.hub.example/prov/1"), manifest);
    refuse("a second generation without a first", &origin("fi.hub.example/prov/2"), manifest);
    refuse("a log from later", &|body| with_manifest(body, |log| log.created.0 += 60), manifest);

    let good = fs::read(court.consortium.path("FI.request")).unwrap();
    let file = |what: &str, bytes: &[u8], reason: &str| {
        court.write("hostile.request", bytes);
        court.refuse(what, "approve hostile.request --officer officer-1/config.toml -o x", reason);
    };
    file("trailing byte", &[good.as_slice(), &[0]].concat(), "trailing bytes");
    file("cut", &good[..good.len() - 9], "truncated");
    file("oversized", &vec![0; ENROLMENT_BYTES_MAX + 1], "and at most 65536 are allowed");
    // Add an unknown third key to the outer map.
    let unknown = [&[0xa3], &good[1..], &[0x02, 0x00]].concat();
    file("unknown key", &unknown, "unknown map key");
}

fn requests_by_keys(court: &RejectionHarness, hub: &Hub, members: &[Hub; 3]) {
    let refuse = |what: &str, change: &dyn Fn(&mut EnrolmentBody), reason: &str| {
        court.refuse_request(hub, what, change, reason);
    };
    let limits = "is empty or over its limit";
    refuse("no encryption key", &|body| body.encryption_keys.clear(), limits);
    let many = |body: &mut EnrolmentBody| body.encryption_keys = vec![body.encryption_keys[0].clone(); 33];
    refuse("33 encryption keys", &many, "and at most 65536 are allowed");
    let later = |body: &mut EnrolmentBody| body.encryption_keys[0].active_from.0 += 1;
    refuse("no key from the start", &later, "no encryption key is active");
    let twice = |body: &mut EnrolmentBody| body.encryption_keys.push(body.encryption_keys[0].clone());
    refuse("one period twice", &twice, "encryption keys are not sorted");
    let recovery = |body: &mut EnrolmentBody| body.recovery_key = body.encryption_keys[0].key.clone();
    refuse("recovery key in daily use", &recovery, "a encryption key occurs twice");

    // Proofs of possession from another request of the same hub.
    let names = HubKeyNames::standard().unwrap();
    let good = prove_possession(&hub.store, &names, &hub.body).unwrap();
    let replayed = prove_possession(&hub.store, &names, &renamed(&hub.body, "se.hub.example")).unwrap().possession;
    let proofs = |what: &str, change: &dyn Fn(&mut EnrolmentRequest), key: &str| {
        let mut request = good.clone();
        change(&mut request);
        court.refuse_file(what, &request, &format!("possession of the {key} key is not proven"));
    };
    proofs("replayed tls proof", &|request| request.possession.tls = replayed.tls.clone(), "tls");
    let authentication = |request: &mut EnrolmentRequest| {
        request.possession.authentication = replayed.authentication.clone();
    };
    proofs("replayed authentication proof", &authentication, "authentication");
    proofs("half a log proof", &|request| request.possession.log.p384 = replayed.log.p384.clone(), "log");
    let other_half = |request: &mut EnrolmentRequest| request.possession.log.ml_dsa_65 = replayed.log.ml_dsa_65.clone();
    proofs("the other half", &other_half, "log");

    // A member, and one that was removed, under a new name; then a member's own request once more.
    let again = |what: &str, member: &Hub, change: &dyn Fn(&mut EnrolmentBody), reason: &str| {
        let mut body = renamed(&member.body, "se.hub.example");
        change(&mut body);
        court.refuse_file(what, &prove_possession(&member.store, &names, &body).unwrap(), reason);
    };
    again("a member under another name", &members[0], &|_| {}, "tls key is in the roster already");
    again("a removed hub under another name", &members[2], &|_| {}, "tls key is in the roster already");
    let old_id = |body: &mut EnrolmentBody| {
        body.hub = members[2].body.hub;
        with_manifest(body, |_| {});
    };
    again("a removed hub under its old id", &members[2], &old_id, "hub id is in the roster already");
    court.refuse(
        "replay",
        "approve AT.request --officer officer-1/config.toml -o x",
        "hub id is in the roster already",
    );
    let domain = |body: &mut EnrolmentBody| {
        body.domain = "at.hub.example".to_owned();
        with_manifest(body, |log| log.origin = Origin::parse("at.hub.example/prov/1").unwrap());
    };
    refuse("a member's domain", &domain, "domain is in the roster already");
    let stolen = |body: &mut EnrolmentBody| body.recovery_key = members[1].body.recovery_key.clone();
    refuse("a member's recovery key", &stolen, "encryption key is in the roster already");
}

fn certificate_requests(court: &RejectionHarness, hub: &Hub) {
    let refuse = |what: &str, csr: Vec<u8>, reason: &str| {
        court.refuse_request(hub, what, |body| body.csr.clone_from(&csr), reason);
    };
    refuse("none", Vec::new(), "is empty or over its limit");
    refuse("oversized", vec![0x30; 4_097], "is empty or over its limit");
    refuse("noise", vec![0x30; 99], "not a certificate or request");
    let other = court.consortium.hub("SE", now());
    refuse("over another hub's key", other.body.csr.clone(), "have different keys");
    let curve = |info: &mut x509_cert::request::CertReqInfo| {
        let point = [&[4], [7; 64].as_slice()].concat();
        info.public_key.subject_public_key = x509_cert::der::asn1::BitString::from_bytes(&point).unwrap();
    };
    refuse("wrong curve", hub.csr(curve), "key is not on curve P-384");
    let mut flipped = hub.body.csr.clone();
    *flipped.last_mut().unwrap() ^= 1;
    refuse("wrong signature", flipped, "does not verify");
    let sha256 = [0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x02];
    let weak = replace(&hub.body.csr, &[0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x03], &sha256);
    refuse("weak hash", weak, "signature algorithm is not ecdsa-with-SHA384");
    // Extensions: basicConstraints with CA true, a SAN of another hub, keyCertSign, one that nobody knows.
    for (what, extension) in [
        ("CA:true", &[0x30, 0x0f, 6, 3, 0x55, 0x1d, 0x13, 1, 1, 0xff, 4, 5, 0x30, 3, 1, 1, 0xff][..]),
        ("another name", &[0x30, 0x0d, 6, 3, 0x55, 0x1d, 0x11, 4, 6, 0x30, 4, 0x82, 2, b'a', b't'][..]),
        ("certificate signing", &[0x30, 0x0b, 6, 3, 0x55, 0x1d, 0x0f, 4, 4, 3, 2, 2, 4][..]),
        ("unknown extension", &[0x30, 8, 6, 2, 0x2a, 3, 4, 2, 5, 0][..]),
    ] {
        let asks = hub.csr(|info| {
            let length = u8::try_from(extension.len()).unwrap();
            let list = Any::from_der(&[&[0x30, length], extension].concat()).unwrap();
            let oid = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.14");
            let values = SetOfVec::from_iter([list]).unwrap();
            info.attributes.insert(Attribute { oid, values }).unwrap();
        });
        refuse(what, asks, "has attributes, which are not supported");
    }
}

fn replace(bytes: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    // The last occurrence is the signature algorithm.
    let at = bytes.windows(old.len()).rposition(|window| window == old).unwrap();
    [&bytes[..at], new, &bytes[at + old.len()..]].concat()
}

fn approvals(court: &RejectionHarness, hub: &Hub) {
    let consortium = &court.consortium;
    let next = |what: &str, second: &Approval, reason: &str| {
        court.write("good", &consortium.approval(&hub.body, "officer-1", |_| {}).to_bytes());
        court.write("hostile", &second.to_bytes());
        court.refuse(what, "roster next --request FI.request --approval good --approval hostile -o x", reason);
    };
    let good = consortium.approval(&hub.body, "officer-2", |_| {});
    let first = consortium.approval(&hub.body, "officer-1", |_| {});
    next("the same officer twice", &first, "1 officers have approved, 2 are needed");
    let foreign = consortium.approval(&hub.body, "officer-2", |body| body.consortium = ConsortiumId([1; 32]));
    next("from another consortium", &foreign, "approval of another consortium");
    let later = consortium.approval(&hub.body, "officer-2", |body| body.issued.0 += 3_600);
    next("from the future", &later, "approval is dated in the future");
    let mute = consortium.approval(&hub.body, "officer-2", |body| body.verdict = ApprovalVerdict::Reject);
    next("a rejection without a reason", &mute, "reason is missing or invalid");
    let rejected = consortium.approval(&hub.body, "officer-3", |body| {
        body.verdict = ApprovalVerdict::Reject;
        body.reason = Some("no designation act".to_owned());
    });
    next("a rejection", &rejected, "`officer-3` has rejected the request: no designation act");
    let stranger = consortium.approval(&hub.body, "officer-2", |body| body.role = "officer-9".to_owned());
    next("a stranger", &stranger, "`officer-9` is not an officer");
    let forged = consortium.approval(&hub.body, "officer-2", |body| body.role = "officer-3".to_owned());
    next("in another officer's name", &forged, "signature of `officer-3` does not verify");
    let mut half = good.clone();
    half.signatures.ml_dsa_87 = first.signatures.ml_dsa_87;
    next("half a signature", &half, "signature of `officer-2` does not verify");
}

fn bodies(court: &RejectionHarness) {
    court.consortium.on_chain("roster next --renew -o next.body", 0);
    let refuse = |what: &str, change: &dyn Fn(&mut RosterBody), reason: &str| court.refuse_body(what, change, reason);
    refuse("rollback", &|body| body.version = RosterVersion(2), "roster version 2: expected 3");
    refuse("a version left out", &|body| body.version = RosterVersion(4), "roster version 4: expected 3");
    let predecessor = "does not name the accepted version as its predecessor";
    refuse("another predecessor", &|body| body.predecessors = vec![RosterDigest([1; 32])], predecessor);
    refuse("a made-up twin", &|body| body.predecessors.push(RosterDigest([0xff; 32])), predecessor);
    refuse("foreign consortium", &|body| body.consortium = Some(ConsortiumId([1; 32])), "roster of consortium 0101");
    refuse("another nonce", &|body| body.nonce = [1; 32], "forbidden change: nonce");
    refuse("from the future", &|body| body.issued.0 += 3_600, "dated in the future");
    refuse("issued before the last", &|body| body.issued.0 -= SECONDS_PER_DAY, "an earlier time of issue");
    refuse("lives too long", &|body| body.expires.0 += 400 * SECONDS_PER_DAY, "within 400 days");
    refuse("one officer decides", &|body| body.quorum = 1, "a quorum of 1 is not a majority of 3 officers");
    refuse("officers out of order", &|body| body.officers.reverse(), "officers are not sorted");
    let same = |body: &mut RosterBody| body.officers[1].keys = body.officers[0].keys.clone();
    refuse("one officer in two seats", &same, "a officer key occurs twice");
    refuse("hubs out of order", &|body| body.hubs.reverse(), "hubs are not sorted");
    refuse("a hub vanishes", &|body| drop(body.hubs.remove(0)), "of the predecessor is missing");
    let revive = |body: &mut RosterBody| body.hubs.iter_mut().for_each(|hub| hub.status = HubStatus::Active);
    refuse("a removed hub comes back", &revive, "cannot come back under this id");
    let moved = |body: &mut RosterBody| body.hubs[0].country = Country::parse("BE").unwrap();
    refuse("a hub changes its country", &moved, "country of a hub");
    let history = |body: &mut RosterBody| body.hubs[0].logs[0].keys[0].from.0 += 1;
    refuse("a log's past changes", &history, "logs or past log keys");
    let shared = |body: &mut RosterBody| body.hubs[1].tls_keys = body.hubs[0].tls_keys.clone();
    refuse("two hubs with one key", &shared, "a tls key occurs twice");
    refuse("no suite", &|body| body.suites.clear(), "suites are missing");
}

fn signatures_and_chains(court: &RejectionHarness) {
    let consortium = &court.consortium;
    let body: RosterBody = codec::decode(&fs::read(consortium.path("next.body")).unwrap(), ROSTER_BYTES_MAX).unwrap();
    let file = RosterFile::from_bytes(&fs::read(consortium.path("public/roster.cbor")).unwrap()).unwrap();
    let verify = |what: &str, rosters: Vec<SignedRoster>, reason: &str| {
        court.write("hostile.cbor", &RosterFile { rosters }.to_bytes());
        court.refuse_alone(what, "roster verify hostile.cbor --consortium public/consortium.id", reason);
    };
    let with = |last: SignedRoster| [file.rosters.clone(), vec![last]].concat();
    verify("short quorum", with(consortium.signed(&body, &["officer-1"])), "1 officers have signed, 2 are needed");
    verify("one officer twice", with(consortium.signed(&body, &["officer-1"; 2])), "not sorted by role");
    let mut unsorted = consortium.signed(&body, &["officer-1", "officer-2"]);
    unsorted.signatures.reverse();
    verify("signatures out of order", with(unsorted), "not sorted by role");
    let mut stranger = consortium.signed(&body, &["officer-1", "officer-2"]);
    stranger.signatures[1].role = "officer-9".to_owned();
    verify("a stranger", with(stranger), "`officer-9` is not an officer of the predecessor");
    let mut other = consortium.signed(&body, &["officer-1", "officer-2", "officer-3"]);
    let renamed = RosterBody { name: "Other".to_owned(), ..body.clone() };
    other.signatures[2] = consortium.signed(&renamed, &["officer-3"]).signatures[0].clone();
    verify("a signature over something else", with(other), "signature of `officer-3` does not verify");
    verify("a version missing", vec![file.rosters[0].clone(), file.rosters[2].clone()], "roster version 2: expected 1");
    verify("no beginning", file.rosters[1..].to_vec(), "the chain belongs to consortium");

    // Officers and authorities do not go back to a chain that still has a hub which was removed.
    let old = "--roster old.cbor --consortium public/consortium.id";
    let known = "you have already used version 2";
    court.refuse_alone(
        "an old chain to sign on",
        &format!("roster sign next.body --officer officer-1/config.toml --yes -o x {old}"),
        known,
    );
    let held: RosterBody = codec::decode(&file.rosters[2].body, ROSTER_BYTES_MAX).unwrap();
    let other = RosterBody { name: "Other".to_owned(), ..held.clone() };
    let other = [&file.rosters[..2], &[consortium.signed(&other, &["officer-1", "officer-2"])]].concat();
    court.write("other.cbor", &RosterFile { rosters: other }.to_bytes());
    court.refuse_alone(
        "another history to sign on",
        "roster sign next.body --officer officer-1/config.toml --yes -o x --roster other.cbor --consortium public/consortium.id",
        "the histories differ",
    );
    let issue = "issue --issuing issuing/config.toml --ceremony public --certificate x";
    consortium.on_chain(&format!("{} --request AT.request", issue.replace(" x", " at.pem")), 0);
    court.refuse_alone("an old chain to certify by", &format!("{issue} --request LU.request {old}"), known);

    // Two forged rosters of version 2, and a resolving version that ignores the genuine one.
    let twins = ["One", "Two"].map(|name| {
        consortium.signed(&RosterBody { name: name.to_owned(), ..held.clone() }, &["officer-1", "officer-2"])
    });
    let mut predecessors = twins.each_ref().map(|twin| roster_digest(&twin.body)).to_vec();
    predecessors.sort();
    let resolution = RosterBody { version: RosterVersion(3), predecessors, ..held };
    let resolution = consortium.signed(&resolution, &["officer-1", "officer-2"]);
    let rosters = [&file.rosters[..2], &twins, &[resolution]].concat();
    court.write("resolved.cbor", &RosterFile { rosters }.to_bytes());
    let resolved = "--roster resolved.cbor --consortium public/consortium.id";
    court.refuse_alone(
        "resolved twins to approve on",
        &format!("approve FI.request --officer officer-1/config.toml -o x {resolved}"),
        "the histories differ",
    );
    court.refuse_alone(
        "resolved twins to certify by",
        &format!("{issue} --request AT.request {resolved}"),
        "the histories differ",
    );

    // Neither of two conflicting quorum-signed rosters takes effect.
    let twins = [&body, &renamed].map(|body| consortium.signed(body, &["officer-2", "officer-3"]));
    court.write("twins.cbor", &RosterFile { rosters: [file.rosters.as_slice(), &twins].concat() }.to_bytes());
    let twins = "--roster twins.cbor --consortium public/consortium.id";
    let reason = "version 3 has conflicting rosters";
    court.refuse_alone("twins to certify by", &format!("{issue} --request AT.request {twins}"), reason);
    court.refuse_alone(
        "twins to approve on",
        &format!("approve FI.request --officer officer-1/config.toml -o x {twins}"),
        reason,
    );
}

fn certificates(court: &RejectionHarness) {
    let issue = "issue --ceremony public --certificate x --issuing";
    let not_listed = "is not active in the newest roster with this TLS key";
    court.refuse(
        "a hub without a roster entry",
        &format!("{issue} issuing/config.toml --request FI.request"),
        not_listed,
    );
    court.refuse("a removed hub", &format!("{issue} issuing/config.toml --request LU.request"), not_listed);
    let other = Consortium::found();
    let rogue = other.path("issuing/config.toml").display().to_string();
    court.refuse(
        "a rogue authority",
        &format!("{issue} {rogue} --request AT.request"),
        "does not match the issuing CA",
    );
    fs::create_dir(court.consortium.path("mixed")).unwrap();
    fs::copy(other.path("public/root.pem"), court.consortium.path("mixed/root.pem")).unwrap();
    fs::copy(court.consortium.path("public/issuing.pem"), court.consortium.path("mixed/issuing.pem")).unwrap();
    let foreign = "issue --ceremony mixed --certificate x --issuing issuing/config.toml --request AT.request";
    court.refuse("another root", foreign, "does not match the root certificate of the roster");
}

mod slow {
    use super::*;

    #[test]
    fn hostile_files_are_refused_for_the_right_reason() {
        let consortium = Consortium::found();
        let hubs = ["AT", "EE", "LU"].map(|country| consortium.request(country));
        let requests = ["AT", "EE", "LU"].map(|country| consortium.approve(country));
        consortium.next(&requests.join(" "));
        fs::copy(consortium.path("public/roster.cbor"), consortium.path("old.cbor")).unwrap();
        consortium.next("--remove LU");
        let applicant = consortium.request("FI");
        let before = fs::read(consortium.path("public/roster.cbor")).unwrap();
        let court = RejectionHarness { consortium, refused: Cell::new(0), faults: RefCell::default() };

        requests_by_form(&court, &applicant);
        requests_by_keys(&court, &applicant, &hubs);
        certificate_requests(&court, &applicant);
        approvals(&court, &applicant);
        bodies(&court);
        signatures_and_chains(&court);
        certificates(&court);

        let faults = court.faults.take();
        assert!(faults.is_empty(), "{} wrong answers:\n{}", faults.len(), faults.join("\n"));
        let refused = court.refused.get();
        println!("{refused} hostile files refused");
        assert!(refused >= 60, "{refused}");
        assert!(!court.consortium.path("x").exists(), "a refusal wrote its output");
        assert_eq!(fs::read(court.consortium.path("public/roster.cbor")).unwrap(), before);
    }
}
