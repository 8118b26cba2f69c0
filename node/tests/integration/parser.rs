//! The real parser process, under small limits.

use std::io::Write;
use std::process::Command;
use std::sync::Mutex;

use cresset_interop::extract::{self, ExtractionError};
use cresset_interop::parser::{self, IsolatedParser};
use cresset_sandbox::{Job, Limits, SandboxError, SandboxOutput};
use flate2::Compression;
use flate2::write::ZlibEncoder;

const LIMITS: Limits = Limits { processor_seconds: 30, memory_bytes: 256 << 20, response_bytes: 1 << 20 };

/// The request for a file's text, as the last job had it.
static REQUEST: Mutex<Vec<u8>> = Mutex::new(Vec::new());

struct RecordingParser;

impl IsolatedParser for RecordingParser {
    fn run(&self, request: &[u8], file: &[u8]) -> Result<Vec<u8>, ExtractionError> {
        request.clone_into(&mut REQUEST.lock().unwrap());
        Ok(run(request, file, LIMITS).unwrap().response)
    }

    fn list_missing_protections(&self) -> Result<Vec<String>, String> {
        Err("it is not asked".to_owned())
    }
}

fn run(request: &[u8], file: &[u8], limits: Limits) -> Result<SandboxOutput, SandboxError> {
    let mut command = Command::new(env!("CARGO_BIN_EXE_cresset"));
    command.arg("--parser-process");
    cresset_sandbox::run(command, Job { request, file, limits })
}

/// A PDF in which each page has its own copy of `content`.
fn pdf(content: &[u8], pages: usize) -> Vec<u8> {
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(content).unwrap();
    let stream = encoder.finish().unwrap();

    let mut file = b"%PDF-1.7\n".to_vec();
    for page in 1..=pages {
        let contents = page + pages;
        let start = format!(
            "{page} 0 obj <</Type /Page /Contents {contents} 0 R /Resources <</Font <</F <</Type /Font /BaseFont \
             /Helvetica /Encoding /WinAnsiEncoding>> >> >> >> endobj\n\
             {contents} 0 obj <</Filter /FlateDecode /Length {}>> stream\n",
            stream.len()
        );
        file.extend([start.as_bytes(), &stream, b"\nendstream endobj\n"].concat());
    }
    file.extend(b"%%EOF\n");
    file
}

#[test]
fn a_document_is_read_under_seccomp_and_each_limit_ends_its_job() {
    let report = pdf(b"BT /F 10 Tf (evil.example) Tj ET", 1);
    let expected = extract::read(&report);
    assert!(expected.text().contains("evil.example"));

    parser::install(Box::new(RecordingParser));
    assert_eq!(extract::read(&report), expected);

    let request = REQUEST.lock().unwrap().clone();
    assert!(run(&request, &report, LIMITS).unwrap().protections.has_seccomp);

    let fails = |file: &[u8], limits| matches!(run(&request, file, limits), Err(SandboxError::Job(_)));
    assert!(fails(&report, Limits { response_bytes: 8, ..LIMITS }));

    let little_memory = Limits { memory_bytes: 32 << 20, ..LIMITS };
    let padded = [report.clone(), vec![b' '; 32 << 20]].concat();
    assert!(!fails(&report, little_memory));
    assert!(fails(&padded, little_memory));

    // The file is small, but its text comes after more than the memory holds. The first part must not pass for the whole.
    let inflating = pdf(&[&vec![b' '; 31 << 20][..], b"BT /F 10 Tf (evil.example) Tj ET"].concat(), 1);
    assert!(extract::read(&inflating).text().contains("evil.example"));
    assert!(fails(&inflating, little_memory));

    // Over 100 million operators, in streams just below the size that the reader refuses.
    let operators = pdf(&b"q Q ".repeat(7 << 20), 8);
    assert!(fails(&operators, Limits { processor_seconds: 1, ..LIMITS }));
}

#[test]
fn a_missing_program_is_not_the_fault_of_the_file() {
    let job = Job { request: &[], file: &[], limits: LIMITS };
    assert!(matches!(cresset_sandbox::run(Command::new("/bin/true"), job), Err(SandboxError::Start(_))));
}
