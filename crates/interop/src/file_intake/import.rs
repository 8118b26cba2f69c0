//! Converts a user's file of any kind into a document of a registered format, or says why it cannot be imported.

use super::list::{self, ColumnChoice, ImportedList, ListFileKind, ListLayout};
use crate::formats::extract::{self, CodePage};
use crate::formats::feed::FeedOptions;
use crate::formats::files::{FILE_BYTES_MAX, FileKind, guess_rule_kind, withhold_title};
use crate::formats::format::Format;
use crate::formats::intake::{FileSample, IntakeError, decode, is_blank_or_json_or_xml};
use crate::formats::misp::{self, MispFormat};
use crate::formats::registry::Formats;
use crate::values::json;

/// The `--format` name for indicator lists, which are converted to MISP events.
const LIST: &str = "list";
/// The title of a list whose publisher gives none.
const LIST_TITLE: &str = "Indicator list";
const TITLE_CHARS_MAX: usize = 1_000;
const NO_LIST: &str = "it is text, but neither rules nor a list of indicators";

/// The publisher's options for importing a file.
#[derive(Clone, Copy, Debug, Default)]
pub struct FileImportOptions<'a> {
    /// The name or media type of its format. Without one it is recognised by its content.
    pub format: Option<&'a str>,
    /// The title of a list, a rule file or a signed file.
    pub title: Option<&'a str>,
    /// The file's name. It is read for restrictions, and stays at this hub.
    pub file_name: Option<&'a str>,
}

/// The publisher's options for importing an indicator list.
#[derive(Clone, Debug, Default)]
pub struct ListOptions {
    /// Overrides for the meaning of columns.
    pub columns: Vec<ColumnChoice>,
    /// The code page of text that is not Unicode. Without one, such text is refused.
    pub encoding: Option<CodePage>,
    /// Imports the list as an edition of this feed.
    pub feed: Option<FeedOptions>,
}

impl ListOptions {
    /// Parses the values of `--column` and `--encoding`.
    ///
    /// # Errors
    /// An invalid column, or an unknown code page.
    pub fn parse<'t>(columns: impl Iterator<Item = &'t str>, encoding: Option<&str>) -> Result<Self, IntakeError> {
        Ok(Self {
            columns: columns.map(str::parse).collect::<Result<_, _>>()?,
            encoding: encoding.map(str::parse).transpose()?,
            feed: None,
        })
    }
}

/// The document produced by importing a file.
pub struct ImportedDocument<'f> {
    pub format: &'f (dyn Format + Send + Sync),
    /// What the file was read as: the name of that format, or `list`.
    pub name: &'static str,
    /// The input for [`Format::normalise`].
    pub document: Vec<u8>,
    /// Notes for the publisher on what the import left out.
    pub notes: Vec<String>,
    /// The full text of a list or signed file. Text outside all units can also carry a classification mark.
    pub list_text: Option<String>,
}

/// An imported document and, for a list, a report on how each column and line was read.
pub type DocumentWithLayout<'f> = (ImportedDocument<'f>, Option<ListLayout>);

/// A file whose format has been decided.
enum DetectedFile<'f> {
    /// A list, or a signed file that was already wrapped. Nothing is left to do.
    Imported(DocumentWithLayout<'f>),
    /// A file that its format has yet to wrap.
    Unwrapped(&'f (dyn Format + Send + Sync), Vec<u8>),
}

impl<'f> ImportedDocument<'f> {
    fn new(format: &'f (dyn Format + Send + Sync), document: Vec<u8>) -> Self {
        Self { format, name: format.name(), document, notes: Vec::new(), list_text: None }
    }

    /// The media type to state in a publish request; `None` for MISP.
    pub fn stated_media_type(&self) -> Option<&'static str> {
        Some(self.format.media_type()).filter(|media_type| *media_type != MispFormat.media_type())
    }
}

