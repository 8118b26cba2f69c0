//! `check`.

use std::collections::BTreeSet;

use cresset_policy::plan::approval::{Approval, Approver};
use cresset_policy::sharing::group_alias;
use cresset_policy::{Engine, Layer, PolicyBundle, PolicySourceText, ReleasePlan};
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::public::PublicShare;
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::sector::Sector;

use super::months::{AT, Archives, ArchivesFixture, EE, FI, LU, Run, time};
use crate::support::bridge::Bridge;
use crate::support::story::{Event, plan_event_with, policy};
use crate::support::traffic::TrafficFixture;
use crate::support::{hub_id, with_manifest};

const MARCH: &str = "--since 2027-03 --until 2027-03";

/// Asks about all that has happened so far, with the bundles of these hubs.
fn check(months: &mut Archives, bundles: &str, arguments: &[&str]) -> Run {
    let until = months.traffic.now;
    months.traffic.set_clocks(until + 60);
    months.export_all();
    months.run_with(&format!("check {bundles} --until {until}"), arguments)
}

/// Plans an event of AT for these hubs.
pub(super) fn plan(traffic: &TrafficFixture, engine: &Engine, tlp: Tlp, named: &[u8], terms: &Terms) -> ReleasePlan {
    let markings = [Marking::new(tlp)];
    let event = Event { sender: AT, object: traffic.story.object, markings: &markings, named, time: traffic.now };
    plan_event_with(engine, &traffic.story.roster(), &event, |origin, recipients| {
        origin.sectors = terms.sector.into_iter().collect();
        origin.source = terms.source.map(str::to_owned);
        for recipient in recipients.iter_mut().filter(|recipient| recipient.hub == hub_id(LU as u8)) {
            recipient.groups = BTreeSet::from([group_alias("near")]);
        }
    })
}

#[derive(Default)]
pub(super) struct Terms {
    pub(super) sector: Option<Sector>,
    pub(super) source: Option<&'static str>,
}

/// Logs a plan of user 1001, which `approver` has approved.
pub(super) fn release(traffic: &mut TrafficFixture, mut plan: ReleasePlan, approver: Option<u32>) {
    let roster = traffic.story.roster().digest();
    let digest = plan.audit.plan_digest(&roster, &[4; 32]);
    plan.audit.approval = approver.map(|user| {
        let approvers = vec![Approver { user, at: UnixSeconds(traffic.now) }];
        Approval { plan: digest, roster, content: [4; 32], publisher: 1001, approvers }
    });

    traffic.story.sender = AT;
    traffic.story.publish_as(&plan, &plan.audit.to_bytes().unwrap(), plan.views.len() as u32);
}

#[test]
fn a_rule_holds_or_is_broken_by_named_objects() {
    let months = ArchivesFixture::pass();
    let ask = |rule: &str| months.run_with(&format!("check at.tar {MARCH}"), &["--rule", rule]);

    let holds = "HOLDS: AT logged no TLP:AMBER or stricter for a recipient other than LU and FI.\n  \
                 Checked: 4 deliveries.\nNot logged: ";
    assert!(ask("from=AT tlp=amber only-to=LU,FI").expect(0, &["Evidence: WITNESSED"]).stdout.starts_with(holds));

    let object = months.for_finland.object.hyphenated();
    let broken = ask("from=AT tlp=amber only-to=LU").expect(14, &["BROKEN: AT logged", ", 1 time.", &object]);
    assert!(!broken.stdout.contains(&months.march.object.hyphenated()), "{}", broken.stdout);

    // The delivery to LU has an AMBER and a RED part, and its strictest label must hide neither.
    ask("from=AT tlp=amber only-to=FI").expect(14, &["TLP:RED", &months.march.object.hyphenated()]);
    ask("from=AT tlp=red only-to=LU").expect(0, &["no TLP:RED for"]);
    ask("from=AT only-to=").expect(14, &["content for a recipient, 4 times"]);
    months.run_with("check at.tar --until 2027-02", &["--rule", "from=AT tlp=amber only-to="]).expect(0, &[]);
}

#[test]
fn the_worst_answer_counts_and_json_has_each() {
    let months = ArchivesFixture::pass();
    let rules = ["--rule", "tlp=red only-to=LU", "--rule", "from=EE only-to=AT,LU"];
    let run = months.run_with(&format!("check ALL {MARCH} --json"), &rules).expect(14, &["HOLDS (rule 1): AT, EE, FI"]);

    let answers = &run.json()["rules"];
    assert_eq!([&answers[0]["answer"], &answers[1]["answer"], &answers[1]["rule"]], ["HOLDS", "BROKEN", rules[3]]);
    assert_eq!(run.rows(&["rule", "answer", "exit", "from", "to", "tlp"]), ["2 BROKEN delivery EE FI TLP:GREEN"]);
}

