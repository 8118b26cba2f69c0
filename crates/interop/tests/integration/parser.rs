//! Documents give the same results through a parser process, and its failure is never taken for an empty file.

use std::cell::Cell;

use cresset_interop::extract::{self, ExtractionError};
use cresset_interop::parser::{self, IsolatedParser};
use cresset_interop::{FileImportOptions, Formats, ListOptions, run_parser_job};

use crate::samples::{docx, ods, package, pdf, xlsx};

thread_local! {
    static JOBS: Cell<usize> = const { Cell::new(0) };
    static IS_FAILING: Cell<bool> = const { Cell::new(false) };
}

/// Encodes and decodes as a real process does. It stays installed, and other tests do not notice it.
struct LoopbackParser;

impl IsolatedParser for LoopbackParser {
    fn run(&self, request: &[u8], file: &[u8]) -> Result<Vec<u8>, ExtractionError> {
        JOBS.set(JOBS.get() + 1);
        if IS_FAILING.get() { Err(ExtractionError::ParserFailed) } else { Ok(run_parser_job(request, file)) }
    }

    fn list_missing_protections(&self) -> Result<Vec<String>, String> {
        Err("it does not run in a process".to_owned())
    }
}

/// All that an import gives, or its error, as text.
fn import_list(file: &[u8]) -> String {
    let formats = Formats::default();
    let about = FileImportOptions { format: Some("list"), ..FileImportOptions::default() };
    let options = ListOptions::parse(std::iter::empty(), Some("cp852")).unwrap();
    let imported = formats.import_with_options(file.to_vec(), about, &options, 1 << 20);
    format!(
        "{:?}",
        imported.map(|(list, layout)| (String::from_utf8(list.document), list.notes, list.list_text, layout))
    )
}

#[test]
fn documents_are_read_by_the_parser_alone() {
    let mail =
        "From: a@cert.example\nSubject: TLP:AMBER\nMIME-Version: 1.0\nContent-Type: text/plain\n\nevil.example\n";
    let files = [
        pdf("BT /F 10 Tf (evil.example) Tj ET", ""),
        docx("word/header1.xml", "<w:p><w:t>TLP:RED</w:t></w:p>"),
        xlsx("", ["domain", "comment", "evil.example", "C2"]),
        ods(""),
        package(&[("list.txt", &b"evil.example # \x9f\n"[..]), ("picture.png", b"\x89PNG\0\0")]),
        mail.into(),
        b"PK\x03\x04 cut off".to_vec(),
    ];
    let read = |file: &Vec<u8>| (extract::read(file), import_list(file));
    let expected = Vec::from_iter(files.iter().map(read));
    assert!(expected[0].1.starts_with("Ok") && expected[6].1.starts_with("Err"), "{expected:?}");

    parser::install(Box::new(LoopbackParser));
    for (file, expected) in files.iter().zip(expected) {
        JOBS.set(0);
        assert_eq!(read(file), expected);
        assert!(JOBS.get() >= 2, "{expected:?}");
    }

    IS_FAILING.set(true);
    for file in &files {
        assert_eq!(extract::read(file).unread, Some(ExtractionError::ParserFailed));
        assert!(import_list(file).contains("too much time or memory"), "{}", import_list(file));
    }
    assert!(import_list(b"evil.example\n").starts_with("Ok"));
}