impl Formats {
    /// Decodes a file, finds its format, and wraps or converts it if that format needs it. The document is not checked yet.
    ///
    /// # Errors
    /// Fails if the format is unknown or cannot be detected, or if a title is given for a document that has its own.
    pub fn import(
        &self,
        file: Vec<u8>,
        about: FileImportOptions<'_>,
        bytes_max: usize,
    ) -> Result<ImportedDocument<'_>, IntakeError> {
        self.import_with_columns(file, about, &[], bytes_max).map(|(imported, _)| imported)
    }

    /// Like [`Formats::import`], with overrides for the columns of a list.
    ///
    /// # Errors
    /// As [`Formats::import`]. Also fails if an overridden column does not exist or names victims.
    pub fn import_with_columns(
        &self,
        file: Vec<u8>,
        about: FileImportOptions<'_>,
        columns: &[ColumnChoice],
        bytes_max: usize,
    ) -> Result<DocumentWithLayout<'_>, IntakeError> {
        self.import_with_options(
            file,
            about,
            &ListOptions { columns: columns.to_vec(), ..ListOptions::default() },
            bytes_max,
        )
    }

    /// Turns a file that a user wants to publish into a document that the hub can share, like [`Formats::import`].
    /// If the file is a list of indicators, such as a CSV table, `list` says how to read it, and the result also
    /// describes how its lines and columns were understood.
    ///
    /// # Errors
    /// As [`Formats::import_with_columns`]. Also fails if an encoding is given for a file that is not a list.
    pub fn import_with_options(
        &self,
        file: Vec<u8>,
        about: FileImportOptions<'_>,
        list: &ListOptions,
        bytes_max: usize,
    ) -> Result<DocumentWithLayout<'_>, IntakeError> {
        let columns = list.columns.as_slice();
        let feed = list.feed.as_ref();
        let title = choose_title(about, feed)?;
        let is_blank_edition = feed.is_some_and(|feed| feed.may_be_empty) && file.trim_ascii().is_empty();
        if file.is_empty() && !is_blank_edition {
            return Err(IntakeError::new("the file is empty", "check that it was saved or copied whole"));
        }

        // A format that the user names wins over detection by content.
        let file_name = about.file_name.unwrap_or_default();
        let options = list::ListReadOptions { title, file_name, columns, encoding: list.encoding, feed };
        let detected = match about.format {
            _ if is_blank_edition => list_to_document(list::import_list_file(b"\n", options)?)?,
            Some(name) => self.read_as_named_format(name, file, options, bytes_max)?,
            None => self.read_as_detected_format(file, options, bytes_max)?,
        };

        // A list is a finished document by now. Other text must still be checked and wrapped in its format.
        match detected {
            DetectedFile::Imported(imported) => Ok(imported),
            DetectedFile::Unwrapped(format, text) => {
                refuse_list_options(format, list)?;
                Ok((wrap_document(format, text, about)?, None))
            }
        }
    }

    /// Decodes a file whose format the publisher has named.
    fn read_as_named_format(
        &self,
        name: &str,
        file: Vec<u8>,
        options: list::ListReadOptions<'_>,
        bytes_max: usize,
    ) -> Result<DetectedFile<'_>, IntakeError> {
        if name.eq_ignore_ascii_case(LIST) {
            let content = if extract::is_archive_document_or_mail(&file) { file } else { decode(file, bytes_max)? };
            return list_to_document(list::import_list_file(&content, options)?);
        }
        if options.feed.is_some() {
            return Err(IntakeError::new("a feed must be a list", "leave out `--format`"));
        }

        // A signed file is shared byte for byte, so it is not decoded.
        let format = self.named(name).ok_or_else(|| self.unknown_format_error(name))?;
        let is_signed_file = format.media_type() == FileKind::File.media_type();
        let content = if is_signed_file { file } else { decode(file, bytes_max)? };
        Ok(DetectedFile::Unwrapped(format, content))
    }

    /// Decodes a file, and recognises its format by its content.
    fn read_as_detected_format(
        &self,
        file: Vec<u8>,
        options: list::ListReadOptions<'_>,
        bytes_max: usize,
    ) -> Result<DetectedFile<'_>, IntakeError> {
        // Archives, office documents, PDF and mail are read as lists, also when they come out of gzip.
        if extract::is_archive_document_or_mail(&file) {
            return import_as_list(&file, options, true);
        }
        refuse_unsupported_file_types(&file)?;
        let text = decode(file, bytes_max)?;
        if extract::is_archive_document_or_mail(&text) {
            return import_as_list(&text, options, true);
        }

        self.refuse_prefixed_json(&text)?;
        if options.feed.is_some() {
            let is_structured = list::is_n6_stix1_or_openioc(&text);
            if !is_structured && list::may_be_json_records(&text) {
                return import_as_list(&text, options, false);
            }
            // A document of any format can carry the fields of a record too.
            if self.recognise(&text).is_some() || (!is_structured && is_blank_or_json_or_xml(&text)) {
                let cause = "it is not a list of indicators, but blank, a web page or a document of another format";
                return Err(IntakeError::new(cause, "check that the download is not an error page"));
            }
        }
        self.read_text_as_detected_format(text, options)
    }

    /// Recognises decoded text as a registered format, or else as a list or rules.
    fn read_text_as_detected_format(
        &self,
        text: Vec<u8>,
        options: list::ListReadOptions<'_>,
    ) -> Result<DetectedFile<'_>, IntakeError> {
        // A vendor's README can quote rules beside its indicators, so Markdown is never taken for a rule file.
        if let Some(format) = self.recognise(&text)
            && !has_heading_and_code_block(&text)
        {
            if format.media_type() == FileKind::File.media_type() {
                return Ok(DetectedFile::Imported((ImportedDocument::new(format, text), None)));
            }
            return Ok(DetectedFile::Unwrapped(format, text));
        }

        if list::is_n6_stix1_or_openioc(&text) {
            list_to_document(list::import_list_file(&text, options)?)
        } else if list::may_be_json_records(&text) {
            // If the JSON is invalid or has no records, MISP's reader explains what it is.
            match import_as_list(&text, options, true) {
                Err(error) if error.cause == list::NO_RECORDS || !begins_with_json_document(&text) => {
                    self.read_as_misp(text)
                }
                imported => imported,
            }
        } else if is_blank_or_json_or_xml(&text) {
            self.read_as_misp(text)
        } else {
            self.read_as_list_or_rules(text, options)
        }
    }

    /// Reads unrecognised text as a list. A damaged rule file goes to its format instead, which reports its error.
    fn read_as_list_or_rules(
        &self,
        text: Vec<u8>,
        options: list::ListReadOptions<'_>,
    ) -> Result<DetectedFile<'_>, IntakeError> {
        let rule_kind = guess_rule_kind(&text, Some(options.file_name))
            .filter(|_| options.feed.is_none() && !has_heading_and_code_block(&text));

        // The hashes in a damaged rule file must not make it pass as a report.
        import_as_list(&text, options, rule_kind.is_none()).or_else(|error| {
            let format = rule_kind.and_then(|kind| self.named(kind.name())).ok_or(error)?;
            Ok(DetectedFile::Unwrapped(format, text))
        })
    }

    fn unknown_format_error(&self, name: &str) -> IntakeError {
        let names =
            Vec::from_iter(self.names().filter(|name| !["sightings", "attachment"].contains(name)).chain([LIST]));
        let cause = format!("unknown format `{}`: expected one of {}", name.escape_debug(), names.join(", "));
        IntakeError::new(cause, "leave out `--format`, and the file is recognised by its content")
    }

    /// Rejects a JSON document behind a comment or in a code fence, which would lose its markings if read as a list.
    fn refuse_prefixed_json(&self, text: &[u8]) -> Result<(), IntakeError> {
        const LINES_MAX: usize = 10;
        let lines = text.split_inclusive(|byte| *byte == b'\n').take(LINES_MAX);
        let before = lines.take_while(|line| !matches!(line.trim_ascii_start().first(), Some(b'{' | b'[')));
        let (prefix, rest) = text.split_at(before.map(<[u8]>::len).sum());
        let is_prefixed = !prefix.trim_ascii().is_empty() && FileSample::of(rest).object().is_some();
        if !is_prefixed {
            return Ok(());
        }

        let name = match self.recognise(rest) {
            Some(format) => format.name(),
            None if list::is_n6_stix1_or_openioc(rest) => "n6",
            None if is_json_to_its_end(rest) => LIST,
            None => return Ok(()),
        };
        let cause = format!("unexpected text before a JSON document of the format `{name}`");
        Err(IntakeError::new(cause, "remove the comments or the code fence around it")
            .with_position(text, prefix.len()))
    }

    /// Tries unrecognised JSON or XML as MISP, and reports MISP's error unless the input is clearly another format.
    fn read_as_misp(&self, text: Vec<u8>) -> Result<DetectedFile<'_>, IntakeError> {
        match misp::intake::check(&text) {
            Err(error) if error.cause.ends_with(misp::FOREIGN_JSON) => {
                let names =
                    self.names().filter(|name| !["sightings", "attachment", "sigma", "yara", "file"].contains(name));
                let cause = format!("it is JSON, but of none of the formats {}", names.collect::<Vec<_>>().join(", "));
                let hint =
                    "`--format NAME` shows why it is invalid in that format; `--format file` shares it unchanged";
                Err(IntakeError::new(cause, hint))
            }
            Err(error) if text.trim_ascii_start().starts_with(b"<") => {
                let hint =
                    "export it as JSON (MISP, STIX 2 or CSAF); `--format file` shares it unchanged as a signed file";
                Err(IntakeError::new(error.cause, hint))
            }
            checked => checked.map(|_| DetectedFile::Unwrapped(&MispFormat, text)),
        }
    }
}