#[test]
fn an_unknown_answer_says_what_is_missing() {
    let mut months = ArchivesFixture::pass();
    let ask = |line: &str, rule: &str| months.run_with(&format!("check {line}"), &["--rule", rule]);

    ask(&format!("at.tar {MARCH}"), "tlp=red only-to=LU")
        .expect(12, &["UNKNOWN: ", "records of hub.ee.example/prov/1"]);
    ask(&format!("at.tar {MARCH} --hub AT"), "tlp=red only-to=LU").expect(0, &["HOLDS: AT logged"]);
    ask(&format!("lu.tar {MARCH}"), "from=AT tlp=red only-to=LU").expect(12, &["the verdict is INCOMPLETE"]);
    ask(&format!("at.tar {MARCH} --concerning LU"), "from=AT tlp=red only-to=LU").expect(12, &["use whole bundles"]);

    // A replay tolerates that the records end a few minutes before the period does.
    months.run("replay at.tar --until 2027-04-04T00:10:00Z").expect(0, &[]);
    let late = ask("at.tar --until 2027-04-04T00:10:00Z", "from=AT tlp=red only-to=LU");
    late.expect(12, &["ask `--until 2027-04-03T23:59:59Z`"]);

    // One record proves a breach, whatever else is missing.
    ask(&format!("at.tar {MARCH}"), "tlp=amber only-to=LU").expect(14, &["BROKEN: ", "Missing: "]);

    months.traffic.set_clocks(time("2027-04-05"));
    months.traffic.share(AT, &[Marking::new(Tlp::Green)], &[]);
    months.traffic.set_clocks(time("2027-04-05T00:01:00Z"));
    months.traffic.story.logs[AT].checkpoint();
    months.write("at", &months.traffic.export(AT));
    let line = "check at.tar --until 2027-04-05T00:00:30Z";
    let rule = ["--rule", "from=AT tlp=red only-to=LU"];
    months.run_with(line, &rule).expect(12, &["the verdict is SIGNED-ONLY"]);
    months.run_with(&format!("{line} --require signed-only"), &rule).expect(0, &["HOLDS", "Evidence: SIGNED-ONLY"]);
}

#[test]
fn old_records_say_nothing_about_today() {
    let mut months = Archives::of(TrafficFixture::begin());
    months.export_all();
    let run = months.run_with("check at.tar", &["--rule", "from=AT only-to="]);
    run.expect(12, &["the latest records of hub.at.example/prov/1", "Evidence: WITNESSED"]);
}

#[test]
fn records_that_do_not_verify_and_rules_that_cannot_be_read_get_no_answer() {
    let months = ArchivesFixture::pass();
    let mut forged = months.traffic.export(AT);
    with_manifest(&mut forged, |manifest| manifest.created.0 += 1);
    months.write("forged", &forged);
    let whole = std::fs::read(months.path("at.tar")).unwrap();
    std::fs::write(months.path("cut.tar"), &whole[..whole.len() / 2]).unwrap();

    let ask = |bundle: &str, rule: &str| months.run_with(&format!("check {bundle} {MARCH}"), &["--rule", rule]);
    for (bundle, code, words) in [("forged.tar", 40, "No answer"), ("cut.tar", 2, "cut short")] {
        let run = ask(bundle, "from=AT tlp=red only-to=LU").expect(code, &[words]);
        assert!(!run.stdout.contains("HOLDS"), "{}", run.stdout);
    }

    let mistakes = [
        ("from=AT tlp=amber", "forbids nothing"),
        ("tlp=ambre only-to=LU", "expected clear"),
        ("tlp= only-to=LU", "has no value"),
        ("only-to=LU only-to=EE", "repeats a key"),
        ("only_to=LU", "unknown word"),
        ("second-person=no", "unknown word"),
        ("sector=enrgy second-person", "unknown sector"),
        ("only-to=XX", "unknown hub `XX`"),
        ("from=XX only-to=LU", "unknown hub `XX`"),
    ];
    for (rule, words) in mistakes {
        ask("at.tar", rule).expect(2, &[words]);
    }
}

