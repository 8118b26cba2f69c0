//! Tests for importing lists of indicators.

mod code_pages;
mod documents;
mod editions;
mod json;
mod known_feeds;
mod mail;
mod records;
mod reports;
mod restrictions;
mod spreadsheets;
mod syntaxes;
mod values;
mod wording;

use cresset_interop::intake::IntakeError;
use cresset_interop::{FileImportOptions, Formats, ListLayout, ListOptions};
use cresset_test_support::growth::assert_linear;
use serde_json::Value;

#[derive(Debug)]
struct RenderedList {
    /// The event's tags.
    tags: String,
    /// `type value tags (comment)`, with `~` before a value that is not for detection.
    attributes: Vec<String>,
    notes: Vec<String>,
    layout: ListLayout,
}

fn import(file: &[u8], columns: &[&str]) -> Result<RenderedList, IntakeError> {
    import_with(file, &ListOptions::parse(columns.iter().copied(), None)?)
}

fn import_with(file: &[u8], options: &ListOptions) -> Result<RenderedList, IntakeError> {
    let formats = Formats::default();
    let (imported, layout) =
        formats.import_with_options(file.to_vec(), FileImportOptions::default(), options, 1 << 20)?;
    let event = &serde_json::from_slice::<Value>(&imported.document).unwrap()["Event"];
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let tags =
        |of: &Value| of["Tag"].as_array().into_iter().flatten().map(|tag| text(&tag["name"])).collect::<Vec<_>>();
    let attributes = event["Attribute"].as_array().unwrap().iter().map(|it| {
        let name = format!("{}{}", if it["to_ids"] == true { "" } else { "~" }, text(&it["type"]));
        let fields = ["distribution", "first_seen", "last_seen", "valid_until"];
        let fields = fields.into_iter().filter_map(|key| Some(format!("{key}={}", text(it.get(key)?))));
        let comment = it.get("comment").map(|comment| format!("({})", text(comment)));
        [name, text(&it["value"])]
            .into_iter()
            .chain(tags(it))
            .chain(fields)
            .chain(comment)
            .collect::<Vec<_>>()
            .join(" ")
    });
    let notes = imported.notes;
    let layout = layout.unwrap();
    Ok(RenderedList { tags: tags(event).join(" "), attributes: attributes.collect(), notes, layout })
}

/// Reads a file as a list, whatever it looks like. Returns the event and the layout.
fn read(file: &[u8]) -> Result<(Vec<u8>, ListLayout), IntakeError> {
    let about = FileImportOptions { format: Some("list"), ..FileImportOptions::default() };
    let formats = Formats::default();
    let (imported, layout) = formats.import_with_columns(file.to_vec(), about, &[], usize::MAX)?;
    Ok((imported.document, layout.unwrap()))
}

fn listed(file: &[u8]) -> (String, Vec<String>, Vec<String>) {
    let RenderedList { tags, attributes, notes, .. } = import(file, &[]).unwrap();
    (tags, attributes, notes)
}

/// The event's tags and its attributes, separated by `; `.
fn event(file: &(impl AsRef<[u8]> + ?Sized)) -> String {
    let (tags, attributes, _) = listed(file.as_ref());
    Some(tags).filter(|tags| !tags.is_empty()).into_iter().chain(attributes).collect::<Vec<_>>().join("; ")
}

/// Checks all cases before it fails.
#[track_caller]
fn check(cases: &[(&str, &str)]) {
    let wrong = cases.iter().filter_map(|(list, expected)| {
        let found = import(list.as_bytes(), &[]).map_or_else(|error| error.to_string(), |_| event(list));
        (found != *expected).then(|| format!("{list:?}\n  expected {expected}\n     found {found}\n"))
    });
    let wrong: String = wrong.collect();
    assert!(wrong.is_empty(), "{wrong}");
}

fn refusal(file: &[u8]) -> String {
    Formats::default().import(file.to_vec(), FileImportOptions::default(), 1 << 20).err().unwrap().to_string()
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
        "~filename invoice.exe",
        "url http://evil.example/login",
        "ip-dst 2001:db8::7",
        "ip-dst 203.0.113.0/24",
    ];
    assert_eq!(attributes, expected);
    let expected = [
        "repeated indicators, each shared once: 1",
        "line 6 is not understood and not shared: `ask Bob about this`",
        "line 12 is not understood and not shared: `198.51.100.999`",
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
    assert_eq!(attributes, ["domain a.example", "domain b.example tlp:red"]);
}

