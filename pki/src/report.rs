//! Talks to the person at the terminal: command output as text or JSON, and the question before something is signed.
//!
//! Results go to stdout; prompts and diagnostics go to stderr.

use std::io::{BufRead, IsTerminal, Write};
use std::process::ExitCode;

use serde_json::Value;

use crate::error::{PkiError, Result};

/// The kind of a document and its description; `None` if the bytes are not such a document.
pub(crate) type InspectResult = Result<Option<(&'static str, Vec<String>)>>;

/// The first 16 hex digits of a digest, for people to compare.
pub(crate) fn short_hex(digest: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(digest.get(..8).unwrap_or(digest))
}

/// The result of a command, as text and as JSON.
#[derive(Debug)]
pub(crate) struct CommandReport {
    lines: Vec<String>,
    json: Value,
    code: u8,
}

impl CommandReport {
    pub(crate) fn new(lines: Vec<String>, json: Value) -> Self {
        Self { lines, json, code: 0 }
    }

    /// For a result that is printed in full, but is a failure.
    pub(crate) fn with_exit_code(self, code: u8) -> Self {
        Self { code, ..self }
    }

    pub(crate) fn print(&self, json: bool) -> ExitCode {
        let text = if json { format!("{:#}", self.json) } else { self.lines.join("\n") };
        cresset_cli::print_or_exit(format!("{text}\n").as_bytes());
        ExitCode::from(self.code)
    }
}

/// Requires confirmation at a terminal unless `yes` is set, because officers are accountable for what they sign.
pub(crate) fn require_confirmation(question: &str, yes: bool) -> Result<()> {
    if yes || std::io::stdin().is_terminal() && ask_yes_no(question) { Ok(()) } else { Err(PkiError::NotConfirmed) }
}

/// Asks a question, and returns true only for `y` or `yes`.
pub(crate) fn ask_yes_no(question: &str) -> bool {
    let answer = read_answer(&format!("{question} [y/N]"));
    ["y", "yes"].iter().any(|word| answer.eq_ignore_ascii_case(word))
}

/// Prompts on stderr and reads a line from stdin. The answer is empty if nothing can be read.
pub(crate) fn read_answer(prompt: &str) -> String {
    eprint!("{prompt} ");
    let input = std::io::stdin();
    let mut answer = String::new();
    let read = std::io::stderr().flush().and_then(|()| input.lock().read_line(&mut answer));
    if !input.is_terminal() {
        eprintln!();
    }
    read.map_or_default(|_| answer.trim().to_owned())
}
