//! Roster changes after the founding: officers, sharing groups, conflicting rosters and a lost quorum.

use std::fs;

use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::PolicyDigest;
use cresset_protocol::limits::ROSTER_BYTES_MAX;
use cresset_protocol::membership::roster::{HubStatus, PqCustody, RosterBody};
use cresset_protocol::membership::{RosterChain, RosterFile};

use crate::support::{Consortium, Hub, now};

/// Three hubs and a group of two.
fn with_hubs() -> (Consortium, [Hub; 3]) {
    let consortium = Consortium::found();
    let hubs = ["AT", "EE", "LU"].map(|country| consortium.request(country));
    let requests = ["AT", "EE", "LU"].map(|country| consortium.approve(country));
    consortium.next(&format!("{} --group energy=AT,LU", requests.join(" ")));
    (consortium, hubs)
}

fn chain(consortium: &Consortium) -> RosterChain {
    let file = RosterFile::from_bytes(&fs::read(consortium.path("public/roster.cbor")).unwrap()).unwrap();
    RosterChain::verify_file(&consortium.id(), &file, now(), &Verifier).unwrap()
}

/// Creates a new officer and writes the offer to `<role>.offer`.
fn offer(consortium: &Consortium, role: &str) {
    consortium.write_config(role);
    let offer = format!("officer offer --officer {role}/config.toml --consortium public/consortium.id -o {role}.offer");
    assert!(consortium.run(&offer, 0).contains("ml-dsa-87 key: "));
}

fn contains(text: &str, expected: &[&str]) {
    for part in expected {
        assert!(text.contains(part), "`{part}` is not in {text}");
    }
}

/// AT keeps its post-quantum keys on a token, EE in software.
#[test]
fn a_group_refuses_hubs_with_keys_in_software() {
    let consortium = Consortium::found();
    let mut hub = consortium.hub("AT", now());
    hub.body.pq = PqCustody::Token;
    consortium.write_request(&hub, "AT.request");
    consortium.request("EE");
    let requests = ["AT", "EE"].map(|country| consortium.approve(country));
    consortium.next(&format!("{} --group energy=AT,EE", requests.join(" ")));
    let next = |changes: &str, code: i32, expected: &[&str]| {
        let next = format!("roster next --officer officer-1/config.toml {changes} -o next.body");
        contains(&consortium.on_chain(&next, code), expected);
    };
    let refused = ["`ee.hub.example` keeps its post-quantum keys in software", "hint: omit the hub"];
    next("--refuse-software-keys energy", 9, &refused);
    next("--refuse-software-keys energy --group energy=AT", 0, &["Version 2"]);
    contains(&consortium.sign(1, 0), &["post-quantum keys: on tokens only", "before: on tokens or in software"]);

    // The proposal's author changes AT's key custody after the group was encrypted.
    let mut body: RosterBody =
        codec::decode(&fs::read(consortium.path("next.body")).unwrap(), ROSTER_BYTES_MAX).unwrap();
    body.hubs.iter_mut().for_each(|hub| hub.pq = PqCustody::Software);
    fs::write(consortium.path("hostile.body"), codec::encode(&body)).unwrap();
    let sign = "roster sign hostile.body --officer officer-3/config.toml --yes -o x";
    contains(&consortium.on_chain(sign, 9), &["`at.hub.example` keeps its post-quantum keys in software"]);

    consortium.sign(2, 0);
    consortium.on_chain("roster assemble next.body --signature sig-1 --signature sig-2 -o public/roster.cbor", 0);
    contains(&consortium.on_chain("roster groups --officer officer-1/config.toml", 0), &["on tokens only"]);
    next("--group energy=AT,EE", 9, &refused);
    next("--accept-software-keys energy --group energy=AT,EE", 0, &["sharing group"]);
}

