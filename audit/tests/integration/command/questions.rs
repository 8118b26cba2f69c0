//! `releases`, `journey`, `members` and `policies`.

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::log::slot::{ReceiptOutcome, SlotStatement};
use cresset_protocol::membership::roster::HubStatus;
use cresset_protocol::object::marking::{Marking, Tlp};

use super::months::{AT, ArchivesFixture, EE, GROUND, LU};

#[test]
fn what_did_at_give_ee_in_march() {
    let months = ArchivesFixture::pass();
    let run = months.run("releases ALL --from AT --to ee --since 2027-03 --until 2027-03 --json");
    let run = run.expect(0, &["AT gave 1 object to EE"]);
    let expected = format!("AT EE TLP:GREEN {} 2 4 kept on a legal ground", months.march.object.hyphenated());
    assert_eq!(run.rows(&["from", "to", "tlp", "object", "units", "object_units", "state"]), [expected]);
    assert_eq!(months.run("releases ALL --from AT --to EE --json").rows(&["to"]).len(), 3);
    assert_eq!(months.run("releases ALL --tlp TLP:AMBER --json").rows(&["to", "named"]), ["LU true", "FI true"]);

    let csv = months.run("releases ALL --to EE --csv").expect(0, &["Evidence: WITNESSED"]).stdout;
    assert!(
        csv.starts_with("time,from,to,tlp,") && csv.lines().skip(1).all(|line| line.ends_with(",WITNESSED")),
        "{csv}"
    );
    assert!(csv.contains(",leaf,verdict\r\n"), "the columns of the last release: {csv}");
    assert!(csv.contains(&format!(",\"'{GROUND}\",")), "{csv}");
}

#[test]
fn a_label_matches_any_unit_and_a_no_mentions_stricter_deliveries() {
    let mut months = ArchivesFixture::pass();
    months.traffic.share(LU, &[Marking::new(Tlp::AmberStrict)], &[EE as u8]);
    months.traffic.share(EE, &[Marking::new(Tlp::Red)], &[AT as u8]);
    months.traffic.heartbeat();
    ["at", "lu", "ee", "fi"].iter().enumerate().for_each(|(hub, name)| months.write(name, &months.traffic.export(hub)));
    let ask = |filters: &str| months.run(&format!("releases ALL {filters} --json"));

    // The delivery of March has GREEN, AMBER and RED units for LU, and only the GREEN ones for EE.
    for label in ["green", "amber", "red"] {
        let run = ask(&format!("--from AT --to LU --since 2027-03 --until 2027-03 --tlp {label}"));
        assert_eq!(run.rows(&["tlp"]), ["TLP:RED"], "{label}");
    }
    let none = ask("--from AT --to EE --tlp amber").expect(0, &["AT gave no TLP:AMBER to EE."]);
    assert!(!none.stdout.contains("Stricter"), "{}", none.stdout);

    assert_eq!(ask("--to EE --tlp amber").rows(&["from", "tlp"]), ["LU TLP:AMBER+STRICT"]);
    assert!(ask("--to FI --tlp amber+strict").rows(&["tlp"]).is_empty());

    let only_red = "gave no TLP:AMBER to AT. Stricter deliveries, not listed: 1 TLP:RED.";
    assert!(ask("--to AT --tlp amber").expect(0, &[only_red]).rows(&["tlp"]).is_empty());
}

#[test]
fn an_answer_says_whose_records_it_lacks() {
    let months = ArchivesFixture::pass();
    let run = months.run("releases at.tar --to FI --json").expect(0, &[]);
    assert_eq!(run.json()["evidence"]["without_private_records"], serde_json::json!(["EE", "FI", "LU"]));
    assert!(run.rows(&["state"]).iter().all(|state| state == "unknown"));
    months.run("releases at.tar --from EE").expect(12, &["INCOMPLETE", "not contain the sender's private records"]);
    months.run("releases at.tar --to XX").expect(2, &["unknown hub `XX`", "EE (hub.ee.example)"]);
    months.run("releases at.tar --since 2027-04 --until 2027-03").expect(2, &["ends before it begins"]);
}

