//! Imports indicator lists from text, tables, mail and reports. A list becomes a MISP event, and is then handled like any other.
//!
//! Only values, their comments and their dates enter the event. The rest is scanned for restriction hints, and not shared.

mod amend;
mod attribute;
mod category;
mod cell;
mod column;
mod date;
mod decode;
mod details;
mod doubts;
mod edition;
mod entry;
mod event;
mod file_walker;
mod handling;
mod hint;
mod known;
mod labels;
mod limits;
mod line;
mod list_role;
mod prose;
mod reader;
mod record;
mod report;
mod row_reader;
mod rows;
mod section;
mod syntax;
mod table;
mod workbook;

use cresset_protocol::object::marking::Tlp;

use crate::formats::extract::{CodePage, is_archive_document_or_mail};
use crate::formats::feed::{FeedHeader, FeedOptions};
use crate::formats::intake::IntakeError;
use crate::formats::signs::RestrictionSigns;
use decode::Decoder;
use limits::LIST_BYTES_MAX;
use reader::ListReader;

pub use self::report::{ColumnUse, LineOutcome, LineRun, ListLayout, UnreadLine};
pub use amend::{ListDate, date_list, hold_list};
pub use column::ColumnChoice;
pub(super) use decode::decode_container_in_place;
pub(crate) use decode::{ListFileKind, NO_RECORDS, is_n6_stix1_or_openioc, may_be_json_records};
pub use known::{KnownFeed, KnownFeeds};
pub use rows::{Row, TableRows, read_rows};
pub(super) use workbook::read_workbook_in_place;

const DECODER_NOTES_MAX: usize = 20;

#[derive(Clone, Copy, Default)]
pub(crate) struct ListReadOptions<'a> {
    pub(crate) title: &'a str,
    /// The file name, which is scanned for labels.
    pub(crate) file_name: &'a str,
    pub(crate) columns: &'a [ColumnChoice],
    pub(crate) encoding: Option<CodePage>,
    pub(crate) feed: Option<&'a FeedOptions>,
}

#[derive(Clone, Debug)]
pub(crate) struct ImportedList {
    pub(crate) kind: ListFileKind,
    pub(crate) event: Vec<u8>,
    /// The number of lines with a value.
    pub(crate) understood: usize,
    /// The number of lines without a value, excluding blank lines, comments and headings.
    pub(crate) other_lines: usize,
    /// Whether it has a hash, a defanged value, or one whose type it states.
    pub(crate) has_evident_value: bool,
    /// Notes for the publisher on what was left out.
    pub(crate) notes: Vec<String>,
    pub(crate) layout: ListLayout,
    pub(crate) text: String,
    /// Whether it is an edition of a feed that has no entries left.
    pub(crate) is_empty_edition: bool,
}

/// Decodes a file and reads it as a list.
///
/// # Errors
/// Fails for an oversized, damaged or encrypted file, a stray quotation mark, an unnamed encoding or an invalid column choice.
pub(crate) fn import_list_file(file: &[u8], options: ListReadOptions<'_>) -> Result<ImportedList, IntakeError> {
    if file.len() > LIST_BYTES_MAX {
        return Err(IntakeError::limit_error(LIST_BYTES_MAX >> 20, "MiB"));
    }

    let choices = edition::merge_choices(options.feed, options.columns);
    let mut reader = create_reader(file, ListReadOptions { columns: &choices, ..options });
    let mut decoder = Decoder::new(options.encoding);
    let document = decoder.decode_file(file, None)?;
    if document.kind == ListFileKind::Json
        && let Some(feed) = &mut reader.event.feed
    {
        // JSON that is cut off within a record is invalid.
        feed.ends_mid_line = false;
    }
    let text = file_walker::read_document_tree(&document, options.file_name, &mut reader)?;
    hold_or_reject_undecodable(&mut decoder, document.kind, &mut reader)?;

    let may_be_empty = options.feed.is_some_and(|feed| feed.may_be_empty);
    let is_all_understood = reader.other_lines == 0 && reader.candidates.is_empty();
    let is_empty_edition =
        may_be_empty && reader.event.is_empty() && (is_all_understood || edition::is_empty_file(&document, &choices));
    if is_empty_edition {
        reader.other_lines = 0;
    } else {
        reader.reject_unmatched_column_choices()?;
        refuse_unknown_columns(&reader)?;
    }

    let has_known_name = options.feed.is_some_and(|feed| KnownFeeds::current().get(&feed.name).is_some());
    if has_known_name || reader.event.report.known_feed.is_some() {
        reader.event.report.forget_unread(section::is_usual_banner);
    }

    complete_feed_header(&mut reader, &choices);
    Ok(ImportedList { is_empty_edition, ..build_imported_list(reader, document.kind, options.title, text) })
}

