//! `matches`, and what private matching and attachments add to the other answers.

use cresset_protocol::object::marking::{HandlingRules, Marking, Tlp};

use super::months::{AT, ArchivesFixture, EE, LU, time};
use crate::support::COUNTRIES;
use crate::support::story::EVENT;

const MATCH: &str = "application/vnd.cresset.match+json";

fn send(months: &mut ArchivesFixture, (from, to): (usize, &[usize]), kind: &str, padded_count: u64, tlp: Tlp) {
    let marking =
        Marking::stated(HandlingRules { purposes: [format!("match-{kind}")].into(), ..HandlingRules::new(tlp) });
    let named: Vec<u8> = to.iter().map(|hub| *hub as u8).collect();
    months.traffic.story.format = (MATCH, padded_count);
    months.traffic.share(from, &[marking.unwrap()], &named);
    months.traffic.story.format = EVENT;
}

fn export(months: &mut ArchivesFixture) {
    months.traffic.heartbeat();
    for (hub, country) in COUNTRIES[..4].iter().enumerate() {
        months.write(&country.to_lowercase(), &months.traffic.export(hub));
    }
}

#[test]
fn who_asked_whom_is_listed_apart_from_what_was_shared() {
    let mut months = ArchivesFixture::pass();
    let shared = months.run("releases ALL --json").rows(&["object", "to"]);
    let objects = months.run("replay ALL --json").json()["objects"].clone();
    months.traffic.set_clocks(time("2027-04-05T08:00:00Z"));
    send(&mut months, (AT, &[EE, LU]), "offer", 32, Tlp::AmberStrict);
    for padded_count in [64, 512] {
        months.traffic.advance_clocks(1);
        send(&mut months, (EE, &[AT, LU]), "query", padded_count, Tlp::AmberStrict);
        months.traffic.advance_clocks(1);
        send(&mut months, (AT, &[EE]), "answer", padded_count, Tlp::AmberStrict);
    }
    months.traffic.set_clocks(time("2027-04-06"));
    send(&mut months, (LU, &[EE]), "refusal", 16, Tlp::AmberStrict);
    export(&mut months);

    let told = ["sent 1 offer, 2 queries, 2 answers and 1 refusal", "AT answered 144 elements for EE on 2027-04-05"];
    months.run("matches ALL").expect(0, &told);
    let of_austria = months.run("matches ALL --holder AT --json").rows(&["message", "asker", "holder", "size"]);
    let expected = ["offer null AT 8192", "query EE AT 16", "answer EE AT 16", "query EE AT 128", "answer EE AT 128"];
    assert_eq!(of_austria, expected);
    let daily = months.run("matches ALL --asker EE --daily --json");
    let expected = ["2027-04-05 AT 2 144 144 0", "2027-04-05 LU 2 144 0 0", "2027-04-06 LU 0 0 0 1"];
    assert_eq!(daily.rows(&["day", "holder", "queries", "asked", "answered", "refusals"]), expected);
    assert_eq!(months.run("matches ALL --since 2027-04-06 --json").rows(&["message", "size"]), ["refusal null"]);
    months.run("matches ALL --asker XX").expect(2, &["unknown hub `XX`"]);

    let releases = months.run("releases ALL --json").expect(0, &["Not counted: 6 messages of private matching"]);
    assert_eq!(releases.rows(&["object", "to"]), shared);
    assert_eq!(months.run("replay ALL --json").json()["objects"], objects);
    months.run("replay ALL --html page.html").expect(0, &[]);
    let html = std::fs::read_to_string(months.path("page.html")).unwrap();
    assert!(html.contains("Private matching was used.") && html.contains("All 5 releases"), "{html}");
}

#[test]
fn nothing_else_drops_out_of_the_releases_as_a_message() {
    let mut months = ArchivesFixture::pass();
    send(&mut months, (AT, &[EE]), "query", 64, Tlp::Red);
    export(&mut months);
    assert_eq!(months.run("releases ALL --tlp red --to EE --json").rows(&["format"]), ["match"]);
    assert_eq!(months.run("matches ALL --json").rows(&["message"]), [""; 0]);
}

#[test]
fn a_journey_shows_who_was_served_an_attachment() {
    let mut months = ArchivesFixture::pass();
    let object = months.traffic.attach(AT, &[LU as u8, EE as u8]).object;
    months.traffic.serve(AT, object, EE);
    export(&mut months);
    let question = format!("journey {} at.tar --json", object.hyphenated());
    let steps = months.run(&question).expect(0, &["It served the content to EE."]).rows(&["hub", "step", "detail"]);
    assert_eq!(steps.last().unwrap(), "AT served the content to EE");
}
