//! The roster's extension fields, and replacing the root key.

use std::fs;

use cresset_protocol::membership::packet::PartKind;

use crate::support::machines::Machines;
use crate::support::{Consortium, openssl};

#[test]
fn officers_see_the_desk_and_history_grants_and_later_versions_keep_them() {
    let consortium = Consortium::found();
    consortium.request("AT");
    let admit = consortium.approve("AT");
    consortium.on_chain("roster next --desk nowhere -o x", 2);
    consortium.on_chain(&format!("roster next {admit} --history-from 2999-01-01 -o x"), 2);
    assert!(consortium.on_chain("roster next --history-from 2020-01-01 -o x", 2).contains("new hub"));

    consortium.next(&format!("{admit} --desk desk.example:7480 --history-from 2020-01-01"));
    let changes = consortium.run("roster diff public/roster.cbor", 0);
    consortium.next("--renew");
    for text in [changes, consortium.run("roster show public/roster.cbor", 0)] {
        assert!(text.contains("desk at desk.example:7480"), "{text}");
        assert!(text.contains("at.hub.example: CLEAR and GREEN objects released since 2020-01-01"), "{text}");
    }
    consortium.on_chain("roster next --desk manual --remove AT -o next.body", 0);
    let shown = consortium.sign(1, 0);
    assert!(shown.contains("-> manual") && shown.contains("- history for AT"), "{shown}");
}

#[test]
fn the_new_root_takes_over_and_the_old_one_loses_its_powers() {
    let consortium = Consortium::found();
    consortium.request("AT");
    consortium.next(&consortium.approve("AT"));
    let issue = "issue --issuing issuing/config.toml --ceremony public --request AT.request --certificate";
    consortium.on_chain(&format!("{issue} before.pem"), 0);
    let old_root = fs::read(consortium.path("public/root.pem")).unwrap();
    let as_root = |holder: &str, command: &str, code: i32| {
        consortium.on_chain(&format!("{command} --root {holder}/config.toml --ceremony public"), code)
    };

    consortium.write_config("root-2");
    assert!(as_root("root", "root offer -o offer", 9).contains("empty token"));
    as_root("root-2", "root offer -o offer", 0);
    as_root("root-2", "root hand-over offer --yes -o handover", 9);
    as_root("root", "root hand-over offer -o handover", 2);
    as_root("root", "root hand-over offer --yes -o handover", 0);
    consortium.on_chain("roster next --new-root offer -o x", 2);
    consortium.on_chain("roster next --new-root handover -o next.body", 0);
    assert!(consortium.sign(3, 0).contains("root key: replaced"));
    consortium.next("--new-root handover");
    assert!(consortium.on_chain("roster next --new-root handover -o x", 9).contains("already used"));
    consortium.next("--renew");

    // The issuing CA takes the new certificates from the roster.
    consortium.on_chain(&format!("{issue} after.pem"), 0);
    assert_ne!(fs::read(consortium.path("public/root.pem")).unwrap(), old_root);
    let verify = "verify -x509_strict -CAfile public/root.pem -untrusted public/issuing.pem before.pem after.pem";
    openssl(&consortium.path("."), verify);

    consortium.on_chain("roster next --renew -o rescue.body", 0);
    consortium.run("issuing request --issuing issuing/config.toml -o issuing.csr", 0);
    for command in ["roster endorse rescue.body --yes -o x", "issuing certify issuing.csr --yes -o x"] {
        as_root("root", command, 9);
        as_root("root-2", command, 0);
    }
    as_root("root", "root offer -o x", 9);
}

#[test]
fn a_new_root_is_hybrid_and_signs_nothing_without_its_second_key() {
    let consortium = Consortium::found();
    consortium.write_config("root-2");
    consortium.on_chain("root offer --root root-2/config.toml --ceremony public -o offer", 0);
    assert!(consortium.run("inspect offer", 0).contains("the new root is hybrid"));
    consortium.on_chain("roster next --renew -o rescue.body", 0);

    let keys = fs::read_dir(consortium.path("root/keys")).unwrap().map(|entry| entry.unwrap().path());
    let second_key = keys.into_iter().find(|path| path.to_string_lossy().contains("root-ml-dsa")).unwrap();
    fs::remove_file(second_key).unwrap();

    for command in ["root hand-over offer", "roster endorse rescue.body"] {
        let refusal =
            consortium.on_chain(&format!("{command} --root root/config.toml --ceremony public --yes -o x"), 9);
        assert!(refusal.contains("lacks the root's ML-DSA key"), "{refusal}");
    }
    assert!(!consortium.path("x").exists());
}

