//! Lists of indicators, as text or CSV. A list becomes a MISP event at intake, so everything that holds for events holds for it.

mod entry;
mod event;
mod rows;
mod table;
#[cfg(test)]
mod tests;

use crate::intake::IntakeError;
use crate::labels::printable;
use event::Event;

/// Largest list.
const LIST_BYTES_MAX: usize = 64 << 20;
/// Lines that are not understood and are quoted. Further ones are listed by number.
const QUOTED_MAX: usize = 20;

/// A list as an event.
#[derive(Clone, Debug)]
pub(crate) struct List {
    /// The MISP event.
    pub(crate) event: Vec<u8>,
    /// Lines that gave an indicator.
    pub(crate) understood: usize,
    /// The numbers of the lines that did not, and are neither blank nor comments nor above a table's header.
    pub(crate) skipped: Vec<usize>,
    /// What of the file is not in the event, for the publisher.
    pub(crate) notes: Vec<String>,
}

/// Reads a decoded file as a list.
///
/// # Errors
/// A file beyond the limits.
pub(crate) fn read(file: &[u8], title: &str) -> Result<List, IntakeError> {
    if file.len() > LIST_BYTES_MAX {
        return Err(IntakeError::new(format!("it has more than {} MiB", LIST_BYTES_MAX >> 20), "publish it in parts"));
    }
    let mut notes = Vec::new();
    let text = std::str::from_utf8(file).map_or_else(
        |_| {
            notes.push("the file is not UTF-8 and was read as Windows-1252".to_owned());
            file.iter().copied().map(windows_1252).collect()
        },
        str::to_owned,
    );
    // Old spreadsheets for macOS end lines with a carriage return alone.
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let mut event = Event::default();
    match table::Table::find(&text) {
        Some(table) => notes.extend(table.read(&text, &mut event)?),
        None => rows::read(&text, &mut event)?,
    }
    notes.extend(skipped_notes(&text, &event.skipped));
    notes.extend((event.repeated > 0).then(|| format!("repeated indicators, each shared once: {}", event.repeated)));
    Ok(List { understood: event.understood, skipped: event.skipped.clone(), notes, event: event.finish(title) })
}

fn skipped_notes(text: &str, skipped: &[usize]) -> Vec<String> {
    let (quoted, further) = skipped.split_at(skipped.len().min(QUOTED_MAX));
    let lines = (1..).zip(text.lines()).filter(|(number, _)| quoted.contains(number)).take(quoted.len());
    let mut notes: Vec<String> = lines
        .map(|(number, line)| format!("line {number} is not understood and not shared: `{}`", printable(line)))
        .collect();
    let ranges = further.chunk_by(|one, next| one + 1 == *next).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run.iter().map(usize::to_string).collect(),
    });
    let ranges = ranges.collect::<Vec<_>>().join(", ");
    notes.extend((!further.is_empty()).then(|| format!("also not understood and not shared: lines {ranges}")));
    notes
}

/// How spreadsheets in Western Europe save CSV.
fn windows_1252(byte: u8) -> char {
    const FROM_0X80: &str = "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ";
    byte.checked_sub(0x80).and_then(|at| FROM_0X80.chars().nth(at.into())).unwrap_or(byte.into())
}