#[test]
fn did_red_go_to_a_hub_that_was_not_named() {
    let mut months = ArchivesFixture::pass();
    let question = "releases ALL --tlp red --unnamed";
    let no = "No. AT, EE, FI and LU gave no TLP:RED to a hub that was not named. Deliveries to named hubs: 1.";
    months.run(question).expect(0, &[no]);

    let target = months.march.view_of(LU).unwrap();
    let at = UnixSeconds(months.traffic.now);
    months.traffic.waiting[EE].push(SlotStatement::Receive {
        target,
        outcome: ReceiptOutcome::Admitted,
        at,
        reason: None,
    });
    months.traffic.heartbeat();
    ["at", "lu", "ee", "fi"].iter().enumerate().for_each(|(hub, name)| months.write(name, &months.traffic.export(hub)));
    let refused = months.run(question).expect(40, &["No answer", "hub.ee.example logged it as received"]);
    assert!(!refused.stdout.contains("gave no"), "{}", refused.stdout);
    assert_eq!(months.run(&format!("{question} --csv")).expect(40, &["No answer"]).stdout, "");
    assert!(months.run(&format!("{question} --json")).json()["rows"].is_null());
    let claimed = months.run(&format!("{question} --unverified --json")).expect(40, &["NOT VERIFIED", "Yes."]);
    assert_eq!(claimed.rows(&["from", "to", "tlp", "decided"]), ["AT EE TLP:RED false"]);
}

#[test]
fn where_did_it_go_and_who_has_destroyed_it() {
    let months = ArchivesFixture::pass();
    let object = months.march.object.hyphenated();
    let summary =
        "AT gave it to EE, FI and LU. It withdrew it at 2027-04-01T00:00:00Z. It destroyed it at 2027-04-04T00:00:00Z.";
    let copies = "\n  destroyed: LU\n  withdrawal unanswered: FI\n  kept on a legal ground: EE\n";
    months.run(&format!("journey {object} ALL")).expect(0, &[summary, copies, "to LU (named): TLP:RED, 4 units"]);
    let steps = months.run(&format!("journey {object} ALL --json")).expect(0, &["personal-data: names a victim"]);
    let expected = "AT decided,AT gave,AT gave,EE received,FI received,LU received,AT withdrew,LU stopped serving,\
                    EE stopped serving,EE kept on a legal ground,AT destroyed,LU destroyed";
    assert_eq!(steps.rows(&["hub", "step"]).join(","), expected);
    months.run(&format!("journey {object} at.tar lu.tar")).expect(0, &["destroyed: LU\n  unknown: EE and FI\n"]);
    let narrow = months.for_finland.object.hyphenated();
    months.run(&format!("journey {narrow} ALL")).expect(0, &["AT gave it to FI.", "from EE and LU by "]);
    months.run(&format!("journey {object} lu.tar")).expect(5, &["in the records of LU", "its owner's bundle"]);
    months.run("journey 17 ALL").expect(2, &["UUID"]);
}

#[test]
fn a_bundle_from_before_the_withdrawal_accuses_nobody() {
    let mut months = ArchivesFixture::pass();
    let shared = months.traffic.share(AT, &[Marking::new(Tlp::Green)], &[]);
    months.traffic.heartbeat();
    months.write("lu", &months.traffic.export(LU));
    months.traffic.advance_clocks(60);
    months.traffic.withdraw(&shared, WithdrawReason::Error, "false positive");
    months.traffic.story.logs[AT].checkpoint();
    months.write("at", &months.traffic.export(AT));
    let question = format!("journey {} at.tar lu.tar --require signed-only", shared.object.hyphenated());
    months.run(&question).expect(0, &["unknown: EE, FI and LU"]);
}

#[test]
fn members_and_policies_need_no_private_records() {
    let mut months = ArchivesFixture::pass();
    months.traffic.story.consortium.change(|body| body.hubs[3].status = HubStatus::Suspended);
    months.write("later", &months.traffic.export(0));
    let members = months.run("members later.tar --confirmed-by any --json").expect(0, &["3 active hubs"]);
    let rows = members.rows(&["kind", "name", "status", "roster"]);
    assert_eq!(
        rows[2..5],
        ["hub hub.fi.example active 1", "hub hub.fi.example suspended 2", "hub hub.lu.example active 1"]
    );
    assert_eq!(rows.iter().filter(|row| row.starts_with("officer")).count(), 3);
    assert_eq!(months.run("members later.tar --since 2027 --json").rows(&["name"]).len(), rows.len() - 1);

    let policies = months.run("policies at.tar --hub LU --json").expect(0, &[]).rows(&["hub", "until", "policy"]);
    assert!(policies.len() == 1 && policies[0].starts_with("LU null baseline cresset-baseline"), "{policies:?}");
    months.run("policies at.tar --rules").expect(0, &["red-not-named", "TLP:RED: only hubs named with --to"]);
}