fn begins_with_json_document(text: &[u8]) -> bool {
    json::parse_record_sequence(text).is_ok_and(|mut values| matches!(values.next(), Some(Ok(_))))
}

/// Whether nothing but the end of a code fence follows the JSON in a text. A report that quotes JSON goes on.
fn is_json_to_its_end(text: &[u8]) -> bool {
    let text = text.trim_ascii_end();
    json::parse_record_sequence(text.strip_suffix(b"```").unwrap_or(text))
        .is_ok_and(|mut values| values.all(|value| value.is_ok()))
}

/// Returns the given title, or else the name of the feed. Refuses a blank or overlong one.
fn choose_title<'a>(about: FileImportOptions<'a>, feed: Option<&'a FeedOptions>) -> Result<&'a str, IntakeError> {
    let title = about.title.or(feed.map(|feed| feed.name.as_str())).unwrap_or(LIST_TITLE);
    if title.trim().is_empty() || title.chars().count() > TITLE_CHARS_MAX {
        let cause = format!("the title must have 1 to {TITLE_CHARS_MAX} characters");
        return Err(IntakeError::new(cause, "change `--title`"));
    }
    Ok(title)
}

fn refuse_list_options(format: &dyn Format, list: &ListOptions) -> Result<(), IntakeError> {
    if !list.columns.is_empty() {
        let cause = format!("a document of the format `{}` has no columns", format.name());
        return Err(IntakeError::new(cause, "leave out `--column`"));
    }
    if list.encoding.is_some() {
        let cause = format!("`--encoding` is for lists, not for the format `{}`", format.name());
        return Err(IntakeError::new(cause, "leave out `--encoding`"));
    }
    Ok(())
}