/// Adds what is known only once the whole file is read.
fn complete_feed_header(reader: &mut ListReader<'_>, choices: &[ColumnChoice]) {
    let Some(header) = &mut reader.event.feed else { return };
    header.ignored_lines = reader.other_lines;
    edition::record_line_type(header, choices);

    match reader.event.report.list_all_unread() {
        Some(lines) => lines.iter().for_each(|line| edition::record_unread_text(header, line)),
        None => header.unclear_lines = None,
    }
}

/// Creates a reader with the user's choices of columns and feed.
fn create_reader<'a>(file: &[u8], options: ListReadOptions<'a>) -> ListReader<'a> {
    let mut reader = ListReader::new(options.columns);
    if let Some(feed) = options.feed {
        let ends_mid_line = !matches!(file.last(), Some(b'\n' | b'\r')) && !is_archive_document_or_mail(file);
        reader.event.feed = Some(FeedHeader { ends_mid_line, ..edition::begin_header(feed, file) });
        reader.event.default_pap = feed.pap;
    }
    reader
}

/// Refuses a table that yielded no values, and names the columns that may hold some.
fn refuse_unknown_columns(reader: &ListReader<'_>) -> Result<(), IntakeError> {
    let ListReader { event, candidates, .. } = reader;
    if event.is_empty() && !candidates.is_empty() {
        let cause =
            format!("it is a table, and none of its columns is known to hold indicators: {}", candidates.join(", "));
        return Err(IntakeError::new(cause, "name the column, as in `--column NAME=indicator`"));
    }
    Ok(())
}

/// Writes the event and the report.
fn build_imported_list(reader: ListReader<'_>, kind: ListFileKind, title: &str, text: String) -> ImportedList {
    let ListReader { event, other_lines, .. } = reader;
    let has_evident_value = event.has_unambiguous_indicator();
    let (event, report) = event.finish_and_serialise(title);

    let understood = report.count_lines(|outcome| outcome <= LineOutcome::Victim);
    let (layout, notes) = report.finish();
    ImportedList {
        kind,
        event,
        understood,
        other_lines,
        has_evident_value,
        notes,
        layout,
        text,
        is_empty_edition: false,
    }
}

/// Decides what becomes of an imported list if some of its file, such as an encrypted attachment, could not be
/// read. If indicators were found in the rest, the list is held, so that a person reviews it before it is shared.
/// If none were found, the import fails with advice for the user.
fn hold_or_reject_undecodable(
    decoder: &mut Decoder,
    kind: ListFileKind,
    reader: &mut ListReader<'_>,
) -> Result<(), IntakeError> {
    let event = &mut reader.event;

    // A structured file, such as STIX 1 or OpenIOC, may hold only expressions too complex for a list.
    if event.is_empty() && kind == ListFileKind::Records {
        let cause = "it has no plain indicators: patterns, observations, and negated or combined terms are not read";
        return Err(IntakeError::new(cause, "`--format file` shares it unchanged as a signed file"));
    }

    // `holds` has the decoder's reasons for asking for a review.
    if let Some(reason) = decoder.holds.first() {
        if event.is_empty() {
            let hint = "decrypt, unpack or convert that part and publish it; `--format file` shares any file unchanged";
            return Err(IntakeError::new(format!("no indicators were found, and {reason}"), hint));
        }

        // The unread part could have any label, so suspect the strictest.
        event.apply_list_wide_labels(
            RestrictionSigns { suspected: Some(Tlp::Red), ..RestrictionSigns::default() }.into(),
        );
    }

    add_decoding_notes(decoder, &mut event.report);
    Ok(())
}

/// Tells the publisher what the decoder found, and how many rows were hidden.
fn add_decoding_notes(decoder: &mut Decoder, report: &mut report::ListReport) {
    decoder.holds.dedup();
    decoder.notes.dedup();
    let hidden = report.count_lines(|outcome| outcome == LineOutcome::Hidden);

    let notes = &mut report.notes;
    for reason in decoder.holds.iter().take(DECODER_NOTES_MAX) {
        notes.push(format!("{reason}, so the values wait for review"));
    }
    notes.extend(decoder.notes.drain(..).take(DECODER_NOTES_MAX));
    if hidden > 0 {
        notes.push(format!("hidden rows, which are not shared: {hidden}"));
    }
}
