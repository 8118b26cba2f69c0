//! Imports indicator lists from text, tables, mail and reports. A list becomes a MISP event, and is then handled like any other.
//!
//! Only values, their comments and their dates enter the event. The rest is scanned for restriction hints, and not shared.

mod attribute;
pub(super) mod cell;
mod column;
mod decode;
mod entry;
mod event;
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

use std::collections::HashSet;

use cresset_protocol::object::marking::Tlp;

use self::cell::sanitise_and_shorten_name;
use self::column::ColumnMeaning;
use self::decode::{DecodedFile, Decoder};
use self::entry::TextKind;
use self::hint::{is_victim_category, mentions_victim_machines, split_words};
use self::labels::{ListLabels, find_restrictions_in_json_field, find_restrictions_in_prose};
use self::limits::LIST_BYTES_MAX;
use self::prose::remark_needs_review;
use self::reader::ListReader;
use self::workbook::Sheet;
use crate::formats::extract::{CodePage, TextFragment, TextLocation, is_archive_document_or_mail};
use crate::formats::feed::{FeedHeader, FeedOptions};
use crate::formats::intake::IntakeError;
use crate::formats::signs::{self, RestrictionSigns};
use crate::values::labelling::escape_for_display;

pub use self::column::ColumnChoice;
pub(super) use self::decode::decode_container_in_place;
pub(crate) use self::decode::{ListFileKind, NO_RECORDS, is_n6_stix1_or_openioc, may_be_json_records};
pub use self::event::{ListDate, date_list, hold_list};
pub use self::known::{KnownFeed, KnownFeeds};
pub use self::report::{ColumnUse, LineOutcome, LineRun, ListLayout, UnreadLine};
pub use self::rows::{Row, TableRows, read_rows};
pub(super) use self::workbook::read_workbook_in_place;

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

    let choices = known::merge_choices(options.feed, options.columns);
    let mut reader = ListReader::new(&choices);
    if let Some(feed) = options.feed {
        let ends_mid_line = !matches!(file.last(), Some(b'\n' | b'\r')) && !is_archive_document_or_mail(file);
        reader.event.feed = Some(FeedHeader { ends_mid_line, ..known::begin_header(feed, file) });
        reader.event.default_pap = feed.pap;
    }
    let mut decoder = Decoder::new(options.encoding);
    let document = decoder.decode_file(file, None)?;
    if document.kind == ListFileKind::Json
        && let Some(feed) = &mut reader.event.feed
    {
        // JSON that is cut off within a record is invalid.
        feed.ends_mid_line = false;
    }
    let mut walker = DecodedFileWalker { reader: &mut reader, text: String::new(), has_named_restriction: false };
    walker.read_document(&document, options.file_name, false)?;
    let text = walker.text;
    hold_or_reject_undecodable(&mut decoder, document.kind, &mut reader)?;

    let may_be_empty = options.feed.is_some_and(|feed| feed.may_be_empty);
    let is_all_understood = reader.other_lines == 0 && reader.candidates.is_empty();
    let is_empty_edition =
        may_be_empty && reader.event.is_empty() && (is_all_understood || known::is_empty_file(&document, &choices));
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
    let ListReader { event, other_lines, .. } = reader;
    let has_evident_value = event.has_unambiguous_indicator();
    let (event, report) = event.finish_and_serialise(options.title);
    let understood = report.count_lines(|outcome| outcome <= LineOutcome::Victim);
    let (layout, notes) = report.finish();
    let kind = document.kind;
    Ok(ImportedList { kind, event, understood, other_lines, has_evident_value, notes, layout, text, is_empty_edition })
}

