//! Tests the report's explanation of confirmations, and that its advice works.

use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::membership::roster::HubStatus;
use cresset_protocol::object::marking::{Marking, Tlp};

use super::months::{AT, ArchivesFixture, EE, FI, time};

#[test]
fn an_export_right_after_activity_names_the_period_that_is_confirmed() {
    let mut months = ArchivesFixture::pass();
    months.traffic.set_clocks(time("2027-04-04T12:00:00Z"));
    months.traffic.share(AT, &[Marking::new(Tlp::Green)], &[]);
    months.traffic.story.logs[AT].checkpoint();
    months.write("fresh", &months.traffic.export(AT));
    let rule = "2 of 3 other Member States";
    let extent = "for everything logged until 2027-04-04T11:59:59Z";
    let until = "--until 2027-04-04T11:59:59Z";
    months.run("replay fresh.tar").expect(10, &[rule, until]);
    for command in [
        "replay fresh.tar --verbose",
        "replay fresh.tar --json",
        "replay fresh.tar --html page.html",
        "releases fresh.tar",
    ] {
        months.run(command).expect(10, &[rule, extent, until]);
    }
    let page = std::fs::read_to_string(months.path("page.html")).unwrap();
    assert!(page.contains(rule) && page.contains(extent) && page.contains(&format!("<code>{until}</code>")), "{page}");

    let confirmed = months.run(&format!("replay fresh.tar {until} --json")).expect(0, &[extent]).json();
    assert!(confirmed["confirmation"]["remedy"].is_null(), "{confirmed}");
}

#[test]
fn too_few_states_for_a_majority_are_named_as_the_cause() {
    let mut months = ArchivesFixture::pass();
    months.traffic.story.consortium.change(|body| body.hubs[3].status = HubStatus::Suspended);
    months.write("small", &months.traffic.export(AT));
    months.run("replay small.tar --verbose").expect(0, &["WITNESSED", "2 of 2"]);
    months.traffic.story.consortium.change(|body| body.hubs[2].status = HubStatus::Suspended);
    months.write("small", &months.traffic.export(AT));
    let told =
        ["this consortium has 1", "has recorded it up to leaf", "A new export does not help", "--confirmed-by any"];
    months.run("replay small.tar --verbose").expect(10, &told);
    months.run("replay small.tar --confirmed-by any --verbose").expect(0, &["1 of 1 other Member States"]);
}

#[test]
fn a_leaf_stays_confirmed_under_the_roster_of_its_time() {
    let mut months = ArchivesFixture::pass();
    let issued = time("2027-04-04T00:01:00Z");
    months.traffic.story.consortium.change(|body| {
        body.issued = UnixSeconds(issued);
        body.expires = UnixSeconds(issued + 86_400);
        body.hubs[EE].status = HubStatus::Suspended;
        body.hubs[FI].status = HubStatus::Suspended;
    });

    // The hubs that are out go on confirming, and AT then backdates a release. Neither counts.
    for now in [issued + 60, issued - 30] {
        months.traffic.set_clocks(now);
        months.traffic.share(AT, &[Marking::new(Tlp::Green)], &[]);
        months.traffic.set_clocks(issued + 60);
        months.traffic.heartbeat();
        months.write("later", &months.traffic.export(AT));
        months.run("replay later.tar --until 2027-04-04T00:00:00Z").expect(0, &["WITNESSED"]);
        months.run("replay later.tar").expect(10, &["A new export does not help", "or end the audit with `--until"]);
    }
    months.run("replay later.tar --until 2027-04-04T00:01:00Z").expect(10, &["SIGNED-ONLY"]);
}

#[test]
fn past_silences_and_expired_rosters_are_reported_without_changing_the_verdict() {
    let months = ArchivesFixture::pass();
    let silence = "hub.at.example/prov/1 logged nothing from 2027-02-28T23:59:59Z until 2027-03-31T23:59:00Z";
    let expired = "expired at 2026-09-22T14:13:20Z and was in use until 2027-04-04T00:00:00Z";
    months.run("replay at.tar").expect(0, &[silence, expired, "4 releases under it"]);
    let april = months.run("replay at.tar --since 2027-04-01T00:00:00Z").expect(0, &["1 release under it"]);
    assert!(!april.stdout.contains(silence), "{}", april.stdout);
    months.run("replay at.tar --html page.html").expect(0, &[]);
    let page = std::fs::read_to_string(months.path("page.html")).unwrap();
    assert!(page.contains("A log was silent") && page.contains(expired), "{page}");
    // This also compares the notices of the two verifiers.
    crate::support::replay(&months.traffic.story.consortium.request(&[&months.traffic.export(AT)]));
}
