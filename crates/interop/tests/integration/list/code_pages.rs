//! Lists in legacy code pages.

use cresset_interop::ListOptions;
use cresset_interop::intake::IntakeError;
use cresset_protocol::object::marking::Tlp;
use encoding_rs::Encoding;

use super::{RenderedList, event, import_with, refusal};

fn encoded(code_page: &str, text: &str) -> Vec<u8> {
    let (bytes, _, is_lossy) = Encoding::for_label(code_page.as_bytes()).unwrap().encode(text);
    assert!(!is_lossy, "{text}");
    bytes.into_owned()
}

fn read_as(file: &[u8], encoding: Option<&str>) -> Result<RenderedList, IntakeError> {
    import_with(file, &ListOptions::parse(std::iter::empty(), encoding)?)
}

#[test]
fn a_stamp_holds_in_every_code_page_whichever_is_stated() {
    let stamps = [
        encoded("cp1250", "ZASTRZEŻONE"),
        encoded("cp1250", "PŘÍSNĚ TAJNÉ"),
        encoded("cp1250", "KORLÁTOZOTT TERJESZTÉSŰ"),
        encoded("cp1250", "VYHRADENÉ"),
        encoded("cp1251", "ЗА СЛУЖЕБНО ПОЛЗВАНЕ"),
        encoded("cp1253", "ΠΕΡΙΟΡΙΣΜΕΝΗΣ ΧΡΗΣΗΣ"),
        encoded("cp1257", "VISIŠKAI SLAPTAI"),
        encoded("cp1257", "DIENESTA VAJADZĪBĀM"),
        encoded("iso-8859-5", "ЗА СЛУЖЕБНО ПОЛЗВАНЕ"),
        encoded("macintosh", "Nur für den Dienstgebrauch"),
        b"ZASTRZE\xbdONE".to_vec(),
    ];
    for stamp in stamps {
        let file = [&stamp[..], b"\r\nindicator;comment\r\na.example;C2\r\n"].concat();
        for encoding in [None, Some("1252")] {
            assert_eq!(read_as(&file, encoding).unwrap().tags, "tlp:unreadable", "{}", stamp.escape_ascii());
        }
        let as_file = cresset_interop::signs::in_text(&cresset_interop::extract::read(&file).text());
        assert!(as_file.holds(Some(Tlp::Green)), "{}", stamp.escape_ascii());
    }
}

#[test]
fn a_colour_is_read_in_its_code_page() {
    let red = encoded("cp1251", "TLP:ЧЕРВЕНО\na.example\n");
    assert_eq!(event(&red), "tlp:red; domain a.example");
    assert_eq!(read_as(&red, Some("1252")).unwrap().tags, "tlp:unreadable");
    assert_eq!(event(&encoded("cp1252", "TLP GRÜN\na.example\n")), "tlp:green; domain a.example");
}

#[test]
fn a_comment_arrives_intact_or_the_hub_asks() {
    let clear = [
        ("cp1250", "Fałszywa płatność"),
        ("cp1250", "Falešná přihlašovací stránka"),
        ("cp1251", "Фалшива страница"),
        ("cp1252", "Gefälschte Überweisung – 20 €"),
        ("cp1252", "Hameçonnage détecté après la mise à jour"),
        ("cp1252", "Campaña de suplantación"),
        ("cp1252", "Página de autenticação"),
        ("cp1252", "Attività malevola"),
        ("cp1252", "Forsøg på svindel"),
        ("cp1252", "Accès initial"),
        ("cp1252", "Lié à Emotet"),
        ("cp1253", "Ψεύτικη σελίδα"),
    ];
    let unclear = [
        ("cp1250", "Pagină falsă"),
        ("cp1250", "Lažni račun"),
        ("cp1250", "Hamis bejelentkező oldal"),
        ("cp1257", "Sukčiavimas"),
        ("cp1257", "Krāpnieciska vietne"),
        ("iso-8859-2", "Fałszywa płatność"),
    ];
    let mut wrong = Vec::new();
    for case @ (code_page, comment) in clear.into_iter().chain(unclear) {
        let file = encoded(code_page, &format!("indicator;comment\na.example;{comment}\n"));
        let expected = [format!("domain a.example ({comment})")];
        assert_eq!(read_as(&file, Some(code_page)).unwrap().attributes, expected);
        match read_as(&file, None) {
            Ok(list) if list.attributes == expected && list.tags.is_empty() => {}
            Err(error) if unclear.contains(&case) && error.hint.contains("--encoding") => {}
            other => wrong.push(format!("{comment}: {:?}", other.map(|list| (list.attributes, list.notes)))),
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert_eq!(event(&encoded("cp1250", "indicator;ticket\na.example;Pagină falsă\n")), "domain a.example");
    assert_eq!(read_as(b"a.example", Some("latin")).unwrap_err().cause, "unknown code page `latin`");
}

#[test]
fn a_table_is_read_in_its_detected_code_page() {
    let cases = [
        ("cp1250", "Fałszywa płatność"),
        ("cp1251", "Фалшива страница"),
        ("cp1252", "Campaña de suplantación"),
        ("cp1253", "Ψεύτικη σελίδα"),
    ];
    for (code_page, comment) in cases {
        let file = encoded(code_page, &format!("name;comment\r\nbank;{comment}\r\n"));
        let table = cresset_interop::read_rows(file, 1 << 20, |heading| heading == "name").unwrap();
        assert_eq!(table.rows[0].cells, ["bank", comment]);
    }
}

#[test]
fn rules_with_a_stamp_in_another_code_page_are_refused() {
    assert!(refusal(&encoded("cp1250", "// ZASTRZEŻONE\nrule a { condition: true }")).starts_with("it is not UTF-8"));
}
