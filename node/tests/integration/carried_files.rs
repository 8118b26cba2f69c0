//! What an attached or shared file says restricts it, however it is packed.

use std::collections::BTreeMap;
use std::io::{Cursor, Write};

use cresset_interop::intake::{Amendment, IntakeContext};
use cresset_interop::{FileImportOptions, Formats, signs};
use cresset_policy::detectors::{DetectorError, Detectors};
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::{IdentifierRole, Marking, Tlp};
use data_encoding::BASE64;
use serde_json::json;
use zip::unstable::write::FileOptionsExt;
use zip::write::SimpleFileOptions;

type Packer = fn(&[u8]) -> Vec<u8>;

const PACKERS: [Packer; 6] = [zip, gzip, tar, mail, |file| gzip(&tar(file)), |file| zip(&mail(&zip(&gzip(file))))];
const PICTURE: &[u8] = b"\x89PNG\r\n\x1a\n\0\0\0 xq@k7.de \0";

fn zip_with(options: SimpleFileOptions, members: &[(&str, &[u8])]) -> Vec<u8> {
    let mut writer = zip::ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in members {
        writer.start_file(*name, options).unwrap();
        writer.write_all(content).unwrap();
    }
    writer.finish().unwrap().into_inner()
}

fn zip(file: &[u8]) -> Vec<u8> {
    zip_with(SimpleFileOptions::default(), &[("notes", file)])
}

fn encrypted_zip() -> Vec<u8> {
    let mut writer = zip::ZipWriter::new(Cursor::new(Vec::new()));
    writer.start_file("notes", SimpleFileOptions::default().with_deprecated_encryption(b"infected").unwrap()).unwrap();
    writer.write_all(b"Steps").unwrap();
    writer.finish().unwrap().into_inner()
}

fn gzip(file: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::best());
    encoder.write_all(file).unwrap();
    encoder.finish().unwrap()
}

fn tar(file: &[u8]) -> Vec<u8> {
    let mut header = tar::Header::new_gnu();
    header.set_size(file.len() as u64);
    let mut builder = tar::Builder::new(Vec::new());
    builder.append_data(&mut header, "notes", file).unwrap();
    builder.into_inner().unwrap()
}

fn mail(file: &[u8]) -> Vec<u8> {
    let head =
        "Subject: Notes\nMIME-Version: 1.0\nContent-Type: application/octet-stream\nContent-Transfer-Encoding: base64";
    format!("{head}\n\n{}\n", BASE64.encode(file)).into_bytes()
}

fn word(text: &str) -> Vec<u8> {
    let body = format!("<w:document><w:p><w:r><w:t>{text}</w:t></w:r></w:p></w:document>");
    zip_with(
        SimpleFileOptions::default(),
        &[("[Content_Types].xml", b"<Types/>"), ("word/document.xml", body.as_bytes())],
    )
}

/// Marks a file as a hub does for `--label green`.
fn mark(file: &[u8], about: FileImportOptions<'_>) -> Result<CtiObject, DetectorError> {
    let formats = Formats::default();
    let imported = formats.import(file.to_vec(), about, 1 << 24).unwrap();
    let format = imported.format;
    let document =
        format.normalise(imported.document, &IntakeContext { secret: &[7; 32], groups: &[] }).unwrap().document;
    let summary = format.summarise(&document).unwrap().remove(0);
    let label = summary.takes_label(Tlp::Green).then_some(Tlp::Green);
    let amendment = Amendment { label, timestamp: summary.timestamp.or(Some(1)), ..Amendment::default() };

    let mut parsed = format.parse_all(&format.amend(document, &[amendment]).unwrap()).unwrap().remove(0);
    let files = signs::restrict_and_read_files(format, &mut parsed, &BTreeMap::new()).unwrap();
    Detectors::default().examine_with_files(format.schema(), &mut parsed.object, &files)?;
    Ok(parsed.object)
}

/// The marking of the unit that carries a file.
fn find_carrier(object: &CtiObject, file: &[u8]) -> Marking {
    let forms = [json!(BASE64.encode(file)).to_string(), json!(String::from_utf8_lossy(file)).to_string()];
    let mut units = object.units.iter();
    units.find(|unit| unit.attributes.iter().any(|field| forms.contains(&field.value))).unwrap().marking.clone()
}

fn mark_event(type_name: &str, file: &[u8]) -> Result<CtiObject, DetectorError> {
    let event = json!({ "Event": { "info": "Wave", "distribution": "3", "Attribute": [
        { "type": type_name, "value": "notes", "data": BASE64.encode(file) },
        { "type": "domain", "value": "hidden.example", "Tag": [{ "name": "tlp:red" }] },
    ]}});
    mark(event.to_string().as_bytes(), FileImportOptions::default())
}

