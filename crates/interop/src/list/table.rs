//! CSV with a header, as spreadsheets save it.

use std::collections::BTreeSet;

use cresset_protocol::object::marking::Tlp;
use csv::StringRecord;

use super::entry::Entry;
use super::event::{Event, Labels, Row};
use crate::intake::IntakeError;
use crate::labels::{Label, printable};

pub(super) const DELIMITERS: [u8; 4] = *b"\t;,|";
/// Rows among which the header is looked for, and its most columns.
const TITLE_ROWS_MAX: usize = 50;
const COLUMNS_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Column {
    /// Indicators of any type.
    Value,
    /// Indicators of a type that the header hints at.
    Typed(&'static str),
    Type,
    Comment,
    Tlp,
    ToIds,
    /// Not shared: it may hold anything.
    Other,
}

/// Headers in small letters, without spaces and punctuation.
const HEADERS: [(Column, &str); 12] = [
    (
        Column::Value,
        "value values indicator indicators indicatorvalue ioc iocs iocvalue observable wert indikator valeur indicateur",
    ),
    (
        Column::Typed(""),
        "ip ips ipaddress ipadresse ipv4 ipv6 dstip ipdst cidr hash filehash md5 sha1 sha256 sha512 cve",
    ),
    (Column::Typed("domain"), "domain domains domainname hostname fqdn"),
    (Column::Typed("url"), "url urls"),
    (Column::Typed("email-src"), "sender emailsrc"),
    (Column::Typed("filename"), "filename"),
    (Column::Type, "type typ indicatortype ioctype"),
    (Column::Comment, "comment comments description context note notes remark remarks"),
    (Column::Comment, "kommentar bemerkung beschreibung commentaire"),
    (Column::Tlp, "tlp tlplevel tlplabel tlpmarking"),
    (Column::ToIds, "toids"),
    (Column::Other, "id date firstseen lastseen source category tags"),
];

impl Column {
    fn of(header: &str) -> Option<Self> {
        let name: String = header.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect();
        HEADERS.iter().find(|(_, names)| names.split(' ').any(|known| known == name)).map(|(column, _)| *column)
    }

    const fn has_values(self) -> bool {
        matches!(self, Self::Value | Self::Typed(_))
    }
}

/// The header of a table.
pub(super) struct Table {
    delimiter: u8,
    line: usize,
    headers: StringRecord,
    columns: Vec<Column>,
}

pub(super) fn is_comment(line: &str) -> bool {
    line.starts_with(['#', '!']) || line.starts_with("//") || line.starts_with("; ")
}

/// The records of a text, each with the number of its first line.
pub(super) fn records(text: &str, delimiter: u8) -> impl Iterator<Item = (usize, StringRecord)> {
    let mut reader = csv::ReaderBuilder::new();
    reader.delimiter(delimiter).has_headers(false).flexible(true).buffer_capacity(text.len().clamp(1, 8 << 10));
    // Reading fails only on invalid UTF-8 and on I/O, and a string has neither.
    reader.from_reader(text.as_bytes()).into_records().map_while(Result::ok).map(|record| {
        let (line, at) =
            record.position().map_or((1, 0), |position| (position.line() as usize, position.byte() as usize));
        let blank = text.as_bytes().get(at..).unwrap_or_default().iter().take_while(|byte| **byte == b'\n').count();
        (line + blank, record)
    })
}

impl Table {
    /// The row above the first indicator that has the most known headers.
    pub(super) fn find(text: &str) -> Option<Self> {
        let mut best = (0, None);
        for delimiter in DELIMITERS {
            let rows: Vec<_> = records(text, delimiter).take(TITLE_ROWS_MAX).collect();
            for (at, (line, headers)) in rows.iter().enumerate().filter(|(_, (_, row))| row.len() <= COLUMNS_MAX) {
                let known = headers.iter().filter_map(Column::of).count();
                let has_value = headers.iter().any(|cell| Entry::of(cell).is_some());
                // A title may name a domain; data has something in its second cell, or is all there is.
                if has_value && (best.1.is_some() || headers.iter().filter(|cell| !cell.is_empty()).count() > 1) {
                    break;
                }
                // Above rows of one cell, a known word is a heading in a plain list.
                let next = rows.iter().skip(at + 1).map(|(_, row)| row).find(|row| row.len() > 1);
                if known > best.0 && headers.len() > 1 && next.is_some() && !has_value {
                    let table = columns(headers, next).map(|columns| Self {
                        delimiter,
                        line: *line,
                        headers: headers.clone(),
                        columns,
                    });
                    best = if table.is_some() { (known, table) } else { best };
                }
            }
        }
        best.1
    }

    /// Reads all rows, and names the columns that are not shared.
    pub(super) fn read(&self, text: &str, event: &mut Event) -> Result<Option<String>, IntakeError> {
        let mut unshared = BTreeSet::new();
        let last_line = text.lines().count();
        for (line, cells) in records(text, self.delimiter) {
            let breaks: usize = cells.iter().map(|cell| cell.trim_end().matches('\n').count()).sum();
            if breaks > 0
                && line + breaks == last_line
                && !text.trim_end().lines().last().is_some_and(|last| last.contains('"'))
            {
                let cause = format!("invalid CSV: the quotation mark in line {line} is never closed");
                return Err(IntakeError::new(cause, "close or remove it"));
            }
            if cells.iter().all(|cell| cell.trim().is_empty()) {
                continue;
            }
            let is_title = line <= self.line || cells == self.headers || cells.get(0).is_some_and(is_comment);
            let (row, is_whole) = self.row(&cells);
            if is_title || row.entries.is_empty() {
                // A row of data that is not understood is no heading: its label is its own.
                let is_data = !is_title && cells.iter().filter(|cell| !cell.trim().is_empty()).count() > 1;
                let mut labels = Labels::default();
                cells.iter().filter(|_| !is_data).for_each(|cell| labels.read(cell));
                self.heading_colour(&cells).filter(|_| is_data).into_iter().for_each(|tlp| labels.read(tlp.label()));
                event.heading(&labels);
            }
            if !is_title {
                let is_unshared = |at: &usize| self.columns.get(*at).is_none_or(|column| *column == Column::Other);
                let filled = cells.iter().enumerate().filter(|(_, cell)| !cell.trim().is_empty());
                unshared.extend(filled.map(|(at, _)| at.min(COLUMNS_MAX)).filter(is_unshared));
                event.add(line, if is_whole { row } else { Row::default() })?;
            }
        }
        let name = |at: usize| match self.headers.get(at).filter(|header| !header.is_empty()) {
            Some(header) => format!("`{}`", printable(header)),
            None => format!("number {}", at + 1),
        };
        let names = unshared.into_iter().map(name).collect::<Vec<_>>().join(", ");
        Ok((!names.is_empty()).then(|| format!("columns that are not shared: {names}")))
    }

    /// The restriction of a row like `Classification;TLP:RED`. In the TLP column, it may be that of a mistyped indicator instead.
    fn heading_colour(&self, cells: &StringRecord) -> Option<Tlp> {
        let is_words = !cells.iter().any(|cell| cell.contains(|c: char| c == '.' || c.is_ascii_digit()));
        let counts = |(at, _): &(usize, &str)| is_words || self.columns.get(*at) != Some(&Column::Tlp);
        let colours = cells.iter().enumerate().filter(counts).filter_map(|(_, cell)| Label::colour_in_prose(cell));
        colours.max().filter(|tlp| *tlp >= Tlp::Amber)
    }

    /// A row, and whether all its values are understood.
    fn row(&self, cells: &StringRecord) -> (Row, bool) {
        let columns = self.columns.iter().copied().chain(std::iter::repeat(Column::Other));
        let cells =
            || columns.clone().zip(cells.iter().map(str::trim)).filter(|(_, cell)| !["", "-", "n/a"].contains(cell));
        let stated = cells().find(|(column, _)| *column == Column::Type).map_or("", |(_, cell)| cell);
        let (mut row, mut is_whole) = (Row::default(), true);
        if stated.to_lowercase().contains("victim") {
            row.labels.add_tag(r#"cresset:identifier="victim""#);
        }
        for (column, cell) in cells() {
            match column {
                Column::Value | Column::Typed(_) => {
                    let entry = Entry::of_type(cell, if let Column::Typed(hint) = column { hint } else { stated });
                    is_whole &= entry.is_some();
                    row.entries.extend(entry);
                }
                Column::Tlp => row.labels.read_tlp(cell),
                Column::ToIds => {
                    row.to_ids = Some(!["0", "false", "no", "n", "falsch", "nein"].contains(&&*cell.to_lowercase()))
                }
                Column::Comment => {
                    row.labels.read(cell);
                    row.comment.push_str(if row.comment.is_empty() { "" } else { "; " });
                    row.comment.push_str(cell);
                }
                Column::Type | Column::Other => row.labels.read(cell),
            }
        }
        (row, is_whole)
    }
}

/// The columns of a header. If none is named for indicators, the first that has one in the next row is taken.
fn columns(headers: &StringRecord, next: Option<&StringRecord>) -> Option<Vec<Column>> {
    let mut columns: Vec<Column> = headers.iter().map(|header| Column::of(header).unwrap_or(Column::Other)).collect();
    if columns.contains(&Column::Value) {
        // Beside a column of indicators, `URL` or `Hostname` is more likely the source or the victim.
        columns
            .iter_mut()
            .filter(|column| matches!(column, Column::Typed(_)))
            .for_each(|column| *column = Column::Other);
    } else if !columns.iter().any(|column| column.has_values()) {
        let is_victims =
            |header: &str| ["victim", "target", "opfer"].iter().any(|word| header.to_lowercase().contains(word));
        let mut cells = columns.iter_mut().zip(headers).zip(next?);
        let ((column, _), _) = cells.find(|((column, header), cell)| {
            **column == Column::Other && !is_victims(header) && Entry::of(cell).is_some()
        })?;
        *column = Column::Value;
    }
    Some(columns)
}
