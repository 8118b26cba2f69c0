//! Labels in files that travel unchanged.

use cresset_interop::files::{FileFormat, FileKind, accept_uninspected};
use cresset_interop::{Correction, Format, Warning};
use cresset_protocol::object::marking::Tlp;

use super::{amended, take_in};
use crate::samples::{docx, ods, package, pdf, xlsx};

const FORMAT: FileFormat = FileFormat(FileKind::File);

fn marking(file: &[u8]) -> (Tlp, bool) {
    let object = take_in(file, Some("file"), Some(Tlp::Green)).unwrap();
    assert!(object.units.iter().all(|unit| unit.marking == object.marking));
    (object.marking.tlp, object.marking.held.is_some())
}

fn green(file: &[u8]) -> Vec<u8> {
    amended(&FORMAT, FORMAT.wrap(file.to_vec(), "file").unwrap().0, Some(Tlp::Green)).unwrap()
}

#[test]
fn a_label_anywhere_in_a_document_restricts_it() {
    let files = [
        pdf("BT /F 9 Tf (Steps) Tj 0 -700 Td [(TL) 20 (P:RED)] TJ ET", ""),
        pdf("BT /F 9 Tf (Steps) Tj ET", "9 0 obj <</Classification (RED)>> endobj"),
        docx("word/footer1.xml", "<w:p><w:r><w:t>TLP:</w:t></w:r><w:r><w:t>RED</w:t></w:r></w:p>"),
        docx("docProps/custom.xml", r#"<property name="TLP"><vt:lpwstr>Rot</vt:lpwstr></property>"#),
        xlsx("<oddHeader>&amp;C&amp;KFF0000TLP:RED</oddHeader>", ["Host", "Note", "a.example", "none"]),
        xlsx("", ["Host", "Sharing", "a.example", "RED"]),
        ods("<office:annotation><text:p>TLP:RED</text:p></office:annotation>"),
        b"host,note,tlp\na.example,none,red\n".to_vec(),
        b"<html><b>TLP:</b>&nbsp;<i>RED</i></html>".to_vec(),
        b"Subject: Steps\n\nTL=\nP=3ARED\n".to_vec(),
    ];
    for (number, file) in files.iter().enumerate() {
        assert_eq!(marking(file), (Tlp::Red, false), "file {number}");
    }
}

#[test]
fn an_ordinary_document_takes_the_publishers_label() {
    let files = [
        pdf("BT /F 9 Tf (TLP:CLEAR) Tj 0 -20 Td (Notes of the red team) Tj ET", ""),
        docx("word/header1.xml", "<w:p><w:t>Playbook</w:t></w:p>"),
        xlsx("", ["Host", "TLP", "a.example", "green"]),
        b"Call the owners, victims, and the police.\nThen isolate the host, copy its disk, and report.\n".to_vec(),
    ];
    for (number, file) in files.iter().enumerate() {
        assert_eq!(marking(file), (Tlp::Green, false), "file {number}");
    }
}

#[test]
fn what_cannot_be_read_is_held_until_the_publisher_accepts_it() {
    for file in [package(&[("notes.bin", "\0\0")]), b"\x89PNG\0\0\0".to_vec(), pdf("/Scan Do", "")] {
        let held = FORMAT.parse_one(&green(&file)).unwrap();
        assert!(held.object.marking.held.is_some() && held.warnings[0].to_string().contains("`--not-inspected`"));
        let accepted = FORMAT.parse_one(&accept_uninspected(&green(&file)).unwrap()).unwrap();
        assert_eq!((accepted.object.marking.tlp, accepted.object.marking.held), (Tlp::Green, None));
        assert!(matches!(accepted.warnings[..], [Warning::NotInspected { is_accepted: true, .. }]));
    }
    let labelled = accept_uninspected(&green(b"\0\0\0TLP:RED\0\x01")).unwrap();
    assert_eq!(FORMAT.parse(&labelled).unwrap().marking.tlp, Tlp::Red);
}

#[test]
fn one_answer_settles_a_sensitivity_label_a_column_of_victims_or_an_unreadable_file() {
    let sensitivity = r#"<property name="MSIP_Label_0b7e4f0c_Name"><vt:lpwstr>Confidential</vt:lpwstr></property>"#;
    let victims = xlsx("", ["Host", "Victim", "a.example", "Example Ltd"]);
    for file in [docx("docProps/custom.xml", sensitivity), victims, b"\0\x01".to_vec()] {
        assert_eq!(marking(&file), (Tlp::Red, true));
        let answered = FORMAT.correct(&green(&file), &Correction::Label(Tlp::Amber)).unwrap().native;
        let marking = FORMAT.parse(&answered).unwrap().marking;
        assert_eq!((marking.tlp, marking.held), (Tlp::Amber, None));
    }
}
