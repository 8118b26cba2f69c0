//! What a command says: lines for people, or one JSON document. Data goes to stdout, talk to stderr.

use std::io::Write;
use std::process::ExitCode;

use serde_json::Value;

use crate::error::{INTEGRITY, PkiError, TOKEN};

/// The kind of a document and its description; `None` if the bytes are no such document.
pub(crate) type Reading = Result<Option<(&'static str, Vec<String>)>, PkiError>;

/// The result of a command in both forms.
#[derive(Debug)]
pub(crate) struct Report {
    lines: Vec<String>,
    json: Value,
    code: u8,
}

impl Report {
    pub(crate) fn new(lines: Vec<String>, json: Value) -> Self {
        Self { lines, json, code: 0 }
    }

    /// The same, of something that does not pass: the program ends with the exit code for what does not verify.
    pub(crate) fn refused(self) -> Self {
        Self { code: INTEGRITY, ..self }
    }

    /// The same, of a token that will not do.
    pub(crate) fn of_unfit_token(self) -> Self {
        Self { code: TOKEN, ..self }
    }

    /// Prints the form asked for.
    pub(crate) fn print(&self, json: bool) -> ExitCode {
        let text = if json { format!("{:#}", self.json) } else { self.lines.join("\n") };
        match writeln!(std::io::stdout(), "{text}") {
            // A reader that stops early, such as `head`, is not an error.
            Err(error) if error.kind() != std::io::ErrorKind::BrokenPipe => return ExitCode::FAILURE,
            _ => {}
        }
        ExitCode::from(self.code)
    }
}