/// A file's marking when it is attached to an event, embedded in STIX, and shared unchanged.
fn mark_everywhere(file: &[u8]) -> [Marking; 3] {
    let id = "0b1c2d3e-0000-4000-8000-000000000001";
    let bundle = json!({ "type": "bundle", "id": format!("bundle--{id}"), "objects": [
        { "type": "artifact", "spec_version": "2.1", "id": format!("artifact--{id}"), "payload_bin": BASE64.encode(file) },
    ]});
    [
        mark_event("attachment", file),
        mark(bundle.to_string().as_bytes(), FileImportOptions::default()),
        mark(file, FileImportOptions { format: Some("file"), ..FileImportOptions::default() }),
    ]
    .map(|object| find_carrier(&object.unwrap(), file))
}

fn is_open(marking: &Marking) -> bool {
    marking.tlp == Tlp::Green && marking.held.is_none() && marking.identifier_role <= Some(IdentifierRole::Attacker)
}

#[test]
fn a_label_or_a_mailbox_counts_in_every_container() {
    for (number, pack) in PACKERS.into_iter().enumerate() {
        assert_eq!(mark_everywhere(&pack(b"Steps")).each_ref().map(is_open), [true; 3], "{number}");
        for file in [b"TLP:RED\nSteps".to_vec(), word("TLP:RED"), b"host,tlp\na.example,red\n".to_vec()] {
            assert_eq!(mark_everywhere(&pack(&file)).map(|marking| marking.tlp), [Tlp::Red; 3], "{number}");
        }
    }

    let report = word("The account of ann.berg@lakeside-clinic.at was taken over.");
    for file in PACKERS.map(|pack| pack(&report)).into_iter().chain([report.clone()]) {
        assert_eq!(mark_everywhere(&file).map(|marking| marking.identifier_role), [Some(IdentifierRole::Unknown); 3]);
    }

    let named = zip_with(SimpleFileOptions::default(), &[("TLP_RED/notes.txt", b"Steps")]);
    assert_eq!(mark_everywhere(&named).map(|marking| marking.tlp), [Tlp::Red; 3]);
}

#[test]
fn a_document_inherits_from_the_values_that_it_repeats_and_may_be_classified() {
    let quoting = word("It called hidden.example twice.");
    assert_eq!(find_carrier(&mark_event("attachment", &quoting).unwrap(), &quoting).tlp, Tlp::Red);
    let classified = mark_event("attachment", &zip(&word("RESTREINT UE/EU RESTRICTED")));
    assert!(matches!(classified, Err(DetectorError::Classified { .. })));
}

#[test]
fn what_cannot_be_read_is_held_except_pictures_and_malware_samples() {
    let nested = (0..9).fold(b"Steps".to_vec(), |file, _| gzip(&file));
    let after_picture = zip_with(SimpleFileOptions::default(), &[("a", PICTURE), ("b", &encrypted_zip())]);
    let cut_off = gzip(b"Steps and more steps")[..20].to_vec();
    for (number, file) in
        [encrypted_zip(), b"Rar!\x1a\x07\0\xcf\x90".to_vec(), cut_off, nested, after_picture].iter().enumerate()
    {
        assert_eq!(mark_everywhere(file).map(|marking| marking.held.is_some()), [true; 3], "{number}");
    }

    for (type_name, file) in
        [("malware-sample", encrypted_zip()), ("attachment", PICTURE.into()), ("attachment", zip(PICTURE))]
    {
        assert!(is_open(&find_carrier(&mark_event(type_name, &file).unwrap(), &file)), "{type_name}");
    }
}

#[test]
fn a_files_name_identifies_and_restricts_it_but_is_not_shared() {
    let rule = "rule a { condition: true }";
    for (format, text) in [("list", "evil.example\n"), ("yara", rule), ("file", "Steps")] {
        let mark_named = |name| {
            mark(text.as_bytes(), FileImportOptions { format: Some(format), title: None, file_name: Some(name) })
                .unwrap()
        };
        let object = mark_named("Incident Lakeside Clinic.txt");
        let has_name = |unit: &cresset_protocol::object::cti::Unit| format!("{unit:?}").contains("Lakeside");
        assert!(!object.units.iter().any(|unit| has_name(&unit)), "{format}");
        assert!(object.units.markings().all(is_open), "{format}");
        assert_eq!(mark_named("Lakeside TLP:RED.txt").marking.tlp, Tlp::Red, "{format}");
    }

    // Earlier releases made the name the title, and an edited file must still replace what they published.
    let uuid_of =
        |title, file_name| mark(rule.as_bytes(), FileImportOptions { format: None, title, file_name }).unwrap().uuid;
    assert_eq!(uuid_of(None, Some("a.yar")), uuid_of(Some("a.yar"), None));
    assert_ne!(uuid_of(None, Some("a.yar")), uuid_of(None, Some("b.yar")));
}
