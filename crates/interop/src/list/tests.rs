use serde_json::Value;

use super::*;
use crate::{About, Formats};

/// The event's tags, each attribute as `type value tags (comment)`, and the notes.
fn listed(file: &[u8]) -> (String, Vec<String>, Vec<String>) {
    let formats = Formats::default();
    let imported = formats.import(file.to_vec(), About::default(), 1 << 20).unwrap();
    let event = &serde_json::from_slice::<Value>(&imported.document).unwrap()["Event"];
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let tags =
        |of: &Value| of["Tag"].as_array().into_iter().flatten().map(|tag| text(&tag["name"])).collect::<Vec<_>>();
    let attributes = event["Attribute"].as_array().unwrap().iter().map(|it| {
        let comment = it.get("comment").map(|comment| format!("({})", text(comment)));
        [text(&it["type"]), text(&it["value"])].into_iter().chain(tags(it)).chain(comment).collect::<Vec<_>>().join(" ")
    });
    (tags(event).join(" "), attributes.collect(), imported.notes)
}

fn refusal(file: &[u8]) -> String {
    Formats::default().import(file.to_vec(), About::default(), 1 << 20).err().unwrap().to_string()
}

#[test]
fn a_text_list_is_refanged_and_typed_and_its_other_lines_are_named() {
    let list = "# Phishing wave, TLP:GREEN\r\n\r\nhxxps://login[.]evil.example/a,b#top\r\n198.51.100[.]7  # C2\r\n\
                0.0.0.0 ads.evil.support\r\nask Bob about this\r\nD41D8CD98F00B204E9800998ECF8427E dropper\r\ninvoice.exe\r\n\
                evil[.]example/login\r\n2001:db8::7, 203.0.113.0/24\r\n198.51.100.7\r\n198.51.100.999\r\n";
    let (tags, attributes, notes) = listed(list.as_bytes());
    assert_eq!(tags, "tlp:green");
    let expected = [
        "url https://login.evil.example/a,b",
        "ip-dst 198.51.100.7 (C2)",
        "hostname ads.evil.support",
        "md5 d41d8cd98f00b204e9800998ecf8427e (dropper)",
        "filename invoice.exe",
        "url http://evil.example/login",
        "ip-dst 2001:db8::7",
        "ip-dst 203.0.113.0/24",
    ];
    assert_eq!(attributes, expected);
    let expected = [
        "line 6 is not understood and not shared: `ask Bob about this`",
        "line 12 is not understood and not shared: `198.51.100.999`",
        "repeated indicators, each shared once: 1",
    ];
    assert_eq!(notes, expected);
}

#[test]
fn a_label_counts_for_what_follows_it_and_a_footer_for_all() {
    let (tags, attributes, _) =
        listed(b"TLP:GREEN\na.example\n# not for others: TLP:RED\nb.example\n# TLP:CLEAR\nc.example\n");
    assert_eq!(tags, "tlp:green");
    assert_eq!(attributes, ["domain a.example", "domain b.example tlp:red", "domain c.example tlp:red"]);
    assert_eq!(listed(b"a.example\nb.example\n# TLP:AMBER").0, "tlp:amber");
    assert_eq!(listed(b"value;tlp\na.example;green\nClassification;TLP:RED\n").0, "tlp:red");
    assert_eq!(listed(b"# Domains, TLP:RED\na.example\n").0, "tlp:red");
    assert_eq!(listed(b"Indicator,Notes (TLP:AMBER)\na.example,x\n").0, "tlp:amber");
    assert_eq!(listed(b"# TLP:GREEN, PAP:GREEN\na.example\n").0, "tlp:green PAP:GREEN");
    assert_eq!(listed(b"a.example ; C2 ; RED\n").0, "tlp:red");
    assert_eq!(listed(b"# this is not TLP:CLEAR\na.example\n").0, "");
    let (tags, attributes, _) = listed(b"a.example;C2\nb.example;RED\na.example;again, TLP:AMBER\n");
    assert_eq!(tags, "tlp:amber");
    assert_eq!(attributes, ["domain a.example (C2)", "domain b.example tlp:red (RED)"]);
}

