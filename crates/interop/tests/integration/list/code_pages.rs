//! Lists in legacy code pages.

use cresset_interop::extract::{self, ExtractionError};
use cresset_interop::intake::IntakeError;
use cresset_interop::{ListOptions, signs};
use cresset_protocol::object::marking::Tlp;
use encoding_rs::Encoding;

use super::{RenderedList, event, import_with, refusal};
use crate::samples::package;

fn encoded(code_page: &str, text: &str) -> Vec<u8> {
    let (bytes, _, is_lossy) = Encoding::for_label(code_page.as_bytes()).unwrap().encode(text);
    assert!(!is_lossy, "{text}");
    bytes.into_owned()
}

fn read_as(file: &[u8], encoding: Option<&str>) -> Result<RenderedList, IntakeError> {
    import_with(file, &ListOptions::parse(std::iter::empty(), encoding)?)
}

const UNNAMED: &str = "it is not UTF-8 and names no encoding";
const STAMPS: [(&str, &str); 10] = [
    ("cp1250", "ZASTRZEŻONE"),
    ("cp1250", "PŘÍSNĚ TAJNÉ"),
    ("cp1250", "KORLÁTOZOTT TERJESZTÉSŰ"),
    ("cp1250", "VYHRADENÉ"),
    ("cp1251", "ЗА СЛУЖЕБНО ПОЛЗВАНЕ"),
    ("cp1253", "ΠΕΡΙΟΡΙΣΜΕΝΗΣ ΧΡΗΣΗΣ"),
    ("cp1257", "VISIŠKAI SLAPTAI"),
    ("cp1257", "DIENESTA VAJADZĪBĀM"),
    ("iso-8859-5", "ЗА СЛУЖЕБНО ПОЛЗВАНЕ"),
    ("macintosh", "Nur für den Dienstgebrauch"),
];

fn mail(charset: &str, body: &[u8]) -> Vec<u8> {
    [format!("From: a@cert.example\nContent-Type: text/plain; charset={charset}\n\n").as_bytes(), body].concat()
}

#[test]
fn a_stamped_list_is_refused_until_its_code_page_is_named_and_then_held() {
    for (code_page, stamp) in STAMPS {
        let file = encoded(code_page, &format!("{stamp}\r\nindicator;comment\r\na.example;C2\r\n"));
        let error = read_as(&file, None).unwrap_err();
        assert_eq!((&*error.cause, error.position.unwrap().line), (UNNAMED, 1));
        assert!(error.hint.contains("--encoding"), "{}", error.hint);
        assert_eq!(read_as(&file, Some(code_page)).unwrap().tags, "tlp:unreadable", "{stamp}");
    }
    assert_eq!(read_as(b"ZASTRZE\xbdONE\na.example\n", Some("852")).unwrap().tags, "tlp:unreadable");
}

#[test]
fn a_stamped_file_counts_as_unread_unless_its_mail_names_the_code_page() {
    for (code_page, stamp) in STAMPS {
        let file = encoded(code_page, stamp);
        assert_eq!(extract::read(&file).unread, Some(ExtractionError::Encoding), "{stamp}");
        assert_eq!(extract::read(&mail("us-ascii", &file)).unread, Some(ExtractionError::Embedded), "{stamp}");

        let named = extract::read(&mail(code_page, &file));
        assert_eq!(named.unread, None, "{stamp}");
        assert!(signs::in_text(&named.text()).holds(Some(Tlp::Green)), "{stamp}");
    }
}

#[test]
fn an_unread_file_can_still_be_searched_for_a_name() {
    for (code_page, name) in [("cp1250", "Łukasz Żak"), ("cp1251", "Иван Петров"), ("cp1252", "Zoë Müller")]
    {
        assert!(extract::read(&encoded(code_page, name)).text().contains(name), "{name}");
    }
    assert_eq!(extract::read(b"GET /?session=FF01").unread, None);
}

#[test]
fn a_part_that_names_no_code_page_holds_its_mail_or_archive() {
    let list = encoded("cp1250", "a.example\nFałszywa płatność\n");
    assert_eq!(event(&mail("cp1250", &list)), "domain a.example");
    assert_eq!(event(&mail("us-ascii", &list)), "tlp:unreadable; domain a.example");

    let archive = package(&[("a.txt", &list[..]), ("b.txt", b"b.example\n")]);
    assert_eq!(event(&archive), "tlp:unreadable; domain b.example");
    assert_eq!(read_as(&archive, Some("1250")).unwrap().attributes, ["domain a.example", "domain b.example"]);
}

#[test]
fn labels_and_comments_are_read_in_the_named_code_page() {
    assert_eq!(read_as(&encoded("cp1251", "TLP:ЧЕРВЕНО\na.example\n"), Some("1251")).unwrap().tags, "tlp:red");
    for (code_page, comment) in [
        ("cp1250", "Fałszywa płatność"),
        ("cp1251", "Фалшива страница"),
        ("cp1252", "Gefälschte Überweisung – 20 €"),
        ("cp1253", "Ψεύτικη σελίδα"),
        ("cp1257", "Krāpnieciska vietne"),
        ("iso-8859-2", "Fałszywa płatność"),
    ] {
        let file = encoded(code_page, &format!("indicator;comment\na.example;{comment}\n"));
        assert_eq!(read_as(&file, Some(code_page)).unwrap().attributes, [format!("domain a.example ({comment})")]);
    }
    assert_eq!(read_as(b"a.example", Some("latin")).unwrap_err().cause, "unknown code page `latin`");
}

#[test]
fn tables_and_rules_in_a_code_page_are_refused() {
    let table = encoded("cp1252", "name;comment\r\nbank;Campaña\r\n");
    let error = cresset_interop::read_rows(table, 1 << 20, |heading| heading == "name").unwrap_err();
    assert_eq!(error.to_string(), format!("{UNNAMED} (line 2, column 11)"));
    assert_eq!(error.hint, "save it as CSV in UTF-8");

    assert!(refusal(&encoded("cp1250", "// ZASTRZEŻONE\nrule a { condition: true }")).starts_with(UNNAMED));
}