fn wrap_document<'f>(
    format: &'f (dyn Format + Send + Sync),
    text: Vec<u8>,
    about: FileImportOptions<'_>,
) -> Result<ImportedDocument<'f>, IntakeError> {
    let is_signed_file = format.media_type() == FileKind::File.media_type() && text.len() <= FILE_BYTES_MAX;
    let list_text = if is_signed_file { Some(extract::read(&text).text()) } else { None };

    let (mut document, is_wrapped) = format.wrap(text, about.title.or(about.file_name).unwrap_or("Untitled"))?;
    if is_wrapped && about.title.is_none() {
        document = withhold_title(&document)?;
    }
    if !is_wrapped && about.title.is_some() {
        let cause = format!("a document of the format `{}` has its own title", format.name());
        return Err(IntakeError::new(cause, "leave out `--title`, and change the title at the source"));
    }
    Ok(ImportedDocument { list_text, ..ImportedDocument::new(format, document) })
}

/// Imports a file as a list of indicators.
///
/// Text counts as a list if at least half of its lines are indicators, or if it is evidently a report that has
/// some.
fn import_as_list(
    text: &[u8],
    options: list::ListReadOptions<'_>,
    may_be_report: bool,
) -> Result<DetectedFile<'static>, IntakeError> {
    refuse_unsupported_file_types(text)?;
    if text.contains(&0) && !extract::is_archive_document_or_mail(text) {
        return Err(IntakeError::new("it is binary data", AS_FILE));
    }

    let list = list::import_list_file(text, options)?;
    let may_be_prose = matches!(list.kind, ListFileKind::Text | ListFileKind::Pdf | ListFileKind::Json);
    let found = list.understood;
    let is_prose = match options.feed {
        // Nobody reads each edition, and an error message often quotes the client's address.
        Some(_) => (1..=list.other_lines).contains(&found),
        None => (1..list.other_lines).contains(&found) && !(may_be_report && list.has_evident_value),
    };

    if may_be_prose && is_prose {
        let all = list.understood + list.other_lines;
        let hint = "`--format list` publishes those indicators; `--format file` shares it unchanged as a signed file";
        return Err(IntakeError::new(format!("it is text, and only {found} of its {all} lines are indicators"), hint));
    }
    list_to_document(list)
}

