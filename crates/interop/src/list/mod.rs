//! Lists of indicators: text, CSV, Markdown and spreadsheets. A list becomes a MISP event at intake, so everything that holds for
//! events holds for it.
//!
//! Only values, their comments and their dates go into the event. Everything else stays at home and is read for signs of restriction.

mod amend;
mod category;
mod cell;
mod column;
mod date;
mod entry;
mod event;
mod handling;
mod hint;
mod labels;
mod layout;
mod line;
mod links;
mod neighbours;
mod prose;
mod range;
mod reader;
mod record;
mod report;
mod rows;
mod section;
mod table;
#[cfg(test)]
mod tests;
mod workbook;

use std::collections::HashSet;

pub use amend::{ListDate, date_list, hold_list};
pub use column::ColumnChoice;
pub use layout::{ColumnUse, Layout, LineOutcome, LineRun, UnreadLine};
pub use rows::{Row, Rows, read_rows};
pub(crate) use workbook::is_workbook;

use crate::extract::{Piece, Place, windows_1252};
use crate::intake::IntakeError;
use crate::labelling::printable;
use crate::signs::{self, Signs};
use labels::Labels;
use reader::Reader;

/// Largest list, and all text of a spreadsheet.
const LIST_BYTES_MAX: usize = 64 << 20;

/// What the publisher says about a list.
#[derive(Clone, Copy, Default)]
pub(crate) struct Options<'a> {
    pub(crate) title: &'a str,
    /// It can carry a label although it is not the title.
    pub(crate) file_name: &'a str,
    pub(crate) columns: &'a [ColumnChoice],
}

/// A list as an event.
#[derive(Clone, Debug)]
pub(crate) struct List {
    /// The MISP event.
    pub(crate) event: Vec<u8>,
    /// Lines that gave a value.
    pub(crate) understood: usize,
    /// Lines that did not, and are neither blank, nor comments, nor headings.
    pub(crate) other_lines: usize,
    /// Whether it has a hash, a defanged value, or one whose type it states.
    pub(crate) has_evident_value: bool,
    /// What of the file is not in the event, for the publisher.
    pub(crate) notes: Vec<String>,
    pub(crate) layout: Layout,
    /// All text of the file.
    pub(crate) text: String,
}

/// Reads a decoded text or a spreadsheet as a list.
///
/// # Errors
/// A file beyond the limits, a stray quotation mark, an unreadable spreadsheet, and a choice of column that cannot be followed.
pub(crate) fn read(file: &[u8], options: Options<'_>) -> Result<List, IntakeError> {
    if file.len() > LIST_BYTES_MAX {
        return Err(IntakeError::new(format!("it has more than {} MiB", LIST_BYTES_MAX >> 20), "publish it in parts"));
    }
    let mut reader = Reader::new(options.columns);
    let name = options.file_name.rsplit_once('.').map_or(options.file_name, |(stem, _)| stem);
    let text =
        if is_workbook(file) { read_workbook(file, name, &mut reader)? } else { read_text(file, name, &mut reader)? };
    reader.check_choices()?;
    let Reader { event, other_lines, candidates, .. } = reader;
    if event.is_empty() && !candidates.is_empty() {
        let cause =
            format!("it is a table, and none of its columns is known to hold indicators: {}", candidates.join(", "));
        return Err(IntakeError::new(cause, "name the column, as in `--column NAME=indicator`"));
    }
    let has_evident_value = event.has_evident_value();
    let (event, report) = event.finish(options.title);
    let understood = report.count(|outcome| outcome <= LineOutcome::Victim);
    let (layout, notes) = report.finish();
    Ok(List { event, understood, other_lines, has_evident_value, notes, layout, text })
}

fn read_text(file: &[u8], name: &str, reader: &mut Reader<'_>) -> Result<String, IntakeError> {
    let text = std::str::from_utf8(file).map_or_else(
        |_| {
            reader.event.report.notes.push("the file is not UTF-8 and was read as Windows-1252".to_owned());
            windows_1252(file).into_owned()
        },
        str::to_owned,
    );
    // Old spreadsheets for macOS end lines with a carriage return alone.
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    reader.read(name, &text, &|_| false)?;
    Ok(text)
}

fn read_workbook(file: &[u8], name: &str, reader: &mut Reader<'_>) -> Result<String, IntakeError> {
    let workbook = workbook::read(file)?;
    let mut all = String::new();
    let sheet_names: HashSet<&str> = workbook.sheets.iter().map(|sheet| sheet.name.as_str()).collect();
    reader.event.label_all(Labels::from(signs::in_text(&name.replace('_', " "))).restrictions());
    for Piece { place, text } in &workbook.outside_cells {
        if !matches!(place, Place::Property(_)) {
            reader.event.report.text_outside_lines("a comment, page header or footer", text);
        }
        let (labels, place) = match place {
            // A sheet's name is read with that sheet.
            Place::Property(name) if name == "sheet" && sheet_names.contains(text.as_str()) => continue,
            // Microsoft Purview's sensitivity label.
            Place::Property(name) if name.starts_with("MSIP_Label_") && name.ends_with("_Name") => {
                (Labels::from(signs::in_field("classification", text)).restrictions(), "its sensitivity label")
            }
            Place::Margin => {
                let lines = text.split(['\n', '\t']).map(signs::in_cell);
                (Labels::from(lines.fold(signs::in_text(text), Signs::and)), "a page header or footer")
            }
            Place::Property(name) => (Labels::from(signs::in_field(name, text)).restrictions(), "a document property"),
            // Nothing says which cell a comment is about.
            _ => (Labels::from(signs::in_cell(text)).restrictions(), "a comment or text box"),
        };
        if labels.is_strict() && reader.event.report.notes.is_empty() {
            reader.event.report.notes.push(format!("{place} restricts the list: `{}`", printable(text)));
        }
        reader.event.label_all(labels);
        all.extend([text.as_str(), "\n"]);
    }
    for sheet in &workbook.sheets {
        reader.event.report.begin_sheet(&sheet.name);
        let title = if signs::names_victim(name) { name } else { &sheet.name };
        reader.read(title, &sheet.text, &|row| sheet.is_hidden || sheet.hidden_rows.contains(row))?;
        all.extend([sheet.name.as_str(), "\n", sheet.text.as_str(), "\n"]);
    }
    let hidden = reader.event.report.count(|outcome| outcome == LineOutcome::Hidden);
    reader.event.report.notes.extend((hidden > 0).then(|| format!("hidden rows, which are not shared: {hidden}")));
    Ok(all)
}