#[test]
fn a_hub_moves_to_other_networks_and_another_jurisdiction() {
    let (consortium, _) = with_hubs();
    let next = |changes: &str, code: i32, expected: &[&str]| {
        let next = format!("roster next --officer officer-1/config.toml {changes} -o next.body");
        contains(&consortium.on_chain(&next, code), expected);
    };
    next(
        "--endpoints AT=10.1.2.3:7443@testa,[2001:db8::1]:7443 --jurisdiction EE=ch",
        0,
        &[
            "endpoints: at.hub.example:7443@internet -> 10.1.2.3:7443@testa, [2001:db8::1]:7443@internet",
            "jurisdiction: EE -> CH",
        ],
    );
    next("--endpoints AT=10.1.2.3", 2, &["is not a valid list of endpoints"]);
    next("--jurisdiction AT=Austria", 2, &["is not a valid jurisdiction"]);
    next("--endpoints FI=a:1", 5, &["no hub `FI`"]);
}

/// Somebody misused officers' keys: two versions 2 have a quorum each.
#[test]
fn officers_resolve_twins_with_the_next_version() {
    let (consortium, _) = with_hubs();
    consortium.on_chain("roster next --dissolve energy --officer officer-1/config.toml -o next.body", 0);
    let body: RosterBody = codec::decode(&fs::read(consortium.path("next.body")).unwrap(), ROSTER_BYTES_MAX).unwrap();
    let mut other = body.clone();
    other.policy = Some(PolicyDigest([1; 32]));
    other.hubs[0].status = HubStatus::Removed;
    let lost = other.hubs[0].id;
    let twins =
        [consortium.signed(&body, &["officer-1", "officer-2"]), consortium.signed(&other, &["officer-2", "officer-3"])];
    let rosters = [chain(&consortium).to_file().rosters, twins.to_vec()].concat();
    fs::write(consortium.path("public/roster.cbor"), RosterFile { rosters }.to_bytes()).unwrap();
    contains(&consortium.run("roster history public/roster.cbor", 0), &["! one of two conflicting rosters"]);

    let next = consortium.on_chain("roster next --officer officer-1/config.toml -o next.body", 0);
    contains(&next, &["Version 3", "resolves the conflicting rosters", "status: active -> suspended"]);
    consortium.sign(1, 0);
    consortium.sign(3, 0);
    consortium.on_chain("roster assemble next.body --signature sig-1 --signature sig-3 -o public/roster.cbor", 0);
    let roster = chain(&consortium).settled().unwrap();
    // The state before the conflict is restored, except for the hub that one of the conflicting rosters excluded.
    assert_eq!((roster.body().groups.len(), &roster.body().policy, roster.active_hubs().count()), (1, &None, 2));
    assert!(!roster.is_active(&lost));
    contains(&consortium.on_chain("roster groups --officer officer-3/config.toml", 0), &["`energy`"]);
}

#[test]
fn a_consortium_starts_at_wire_version_3_and_takes_no_other() {
    let consortium = Consortium::found();
    let versions = || chain(&consortium).current().body().versions;
    assert_eq!((versions().min, versions().max), (3, 3));
    consortium.on_chain("roster next --wire-version 4 -o too-new.body", 2);
    consortium.on_chain("roster next --wire-version 2 -o too-old.body", 2);
    consortium.next("--renew");
    contains(&consortium.run("roster show public/roster.cbor", 0), &["wire version   3"]);
}

mod slow {
    use super::*;

