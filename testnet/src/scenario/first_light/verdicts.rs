//! The table that compares the audit of the exported bundles with that of a tampered one.

use crate::audit;
use crate::story::StepReporter;

/// Hexadecimal digits of a log id, and how many are shown.
const LOG_ID_LEN: usize = 64;
const LOG_ID_SHOWN: usize = 8;

/// Prints the verdicts without and with the flipped bit, and where that bit is.
pub(super) fn print_verdicts(
    story: &StepReporter,
    untouched: &audit::AuditRunResult,
    flipped: &audit::AuditRunResult,
    flip: &audit::FlippedBit,
) {
    let row = |label: &str, replay: &audit::AuditRunResult| {
        vec![label.to_owned(), replay.verdict.clone(), format!("exit {}", replay.code)]
    };
    story.print_table(&[row("as exported", untouched), row("one bit flipped", flipped)]);
    let position = flip.position;
    let name = shorten_log_id(&flip.name);
    story.print_text(&format!("The flipped bit is in Austria's bundle, in {name}, byte {position} of {}.", flip.len));
}

/// A path in a bundle with its log id cut short.
fn shorten_log_id(path: &str) -> String {
    let cut = |part: &str| part.chars().take(LOG_ID_SHOWN).collect::<String>() + "..";
    let shown = path.split('/').map(|part| if part.len() == LOG_ID_LEN { cut(part) } else { part.to_owned() });
    shown.collect::<Vec<_>>().join("/")
}
