//! Searches a file that is shared unchanged for text that restricts sharing, such as `TLP:RED` or "confidential".

use cresset_protocol::object::marking::Tlp;

use crate::extract::{self, ExtractionError, TextLocation};
use crate::signs::{self, RestrictionSigns};

const DELIMITERS: [char; 4] = ['\t', '|', ';', ','];
const COLUMNS_MAX: usize = 256;
const HEADING_BYTES_MAX: usize = 60;

/// Returns the signs of restriction in a file, and why any part was unreadable. Ambiguous signs in running text are omitted, since
/// the hub scans every unit's text anyway. Those that only the file's structure or encoding reveals are kept.
pub(super) fn inspect(file: &[u8], is_text: bool) -> (RestrictionSigns, Option<ExtractionError>) {
    let extracted = extract::read(file);
    let mut all = RestrictionSigns::default();
    for (position, piece) in extracted.pieces.iter().enumerate() {
        all = all.and(match &piece.place {
            // Microsoft Purview's sensitivity label.
            TextLocation::Property(name) if name.starts_with("MSIP_Label_") && name.ends_with("_Name") => {
                signs::in_field("classification", &piece.text)
            }
            TextLocation::Property(name) => clear(signs::in_field(name, &piece.text)),
            TextLocation::Margin => {
                let lines = piece.text.lines().map(signs::in_cell).map(clear);
                lines.fold(RestrictionSigns::default(), RestrictionSigns::and)
            }
            TextLocation::Body if is_text && position > 0 => signs::in_text(&piece.text).and(in_tables(&piece.text)),
            TextLocation::Body | TextLocation::Comment => {
                clear(signs::in_text(&piece.text)).and(in_tables(&piece.text))
            }
        });
    }
    // A victim column always needs human review, whatever the label.
    let suspected = all.suspected.max(all.victim.then_some(Tlp::Red));
    (RestrictionSigns { suspected, ..all }, extracted.unread)
}

fn clear(signs: RestrictionSigns) -> RestrictionSigns {
    RestrictionSigns { suspected: None, victim: false, ..signs }
}

/// Finds restriction hints in table cells, using the column heading or the preceding cell as the field name.
fn in_tables(text: &str) -> RestrictionSigns {
    let mut all = RestrictionSigns::default();
    // The current table's delimiter and column headings. A heading is `None` unless it affects handling, as `TLP` does.
    let mut table = None::<(char, Vec<Option<&str>>)>;
    for line in text.lines().filter(|line| line.contains(char::is_alphanumeric)) {
        let cells = |delimiter: char| line.split(delimiter).take(COLUMNS_MAX).map(|cell| cell.trim_matches([' ', '"']));
        // Only spreadsheets leave out the last cells of a row.
        table.take_if(|(delimiter, headings)| match cells(*delimiter).count() {
            count if *delimiter == '\t' => count == 1,
            count => count < headings.len(),
        });
        if let Some((delimiter, headings)) = &table {
            let known = headings.iter().zip(cells(*delimiter)).filter_map(|(heading, cell)| heading.zip(Some(cell)));
            all = known.fold(all, |all, (heading, cell)| all.and(signs::in_field(heading, cell)));
        }
        let Some(delimiter) = DELIMITERS.into_iter().find(|delimiter| line.contains(*delimiter)) else { continue };
        let is_heading = |cell: &&str| {
            cell.len() <= HEADING_BYTES_MAX
                && cell.starts_with(char::is_alphabetic)
                && signs::field_kind(cell).is_some()
        };
        let headings: Vec<Option<&str>> = cells(delimiter).map(|cell| Some(cell).filter(is_heading)).collect();
        let pairs = headings.iter().zip(cells(delimiter).skip(1)).filter_map(|(name, value)| name.zip(Some(value)));
        let beside =
            pairs.fold(RestrictionSigns::default(), |all, (name, value)| all.and(clear(signs::in_field(name, value))));
        all = all.and(beside);
        let is_header = cells(delimiter).all(|cell| cell.len() <= HEADING_BYTES_MAX && !cell.ends_with('.'));
        if table.is_none() && is_header && beside.is_empty() && headings.iter().any(Option::is_some) {
            table = Some((delimiter, headings));
        }
    }
    all
}