#[test]
fn csv_is_read_however_a_spreadsheet_saves_it() {
    let sheet = "Indicators, week 12;;;;\r\n;;;;\r\nTYPE;Indicator;Owner;Description;tlp\r\nip-src;198.51.100[.]7;Bob;\"C2;\r\nGraz\";Green\r\n\
                 \r\nDomain;evil.zip;;für alle;TLP:RED\r\nIP;see mail;;;red\r\nmutex;Global\\x 1;;;amber+strict\r\n;b.example;;;purple\r\n";
    let utf16: Vec<u8> = format!("\u{feff}{sheet}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let windows: Vec<u8> = sheet.chars().map(|c| c as u8).collect();
    for file in [format!("\u{feff}{sheet}").into_bytes(), utf16, windows] {
        let (tags, attributes, notes) = listed(&file);
        let expected = [
            "ip-src 198.51.100.7 tlp:green (C2;\nGraz)",
            "domain evil.zip tlp:red (für alle)",
            "mutex Global\\x 1 tlp:amber+strict",
            "domain b.example tlp:unreadable",
        ];
        assert_eq!((tags.as_str(), attributes), ("", expected.map(str::to_owned).to_vec()));
        let expected =
            ["columns that are not shared: `Owner`", "line 8 is not understood and not shared: `IP;see mail;;;red`"];
        assert!(notes.ends_with(&expected.map(str::to_owned)), "{notes:?}");
    }
}

#[test]
fn columns_are_found_by_their_header_or_else_by_their_content() {
    let (tags, attributes, _) = listed(b"Domain\tIP Address\tTLP\na.example\t192.0.2.1\tgreen\nb.example\t\tamber\n");
    assert_eq!(tags, "tlp:green");
    assert_eq!(attributes, ["domain a.example", "ip-dst 192.0.2.1", "domain b.example tlp:amber"]);
    let (_, attributes, notes) = listed(b"Victim,Adresse,Bemerkung\n192.0.2.9,198.51.100.7,Scanner\n");
    assert_eq!(attributes, ["ip-dst 198.51.100.7 (Scanner)"]);
    assert_eq!(notes, ["columns that are not shared: `Victim`"]);
}

#[test]
fn every_line_that_is_not_understood_has_its_number_in_the_notes() {
    let list = "a.example\n".repeat(30) + &"?\n".repeat(23) + "b.example\n?\n";
    let notes = listed(list.as_bytes()).2;
    assert!(notes.contains(&"also not understood and not shared: lines 51-53, 55".to_owned()), "{notes:?}");
}

#[test]
fn a_file_of_no_format_is_named_for_what_it_is() {
    let cases: [(&[u8], &str); 9] = [
        (b"%PDF-1.7\n\xe2\xe3", "it is a PDF document"),
        (b"PK\x03\x04..xl/workbook.xml", "it is a spreadsheet"),
        (b"\x01\x02\x03\x04\x00\x05", "it is binary data"),
        (b"<?xml version=\"1.0\"?><ioc/>", "it is XML"),
        (b"{\"playbook\": []}", "it is JSON, but of none of the formats misp"),
        (b"{\"info\": \"a\",}", "invalid JSON: unexpected `}` (line 1, column 14)"),
        (b"Dear all,\nplease block\nevil.example\nThanks", "only 1 of its 4 lines are indicators"),
        (b"- hosts: all\n  tasks: []\n", "neither rules nor a list"),
        (b"value,comment\na.example,\"open\nb.example,x\n", "quotation mark in line 2 is never closed"),
    ];
    for (file, expected) in cases {
        assert!(refusal(file).contains(expected), "{}", refusal(file));
    }
}

#[test]
fn a_damaged_list_gives_an_event_or_an_error() {
    let list = "T, TLP:GREEN;;\nvalue;type;tlp\n\"a[.]example\";domain;red\n192.0.2.1:80;ü;\n".as_bytes();
    for cut in 0..list.len() {
        for damaged in [list[..cut].to_vec(), list[cut..].to_vec(), [&list[..cut], b"\"", &list[cut..]].concat()] {
            if let Ok(list) = read(&damaged, "damaged") {
                assert_eq!(crate::misp::intake::check(&list.event), Ok(1));
            }
        }
    }
}
