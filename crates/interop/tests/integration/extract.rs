//! Tests for extracting text from documents.

use cresset_interop::extract::{ExtractionError, TextFragment, TextLocation, decode_text, outside_cells, read};

use crate::samples::{docx, ods, package, pdf, stream, xlsx};

const STEPS: &str = "BT /F 10 Tf (Steps) Tj ET";

fn texts(pieces: &[TextFragment], place: &TextLocation) -> Vec<String> {
    pieces.iter().filter(|piece| piece.place == *place).map(|piece| piece.text.clone()).collect()
}

/// The texts found at `place`. Asserts that the whole file was readable.
fn found(file: &[u8], place: TextLocation) -> Vec<String> {
    let extracted = read(file);
    assert_eq!(extracted.unread, None);
    texts(&extracted.pieces, &place)
}

fn property(name: &str) -> TextLocation {
    TextLocation::Property(name.to_owned())
}

#[test]
fn text_is_decoded_from_the_usual_encodings() {
    let utf16 = |text: &str, unit: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(unit).collect::<Vec<_>>();
    let marked = "\u{feff}für €";
    for file in ["für €".into(), marked.into(), utf16(marked, u16::to_le_bytes), utf16(marked, u16::to_be_bytes)] {
        assert_eq!(decode_text(&file).as_deref(), Ok("für €"));
    }
    assert_eq!(decode_text(b"f\xfcr \x80"), Err(ExtractionError::Encoding));
    assert_eq!(decode_text(&utf16("für", u16::to_le_bytes)), Err(ExtractionError::Binary));
    assert!(decode_text(b"<?xml version='1.0' encoding='cp1250'?><a>\xaf</a>").unwrap().ends_with("<a>Ż</a>"));
    assert_eq!(found(b"J=C3=BCr=\r\ngen", TextLocation::Body)[1], "Jürgen");
    let binary = [&b"\0\0\x01plain text\xff\x01\x02"[..], &utf16("wide text", u16::to_le_bytes), &[0xff; 30]].concat();
    assert_eq!(texts(&read(&binary).pieces, &TextLocation::Body), ["plain text\nwide text"]);
}

#[test]
fn glyphs_of_a_pdf_become_words_cells_and_lines() {
    let content = r"BT /F 10 Tf (TL) Tj ET BT 10 0 Td [(P) 30 (:) -400 (f\374r \(us\))] TJ 200 0 Td <41 42> Tj
        12 TL (next) ' ET BI /W 1 ID ((( EI";
    assert_eq!(found(&pdf(content, ""), TextLocation::Body), ["TLP: für (us)\tAB\nnext"]);
}

#[test]
fn fonts_of_a_pdf_map_codes_to_characters() {
    let map = b"1 beginbfchar <0001> <0054> endbfchar 2 beginbfrange <0002> <0006> <004C> <0007> <0007> [<00660069>] endbfrange";
    let composite = b"4 0 obj <</Type /Font /DescendantFonts [<</W [1 [600]]>>] /ToUnicode 6 0 R>> endobj\n";
    let file = pdf("BT /G 9 Tf <0001000200060007> Tj ET", [&composite[..], &stream(6, "", map)].concat());
    assert_eq!(found(&file, TextLocation::Body), ["TLPfi"]);
    let simple = "4 0 obj <</Type /Font /Encoding <</Differences [1 /g17 /R /uni0045 /D]>> >> endobj";
    assert_eq!(found(&pdf("BT /G 9 Tf <01020304> Tj ET", simple), TextLocation::Body), ["RED"]);
    let unmapped = pdf("BT /F 9 Tf (Steps) Tj /G 9 Tf <000100020003000400050006> Tj ET", composite);
    assert_eq!(read(&unmapped).unread, Some(ExtractionError::Font));
}

#[test]
fn a_pdf_gives_its_forms_annotations_properties_and_earlier_revisions() {
    let objects = [
        stream(5, "/Subtype /Form /BBox [0 0 1 1]", b"BT /F 9 Tf (stamp) Tj ET /X Do"),
        stream(6, "/Type /ObjStm /First 9", b"7 0 8 22 <</Contents (a note)>><</Keywords <FEFF00FC>>>"),
        stream(9, "/Type /Metadata", b"<x><dc:title><rdf:Alt><rdf:li>Plan</rdf:li></rdf:Alt></dc:title></x>"),
        stream(10, "/Type /EmbeddedFile", b"attached"),
        stream(3, "", b"/X Do"),
    ];
    let file = pdf(STEPS, objects.concat());
    assert_eq!(found(&file, TextLocation::Body), ["attached", "stamp", "Steps"]);
    assert!(found(&file, TextLocation::Comment).contains(&"a note".to_owned()));
    assert_eq!([found(&file, property("Keywords")), found(&file, property("title"))], [["ü"], ["Plan"]]);
}

