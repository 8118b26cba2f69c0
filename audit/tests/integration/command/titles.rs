//! Titles that a hub adds to its bundle.

use cresset_protocol::ids::ObjectUuid;
use serde_json::json;

use super::months::{AT, ArchivesFixture, EE};

/// A title with a spreadsheet formula, HTML markup and a terminal escape character.
const TITLE: &str = "=Wiper <b>wave</b>\u{1b}";

fn write_with(months: &ArchivesFixture, name: &str, hub: usize, titles: &str) {
    let mut bundle = months.traffic.export(hub);
    bundle.0.insert("titles.jsonl".to_owned(), titles.as_bytes().to_vec());
    months.write(name, &bundle);
}

fn line(object: &ObjectUuid, title: &str) -> String {
    format!("{}\n", json!({ "object": object.hyphenated(), "title": title }))
}

#[test]
fn titles_are_shown_as_unverified_text_and_change_no_result() {
    let months = ArchivesFixture::pass();
    let object = months.february.object;
    let shown = "=Wiper <b>wave</b>";
    write_with(&months, "titled", AT, &line(&object, TITLE));
    assert_eq!(months.run("replay titled.tar --json").stdout, months.run("replay at.tar --json").stdout);

    months.run("replay titled.tar --verbose").expect(0, &[&format!("unverified title: {shown}\n"), "format misp"]);
    months.run("releases titled.tar").expect(0, &["UNVERIFIED TITLE", &format!("{shown}\n"), "unverified claims"]);
    months.run("releases titled.tar --csv").expect(0, &[&format!(",misp,\"'{shown}\",WITNESSED")]);
    let facts = "format misp, up to TLP:GREEN, first released at 2027-02-28T23:59:59Z.";
    months.run(&format!("journey {} titled.tar", object.hyphenated())).expect(0, &[facts, "Unverified title: =Wiper"]);
    months.run("replay titled.tar --html page.html").expect(0, &[]);
    let page = std::fs::read_to_string(months.path("page.html")).unwrap();
    assert!(page.contains("Title, unverified") && page.contains("=Wiper &#60;b&#62;wave"), "{page}");

    let plain = months.run("releases at.tar --json").expect(0, &["cresset audit export --titles"]);
    assert_eq!(plain.rows(&["format", "unverified_title"])[0], "misp null");
}

#[test]
fn markup_in_a_title_stays_text_on_the_page() {
    let months = ArchivesFixture::pass();
    write_with(&months, "hostile", AT, &line(&months.february.object, r#"</td><img a="b" c='d'>&lt; `{{ style }}`"#));
    months.run("replay hostile.tar --html page.html").expect(0, &[]);
    let page = std::fs::read_to_string(months.path("page.html")).unwrap();
    let escaped = "<div>&#60;/td&#62;&#60;img a=&#34;b&#34; c=&#39;d&#39;&#62;&#38;lt; `{{ style }}`</div>";
    assert!(page.contains(escaped) && !page.contains("<img"), "{page}");
    assert!(page.contains(r#"content="default-src 'none'; style-src 'unsafe-inline'""#), "{page}");
}

#[test]
fn a_hub_cannot_name_the_objects_of_another_and_a_damaged_file_costs_only_the_titles() {
    let months = ArchivesFixture::pass();
    write_with(&months, "claiming", EE, &line(&months.february.object, "Not mine"));
    assert!(!months.run("releases at.tar claiming.tar").expect(0, &[]).stdout.contains("Not mine"));

    write_with(&months, "damaged", AT, &format!("{}{{\"object\": \"", line(&months.february.object, "Mine")));
    let run = months.run("releases damaged.tar").expect(0, &["line 2 of `titles.jsonl` is not a UUID with a title"]);
    assert!(!run.stdout.contains("Mine"), "{}", run.stdout);
}