    /// One of three officers is left. Two of three hubs and the root key appoint new ones.
    #[test]
    fn hubs_and_root_key_rescue_a_lost_quorum() {
        let (consortium, hubs) = with_hubs();
        offer(&consortium, "officer-4");
        offer(&consortium, "officer-5");
        let change = "--remove-officer officer-1 --remove-officer officer-2 --add-officer officer-4.offer --add-officer officer-5.offer";
        consortium.on_chain(&format!("roster next {change} --officer officer-3/config.toml -o next.body"), 0);
        let diff = consortium.run("roster diff public/roster.cbor --body next.body", 0);
        contains(&diff, &["nobody has signed yet", "digest ", "+ officer officer-5"]);

        contains(&consortium.sign(4, 9), &["`officer-4` is not an officer"]);
        // Before the others were gone `officer-3` signed a version that nobody can complete any more.
        consortium.on_chain("roster next --renew --officer officer-3/config.toml -o lost.body", 0);
        consortium.on_chain("roster sign lost.body --officer officer-3/config.toml --yes -o lost.signature", 0);
        let refused =
            consortium.on_chain("roster sign next.body --rescue --officer officer-3/config.toml --yes -o x", 9);
        contains(
            &refused,
            &["so cannot sign a different rescue roster", "hint: a rescue cannot use another version number"],
        );
        fs::rename(consortium.path("officer-3/signing-journal.cbor"), consortium.path("journal.before-rescue"))
            .unwrap();
        for officer in [3, 4, 5] {
            let sign = format!(
                "roster sign next.body --rescue --officer officer-{officer}/config.toml --yes -o sig-{officer}"
            );
            consortium.on_chain(&sign, 0);
        }
        let before = chain(&consortium).current();
        let body = fs::read(consortium.path("next.body")).unwrap();
        for (hub, name) in hubs.iter().zip(["at", "ee"]) {
            fs::write(consortium.path(&format!("{name}.consent")), codec::encode(&hub.consent(&before, &body)))
                .unwrap();
        }
        let endorse = "roster endorse next.body --root root/config.toml --ceremony public --yes -o root.endorsement";
        contains(&consortium.on_chain(endorse, 0), &["The root key agrees to version 2"]);

        for (file, words) in [
            ("officer-4.offer", "Offer of `officer-4`"),
            ("root.endorsement", "root key's agreement"),
            ("at.consent", "agrees to   "),
        ] {
            contains(&consortium.run(&format!("inspect {file}"), 0), &[words]);
        }

        let signatures = "--signature sig-3 --signature sig-4 --signature sig-5";
        let assemble = |files: &str, code: i32| {
            consortium.on_chain(&format!("roster assemble next.body {files} -o public/roster.cbor"), code)
        };
        contains(&assemble(signatures, 9), &["`officer-4` is not an officer of the predecessor"]);
        let one = format!("{signatures} --endorsement root.endorsement --consent at.consent");
        contains(&assemble(&one, 9), &["1 of 3 active hubs have agreed in their logs"]);
        contains(
            &assemble(&one.replace("--signature sig-5", "--consent ee.consent"), 9),
            &["2 officers have signed, 3 are needed"],
        );
        // A consent to a different body is ignored if enough others are valid.
        let lost = fs::read(consortium.path("lost.body")).unwrap();
        fs::write(consortium.path("lu.consent"), codec::encode(&hubs[2].consent(&before, &lost))).unwrap();
        contains(
            &assemble(&format!("{one} --consent lu.consent"), 9),
            &["the leaf consents to a different roster version"],
        );
        contains(&assemble(&format!("{one} --consent lu.consent --consent ee.consent"), 0), &["Version 2 is valid"]);

        let history = consortium.run("roster history public/roster.cbor", 0);
        contains(&history, &["without the old quorum: agreed to by root key, ", "at.hub.example", "ee.hub.example"]);
        consortium.on_chain("roster next --renew --officer officer-4/config.toml -o next.body", 0);
        consortium.sign(4, 0);
        consortium.sign(5, 0);
        consortium.on_chain("roster assemble next.body --signature sig-4 --signature sig-5 -o public/roster.cbor", 0);
    }