#[test]
fn an_offer_for_another_issuing_ca_is_refused() {
    let consortium = Consortium::found();
    let other = Consortium::found();
    other.write_config("root-2");
    other.on_chain("root offer --root root-2/config.toml --ceremony public -o offer", 0);
    fs::copy(other.path("offer"), consortium.path("offer")).unwrap();
    let refusal = consortium.on_chain("root hand-over offer --root root/config.toml --ceremony public --yes -o x", 9);
    assert!(refusal.contains("different issuing CA"), "{refusal}");
}

/// The second replacement comes after the root, the issuing CA and the roster have all expired.
#[test]
fn packets_replace_the_root_twice_and_hubs_join_afterwards() {
    let mut machines = Machines::founded();
    for (day, old, new, country) in [(1, "root", "root-2", "AT"), (21 * 365, "root-2", "root-3", "EE")] {
        machines.go_to_day(day);
        machines.run("issuing", "continue");
        let root_file = machines.consortium.path("issuing/exchange/root.pem");
        let before = fs::read(&root_file).unwrap();
        let id = "--consortium ../public/consortium.id";
        let init = format!("init {} --role root --key-files {id}", machines.last_file);
        machines.run(new, &init);
        let offered = machines.snapshot(new);
        machines.run(new, &init);
        assert!(machines.snapshot(new) == offered, "a repeated command changed the offer");
        assert_eq!(machines.next_reader.take().as_deref(), Some("the old root"));

        assert!(machines.pass(old, &format!("continue {id}")).contains("Signed the handover"));
        for officer in ["officer-1", "officer-2"] {
            assert!(machines.pass(officer, "continue").contains("root key: replaced"));
        }
        assert_eq!(machines.last_packet().of_kind(PartKind::ROOT_HANDOVER).count(), 0);

        // Two officers sign the version that makes the replacement final.
        for officer in ["officer-3", "officer-1"] {
            machines.next_reader = None;
            assert!(machines.pass(officer, "continue").contains("Signed version"));
        }
        assert!(!machines.hub_imports().has_unconfirmed_authority());
        // An expired certificate of an earlier hub is renewed first, so that the new hub is the packet's only reader.
        machines.next_reader = None;
        machines.pass("issuing", "continue");
        let (hub, _) = machines.join(country);
        machines.hub_finishes(&hub);
        assert_ne!(fs::read(&root_file).unwrap(), before);
    }
}

/// Makes an offer in the directory `holder`, and returns the path of its packet.
fn offer_root(machines: &mut Machines, holder: &str) -> String {
    let init = "init ../issuing/exchange/issuing.packet --role root --key-files --consortium ../public/consortium.id";
    machines.run(holder, init);
    machines.last_file.clone()
}

#[test]
fn a_later_handover_does_not_hide_an_earlier_one_from_the_officers() {
    let mut machines = Machines::founded();
    for holder in ["successor", "rival"] {
        let offer = offer_root(&mut machines, holder);
        let shown = machines.run("root", &format!("continue {offer} --consortium ../public/consortium.id"));
        assert!(shown.contains("and the issuing CA each read you their key"), "{shown}");
        let copy = machines.consortium.path(&format!("{holder}.packet"));
        fs::copy(machines.consortium.path("root/exchange/root.packet"), copy).unwrap();
    }
    let (_, shown) = machines.consortium.run_as("officer-1", "continue ../successor.packet ../rival.packet", "", 0);
    assert_eq!(shown.matches("Did the holder of the new root read you this key?").count(), 2, "{shown}");
}

#[test]
fn saved_offers_do_not_crowd_out_the_one_that_the_old_root_is_given() {
    let mut machines = Machines::founded();
    let rivals: Vec<String> = (0..8).map(|n| offer_root(&mut machines, &format!("rival-{n}"))).collect();
    let decline = format!("continue {} --consortium ../public/consortium.id", rivals.join(" "));
    machines.consortium.run_as("root", &decline, "", 0);

    let file = offer_root(&mut machines, "successor");
    let offer = machines.last_packet().of_kind(PartKind::ROOT_OFFER).next().unwrap().to_vec();
    machines.run("root", &format!("continue {file}"));
    let packet = machines.last_packet();
    let handover = packet.of_kind(PartKind::ROOT_HANDOVER).next().unwrap();
    assert!(handover.windows(offer.len()).any(|bytes| bytes == offer.as_slice()));
}