#[test]
fn an_office_document_gives_its_margins_comments_and_properties() {
    let runs = "<w:p><w:r><w:t>R&amp;</w:t></w:r>\n  <w:r><w:t>D</w:t></w:r></w:p><v:textpath string=\"DRAFT\"/>";
    assert_eq!(found(&docx("word/header1.xml", runs), TextLocation::Margin), ["DRAFT", "R&D"]);
    assert_eq!(
        found(&docx("ppt/notesSlides/notesSlide1.xml", "<a:p><a:t>Say</a:t></a:p>"), TextLocation::Comment),
        ["Say"]
    );
    let custom = docx("docProps/custom.xml", r#"<property name="Level"><vt:lpwstr>High</vt:lpwstr></property>"#);
    assert_eq!(found(&custom, property("Level")), ["High"]);
    let table = docx("word/footnotes.xml", "<w:tr><w:tc><w:p>a</w:p></w:tc><w:tc><w:p>b</w:p></w:tc></w:tr>");
    assert_eq!(found(&table, TextLocation::Body), ["Steps", "a\tb"]);
}

#[test]
fn a_spreadsheet_gives_its_cells_apart_from_the_rest() {
    let workbook =
        xlsx("<oddFooter>&amp;L&amp;\"Arial,Bold\"&amp;12Left&amp;RR&amp;&amp;D</oddFooter>", ["a", "b", "c", "d"]);
    assert_eq!(found(&workbook, TextLocation::Body), ["a\t\tb\t\nc\t\td"]);
    assert_eq!(
        outside_cells(&workbook).unwrap(),
        [TextFragment { place: TextLocation::Margin, text: "Left\nR&D".to_owned() }]
    );
    let sheet = ods("<office:annotation><text:p>Checked</text:p></office:annotation>");
    assert_eq!(found(&sheet, TextLocation::Body), ["a.example"]);
    let rest = outside_cells(&sheet).unwrap();
    assert_eq!(rest.iter().map(|piece| piece.text.as_str()).collect::<Vec<_>>(), ["Hosts", "Checked"]);
}

#[test]
fn what_cannot_be_read_says_why() {
    let types = ("[Content_Types].xml", "<Types/>");
    let cases = [
        (pdf(STEPS, "trailer <</Encrypt 9 0 R>>"), ExtractionError::Encrypted),
        (package(&[("META-INF/manifest.xml", "<m><m:encryption-data/></m>")]), ExtractionError::Encrypted),
        (b"-----BEGIN PGP MESSAGE-----\n".to_vec(), ExtractionError::Encrypted),
        (pdf("/Scan Do", ""), ExtractionError::Image),
        (package(&[types, ("word/media/image1.png", "scan")]), ExtractionError::Image),
        (b"7z\xbc\xaf\x27\x1c\0\x04".to_vec(), ExtractionError::Archive),
        (docx("word/embeddings/oleObject1.bin", "\0\0"), ExtractionError::Embedded),
        (b"Content-Transfer-Encoding: BASE64\n\nVExQ".to_vec(), ExtractionError::Embedded),
        (b"\xd0\xcf\x11\xe0\0\0".to_vec(), ExtractionError::Binary),
        (pdf(STEPS, "")[..300].to_vec(), ExtractionError::Damaged),
        (docx("word/footer1.xml", "&entity;"), ExtractionError::Damaged),
    ];
    for (number, (file, reason)) in cases.into_iter().enumerate() {
        assert_eq!(read(&file).unread, Some(reason), "file {number}");
    }
}

#[test]
fn no_damage_to_a_labelled_document_hides_its_label_silently() {
    let label = "TLP:RED";
    for file in [docx("word/footer1.xml", label), pdf(&format!("BT /F 9 Tf ({label}) Tj ET"), "")] {
        for length in 8..file.len() {
            let extracted = read(&file[..length]);
            assert!(extracted.unread.is_some() || extracted.text().contains(label), "{length}");
        }
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_hostile_document_ends_at_a_limit() {
        let spaces = vec![b' '; 30 << 20];
        let form = |n: u32| stream(n, &format!("/BBox [] /Resources <</XObject <</X {} 0 R>> >>", n + 1), b"/X Do");
        let names: Vec<String> = (0..10_001).map(|number| format!("{number}/")).collect();
        let files = [
            pdf(STEPS, format!("9 0 obj {}", "[".repeat(100_000))),
            pdf(&"<</a ".repeat(100_000), ""),
            pdf(&format!("[{}] TJ", "0 ".repeat(100_000)), ""),
            pdf("/X Do", (5..50).flat_map(form).collect::<Vec<_>>()),
            pdf(STEPS, stream(9, "/Type /ObjStm /First 4", format!("7 0 [{}]", "0 ".repeat(2_000_000)).as_bytes())),
            pdf(STEPS, stream(9, "/Type /ObjStm /First 0", &spaces).repeat(100)),
            pdf(STEPS, stream(3, "", &vec![0; 33 << 20])),
            docx("word/footer1.xml", &"<a>".repeat(100_000)),
            xlsx(&r#"<c t="s"><v>0</v></c>"#.repeat(1_000), [&"a".repeat(1 << 20), "", "", ""]),
            package(&[("[Content_Types].xml", spaces.repeat(5))]),
            package(&names.iter().map(|name| (name.as_str(), "")).collect::<Vec<_>>()),
        ];
        let check = move || {
            for (number, file) in files.iter().enumerate() {
                assert_eq!(read(file).unread, Some(ExtractionError::TooLarge), "file {number}");
            }
            let lengths: String =
                (9..20_000).map(|n| format!("{n} 0 obj <</N 1 /Length {} 0 R>> stream\nendstream\n", n + 1)).collect();
            assert_eq!(found(&pdf(STEPS, lengths), TextLocation::Body), ["Steps"]);
        };
        std::thread::Builder::new().stack_size(512 << 10).spawn(check).unwrap().join().unwrap();
    }
}
