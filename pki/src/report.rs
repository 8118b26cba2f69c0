//! Command output as text or JSON. Results go to stdout; prompts and diagnostics go to stderr.

use std::process::ExitCode;

use serde_json::Value;

use crate::error::Result;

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
