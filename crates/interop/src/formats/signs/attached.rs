//! Reads the files that an object carries or is: for restrictions here, and for the detectors afterwards.

use std::collections::BTreeMap;

use cresset_protocol::object::cti::{Attribute, PathStep, Unit};
use cresset_protocol::object::marking::Tlp;
use data_encoding::BASE64_MIME_PERMISSIVE;

use super::RestrictionSigns;
use super::names::field_kind;
use super::text::{in_cell, in_field, in_text};
use crate::formats::extract::{AttachmentExtractor, ExtractedText, ExtractionError, TextFragment, TextLocation};
use crate::values::json::keys;
use crate::values::observable::{self, Observable};

/// The text of each file in an object, by the path of the field that carries it.
pub type FileTexts = BTreeMap<Vec<PathStep>, String>;

/// Windows and Linux programs.
const PROGRAMS: [&[u8]; 2] = [b"MZ", b"\x7fELF"];

/// Searches the attached files of one object for restrictions, within a budget that they share.
#[derive(Default)]
pub struct AttachmentScanner {
    extractor: AttachmentExtractor,
    pub(super) texts: FileTexts,
}

/// What the hub could read of a file.
pub struct ScannedFile {
    pub signs: RestrictionSigns,
    pub text: String,
    pub unread: Option<ExtractionError>,
}

impl AttachmentScanner {
    /// Reads the next file. One that cannot be read could have any label.
    pub fn scan(&mut self, file: &[u8]) -> ScannedFile {
        self.read_file(file, false)
    }

    /// The signs in a malware sample that is about to be encrypted. The later checks for victims and erased
    /// values cannot read it, so any host or mailbox in its text counts as a possible victim.
    pub fn find_signs_before_encryption(&mut self, file: &[u8]) -> RestrictionSigns {
        let ScannedFile { signs, text, .. } = self.read_file(file, true);
        let names_somebody = observable::in_text(&text.replace('=', " "))
            .any(|value| matches!(value, Observable::Address(_) | Observable::Domain(_) | Observable::Mailbox(_)));
        RestrictionSigns { victim: signs.victim || names_somebody, ..signs }
    }

    /// The signs in the file that a field has in Base64. Keeps its text for the detectors.
    pub(super) fn find_signs_in_field(&mut self, unit: &Unit, field: &Attribute, encoded: &str) -> RestrictionSigns {
        let stays_home = unit.marking.groups.as_ref().is_some_and(|groups| groups.is_empty());
        let may_stay_unread = stays_home || is_malware_sample(unit);
        let Ok(file) = BASE64_MIME_PERMISSIVE.decode(encoded.as_bytes()) else {
            return if may_stay_unread { in_text(encoded) } else { signs_of_unread_file() };
        };

        let ScannedFile { signs, text, .. } = self.read_file(&file, may_stay_unread);
        if !stays_home {
            self.texts.insert(field.path.clone(), text);
        }
        signs
    }

    /// The signs in the running text of a file that is shared unchanged. Keeps that text for the detectors. The file's own
    /// parser has read its structure, and has decided what becomes of it if it cannot be read.
    pub(super) fn find_signs_in_signed_file(&mut self, field: &Attribute, file: &[u8]) -> RestrictionSigns {
        let extracted = self.extractor.extract_text(file);
        self.texts.insert(field.path.clone(), extracted.text_without_noise());
        if extracted.unread.is_some_and(ExtractionError::is_parser_fault) {
            return signs_of_unread_file();
        }
        in_text(&extracted.text())
    }

    fn read_file(&mut self, file: &[u8], may_stay_unread: bool) -> ScannedFile {
        let extracted = self.extractor.extract_text(file);
        let signs = in_text(&extracted.text()).and(find_signs_in_file(&extracted, false));

        let needs_review = match extracted.unread {
            None | Some(ExtractionError::Image) => false,
            // Text that the hub could have read with more time or memory is not excused.
            Some(ExtractionError::TooLarge | ExtractionError::ParserFailed | ExtractionError::ParserUnavailable) => {
                true
            }
            Some(_) => !may_stay_unread && !PROGRAMS.iter().any(|signature| file.starts_with(signature)),
        };
        let signs = if needs_review { signs.and(signs_of_unread_file()) } else { signs };
        ScannedFile { signs, text: extracted.text_without_noise(), unread: extracted.unread }
    }
}

fn signs_of_unread_file() -> RestrictionSigns {
    RestrictionSigns { has_unread_file: true, ..RestrictionSigns::from_suspected_tlp(Tlp::Red) }
}

/// Whether a unit is MISP's `malware-sample`, or a STIX artifact with the customary password of one.
fn is_malware_sample(unit: &Unit) -> bool {
    let is_password =
        |field: &Attribute| keys(field).next_back() == Some("decryption_key") && field.value == "\"infected\"";
    unit.type_name == "malware-sample" || unit.attributes.iter().any(is_password)
}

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
