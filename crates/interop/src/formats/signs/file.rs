//! Searches a file that is attached or shared unchanged for text that restricts sharing, such as `TLP:RED` or "confidential".

use cresset_protocol::object::marking::Tlp;

use super::RestrictionSigns;
use super::names::field_kind;
use super::text::{in_cell, in_field, in_text};
use crate::formats::extract::{ExtractedText, TextFragment, TextLocation};

const DELIMITERS: [char; 4] = ['\t', '|', ';', ','];
const COLUMNS_MAX: usize = 256;
const HEADING_BYTES_MAX: usize = 60;

/// Returns the signs of restriction in a file. Ambiguous signs in running text are omitted, since
/// the hub scans every unit's text anyway. Those that only the file's structure or encoding reveals are kept.
pub(crate) fn find_signs_in_file(extracted: &ExtractedText, is_text: bool) -> RestrictionSigns {
    let mut found = RestrictionSigns::default();
    for (position, piece) in extracted.pieces.iter().enumerate() {
        // Later pieces of a text file are its decoded forms.
        let is_decoded = is_text && position > 0;
        found = found.and(find_restrictions_in_fragment(piece, is_decoded));
    }

    // A victim column always needs human review, whatever the label.
    if found.victim {
        found.suspected = found.suspected.max(Some(Tlp::Red));
    }
    found
}

/// Searches one piece of a file's text, in the way that suits its location.
fn find_restrictions_in_fragment(piece: &TextFragment, is_decoded: bool) -> RestrictionSigns {
    match &piece.place {
        // Microsoft Purview's sensitivity label.
        TextLocation::Property(name) if name.starts_with("MSIP_Label_") && name.ends_with("_Name") => {
            in_field("classification", &piece.text)
        }
        TextLocation::Property(name) => drop_suspected_and_victim_hints(in_field(name, &piece.text)),
        TextLocation::Margin => {
            let lines = piece.text.lines().map(in_cell).map(drop_suspected_and_victim_hints);
            lines.fold(RestrictionSigns::default(), RestrictionSigns::and)
        }

        // The hub's own scan does not see decoded text.
        TextLocation::Body if is_decoded => in_text(&piece.text).and(find_restrictions_in_tables(&piece.text)),
        TextLocation::Body | TextLocation::Comment => {
            drop_suspected_and_victim_hints(in_text(&piece.text)).and(find_restrictions_in_tables(&piece.text))
        }
    }
}

fn drop_suspected_and_victim_hints(signs: RestrictionSigns) -> RestrictionSigns {
    RestrictionSigns { suspected: None, victim: false, ..signs }
}

/// Finds restriction hints in table cells, using the column heading or the preceding cell as the field name.
fn find_restrictions_in_tables(text: &str) -> RestrictionSigns {
    let mut found = RestrictionSigns::default();
    let mut table: Option<TableHeader<'_>> = None;

    for line in text.lines().filter(|line| line.contains(char::is_alphanumeric)) {
        // Read the line as a row of the current table, unless that has ended.
        table.take_if(|header| !header.fits_cell_count(line));
        if let Some(header) = &table {
            found = header.add_restrictions_from_row(line, found);
        }

        // Also read it as names with their values beside them, as in `TLP | RED`.
        let Some(candidate) = TableHeader::parse(line) else { continue };
        let beside = candidate.find_restrictions_in_adjacent_cells(line);
        found = found.and(beside);

        // Names without such values may head a new table.
        if table.is_none() && beside.is_empty() && candidate.can_begin_table(line) {
            table = Some(candidate);
        }
    }
    found
}

/// A line read as the header of a table.
struct TableHeader<'t> {
    delimiter: char,
    /// A heading is `None` unless it affects handling, as `TLP` does.
    headings: Vec<Option<&'t str>>,
}

impl<'t> TableHeader<'t> {
    fn parse(line: &'t str) -> Option<Self> {
        let delimiter = DELIMITERS.into_iter().find(|delimiter| line.contains(*delimiter))?;
        let headings = split_cells(line, delimiter).map(|cell| is_handling_heading(cell).then_some(cell)).collect();
        Some(Self { delimiter, headings })
    }

    fn can_begin_table(&self, line: &str) -> bool {
        let has_sentence =
            split_cells(line, self.delimiter).any(|cell| cell.len() > HEADING_BYTES_MAX || cell.ends_with('.'));
        !has_sentence && self.headings.iter().any(Option::is_some)
    }

    fn fits_cell_count(&self, line: &str) -> bool {
        let count = split_cells(line, self.delimiter).count();
        // Only spreadsheets leave out the last cells of a row.
        if self.delimiter == '\t' { count != 1 } else { count >= self.headings.len() }
    }

    fn pair_with_cells(&self, cells: impl Iterator<Item = &'t str>) -> impl Iterator<Item = (&'t str, &'t str)> {
        self.headings.iter().zip(cells).filter_map(|(heading, cell)| Some(((*heading)?, cell)))
    }

    /// Adds the signs in a row's cells, each read under its heading.
    fn add_restrictions_from_row(&self, line: &'t str, found: RestrictionSigns) -> RestrictionSigns {
        self.pair_with_cells(split_cells(line, self.delimiter))
            .map(|(heading, cell)| in_field(heading, cell))
            .fold(found, RestrictionSigns::and)
    }

    /// Reads each heading of this line with the next cell as its value.
    fn find_restrictions_in_adjacent_cells(&self, line: &'t str) -> RestrictionSigns {
        self.pair_with_cells(split_cells(line, self.delimiter).skip(1))
            .map(|(name, value)| drop_suspected_and_victim_hints(in_field(name, value)))
            .fold(RestrictionSigns::default(), RestrictionSigns::and)
    }
}

fn is_handling_heading(cell: &str) -> bool {
    cell.len() <= HEADING_BYTES_MAX && cell.starts_with(char::is_alphabetic) && field_kind(cell).is_some()
}

fn split_cells(line: &str, delimiter: char) -> impl Iterator<Item = &str> {
    line.split(delimiter).take(COLUMNS_MAX).map(|cell| cell.trim_matches([' ', '"']))
}
