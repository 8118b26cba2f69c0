//! `.xlsx` and `.ods` files.

use std::io::{Cursor, Write};

use cresset_interop::feed::{FeedOptions, ListDocument};
use cresset_interop::{FileImportOptions, Formats, ListOptions};
use zip::write::SimpleFileOptions;
use zip::{CompressionMethod, ZipWriter};

use super::{RenderedList, import, listed, refusal};

fn package(parts: &[(String, String)]) -> Vec<u8> {
    let mut zip = ZipWriter::new(Cursor::new(Vec::new()));
    for (name, text) in parts {
        zip.start_file(name, SimpleFileOptions::default().compression_method(CompressionMethod::Stored)).unwrap();
        zip.write_all(text.as_bytes()).unwrap();
    }
    zip.finish().unwrap().into_inner()
}

/// Rows of cells that commas separate. A row that begins with `!` is hidden.
fn rows(text: &str) -> String {
    let row = |line: &str| {
        let cells = line.trim_start_matches('!').split(',');
        let cells: String = cells.map(|cell| format!(r#"<c t="inlineStr"><is><t>{cell}</t></is></c>"#)).collect();
        format!(r#"<row hidden="{}">{cells}</row>"#, u8::from(line.starts_with('!')))
    };
    format!("<sheetData>{}</sheetData>", text.lines().map(row).collect::<String>())
}

/// Sheets by their attributes and their XML, and further parts.
fn xlsx(sheets: &[(&str, String)], others: &[(&str, &str)]) -> Vec<u8> {
    const TYPE: &str = "http://schemas.openxmlformats.org/officeDocument/2006/relationships";
    let each = |write: &dyn Fn(usize, &str) -> String| {
        (1..).zip(sheets).map(|(at, (it, _))| write(at, it)).collect::<String>()
    };
    let list = each(&|at, attributes| format!(r#"<sheet {attributes} sheetId="{at}" r:id="r{at}"/>"#));
    let targets = each(&|at, _| {
        format!(r#"<Relationship Id="r{at}" Type="{TYPE}/worksheet" Target="worksheets/sheet{at}.xml"/>"#)
    });
    let root = format!(r#"<Relationship Id="r" Type="{TYPE}/officeDocument" Target="xl/workbook.xml"/>"#);
    let mut parts = vec![
        ("[Content_Types].xml".to_owned(), "<Types/>".to_owned()),
        ("_rels/.rels".to_owned(), format!("<Relationships>{root}</Relationships>")),
        ("xl/workbook.xml".to_owned(), format!(r#"<workbook xmlns:r="{TYPE}"><sheets>{list}</sheets></workbook>"#)),
        ("xl/_rels/workbook.xml.rels".to_owned(), format!("<Relationships>{targets}</Relationships>")),
    ];
    let sheets = (1..).zip(sheets);
    parts.extend(
        sheets.map(|(at, (_, xml))| (format!("xl/worksheets/sheet{at}.xml"), format!("<worksheet>{xml}</worksheet>"))),
    );
    parts.extend(others.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())));
    package(&parts)
}

fn ods(rows: &str) -> Vec<u8> {
    let body = format!(r#"<office:spreadsheet><table:table table:name="A">{rows}</table:table></office:spreadsheet>"#);
    package(&[
        ("mimetype".to_owned(), "application/vnd.oasis.opendocument.spreadsheet".to_owned()),
        ("META-INF/manifest.xml".to_owned(), "<manifest:manifest/>".to_owned()),
        (
            "content.xml".to_owned(),
            format!("<office:document-content><office:body>{body}</office:body></office:document-content>"),
        ),
    ])
}

fn ods_row(row: &str, cell: &str, texts: &[&str]) -> String {
    let cell = |text| {
        format!(r#"<table:table-cell {cell} office:value-type="string"><text:p>{text}</text:p></table:table-cell>"#)
    };
    format!("<table:table-row {row}>{}</table:table-row>", texts.iter().map(cell).collect::<String>())
}

#[test]
fn all_sheets_are_read() {
    let sheets = [
        (r#"name="Network""#, rows("Wave 12\n\nType,Value,TLP\ndomain,a.zip,\nip,203.0.113[.]1,ROT")),
        (r#"name="Victims""#, rows("198.51.100.1")),
        (r#"name="TLP AMBER""#, rows("b.example")),
        (r#"name="More""#, rows("c.example")),
    ];
    let RenderedList { tags, attributes, layout, .. } = import(&xlsx(&sheets, &[]), &[]).unwrap();
    let expected = [
        "domain a.zip",
        "ip-dst 203.0.113.1 tlp:red",
        "~target-machine 198.51.100.1",
        "domain b.example tlp:amber",
        "domain c.example",
    ];
    assert_eq!((tags.as_str(), attributes), ("", expected.map(str::to_owned).to_vec()));
    assert_eq!(layout.line_rows()[0].1, "Network!4, More!1");
}

#[test]
fn a_label_outside_the_visible_cells_restricts_the_list() {
    let data = || (r#"name="A""#, rows("a.example"));
    let footer = rows("a.example") + "<headerFooter><oddFooter>&amp;CTLP:RED</oddFooter></headerFooter>";
    let comment =
        "<comments><commentList><comment ref=\"A1\"><text><t>TLP:RED</t></text></comment></commentList></comments>";
    for (place, file) in [
        ("footer", xlsx(&[(r#"name="A""#, footer)], &[])),
        ("comment", xlsx(&[data()], &[("xl/comments1.xml", comment)])),
        (
            "property",
            xlsx(&[data()], &[("docProps/core.xml", "<coreProperties><keywords>TLP:RED</keywords></coreProperties>")]),
        ),
        ("hidden sheet", xlsx(&[data(), (r#"name="B" state="hidden""#, rows("TLP:RED"))], &[])),
        ("later sheet", xlsx(&[data(), (r#"name="About""#, rows("Classification,TLP:RED"))], &[])),
        ("hidden row", xlsx(&[(r#"name="A""#, rows("a.example\n!TLP:RED"))], &[])),
    ] {
        assert_eq!(listed(&file).0, "tlp:red", "{place}");
    }
}

#[test]
fn hidden_rows_are_not_shared() {
    let sheets = [
        (r#"name="A""#, rows("value,TLP\na.example,\n!b.example,\n!a.example,RED\nc.example,")),
        (r#"name="B" state="hidden""#, rows("d.example")),
    ];
    let (_, attributes, notes) = listed(&xlsx(&sheets, &[]));
    assert_eq!(attributes, ["domain a.example tlp:red", "domain c.example"]);
    assert_eq!(notes, ["hidden rows, which are not shared: 3"]);
    let rows = [
        ods_row("", "", &["Domain", "Note"]),
        r#"<table:table-row table:number-rows-repeated="3"><table:table-cell/></table:table-row>"#.to_owned(),
        ods_row(r#"table:visibility="filter""#, "", &["a.example", "x"]),
        ods_row("", "", &["b.example", "y"]),
        // How LibreOffice fills a sheet.
        r#"<table:table-row table:number-rows-repeated="1048570"><table:table-cell table:number-columns-repeated="16384"/></table:table-row>"#
            .to_owned(),
    ];
    assert_eq!(listed(&ods(&rows.concat())).1, ["domain b.example (y)"]);
}

#[test]
fn a_small_file_cannot_make_a_large_sheet() {
    let cell = |at: &str, text: &str| format!(r#"<row><c r="{at}" t="inlineStr"><is><t>{text}</t></is></c></row>"#);
    let sparse = |last: &str| {
        xlsx(
            &[(r#"name="A""#, format!("<sheetData>{}{}</sheetData>", cell("A1", "a.example"), cell(last, "TLP:RED")))],
            &[],
        )
    };
    assert_eq!(listed(&sparse("XFD100000")).0, "tlp:red");
    let rows = r#"table:number-rows-repeated="1000000""#;
    let columns = r#"table:number-columns-repeated="16000""#;
    assert!(refusal(&ods(&ods_row(rows, columns, &["a.example"]))).contains("more than 3000000 cells"));
    assert!(refusal(&ods(&ods_row(rows, "", &[&"x".repeat(100)]))).contains("MiB of text"));
    let gap = format!(r#"<table:table-row><table:table-cell {columns}/><table:table-cell/></table:table-row>"#);
    assert!(refusal(&ods(&gap.repeat(200))).contains("more than 3000000 cells"));
}

#[test]
fn a_restricting_sheet_name_is_a_new_question_for_a_feeds_reviewer() {
    let header = |name: &str| {
        let row = r#"<sheetData><row><c t="inlineStr"><is><t>a.example</t></is></c></row></sheetData>"#;
        let file = xlsx(&[(&format!(r#"name="{name}""#), row.to_owned())], &[]);
        let options = ListOptions { feed: Some(FeedOptions::parse("any", None).unwrap()), ..ListOptions::default() };
        let formats = Formats::default();
        let (imported, _) = formats.import_with_options(file, FileImportOptions::default(), &options, 1 << 20).unwrap();
        let edition =
            ListDocument::parse(&imported.document).unwrap().into_answered_edition(&[0; 32], None, &|_| false, None);
        edition.unwrap().header.unclear_lines.map(|lines| lines.len())
    };
    assert_eq!([header("Hosts"), header("Do not share")], [Some(0), Some(1)]);
}
