//! Talks to the person at the terminal: command output as text or JSON, and the question before something is signed.
//!
//! Results go to stdout; prompts and diagnostics go to stderr.

use std::io::{BufRead, IsTerminal, Write};
use std::process::ExitCode;

use cresset_protocol::ids::UnixSeconds;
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

    pub(crate) fn with_line(mut self, line: String) -> Self {
        self.lines.push(line);
        self
    }

    /// Tells scripts when the roster was last known to be the newest.
    pub(crate) fn with_as_of(mut self, as_of: Option<UnixSeconds>) -> Self {
        let Some(as_of) = as_of else { return self };
        let items = match &mut self.json {
            Value::Array(items) => items.as_mut_slice(),
            single => std::slice::from_mut(single),
        };
        for fields in items.iter_mut().filter_map(Value::as_object_mut) {
            fields.insert("as_of".to_owned(), as_of.0.into());
        }
        self
    }

    pub(crate) fn print(&self, json: bool) -> ExitCode {
        let text = if json { format!("{:#}", self.json) } else { self.lines.join("\n") };
        cresset_cli::print_or_exit(format!("{text}\n").as_bytes());
        ExitCode::from(self.code)
    }
}

/// Prints to stderr, except for scripts: they expect only an error there, in JSON.
pub(crate) fn tell_person(line: &str) {
    if !cresset_cli::has_json_flag() {
        eprintln!("{line}");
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
