//! Small documents for tests.

use std::io::{Cursor, Write};

use flate2::Compression;
use flate2::write::ZlibEncoder;
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

pub(crate) fn package(parts: &[(&str, impl AsRef<[u8]>)]) -> Vec<u8> {
    let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in parts {
        writer.start_file(*name, SimpleFileOptions::default()).unwrap();
        writer.write_all(content.as_ref()).unwrap();
    }
    writer.finish().unwrap().into_inner()
}

/// A text document with one more part.
pub(crate) fn docx(part: &str, xml: &str) -> Vec<u8> {
    let body = "<w:document><w:p><w:r><w:t>Steps</w:t></w:r></w:p></w:document>";
    package(&[("[Content_Types].xml", "<Types/>"), ("word/document.xml", body), (part, &format!("<root>{xml}</root>"))])
}

/// A workbook of two rows in the columns A and C, and some XML after them.
pub(crate) fn xlsx(after: &str, cells: [&str; 4]) -> Vec<u8> {
    let strings = cells.map(|cell| format!("<si><t>{cell}</t></si>")).concat();
    let row = |row: usize| {
        format!(
            r#"<row><c r="A{row}" t="s"><v>{}</v></c><c r="C{row}" t="s"><v>{}</v></c></row>"#,
            2 * row - 2,
            2 * row - 1
        )
    };
    package(&[
        ("[Content_Types].xml", "<Types/>"),
        (
            "xl/worksheets/sheet1.xml",
            &format!("<worksheet><sheetData>{}{}</sheetData>{after}</worksheet>", row(1), row(2)),
        ),
        ("xl/sharedStrings.xml", &format!("<sst>{strings}</sst>")),
    ])
}

/// A spreadsheet whose only cell has some more XML.
pub(crate) fn ods(in_cell: &str) -> Vec<u8> {
    let row = format!(
        "<table:table-row><table:table-cell>{in_cell}<text:p>a.example</text:p></table:table-cell></table:table-row>"
    );
    package(&[
        ("META-INF/manifest.xml", "<manifest/>"),
        ("content.xml", &format!(r#"<table:table table:name="Hosts">{row}</table:table>"#)),
    ])
}

/// A PDF object that is a compressed stream.
pub(crate) fn stream(number: u32, members: &str, content: &[u8]) -> Vec<u8> {
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(content).unwrap();
    let packed = encoder.finish().unwrap();
    let start = format!("{number} 0 obj <<{members} /Filter /FlateDecode /Length {}>> stream\n", packed.len());
    [start.as_bytes(), &packed, b"\nendstream endobj\n"].concat()
}

/// A PDF of one page and further objects. Its font `/F` is Helvetica; the font `/G` is object 4, and the form `/X` object 5.
pub(crate) fn pdf(content: &str, objects: impl AsRef<[u8]>) -> Vec<u8> {
    let start = "%PDF-1.7\n1 0 obj <</Type /Page /Parent 2 0 R /Contents 3 0 R>> endobj
        2 0 obj <</Type /Pages /Kids [1 0 R] /Resources <</XObject <</X 5 0 R>>
        /Font <</F <</Type /Font /BaseFont /Helvetica /Encoding /WinAnsiEncoding>> /G 4 0 R>> >> >> endobj\n";
    [start.as_bytes(), &stream(3, "", content.as_bytes()), objects.as_ref(), b"\n%%EOF\n"].concat()
}
