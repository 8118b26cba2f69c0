//! `replay --html`.

use super::months::{AT, ArchivesFixture};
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
