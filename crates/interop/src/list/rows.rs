//! Lists without a header: an indicator on each line, and perhaps a comment after it.

use super::entry::Entry;
use super::event::{Event, Labels, Row};
use super::table::{DELIMITERS, is_comment, records};
use crate::intake::IntakeError;

/// Lines that decide whether a list has columns.
const SAMPLED_LINES: usize = 50;
/// Longest comment that is repeated for each of several indicators on a line.
const SHARED_COMMENT_BYTES_MAX: usize = 1_000;

pub(super) fn read(text: &str, event: &mut Event) -> Result<(), IntakeError> {
    let delimiter = delimiter(text);
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.chars().all(|c| c.is_whitespace() || ",;|".contains(c)) {
            continue;
        }
        let mut labels = Labels::default();
        if is_comment(line) {
            labels.read(line.trim_start_matches(['#', '/', ';', '!', ' ']));
            event.heading(&labels);
            continue;
        }
        let (values, remark) = without_remark(line);
        let row = match delimiter.filter(|delimiter| values.as_bytes().contains(delimiter)) {
            Some(delimiter) if !values.contains('"') => row(&filled(values.split(char::from(delimiter))), remark, true),
            Some(delimiter) => {
                let cells = records(values, delimiter).next().map(|(_, cells)| cells).unwrap_or_default();
                row(&filled(cells.iter()), remark, true)
            }
            None => {
                let words = values.split_whitespace().map(|word| word.trim_end_matches([',', ';']));
                row(&words.collect::<Vec<_>>(), remark, false)
            }
        };
        if row.entries.is_empty() {
            event.heading(&row.labels);
        }
        event.add(number, row)?;
    }
    Ok(())
}

fn filled<'t>(cells: impl Iterator<Item = &'t str>) -> Vec<&'t str> {
    cells.map(str::trim).filter(|cell| !cell.is_empty()).collect()
}

/// The delimiter that most lines have. A single URL with a comma makes no table.
fn delimiter(text: &str) -> Option<u8> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !is_comment(line));
    let lines: Vec<&str> = lines.take(SAMPLED_LINES).map(|line| without_remark(line).0).collect();
    let divides = |line: &str, delimiter: u8| {
        let is_one_url =
            || line.rsplit(char::from(delimiter)).skip(1).all(|cell| cell.contains('?') && cell.contains("//"));
        line.as_bytes().contains(&delimiter) && !is_one_url()
    };
    DELIMITERS
        .into_iter()
        .find(|delimiter| 2 * lines.iter().filter(|line| divides(line, *delimiter)).count() > lines.len())
}

/// A line without the comment at its end, and that comment.
fn without_remark(line: &str) -> (&str, &str) {
    let start = [" #", "\t#", " //", "\t//", " ; "].iter().filter_map(|mark| line.find(mark)).min();
    let (values, remark) = line.split_at(start.unwrap_or(line.len()));
    (values, remark.trim_start_matches(['#', '/', ';', ' ', '\t']))
}

/// If every field is an indicator, all count. Otherwise one does, and the rest is its comment: the first word of a line, or the
/// first cell that is an indicator.
fn row(fields: &[&str], remark: &str, are_cells: bool) -> Row {
    let fields = match fields {
        // A hosts file, or a bullet.
        ["0.0.0.0" | "127.0.0.1" | "-" | "*" | "•", rest @ ..] if !rest.is_empty() => rest,
        all => all,
    };
    let mut row = Row::default();
    let entries: Vec<Option<Entry>> = fields.iter().map(|field| Entry::of(field)).collect();
    let mut rest: Vec<&str> = fields.to_vec();
    if entries.iter().all(Option::is_some) && remark.len() <= SHARED_COMMENT_BYTES_MAX {
        (row.entries, rest) = (entries.into_iter().flatten().collect(), Vec::new());
    } else if let Some(at) = entries.iter().position(Option::is_some).filter(|at| are_cells || *at == 0) {
        row.entries.extend(entries.into_iter().nth(at).flatten());
        rest.remove(at);
    }
    let rest = match are_cells {
        true => rest.into_iter().map(str::to_owned).collect(),
        false => vec![rest.join(" ")],
    };
    let rest: Vec<String> = rest.into_iter().chain([remark.to_owned()]).filter(|text| !text.is_empty()).collect();
    rest.iter().for_each(|text| row.labels.read(text));
    // A colour in capitals is meant as one, wherever it stands.
    let words = rest.iter().flat_map(|text| text.split([' ', '\t', ',', ';', '|']));
    words.filter(|word| ["RED", "AMBER", "AMBER+STRICT"].contains(word)).for_each(|word| row.labels.read(word));
    row.comment = rest.join("; ");
    row
}