fn list_to_document(list: ImportedList) -> Result<DetectedFile<'static>, IntakeError> {
    if list.understood == 0 && !list.is_empty_edition {
        let hint =
            "a list has one indicator a line, or a CSV column `value`; `--format file` shares any file unchanged";
        let cause = match list.kind {
            ListFileKind::Workbook => "it is a spreadsheet without indicators",
            ListFileKind::Mail => "it is a mail without a list of indicators",
            ListFileKind::Pdf => "it is a PDF document without a list of indicators",
            ListFileKind::Json => list::NO_RECORDS,
            ListFileKind::Text | ListFileKind::Records => NO_LIST,
        };
        return Err(IntakeError::new(cause, hint));
    }

    let ImportedList { event, notes, layout, text, .. } = list;
    let imported = ImportedDocument { format: &MispFormat, name: LIST, document: event, notes, list_text: Some(text) };
    Ok(DetectedFile::Imported((imported, Some(layout))))
}

/// Whether a text begins with a heading of Markdown or AsciiDoc and has a block of code.
fn has_heading_and_code_block(text: &[u8]) -> bool {
    let mut lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_end);
    let has_heading =
        [&b"# "[..], b"## ", b"= ", b":toc:"].iter().any(|start| text.trim_ascii_start().starts_with(start));
    has_heading && lines.any(|line| line == b"```" || line == b"----")
}

const AS_FILE: &str =
    "`--format file` scans it for labels and shares it unchanged; add `--not-inspected` if it cannot be scanned";
const AS_CSV: &str = "save the indicators as .docx, .xlsx, .ods or CSV and publish that; `--format file` shares it unchanged as a signed file";
/// Magic bytes of unsupported file types, with descriptions for error messages.
const SIGNATURES: [(&[u8], &str); 10] = [
    (b"\x7fELF", "a program"),
    (b"MZ\x90", "a program"),
    (b"\x89PNG", "an image"),
    (b"\xff\xd8\xff", "an image"),
    (b"\xd4\xc3\xb2\xa1", "a packet capture"),
    (b"\x0a\x0d\x0d\x0a", "a packet capture"),
    (b"{\\rtf", "an RTF document"),
    (b"#!/", "a script"),
    (b"-----BEGIN ", "a key, a certificate or a signed message"),
    (b"alert ", "a Suricata or Snort rule file"),
];

fn refuse_unsupported_file_types(file: &[u8]) -> Result<(), IntakeError> {
    let has_stream = |name: &str| {
        let name: Vec<u8> = name.encode_utf16().flat_map(u16::to_le_bytes).collect();
        file.windows(name.len()).any(|window| window == name)
    };
    if file.starts_with(b"\xd0\xcf\x11\xe0") {
        return Err(if has_stream("__substg1.0_") {
            IntakeError::new("it is an Outlook message", "save it as .eml and publish that")
        } else if has_stream("EncryptedPackage") {
            IntakeError::new("it is an encrypted Microsoft Office document", "save it without its password")
        } else {
            IntakeError::new("it is a Microsoft Office document", AS_CSV)
        });
    }
    match SIGNATURES.iter().find(|(signature, _)| file.starts_with(signature)) {
        Some((_, what)) => Err(IntakeError::new(format!("it is {what}"), AS_FILE)),
        None => Ok(()),
    }
}
