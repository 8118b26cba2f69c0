//! The summary of `replay`, and the HTML page.

use cresset_policy::Engine;
use cresset_protocol::object::marking::{Marking, Tlp};

use super::check::{Terms, plan, release};
use super::months::{AT, Archives, ArchivesFixture};
use crate::support::traffic::TrafficFixture;
use crate::support::with_manifest;

fn page(months: &ArchivesFixture, bundles: &str, code: i32) -> String {
    months
        .run(&format!("replay {bundles} --html page.html"))
        .expect(code, &["result sha256:", "Wrote the page to /", "/page.html\n"]);
    std::fs::read_to_string(months.path("page.html")).unwrap()
}

#[test]
fn the_page_tells_the_story_and_loads_nothing() {
    let months = ArchivesFixture::pass();
    let html = page(&months, "ALL", 0);
    let expected = [
        "The records of Austria, Estonia, Finland and Luxembourg are intact",
        "All 5 releases followed the rules in force",
        "A withdrawal is not answered by Finland",
        "Austria withdraws an item (personal data).",
        "confirmed in 2 of 3 cases",
        "<b>2 of 3</b><small>within 2 seconds</small>",
        "<b>1 of 3</b><small>within 72 hours</small>",
        "EE keeps it: =court order &#60;script&#62;",
        // TLP:RED from AT to AT, EE, FI and LU.
        r#"Austria</th><td class="self"></td><td class="zero">0</td><td class="zero">0</td><td class="shade4">1</td>"#,
        "Limits of the evidence",
    ];
    for text in expected {
        assert!(html.contains(text), "{text} is not in\n{html}");
    }
    // The reason of a withdrawal may itself be personal data.
    for text in ["<script", "src=", "href=", "url(", "@import", "names a victim"] {
        assert!(!html.contains(text), "{text} is in\n{html}");
    }
    let result = months.run("replay ALL --json").stderr;
    assert!(html.contains(result.trim().rsplit(':').next().unwrap()));
}

#[test]
fn records_that_fail_give_findings_and_no_figures() {
    let months = ArchivesFixture::pass();
    let mut bundle = months.traffic.export(AT);
    with_manifest(&mut bundle, |manifest| manifest.created.0 += 1);
    months.write("forged", &bundle);
    let html = page(&months, "forged.tar", 40);
    assert!(
        html.contains("Do not rely on these records") && html.contains("tell the consortium&#39;s officers"),
        "{html}"
    );
    assert!(!html.contains("<table") && !html.contains("followed the rules"), "{html}");
    assert!(!page(&months, "at.tar --hub EE", 12).contains("followed the rules"));
}

#[test]
fn no_findings_take_at_most_ten_lines() {
    let mut hubs = Archives::of(TrafficFixture::begin());
    for number in 0..40 {
        hubs.traffic.share(number % 4, &[Marking::new(Tlp::Green)], &[]);
    }
    hubs.export_all();
    let told = ["Logs of AT, EE, FI and LU up to ", "The decisions of 40 releases were repeated.", "\nNo findings.\n"];
    let short = hubs.run("replay ALL").expect(0, &told).stdout;
    assert!(short.starts_with("WITNESSED: ") && short.lines().count() <= 10, "{short}");

    let full = hubs.run("replay ALL --verbose").expect(0, &["Limits of this evidence", "Object "]).stdout;
    assert!(full.lines().take(2).eq(short.lines().take(2)) && full.lines().count() > 200, "{full}");

    // The longest summary: confirmations are missing, and the hub has a new key.
    hubs.traffic.share(AT, &[Marking::new(Tlp::Green)], &[]);
    hubs.traffic.story.logs[AT].checkpoint();
    let consortium = &mut hubs.traffic.story.consortium;
    consortium.change(|body| body.hubs[AT].tls_keys[0].0[0] ^= 0x80);
    hubs.write("at", &hubs.traffic.export(AT));
    let told = ["Ask for a new export", "No findings.", "Worth reading: 1 operational event."];
    let short = hubs.run("replay at.tar").expect(10, &told).stdout;
    assert!(short.lines().count() <= 10, "{short}");
}

#[test]
fn the_page_begins_with_verdict_and_rules_and_shows_approvals() {
    let mut hubs = Archives::of(TrafficFixture::begin());
    let planned = plan(&hubs.traffic, &Engine::baseline().unwrap(), Tlp::Amber, &[1], &Terms::default());
    release(&mut hubs.traffic, planned, Some(1002));
    let line = format!("check at.tar --until {} --html page.html", hubs.traffic.now);
    hubs.traffic.advance_clocks(60);
    hubs.export_all();

    hubs.run_with(&line, &["--rule", "from=AT second-person", "--rule", "from=AT tlp=amber only-to=EE"])
        .expect(14, &[]);
    let html = std::fs::read_to_string(hubs.path("page.html")).unwrap();
    let in_order = [
        "Verdict: WITNESSED",
        "HOLDS: AT logged no content without a second person",
        "BROKEN: AT logged TLP:AMBER or stricter for a recipient other than EE, 1 time.",
        "Not logged: ",
        "Findings and what to do",
        "1 release with an approval",
        "user 1001",
        "user 1002",
        "Confirmation by other Member States",
    ];
    let places = in_order.map(|text| html.find(text).unwrap_or_else(|| panic!("{text} is not in\n{html}")));
    assert!(places.is_sorted(), "{places:?}");
}
