//! Command output on stdout, as text or as one JSON document.

pub mod plans;
pub mod publish;
pub mod table;
pub mod target;

use cresset_hub::text::escape_untrusted;
use serde::Serialize;

use crate::command_error::{CommandResult, ExitCode};

/// Text is laid out for terminals of this many columns.
pub const COLUMNS: usize = 100;

/// The output format of a command.
#[derive(Clone, Copy, Debug)]
pub struct Output {
    /// One JSON document instead of text.
    pub json: bool,
    /// Text also gives leaves, units and whole documents.
    pub verbose: bool,
}

impl Output {
    /// Text without details.
    pub const TEXT: Self = Self { json: false, verbose: false };

    /// Prints the result of a successful command.
    pub fn print_success<T: Serialize>(self, answer: &T, text: impl FnOnce(&T) -> String) -> CommandResult {
        self.print(answer, text);
        Ok(ExitCode::Ok)
    }

    /// Prints a result as text or JSON.
    pub fn print<T: Serialize>(self, answer: &T, text: impl FnOnce(&T) -> String) {
        let json = if self.json { serde_json::to_string_pretty(answer).ok() } else { None };
        let mut out = json.unwrap_or_else(|| text(answer));
        if !out.ends_with('\n') {
            out.push('\n');
        }
        cresset_cli::print_or_exit(out.as_bytes());
    }
}

/// Formats a count with its noun: `1 rule`, `2 rules`.
pub fn pluralise_count(count: usize, what: &str) -> String {
    if count == 1 { format!("1 {what}") } else { format!("{count} {what}s") }
}

/// Lists the first `limit` names and counts the rest: `a, b and 3 more`.
pub fn join_abridged<T: ToString>(names: impl IntoIterator<Item = T>, limit: usize) -> String {
    let mut names = names.into_iter();
    let shown = Vec::from_iter(names.by_ref().take(limit).map(|name| name.to_string())).join(", ");
    match names.count() {
        0 => shown,
        more => format!("{shown} and {more} more"),
    }
}

pub fn format_warning_lines(warnings: &[String]) -> String {
    warnings.iter().map(|warning| format!("warning: {}\n", escape_untrusted(warning))).collect()
}

/// Formats a byte count with a binary unit.
pub fn format_byte_size(count: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    let mut rest = count;
    let mut unit = "B";
    for next in UNITS {
        if rest < 10_240 && (unit != "B" || rest < 1_024) {
            break;
        }
        rest = rest.div_ceil(1_024);
        unit = next;
    }
    format!("{rest} {unit}")
}

#[cfg(test)]
mod tests {
    use cresset_hub::text::{format_time_span, format_utc_time};

    use super::*;

    #[test]
    fn numbers_read_well() {
        assert_eq!(
            (format_utc_time(1_790_000_000).as_str(), format_utc_time(u64::MAX).ends_with(" s")),
            ("2026-09-21T14:13:20Z", true)
        );
        assert_eq!(
            [format_time_span(9), format_time_span(61), format_time_span(3_700), format_time_span(90_000)],
            ["9 s", "1 min", "1 h 1 min", "1 d 1 h"]
        );
        assert_eq!(
            [format_byte_size(512), format_byte_size(1_024), format_byte_size(2_048), format_byte_size(20 << 20)],
            ["512 B", "1 KiB", "2 KiB", "20 MiB"]
        );
    }
}
