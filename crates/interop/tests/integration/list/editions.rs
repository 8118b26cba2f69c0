//! Lists as editions of a feed.

use cresset_interop::feed::{Edition, FeedOptions, ListDocument, is_imported_edition};
use cresset_interop::intake::IntakeError;
use cresset_interop::{FileImportOptions, Formats, ListOptions, hold_list};

fn import(text: &str) -> Result<Vec<u8>, IntakeError> {
    let options = ListOptions { feed: Some(FeedOptions::parse("c2", Some("green"))?), ..ListOptions::default() };
    let formats = Formats::default();
    let (imported, _) = formats.import_with_options(text.into(), FileImportOptions::default(), &options, 1 << 20)?;
    Ok(imported.document)
}

fn edition(text: &str) -> Edition {
    let document = import(text).unwrap();
    ListDocument::parse(&document)
        .unwrap()
        .into_answered_edition(&[7; 32], None, &|text| text == "erased.example", None)
        .unwrap()
}

fn document(text: &str) -> String {
    String::from_utf8(edition(text).document).unwrap()
}

#[test]
fn order_comment_lines_and_last_sightings_do_not_change_an_edition() {
    assert_eq!(
        document("# Last updated: 2026-03-04\na.example # loader\nb.example\na.example # panel\n"),
        document("# Last updated: 2026-03-05\n# 2 entries\nb.example\na.example # panel\na.example # loader\n"),
    );
    let table = |day: u8| document(&format!("domain,first_seen,last_seen\na.example,2025-01-01,2026-03-0{day}\n"));
    assert_eq!(table(4), table(5));
    assert!(table(4).contains("2025-01-01"));
}

#[test]
fn a_value_keeps_its_uuid_and_an_excluded_one_is_left_out() {
    let first = edition("a.example\nb.example\n");
    let second = edition("c.example\nerased.example\nb.example");
    assert_eq!(first.uuid, second.uuid);
    assert_eq!(first.values.intersection(&second.values).count(), 1);
    assert_eq!((second.values.len(), second.excluded), (2, 1));
    assert!(second.header.ends_mid_line && !first.header.ends_mid_line);
}

#[test]
fn stated_labels_and_holds_prevail() {
    assert!(document("a.example\n").contains("PAP:GREEN"));
    let stated = document("# PAP:RED\na.example\n");
    assert!(stated.contains("PAP:RED") && !stated.contains("PAP:GREEN"), "{stated}");
    assert!(is_imported_edition(&hold_list(&import("a.example\n").unwrap()).unwrap()));
}

#[test]
fn a_document_with_the_fields_of_an_n6_record_is_refused() {
    let with = |fields: &str| import(&format!(r#"{{{fields},"category":"cnc","restriction":"public"}}"#));
    assert!(is_imported_edition(&with(r#""fqdn":"a.example""#).unwrap()));
    for fields in [r#""Event":{"info":"Other"}"#, r#""type":"bundle","objects":[]"#] {
        assert!(with(fields).unwrap_err().cause.contains("not a list"), "{fields}");
    }
}

#[test]
fn error_pages_are_no_editions() {
    for page in [
        "",
        "# no entries today\n",
        "<!DOCTYPE html><html><body><p>192.0.2.1</p></body></html>",
        "{\"error\":\"rate limit\"}",
        "{\"info\":\"maintenance\"}",
        "Too many requests, please try again later.\n192.0.2.1\n",
    ] {
        assert!(import(page).is_err(), "{page}");
    }
}

#[test]
fn a_list_without_entries_is_an_empty_edition_and_an_error_message_is_none() {
    let options = ListOptions {
        feed: Some(FeedOptions::parse("c2", None).unwrap().with_earlier_columns(Vec::new())),
        ..ListOptions::default()
    };
    let formats = Formats::default();
    for (text, values) in [
        ("ip,count\n", Some(0)),
        ("# Hosts\n127.0.0.1 localhost\n", Some(0)),
        ("Too many requests, try later\n", None),
        ("Forbidden\n", None),
        ("eins,zwei\na.example,b.example\n", None),
    ] {
        let imported = formats.import_with_options(text.into(), FileImportOptions::default(), &options, 1 << 20).ok();
        let event = imported.map(|(list, _)| serde_json::from_slice::<serde_json::Value>(&list.document).unwrap());
        assert_eq!(event.map(|event| event["Event"]["Attribute"].as_array().map_or(0, Vec::len)), values, "{text}");
    }
}
