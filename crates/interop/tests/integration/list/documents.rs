//! Lists in PDF and Word documents and in archives.

use super::{event, listed, refusal};
use crate::samples::{package, pdf, stream};

/// A content stream with wide gaps for tabs.
fn page(text: &str) -> String {
    let lines = text.replace('\t', ") -9000 (").replace('\n', ")] TJ T* [(");
    format!("BT /F 9 Tf 12 TL [({lines})] TJ ET")
}

fn word(body: &str, footer: &str) -> Vec<u8> {
    let body = format!("<document><body>{body}</body></document>");
    let footer = format!("<ftr><p><t>{footer}</t></p></ftr>");
    package(&[("[Content_Types].xml", "<Types/>"), ("word/document.xml", &body), ("word/footer1.xml", &footer)])
}

#[test]
fn a_pdf_gives_the_values_of_its_current_pages_in_their_order() {
    assert_eq!(event(&pdf(&page("TLP:GREEN\nDomains:\na[.]example"), "")), "tlp:green; domain a.example");
    let revision = stream(3, "", page("b.example").as_bytes());
    assert_eq!(event(&pdf(&page("TLP:RED\na.example"), revision)), "tlp:red; domain b.example");
    let tree = b"6 0 obj <</Type /Page /Parent 2 0 R /Contents 7 0 R>> endobj 8 0 obj <</Type /Pages /Kids [6 0 R 2 0 R 8 0 R]>> endobj\n";
    let first_page = [&tree[..], &stream(7, "", page("Victims:").as_bytes())].concat();
    assert_eq!(event(&pdf(&page("192.0.2.1"), first_page)), "~target-machine 192.0.2.1");
}

#[test]
fn wrapped_values_of_a_pdf_are_joined_and_unclear_columns_hold() {
    let [a, b] = ["a1", "b2"].map(|pair| pair.repeat(16));
    let url = "hxxp://a[.]example/account/verify/ind";
    for (text, expected) in [
        (format!("SHA-256\n{a}\n{b}"), format!("sha256 {a}{b}")),
        (format!("MD5\n{a}\n{b}"), format!("md5 {a}; md5 {b}")),
        (format!("{a}{}\n{}", &b[..8], &b[8..]), format!("sha256 {a}{b}")),
        (
            format!("{url}\nex.php?a=1\nb[.]example"),
            "url http://a.example/account/verify/index.php?a=1; domain b.example".to_owned(),
        ),
        (
            "a[.]example\nThe page looks like the login of the real\nbank.example and asks for a code.".to_owned(),
            "domain a.example".to_owned(),
        ),
        ("secure-\nbank[.]example".to_owned(), "domain secure-bank.example".to_owned()),
    ] {
        assert_eq!(event(&pdf(&page(&text), "")), expected);
    }
    let table = "Indicator\tVictim\na.example\t192.0.2.1";
    assert_eq!(event(&pdf(&page(table), "")), "domain a.example; ~target-machine 192.0.2.1");
    assert_eq!(listed(&pdf(&page(&format!("{table}\n192.0.2.2")), "")).0, "tlp:unreadable");
}

#[test]
fn a_word_document_gives_its_visible_text_and_tables() {
    let body = r#"<p><del><r><delText>old.</delText></r></del><r><t>a[.]</t></r><r><t>example</t></r></p>
        <p><r><rPr><vanish/></rPr><t>hidden.example</t></r></p><tbl>
        <tr><tc><p><t>Indicator</t></p></tc><tc><p><t>TLP</t></p></tc></tr>
        <tr><tc><p><t>b.example</t></p><p><t>c.example</t></p></tc><tc><tcPr><vMerge val="restart"/></tcPr><p><t>RED</t></p></tc></tr>
        <tr><tc><p><t>d.example</t></p></tc><tc><tcPr><vMerge/></tcPr><p/></tc></tr></tbl>"#;
    assert_eq!(
        event(&word(body, "TLP:GREEN")),
        "tlp:green; domain a.example; domain b.example tlp:red; domain c.example tlp:red; domain d.example tlp:red"
    );
    assert_eq!(listed(&word(&body.replace("hidden.example", "TLP:RED"), "")).0, "tlp:red");
}

#[test]
fn a_member_of_an_archive_restricts_all_and_releases_only_itself() {
    for (name, content, expected) in [
        ("__MACOSX/._a.csv", "\0\0", "domain a.example"),
        ("b.txt", "TLP:CLEAR\nb.example", "domain a.example; domain b.example tlp:clear"),
        ("README", "TLP:RED", "tlp:red; domain a.example"),
        ("TLP_RED/b.txt", "b.example", "tlp:red; domain a.example; domain b.example"),
        ("victims/b.txt", "b.example", "domain a.example; ~target-machine b.example"),
        ("b.bin", "\0\0", "tlp:unreadable; domain a.example"),
    ] {
        assert_eq!(event(&package(&[("a.csv", "a.example"), (name, content)])), expected);
    }
    assert_eq!(
        event(&package(&[("a.docx", word("<p><t>a.example</t></p>", "TLP:GREEN"))])),
        "tlp:green; domain a.example"
    );
}

#[test]
fn a_damaged_encrypted_or_oversized_document_is_refused() {
    let zip = package(&[("a.csv", "a.example")]);
    let report = pdf(&page("a.example"), "");
    for file in [&zip, &report, &word("<p><t>a.example</t></p>", "")] {
        (8..file.len() - 1).for_each(|cut| assert!(refusal(&file[..cut]).ends_with("it is damaged"), "{cut}"));
    }
    let with_directory_byte = |offset: usize, value: u8| {
        let mut changed = zip.clone();
        changed[zip.windows(4).position(|bytes| bytes == b"PK\x01\x02").unwrap() + offset] = value;
        // The local header has the same field two bytes earlier.
        changed[offset - 2] = value;
        changed
    };
    for (file, cause) in [
        (with_directory_byte(8, 1), "it is encrypted"),
        (with_directory_byte(10, 14), "compression method"),
        (with_directory_byte(16, 0), "it is damaged"),
        (with_directory_byte(27, 0x70), "it expands to more than 64 MiB"),
        (pdf(&page("a.example"), "trailer <</Encrypt 9 0 R>>"), "it is encrypted"),
        (pdf("/Scan Do", ""), "it is an image"),
    ] {
        assert!(refusal(&file).contains(cause), "{cause}: {}", refusal(&file));
    }
}

#[test]
fn wrapped_cells_of_a_pdf_stay_in_their_row_however_they_are_aligned() {
    let [start, end] = ["a1".repeat(18), "b2".repeat(14)];
    let cell = |x: u32, y: u32, text: &str| format!("BT /F 10 Tf {x} {y} Td ({text}) Tj ET ");
    for y in [100, 94, 88] {
        let header = [cell(0, 120, "Type"), cell(100, 120, "Indicator"), cell(500, 120, "Description")];
        let row = [cell(0, y, "SHA256"), cell(100, 100, &start), cell(100, 88, &end), cell(500, y, "Loader")];
        assert_eq!(event(&pdf(&(header.concat() + &row.concat()), "")), format!("sha256 {start}{end} (Loader)"));
    }
}