#[test]
fn a_second_person_is_somebody_other_than_the_publisher() {
    let energy = Terms { sector: Some(Sector::Energy), source: None };
    let engine = Engine::baseline().unwrap();
    for (approver, code) in [(Some(1002), 0), (Some(1001), 14), (None, 14)] {
        let mut months = Archives::of(TrafficFixture::begin());
        months.traffic.share(AT, &[Marking::new(Tlp::Green)], &[]);
        months.traffic.story.object.0[0] ^= 1;
        let planned = plan(&months.traffic, &engine, Tlp::Green, &[], &energy);
        release(&mut months.traffic, planned, approver);

        let run = check(&mut months, "at.tar", &["--rule", "from=AT sector=energy,health second-person"]);
        run.expect(code, &["content about energy or health without a second person's approval"]);
    }
}

#[test]
fn a_sector_that_earlier_detectors_may_have_missed_is_unknown() {
    let engine = Engine::baseline().unwrap();
    for (detectors, code) in [("cresset-detectors/3", 12), ("cresset-detectors/4", 0)] {
        let mut months = Archives::of(TrafficFixture::begin());
        let mut planned = plan(&months.traffic, &engine, Tlp::Green, &[], &Terms::default());
        planned.audit.detectors = detectors.to_owned();
        release(&mut months.traffic, planned, None);

        check(&mut months, "at.tar", &["--rule", "from=AT sector=energy only-to=LU"]).expect(code, &[]);
    }
}

#[test]
fn an_approval_covers_only_the_warnings_that_follow_it() {
    let engine = Engine::baseline().unwrap();
    let mut months = Archives::of(TrafficFixture::begin());
    let warning = months.traffic.story.object;
    for approver in [None, Some(1002)] {
        months.traffic.advance_clocks(60);
        let planned = plan(&months.traffic, &engine, Tlp::Green, &[], &Terms::default());
        release(&mut months.traffic, planned, approver);
        months.traffic.deliver_warning(AT, warning);
    }

    let exits = check(&mut months, "at.tar --json", &["--rule", "from=AT second-person"]).rows(&["exit"]);
    assert_eq!(exits.iter().filter(|exit| *exit == "early warning").count(), 1, "{exits:?}");
}

#[test]
fn a_warning_before_the_only_release_is_not_covered_by_its_approval() {
    let engine = Engine::baseline().unwrap();
    let mut months = Archives::of(TrafficFixture::begin());
    let warning = months.traffic.story.object;
    months.traffic.deliver_warning(AT, warning);

    months.traffic.advance_clocks(400);
    let planned = plan(&months.traffic, &engine, Tlp::Green, &[], &Terms::default());
    release(&mut months.traffic, planned, Some(1002));

    let exits = check(&mut months, "at.tar --json", &["--rule", "from=AT second-person"]).rows(&["exit"]);
    assert_eq!(exits.iter().filter(|exit| *exit == "early warning").count(), 1, "{exits:?}");
}

#[test]
fn attachments_and_early_warnings_are_exits_of_both_commands() {
    let mut months = Archives::of(TrafficFixture::begin());
    let attachment = months.traffic.attach(AT, &[LU as u8]).object;
    months.traffic.advance_clocks(60);
    let since = months.traffic.now;
    months.traffic.serve(AT, attachment, LU);
    let warning = months.traffic.share(AT, &[Marking::new(Tlp::Amber)], &[]).object;
    months.traffic.deliver_warning(AT, warning);

    let columns = ["exit", "to", "tlp"];
    let expected = ["attachment LU TLP:AMBER", "early warning cnw TLP:AMBER"];
    let line = format!("at.tar --json --since {since}");
    assert_eq!(check(&mut months, &line, &["--rule", "from=AT tlp=amber only-to=EE"]).rows(&columns), expected);
    months.run("releases at.tar --tlp amber").expect(0, &["Not counted: 1 attachment and 1 early warning."]);

    // No list of hubs opens a webhook.
    check(&mut months, "at.tar", &["--rule", "from=AT only-to=LU,EE,FI"]).expect(14, &["1 time"]);

    // A record of an alert that cannot be read may be such a delivery.
    months.traffic.story.record(EE, LeafKind::Private, &[0xa1, 0x00, 0x18, 0x26], &[]);
    check(&mut months, "ee.tar", &["--rule", "from=EE tlp=red only-to="]).expect(12, &["of 1 exit"]);
}

