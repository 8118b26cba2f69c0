//! `.xlsx` and `.ods` files as lists. Whatever is accepted must be a valid MISP event.
//!
//! The parts of the input are the members of the archive, because a fuzzer cannot guess checksums. One part alone is an `.ods` file.
#![no_main]

mod parts;
mod seeds;

use std::io::{Cursor, Write};

use cresset_interop::intake::IntakeContext;
use cresset_interop::{FileImportOptions, Formats};
use libfuzzer_sys::fuzz_target;
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipWriter};

const PACKAGE_RELATIONSHIPS: &[u8] = br#"<Relationships><Relationship Id="r" Target="xl/workbook.xml"
Type="http://schemas.openxmlformats.org/officeDocument/2006/relationships/officeDocument"/></Relationships>"#;

/// The members of an `.xlsx` file that the input provides, and their seeds.
const XLSX: [(&str, &str); 7] = [
    (
        "xl/worksheets/sheet1.xml",
        r#"<worksheet><dimension ref="A1:C4"/><sheetData><row r="1"><c r="A1" t="s"><v>0</v></c><c r="B1" t="s"><v>1</v></c>
<c r="C1" t="str"><f>A1</f><v>First seen</v></c></row><row r="2"><c r="A2" t="inlineStr"><is><t>a.example</t></is></c>
<c r="B2" t="s"><v>2</v></c><c r="C2" s="1"><v>46000.5</v></c></row><row r="4" hidden="1"><c t="b"><v>1</v></c><c t="e"><v>#N/A</v></c>
<c t="d"><v>2026-01-02</v></c></row></sheetData><mergeCells><mergeCell ref="A3:B3"/></mergeCells>
<headerFooter><oddFooter>&amp;CTLP:GREEN</oddFooter></headerFooter></worksheet>"#,
    ),
    (
        "xl/workbook.xml",
        r#"<workbook xmlns:r="http://schemas.openxmlformats.org/officeDocument/2006/relationships"><workbookPr date1904="0"/>
<sheets><sheet name="A" sheetId="1" r:id="r1"/><sheet name="B" sheetId="2" state="hidden" r:id="r2"/></sheets>
<definedNames><definedName name="n">A!A1</definedName></definedNames></workbook>"#,
    ),
    (
        "xl/_rels/workbook.xml.rels",
        r#"<Relationships><Relationship Id="r1" Target="worksheets/sheet1.xml"
Type="http://schemas.openxmlformats.org/officeDocument/2006/relationships/worksheet"/><Relationship Id="r2" Target="worksheets/sheet2.xml"
Type="http://schemas.openxmlformats.org/officeDocument/2006/relationships/worksheet"/></Relationships>"#,
    ),
    (
        "xl/sharedStrings.xml",
        r#"<sst uniqueCount="3"><si><t>Indicator</t></si><si><t>TLP</t></si><si><r><t>GR</t></r><r><t>EEN</t></r></si></sst>"#,
    ),
    (
        "xl/styles.xml",
        r#"<styleSheet><numFmts><numFmt numFmtId="164" formatCode="yyyy\-mm\-dd"/></numFmts><fonts><font><name val="A"/></font></fonts>
<cellXfs><xf numFmtId="0"/><xf numFmtId="164" fontId="0"/></cellXfs></styleSheet>"#,
    ),
    ("xl/worksheets/sheet2.xml", r#"<worksheet><sheetData><row><c><v>7</v></c></row></sheetData></worksheet>"#),
    (
        "xl/comments1.xml",
        r#"<comments><commentList><comment ref="A1"><text><t>a</t></text></comment></commentList></comments>"#,
    ),
];

const ODS: &str = r#"<office:document-content><office:automatic-styles><style:style style:name="t" style:family="table">
<style:table-properties table:display="true"/></style:style></office:automatic-styles><office:body><office:spreadsheet>
<table:table table:name="A" table:style-name="t"><table:table-row><table:table-cell office:value-type="string"><text:p>a.example</text:p>
</table:table-cell><table:table-cell table:number-columns-repeated="2" office:value-type="float" office:value="1.5"/>
<table:table-cell office:value-type="date" office:date-value="2026-01-02"/></table:table-row>
<table:table-row table:number-rows-repeated="3" table:visibility="collapse"><table:covered-table-cell/>
<table:table-cell table:formula="of:=1" office:value-type="string"><office:annotation><text:p>b</text:p></office:annotation>
<text:p>c<text:s text:c="2"/>d</text:p></table:table-cell></table:table-row></table:table></office:spreadsheet></office:body>
</office:document-content>"#;

fuzz_target!(init: seeds::write("spreadsheet", &build_seeds()), |data: &[u8]| {
    is_accepted(data);
});

fn build_seeds() -> Vec<Vec<u8>> {
    let seeds = vec![parts::join(&XLSX.map(|(_, content)| content.as_bytes())), ODS.into()];
    assert!(seeds.iter().all(|seed| is_accepted(seed)), "the seeds are valid");
    seeds
}

fn is_accepted(input: &[u8]) -> bool {
    let options = FileImportOptions { format: Some("list"), ..FileImportOptions::default() };
    let formats = Formats::default();
    let Ok(list) = formats.import(build_file(input), options, 1 << 24) else { return false };

    let event = list.format.normalise(list.document, &IntakeContext { secret: &[0; 32], groups: &[] });
    list.format.parse(&event.expect("the event is valid").document).expect("the event parses");
    true
}

fn build_file(input: &[u8]) -> Vec<u8> {
    let contents: [&[u8]; XLSX.len()] = parts::split(input);
    if contents[0] == input {
        return build_archive(&[
            ("mimetype", b"application/vnd.oasis.opendocument.spreadsheet"),
            ("META-INF/manifest.xml", b"<manifest:manifest/>"),
            ("content.xml", input),
        ]);
    }

    let mut members = vec![("[Content_Types].xml", &b"<Types/>"[..]), ("_rels/.rels", PACKAGE_RELATIONSHIPS)];
    members.extend(XLSX.map(|(name, _)| name).into_iter().zip(contents));
    build_archive(&members)
}

fn build_archive(members: &[(&str, &[u8])]) -> Vec<u8> {
    let mut writer = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, content) in members {
        let options = SimpleFileOptions::default().compression_method(CompressionMethod::Stored);
        writer.start_file(*name, options).expect("the name is valid");
        writer.write_all(content).expect("memory is writable");
    }
    writer.finish().expect("memory is writable").into_inner()
}