/// Adds what is known only once the whole file is read.
fn complete_feed_header(reader: &mut ListReader<'_>, choices: &[ColumnChoice]) {
    let Some(header) = &mut reader.event.feed else { return };
    header.ignored_lines = reader.other_lines;
    known::record_line_type(header, choices);

    match reader.event.report.list_all_unread() {
        Some(lines) => lines.iter().for_each(|line| known::record_unread_text(header, line)),
        None => header.unclear_lines = None,
    }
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

/// A sheet name that makes the line reader treat all values as victims.
const VICTIMS: &str = "victims";

fn is_victim_title(title: &str) -> bool {
    title.split([':', ']']).any(|part| signs::names_victim(part) || mentions_victim_machines(&split_words(part)))
}

/// Whether a subject, a page header, a text box or the title of a package says that the document lists victims.
fn has_title_of_victims(document: &DecodedFile) -> bool {
    let is_title = |piece: &&TextFragment| matches!(&piece.place, TextLocation::Property(name) if name == "Title");
    let is_heading = |piece: &TextFragment| {
        matches!(piece.place, TextLocation::Margin | TextLocation::Comment)
            && piece.text.lines().any(signs::names_victim)
    };
    let describes_victims = |piece: &TextFragment| is_victim_title(&piece.text) || is_victim_category(&piece.text);
    is_victim_title(&document.subject)
        || document.kind == ListFileKind::Json && document.metadata.iter().any(describes_victims)
        || document.metadata.iter().find(is_title).is_some_and(|title| is_victim_title(&title.text))
        || document.kind != ListFileKind::Mail && document.metadata.iter().any(is_heading)
}

/// Whether a mail announces victims, or forwards a message about them. Any of its attachments may be that list.
fn introduces_victims(mail: &DecodedFile) -> bool {
    let mut lines = mail.sheets.iter().flat_map(|sheet| sheet.text.lines());
    mail.kind == ListFileKind::Mail
        && (lines.any(|line| line.trim_end().ends_with(':') && is_victim_title(line))
            || mail.children.iter().any(|message| is_victim_title(&message.subject)))
}

struct DecodedFileWalker<'r, 'c> {
    reader: &'r mut ListReader<'c>,
    text: String,
    has_named_restriction: bool,
}

impl DecodedFileWalker<'_, '_> {
    /// Reads a file's name, metadata and sheets, and then the files in it.
    ///
    /// `is_of_victims` says that a mail or an archive around it is about victims.
    fn read_document(&mut self, document: &DecodedFile, path: &str, is_of_victims: bool) -> Result<(), IntakeError> {
        let path = path.rsplit_once('.').map_or(path, |(stem, _)| stem);
        let name = path.rsplit('/').next().unwrap_or(path);
        let is_plain_file =
            document.name.is_empty() && document.children.is_empty() && document.kind == ListFileKind::Text;

        let is_of_victims = is_of_victims
            || !is_plain_file && path.split('/').any(signs::names_victim)
            || path.replace('_', " ").split('/').any(|name| mentions_victim_machines(&split_words(name)))
            || has_title_of_victims(document);

        // A folder or file name such as `TLP_RED` restricts the whole list.
        if !is_plain_file {
            for component in path.replace('_', " ").split('/') {
                self.restrict_list(signs::in_cell(component));
            }
        }
        self.read_metadata_and_apply_labels(document);
        for sheet in &document.sheets {
            self.read_sheet(document, sheet, name, is_of_victims)?;
        }

        self.read_nested_files(document, is_of_victims || introduces_victims(document))
    }

    fn restrict_list(&mut self, signs: RestrictionSigns) {
        self.reader.event.apply_list_wide_labels(ListLabels::from(signs).keep_restrictions());
    }

    /// Reads the files in a mail or an archive. An error names the file that caused it.
    fn read_nested_files(&mut self, document: &DecodedFile, children_are_of_victims: bool) -> Result<(), IntakeError> {
        for child in &document.children {
            let outer = self.reader.event.begin_file();
            self.read_document(child, &child.name, children_are_of_victims).map_err(|mut error| {
                error.cause = format!("`{}`: {}", sanitise_and_shorten_name(&child.name), error.cause);
                error
            })?;
            self.reader.event.end_file(outer);
        }
        Ok(())
    }

    /// Passes one text or worksheet of a file to the line reader, which extracts its indicators. The name of the
    /// sheet or file serves as the first heading, since a name such as "C2 domains" says what the values are.
    /// `is_of_victims` means that the file lists attacked parties instead of attackers.
    fn read_sheet(
        &mut self,
        document: &DecodedFile,
        sheet: &Sheet,
        file_name: &str,
        is_of_victims: bool,
    ) -> Result<(), IntakeError> {
        let event = &mut self.reader.event;

        // Name the sheet in the report for the publisher.
        let names: Vec<&str> = [&*document.name, &*sheet.name].into_iter().filter(|name| !name.is_empty()).collect();
        if !names.is_empty() {
            event.report.begin_sheet(&names.join(": "));
        }

        // A list of victims is read under a heading that says so. The restrictions in its real title still apply.
        let mut title = if document.kind == ListFileKind::Workbook { sheet.name.as_str() } else { file_name };
        if is_of_victims {
            self.restrict_list(signs::in_cell(&title.replace('_', " ")));
            title = VICTIMS;
        }

        // In a PDF or a mail, a label such as TLP:RED may cover more than the lines below it.
        // A PDF draws its page headers and footers anywhere, and a mail may speak of its attachments anywhere.
        let is_mail = document.kind == ListFileKind::Mail;
        let is_alone = document.children.is_empty() && document.name.is_empty();
        if document.kind == ListFileKind::Pdf || (is_mail && !is_alone) {
            self.restrict_list(signs::in_text(&sheet.text));
        }
        if is_mail {
            self.reader.event.kind = TextKind::Mail;
        }

        if document.kind == ListFileKind::Json {
            self.reader.read_records(title, &sheet.name, &sheet.text, document.sheets.len() == 1)?;
        } else {
            // The closure tells the reader which rows are hidden in the spreadsheet. Those are not shared.
            self.reader.read_sheet(title, &sheet.text, &|row| sheet.is_hidden || sheet.hidden_rows.contains(row))?;
        }

        // Keep the full text, which the import returns beside the list.
        for name in names {
            self.text.extend([name, "\n"]);
        }
        self.text.extend([&sheet.text, "\n"]);
        Ok(())
    }

    /// Applies the labels in a file's margins, properties and comments to the whole list.
    fn read_metadata_and_apply_labels(&mut self, document: &DecodedFile) {
        let sheet_names: HashSet<&str> = document.sheets.iter().map(|sheet| sheet.name.as_str()).collect();
        // Hidden text in a mail, PDF or XML file is mostly markup or a copy of the body, not a comment.
        let has_comments = matches!(document.kind, ListFileKind::Text | ListFileKind::Workbook);

        for TextFragment { place, text } in &document.metadata {
            let location = describe_location(place, document.kind);
            let report = &mut self.reader.event.report;
            match place {
                // A sheet's name is read with that sheet.
                TextLocation::Property(name) if name == "sheet" && sheet_names.contains(text.as_str()) => continue,
                TextLocation::Property(key) if document.kind == ListFileKind::Json => {
                    if remark_needs_review(text) {
                        report.record_unread_metadata(location, text);
                    }
                    self.reader.apply_label_in_key(key);
                    self.text.extend([key.as_str(), "\n"]);
                }
                TextLocation::Margin => report.record_unread_metadata(location, text),
                TextLocation::Body | TextLocation::Comment if has_comments => {
                    report.record_unread_metadata(location, text)
                }
                _ => {}
            }

            self.apply_and_report_list_labels(find_metadata_labels(place, text, document.kind), location, text);
            self.text.extend([text.as_str(), "\n"]);
        }
    }

    /// Applies the labels found in `text` to the whole list. The publisher is told of the first strict label only.
    fn apply_and_report_list_labels(&mut self, labels: ListLabels, location: &str, text: &str) {
        let event = &mut self.reader.event;
        if labels.is_amber_or_stricter() && !self.has_named_restriction {
            self.has_named_restriction = true;
            event.report.notes.push(format!("{location} restricts the list: `{}`", escape_for_display(text.trim())));
        }
        event.apply_list_wide_labels(labels);
    }
}

/// Whether a property is Microsoft Purview's sensitivity label.
fn is_sensitivity_label(property: &str) -> bool {
    property.starts_with("MSIP_Label_") && property.ends_with("_Name")
}

fn describe_location(place: &TextLocation, kind: ListFileKind) -> &'static str {
    match (place, kind) {
        (TextLocation::Property(name), _) if is_sensitivity_label(name) => "its sensitivity label",
        (TextLocation::Property(_), ListFileKind::Mail) => "a header of the mail",
        (TextLocation::Property(_), ListFileKind::Records) => "a marking or description",
        (TextLocation::Property(_), ListFileKind::Json) => "a field outside the records",
        (TextLocation::Property(_), _) => "a document property",
        (TextLocation::Margin, ListFileKind::Mail) => "the subject",
        (TextLocation::Margin, ListFileKind::Records) => "a marking",
        (TextLocation::Margin, _) => "a page header or footer",
        (_, ListFileKind::Mail) => "hidden text of the mail",
        (_, ListFileKind::Records) => "a comment",
        _ => "a comment or text box",
    }
}