#[test]
fn a_transfer_has_the_label_of_its_origins_release() {
    let mut bridge = Bridge::build_with(|outward, _| outward.ceiling = Tlp::Amber);
    let markings = [Tlp::Green, Tlp::Amber, Tlp::Red].map(Marking::new);
    let shared = bridge.north.share(FI, &markings, &[]);
    bridge.send(&shared);
    let mut months = Archives::of(bridge.north);

    let mut ask =
        |bundles, label| check(&mut months, bundles, &["--rule", &format!("from=LU {label} only-to=AT,EE,FI")]);
    ask("lu.tar", "").expect(14, &["transfer", "south"]);
    ask("lu.tar", "tlp=green").expect(12, &["add the bundle of each object's owner"]);
    ask("lu.tar fi.tar", "tlp=green").expect(14, &["1 transfer"]);
    // The record does not say which parts crossed, but none above the ceiling may.
    ask("lu.tar fi.tar", "tlp=amber").expect(12, &["of 1 exit"]);
    ask("lu.tar fi.tar", "tlp=red").expect(0, &[]);

    // The bridge's limits do not bind Finland's object. Finland's do not count the bridge as a hub of its country.
    let mut ask_table = |hub: &str, open: &str| {
        std::fs::write(months.path("sharing.toml"), format!("[[limit]]\nid = 'near'\nonly_to = [{open}]")).unwrap();
        check(&mut months, "lu.tar fi.tar", &["--sharing", &format!("{hub}=sharing.toml"), "--json"])
    };
    ask_table("LU", "").expect(0, &[]);
    assert_eq!(ask_table("FI", "'AT', 'EE', 'LU'").rows(&["to"]), ["LU"]);
    ask_table("FI", "'AT', 'EE', 'bridges'").expect(0, &[]);
}

#[test]
fn the_limits_of_a_sharing_table_are_rules() {
    let table = "[[limit]]\nid = 'near'\nat_least = 'amber'\nonly_to = ['group:near']\n\
                 [[limit]]\nid = 'feed'\nsource = ['feed:open']\nonly_to = ['LU', 'constituents', 'notify']\n";
    let from_feed = Terms { sector: None, source: Some("feed:open") };
    let mut months = Archives::of(TrafficFixture::begin());
    std::fs::write(months.path("sharing.toml"), table).unwrap();
    let sharing = ["--sharing", "AT=sharing.toml"];

    // Before the table is adopted, releases record neither groups nor sources.
    let planned = plan(&months.traffic, &Engine::baseline().unwrap(), Tlp::Amber, &[EE as u8], &from_feed);
    release(&mut months.traffic, planned, None);
    check(&mut months, "at.tar", &sharing).expect(12, &["UNKNOWN (rule 1)", "UNKNOWN (rule 2)"]);

    let national = PolicySourceText::read(&months.path("sharing.toml")).unwrap().bundle("at", 1, Layer::National);
    let bundles = [PolicyBundle::baseline(), national.clone()];
    let engine = Engine::with_bundles(&bundles).unwrap();
    months.traffic.story.logs[AT].public(PublicShare::Policy(policy(&bundles)));
    months.traffic.story.consortium.policies.push(national);

    let adopted = format!("at.tar --since {}", months.traffic.now);
    for (tlp, terms) in [(Tlp::Amber, &Terms::default()), (Tlp::Green, &Terms::default()), (Tlp::Green, &from_feed)] {
        months.traffic.story.object.0[0] += 1;
        let planned = plan(&months.traffic, &engine, tlp, &[LU as u8, EE as u8], terms);
        release(&mut months.traffic, planned, None);
    }
    months.traffic.deliver_warning(AT, months.traffic.story.object);
    check(&mut months, &adopted, &sharing).expect(0, &["HOLDS (rule 1)", "5 deliveries", "1 early warning"]);

    // A stricter table than the adopted one.
    std::fs::write(months.path("sharing.toml"), table.replace("'amber'", "'green'").replace(", 'notify'", "")).unwrap();
    let rows = check(&mut months, &format!("{adopted} --json"), &sharing).expect(14, &[]).rows(&["rule", "to"]);
    assert_eq!(rows, ["1 EE", "1 FI", "1 cnw", "2 cnw"]);

    for (content, argument, code, words) in [
        ("", "AT=sharing.toml", 2, "has no [[limit]]"),
        ("[[limit]]", "AT=sharing.toml", 1, "has a mistake"),
        (table, "sharing.toml", 2, "HUB=FILE"),
    ] {
        std::fs::write(months.path("sharing.toml"), content).unwrap();
        months.run_with("check at.tar", &["--sharing", argument]).expect(code, &[words]);
    }
}