#[test]
fn csv_is_read_however_a_spreadsheet_saves_it() {
    let sheet = "Indicators, week 12;;;;\r\n;;;;\r\nTYPE;Indicator;Owner;Description;tlp\r\nip-src;198.51.100[.]7;Bob;\"C2;\r\nGraz\";Green\r\n\
                 \r\nDomain;evil.zip;;für alle;TLP:RED\r\nIP;see mail;;;red\r\nmutex;Global\\x 1;;;amber+strict\r\n;b.example;;;purple\r\n";
    let utf16: Vec<u8> = format!("\u{feff}{sheet}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for file in [format!("\u{feff}{sheet}").into_bytes(), utf16] {
        let (tags, attributes, notes) = listed(&file);
        let expected = [
            "ip-src 198.51.100.7 tlp:green (C2;\nGraz)",
            "domain evil.zip tlp:red (für alle)",
            "mutex Global\\x 1 tlp:amber+strict",
            "domain b.example tlp:unreadable",
        ];
        assert_eq!((tags.as_str(), attributes), ("", expected.map(str::to_owned).to_vec()));
        let expected = [
            "columns that are not shared: `Owner`",
            "line 10 may have a restriction, so it waits for review: `b.example`",
            "line 8 is not understood and not shared: `IP;see mail;;;red`",
        ];
        assert!(notes.ends_with(&expected.map(str::to_owned)), "{notes:?}");
    }
}

#[test]
fn columns_are_found_by_their_header_or_else_by_their_content() {
    let (tags, attributes, _) = listed(b"Domain\tIP Address\tTLP\na.example\t192.0.2.1\tgreen\nb.example\t\tamber\n");
    assert_eq!(tags, "tlp:green");
    assert_eq!(attributes, ["domain a.example", "ip-dst 192.0.2.1", "domain b.example tlp:amber"]);
    let (_, attributes, _) = listed(b"Victim,Adresse,Bemerkung\n192.0.2.9,198.51.100.7,Scanner\n");
    assert_eq!(attributes, ["ip-dst 198.51.100.7 (Scanner)", "~target-machine 192.0.2.9 (Scanner)"]);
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
        (b"%PDF-1.7\n\xe2\xe3", "the PDF document cannot be read: it is damaged"),
        (b"PK\x03\x04..xl/workbook.xml", "the spreadsheet cannot be read"),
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
            if let Ok((event, _)) = read(&damaged) {
                assert_eq!(cresset_interop::misp::intake::check(&event), Ok(1));
            }
        }
    }
}

#[test]
fn the_layout_has_every_column_and_line() {
    let list = "# Wave 12\nIndicator,Victim,Ticket,TLP\na.example,,1,\nb.example,,2,\n\nc.example,,3,RED\nsee mail,,4,\nx.zip,,5,\n";
    let layout = import(list.as_bytes(), &[]).unwrap().layout;
    let text = |rows: Vec<(String, String)>| rows.iter().map(|(a, b)| format!("{a}: {b}")).collect::<Vec<_>>();
    let columns = [
        "1 Indicator: indicator",
        "2 Victim: victims, stay national",
        "3 Ticket: unknown, not shared",
        "4 TLP: label, read and not shared",
    ];
    assert_eq!(text(layout.column_rows()), columns);
    let lines = [
        "indicators: 3-4",
        "indicators (TLP:RED): 6",
        "ambiguous, not for detection: 8",
        "header, not shared: 2",
        "text, not shared: 1",
        "not understood, not shared: 7",
    ];
    assert_eq!(text(layout.line_rows()), lines);
}

#[test]
fn the_operator_corrects_a_column() {
    let attributes = |list: &str, columns| {
        import(list.as_bytes(), columns).map(|it| it.attributes.join("; ")).map_err(|it| it.cause)
    };
    let list = "Von,Nach,Grund\n192.0.2.1,198.51.100.7,Scan\n";
    assert!(attributes(list, &[]).unwrap_err().ends_with("known to hold indicators: `Von`, `Nach`, `Grund`"));
    assert_eq!(attributes(list, &["von=ip-src", "3=comment"]).unwrap(), "ip-src 192.0.2.1 (Scan)");
    assert_eq!(
        attributes(list, &["Von=indicator", "Nach=victim"]).unwrap(),
        "ip-dst 192.0.2.1; ~target-machine 198.51.100.7"
    );
    assert_eq!(
        attributes("src_ip,dst_ip\n192.0.2.1,198.51.100.7\n", &["src_ip=victim", "dst_ip=ip"]).unwrap(),
        "ip-dst 198.51.100.7; ~target-machine 192.0.2.1"
    );
    assert_eq!(attributes("login.zip\n", &["1=domain"]).unwrap(), "domain login.zip");
    assert_eq!(attributes(list, &["Ziel=ip"]).unwrap_err(), "it has no column `Ziel`");
    assert_eq!(attributes(list, &["Von=banana"]).unwrap_err(), "invalid column `Von=banana`: unknown meaning");
}

mod slow {
    use super::*;

    #[test]
    fn the_cost_of_a_list_is_linear() {
        for unit in [
            "a.example,",
            "http://a.example/x,y",
            "# TLP:RED\na.example\n",
            "a.example,\"x\ny\"\n",
            "|a\n",
            "x y, z\n",
            " - ",
        ] {
            let list = |bytes: usize| format!("value,comment\n{}", unit.repeat(bytes / unit.len()));
            assert_linear(unit, 1 << 16, |bytes| drop(read(list(bytes).as_bytes())));
        }
    }
}