/// Only a margin can give a list its label. Other metadata can only restrict it.
fn find_metadata_labels(place: &TextLocation, text: &str, kind: ListFileKind) -> ListLabels {
    let mut labels = match place {
        TextLocation::Margin => {
            let lines = text.split(['\n', '\t']).map(signs::in_cell);
            ListLabels::from(lines.fold(signs::in_text(text), RestrictionSigns::and))
        }
        TextLocation::Property(name) if kind == ListFileKind::Json => {
            let is_label_field = ColumnMeaning::from_header(name) == Some(ColumnMeaning::Label);
            let by_key = find_restrictions_in_json_field(name, text, is_label_field);
            ListLabels::from(by_key.and(signs::find_signs_in_list_cell(text))).keep_restrictions()
        }
        TextLocation::Property(name) => {
            let field = if is_sensitivity_label(name) { "classification" } else { name };
            ListLabels::from(signs::in_field(field, text)).keep_restrictions()
        }
        // It is unknown which value a comment refers to, so its restrictions apply to the whole list.
        TextLocation::Body | TextLocation::Comment => ListLabels::from(signs::in_cell(text)).keep_restrictions(),
    };

    let is_prose =
        !matches!(place, TextLocation::Property(_)) || matches!(kind, ListFileKind::Records | ListFileKind::Json);
    if is_prose {
        labels.merge(ListLabels::from(find_restrictions_in_prose(text)).keep_restrictions());
    }
    labels
}