    #[test]
    fn groups_change_by_name_and_signers_see_how() {
        let (consortium, _) = with_hubs();
        let officer = "--officer officer-1/config.toml";
        let change = |changes: &str| {
            consortium.on_chain(&format!("roster next {officer} {changes} -o next.body"), 0);
            let seen = consortium.sign(1, 0);
            consortium.sign(2, 0);
            consortium
                .on_chain("roster assemble next.body --signature sig-1 --signature sig-2 -o public/roster.cbor", 0);
            seen
        };
        let seen = change(
            "--rename-group energy=power --history-from power=2026-01-31 --group power=AT,EE --group rail=EE,LU",
        );
        contains(
            &seen,
            &[
                "name: power",
                "name before: energy",
                "members before: ",
                "history from: 2026-01-31T00:00:00Z",
                "history from before: ",
                "sharing group `rail`",
            ],
        );
        let shown = consortium.on_chain(&format!("roster groups {officer}"), 0);
        contains(&shown, &["2 sharing groups", "`power`", "EE ee.hub.example", "history from: 2026-01-31"]);
        let refuse = |changes: &str, code: i32, reason: &str| {
            contains(&consortium.on_chain(&format!("roster next {officer} {changes} -o x"), code), &[reason]);
        };
        refuse("--rename-group rail=power", 2, "sharing group `power` already exists");
        refuse("--rename-group energy=coal", 5, "no sharing group `energy`");
        refuse("--history-from rail=soon", 2, "`soon` is not a valid date");
        contains(&change("--dissolve rail"), &["sharing group `rail`", "dissolved", "LU lu.hub.example"]);
        let uuid = "7d0f6a52-3c1e-4b7a-9e55-0a1b2c3d4e5f";
        change(&format!("--group water=AT,LU --group-uuid water={uuid}"));
        let shown = consortium.on_chain(&format!("roster groups {officer}"), 0);
        let uuids: Vec<&str> = shown.lines().filter_map(|line| line.trim().strip_prefix("UUID: ")).collect();
        let is_version_4 = |uuid: &&str| uuid.as_bytes()[14] == b'4' && b"89ab".contains(&uuid.as_bytes()[19]);
        assert!(uuids.len() == 2 && uuids.contains(&uuid) && uuids.iter().all(is_version_4), "{shown}");
        refuse(&format!("--dissolve water --group gas=AT,EE --group-uuid gas={uuid}"), 2, "has or had the UUID");
        refuse(
            &format!("--group-uuid power={}", uuid.replace("7d", "8d")),
            2,
            "UUID of an existing sharing group cannot change",
        );
        refuse("--group gas=AT,EE --group-uuid gas=7", 2, "`7` is not a valid UUID");
        contains(&consortium.on_chain("roster next --dissolve-unread -o x", 0), &["- sharing group"]);
    }

    #[test]
    fn officers_change_under_the_old_quorum() {
        let (consortium, _) = with_hubs();
        offer(&consortium, "officer-4");
        let refuse = |changes: &str, code: i32, reason: &str| {
            let text =
                consortium.on_chain(&format!("roster next --officer officer-1/config.toml {changes} -o x"), code);
            contains(&text, &[reason]);
        };
        refuse("--add-officer officer-4.offer --add-officer officer-4.offer", 2, "`officer-4` is already an officer");
        refuse("--replace-officer officer-4.offer", 5, "`officer-4` is not an officer");
        refuse("--remove-officer officer-9", 5, "`officer-9` is not an officer");
        refuse("--remove-officer officer-3 --quorum 1", 9, "hint: set another quorum");

        let change = "--add-officer officer-4.offer --remove-officer officer-2 --officer officer-1/config.toml";
        consortium.on_chain(&format!("roster next {change} -o next.body"), 0);
        contains(&consortium.sign(1, 0), &["+ officer officer-4", "- officer officer-2", "`energy`", "same content"]);
        consortium.sign(2, 0);
        consortium.on_chain("roster assemble next.body --signature sig-1 --signature sig-2 -o public/roster.cbor", 0);

        consortium.on_chain("roster next --renew --officer officer-4/config.toml -o next.body", 0);
        contains(&consortium.sign(2, 9), &["`officer-2` is not an officer in this roster"]);
        consortium.sign(4, 0);
        consortium.sign(3, 0);
        consortium.on_chain("roster assemble next.body --signature sig-3 --signature sig-4 -o public/roster.cbor", 0);

        let history = consortium.run("roster history public/roster.cbor", 0);
        contains(
            &history,
            &[
                "Version 0",
                "founded",
                "+ hub AT at.hub.example",
                "- officer officer-2",
                "signed by officer-3, officer-4",
            ],
        );
        contains(
            &consortium.run("roster diff public/roster.cbor --from 1 --to 2", 0),
            &["Version 1 to 2", "+ officer officer-4"],
        );
        let newest = consortium.run("--json roster diff public/roster.cbor", 0);
        contains(&newest, &["\"from\": 2", "\"to\": 3"]);
        contains(&consortium.run("roster diff public/roster.cbor --to 9", 5), &["the chain has no version 9"]);
    }
}
