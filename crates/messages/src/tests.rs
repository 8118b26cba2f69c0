//! The shipped catalogues, and the operator's files.

use super::catalogues::{build_checked_catalogue, list_variables};
use crate::catalogue::{ENGLISH_SOURCE, SHIPPED};
use crate::{CatalogueError, Catalogues, Locale, resolve_time_zone};

/// 2027-03-01 23:30 UTC.
const LATE_EVENING: u64 = 1_803_943_800;

fn load(name: &str, content: &[u8]) -> Result<Catalogues, CatalogueError> {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join(name), content).unwrap();
    std::fs::write(directory.path().join("README"), "not a catalogue").unwrap();
    Catalogues::load(directory.path())
}

#[test]
fn each_shipped_catalogue_has_every_message_with_the_same_variables() {
    let english = list_variables(ENGLISH_SOURCE).unwrap();
    assert_eq!(Vec::from_iter(&english["date"]), ["day", "month", "year"]);
    for (tag, source) in SHIPPED {
        assert_eq!(list_variables(source).unwrap(), english, "{tag}");
        assert_eq!(build_checked_catalogue(tag, source.to_owned()).err(), None, "{tag}");

        let is_marked = Catalogues::default().locale(Some(tag), None).translation_note().is_some();
        assert_eq!((source.contains("Model-translated"), is_marked), (tag != "en", tag != "en"), "{tag}");
    }
}

#[test]
fn numbers_plurals_and_times_follow_the_reader() {
    let written = |language, zone| {
        let locale = Catalogues::default().locale(language, zone);
        let objects = |count: u64| locale.message("report-object-count").with_count(count).to_string();
        [objects(0), objects(1), objects(12_345), locale.format_decimal(2.5), locale.format_time(LATE_EVENING)]
    };
    assert_eq!(written(None, None), ["0 objects", "1 object", "12,345 objects", "2.5", "2027-03-01 23:30 UTC"]);
    let german = ["0 Objekte", "1 Objekt", "12.345 Objekte", "2,5", "02.03.2027, 00:30 CET"];
    assert_eq!(written(Some("de"), Some("Europe/Vienna")), german);
    assert_eq!(
        written(Some("fr"), None),
        ["0 objet", "1 objet", "12\u{202f}345 objets", "2,5", "01/03/2027 23:30 UTC"]
    );

    assert_eq!(resolve_time_zone("europe/vienna").unwrap(), "Europe/Vienna");
    assert!(resolve_time_zone("Vienna").is_err() && resolve_time_zone("").is_err());
}

#[test]
fn an_operator_adds_a_language_or_corrects_one() {
    let catalogues = load("it.ftl", "\u{feff}report-heading = Rapporto\r\n".as_bytes()).unwrap();
    let italian = catalogues.locale(Some(&catalogues.resolve_language("IT-ch").unwrap()), None);
    assert_eq!([italian.text("report-heading"), italian.text("report-brief")], ["Rapporto", "In brief"]);
    let copy = Locale::from_parts(Some("it"), None, italian.operator_source().map(str::to_owned));
    assert_eq!(copy.text("report-heading"), "Rapporto");

    let refusal = catalogues.resolve_language("es").unwrap_err().to_string();
    assert_eq!(refusal, "unknown language `es`: this hub has de, en, fr, it");
    assert_eq!(Catalogues::default().locale(Some("it"), None).language(), "en");

    let german = load("de.ftl", b"report-heading = Lagebild\n").unwrap().locale(Some("de"), None);
    assert_eq!([german.text("report-heading"), german.text("report-brief")], ["Lagebild", "In Kürze"]);
}

#[test]
fn a_faulty_file_is_named_with_its_fault() {
    let long = vec![b'\n'; (1 << 20) + 1];
    let cases: [(&str, &[u8], &str); 8] = [
        ("it.ftl", b"report-brief = Breve\nreport-heading Rapporto\n", "line 2: "),
        ("it.ftl", b"report-headline = Rapporto\n", "no message `report-headline`"),
        ("it.ftl", b"report-title = Rapporto { $periodo }\n", "no variable `$periodo`"),
        ("it.ftl", b"report-heading = { -marca }\n", "cannot be used"),
        ("it.ftl", b"report-brief = A\nreport-brief = B\n", "defined twice"),
        ("it.ftl", b"report-brief = \xe8\n", "UTF-8"),
        ("it.ftl", &long, "larger than 1 MiB"),
        ("italian.ftl", b"", "language tag"),
    ];
    for (name, content, expected) in cases {
        let error = load(name, content).err().unwrap().to_string();
        assert!(error.contains(name) && error.contains(expected), "{error}");
    }
}
