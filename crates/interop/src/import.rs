//! Converts a user's file of any kind into a document of a registered format.

use crate::extract::{self, CodePage, LegacyText};
use crate::feed::FeedOptions;
use crate::files::{FILE_BYTES_MAX, FileKind, intended_kind};
use crate::format::Format;
use crate::intake::{FileSample, IntakeError, decode, is_markup};
use crate::list::{self, ColumnChoice, ImportedList, ListFileKind, ListLayout};
use crate::misp::{self, MispFormat};
use crate::registry::Formats;

/// The `--format` name for indicator lists, which are converted to MISP events.
const LIST: &str = "list";
const TITLE_CHARS_MAX: usize = 1_000;
const AS_FILE: &str =
    "`--format file` scans it for labels and shares it unchanged; add `--not-inspected` if it cannot be scanned";
const AS_CSV: &str = "save the indicators as .docx, .xlsx, .ods or CSV and publish that; `--format file` shares it unchanged as a signed file";
const NO_LIST: &str = "it is text, but neither rules nor a list of indicators";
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

/// The publisher's options for importing a file.
#[derive(Clone, Copy, Debug, Default)]
pub struct FileImportOptions<'a> {
    /// The name or media type of its format. Without one it is recognised by its content.
    pub format: Option<&'a str>,
    /// The title of a list, a rule file or a signed file.
    pub title: Option<&'a str>,
    /// The file name, which is the default title.
    pub file_name: Option<&'a str>,
}

/// The publisher's options for importing an indicator list.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ListOptions {
    /// Overrides for the meaning of columns.
    pub columns: Vec<ColumnChoice>,
    /// The code page of text that is not Unicode. Without one it is detected.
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
    /// The format of the document.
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

impl<'f> ImportedDocument<'f> {
    fn of(format: &'f (dyn Format + Send + Sync), document: Vec<u8>) -> Self {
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

    /// Like [`Formats::import`], with options for a list.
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
        let title = about.title.or(feed.map(|feed| feed.name.as_str())).or(about.file_name).unwrap_or("Untitled");
        if title.trim().is_empty() || title.chars().count() > TITLE_CHARS_MAX {
            let cause = format!("the title must have 1 to {TITLE_CHARS_MAX} characters");
            return Err(IntakeError::new(cause, "change `--title`"));
        }
        if file.is_empty() {
            return Err(IntakeError::new("the file is empty", "check that it was saved or copied whole"));
        }
        let file_name = about.file_name.unwrap_or_default();
        let options = list::ListReadOptions { title, file_name, columns, encoding: list.encoding, feed };
        let is_list = about.format.is_some_and(|name| name.eq_ignore_ascii_case(LIST));
        let (format, text) = match about.format {
            Some(_) if is_list && list::is_container(&file) => return of_list(list::read(&file, options)?),
            Some(_) if is_list => return of_list(list::read(&decode(file, bytes_max)?, options)?),
            Some(_) if feed.is_some() => return Err(IntakeError::new("a feed must be a list", "leave out `--format`")),
            None if list::is_container(&file) => return as_list(&file, options, true),
            Some(name) => {
                let format = self.named(name).ok_or_else(|| self.unknown(name))?;
                let is_signed_file = format.media_type() == FileKind::File.media_type();
                (format, if is_signed_file { file } else { decode(file, bytes_max)? })
            }
            None => {
                refuse_known_binaries(&file)?;
                let text = decode(file, bytes_max)?;
                if list::is_container(&text) {
                    return as_list(&text, options, true);
                }
                self.refuse_prefixed_json(&text)?;
                // A document of any format can carry the fields of a record too.
                if feed.is_some()
                    && (self.recognise(&text).is_some() || (is_markup(&text) && !list::has_records(&text)))
                {
                    let cause = "it is not a list of indicators, but blank, a web page or a document of another format";
                    return Err(IntakeError::new(cause, "check that the download is not an error page"));
                }
                // A vendor's README can quote rules beside its indicators.
                match self.recognise(&text).filter(|_| !is_markdown(&text)) {
                    Some(format) if format.media_type() == FileKind::File.media_type() => {
                        return Ok((ImportedDocument::of(format, text), None));
                    }
                    Some(format) => (format, text),
                    None if list::has_records(&text) => return of_list(list::read(&text, options)?),
                    None if is_markup(&text) => (&MispFormat as _, self.as_misp(text)?),
                    None => {
                        // Report a damaged rule file's error instead of importing its hashes as a list.
                        let rules =
                            intended_kind(&text, about.file_name).filter(|_| feed.is_none() && !is_markdown(&text));
                        match as_list(&text, options, rules.is_none()) {
                            Err(error) => (rules.and_then(|it| self.named(it.name())).ok_or(error)?, text),
                            list => return list,
                        }
                    }
                }
            }
        };
        if !columns.is_empty() {
            let cause = format!("a document of the format `{}` has no columns", format.name());
            return Err(IntakeError::new(cause, "leave out `--column`"));
        }
        if list.encoding.is_some() {
            let cause = format!("`--encoding` is for lists, not for the format `{}`", format.name());
            return Err(IntakeError::new(cause, "leave out `--encoding`"));
        }
        if [FileKind::Sigma, FileKind::Yara].iter().any(|kind| kind.media_type() == format.media_type())
            && let Some(legacy) = LegacyText::of(&text)
            && let Some(sign) = list::sign_in_other_code_page(&legacy, CodePage::western())
        {
            return Err(IntakeError::new(format!("it is not UTF-8, and {sign}"), "save the rules as UTF-8"));
        }
        let is_signed_file = format.media_type() == FileKind::File.media_type() && text.len() <= FILE_BYTES_MAX;
        let list_text = is_signed_file.then(|| extract::read(&text).text());
        match format.wrap(text, title)? {
            (_, false) if about.title.is_some() => {
                let cause = format!("a document of the format `{}` has its own title", format.name());
                Err(IntakeError::new(cause, "leave out `--title`, and change the title at the source"))
            }
            (document, _) => Ok((ImportedDocument { list_text, ..ImportedDocument::of(format, document) }, None)),
        }
    }

    fn import_names(&self) -> Vec<&'static str> {
        self.names().filter(|name| !["sightings", "attachment"].contains(name)).chain([LIST]).collect()
    }

    fn unknown(&self, name: &str) -> IntakeError {
        let cause =
            format!("unknown format `{}`: expected one of {}", name.escape_debug(), self.import_names().join(", "));
        IntakeError::new(cause, "leave out `--format`, and the file is recognised by its content")
    }

    /// Rejects a JSON document behind a comment or in a code fence, which would lose its markings if read as a list.
    fn refuse_prefixed_json(&self, text: &[u8]) -> Result<(), IntakeError> {
        const LINES_MAX: usize = 10;
        let lines = text.split_inclusive(|byte| *byte == b'\n').take(LINES_MAX);
        let before = lines.take_while(|line| !matches!(line.trim_ascii_start().first(), Some(b'{' | b'[')));
        let (prefix, rest) = text.split_at(before.map(<[u8]>::len).sum());
        let is_prefixed = !prefix.trim_ascii().is_empty() && FileSample::of(rest).object().is_some();
        let name =
            || self.recognise(rest).map(|format| format.name()).or_else(|| list::has_records(rest).then_some("n6"));
        let Some(name) = is_prefixed.then(name).flatten() else { return Ok(()) };
        let cause = format!("unexpected text before a JSON document of the format `{name}`");
        Err(IntakeError::new(cause, "remove the comments or the code fence around it").at(text, prefix.len()))
    }

    /// Tries unrecognised JSON or XML as MISP, and reports MISP's error unless the input is clearly another format.
    fn as_misp(&self, text: Vec<u8>) -> Result<Vec<u8>, IntakeError> {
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
            checked => checked.map(|_| text),
        }
    }
}

/// Text is a list if at least half of its lines are indicators, or if it is evidently a report that has some.
fn as_list(
    text: &[u8],
    options: list::ListReadOptions<'_>,
    may_be_report: bool,
) -> Result<DocumentWithLayout<'static>, IntakeError> {
    refuse_known_binaries(text)?;
    if text.contains(&0) && !list::is_container(text) {
        return Err(IntakeError::new("it is binary data", AS_FILE));
    }
    let list = list::read(text, options)?;
    let may_be_prose = matches!(list.kind, ListFileKind::Text | ListFileKind::Pdf);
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
    of_list(list)
}

fn of_list(list: ImportedList) -> Result<DocumentWithLayout<'static>, IntakeError> {
    if list.understood == 0 {
        let hint =
            "a list has one indicator a line, or a CSV column `value`; `--format file` shares any file unchanged";
        let cause = match list.kind {
            ListFileKind::Workbook => "it is a spreadsheet without indicators",
            ListFileKind::Mail => "it is a mail without a list of indicators",
            ListFileKind::Pdf => "it is a PDF document without a list of indicators",
            ListFileKind::Text | ListFileKind::Records => NO_LIST,
        };
        return Err(IntakeError::new(cause, hint));
    }
    let ImportedList { event, notes, layout, text, .. } = list;
    let imported = ImportedDocument { format: &MispFormat, name: LIST, document: event, notes, list_text: Some(text) };
    Ok((imported, Some(layout)))
}

/// Whether a text begins with a heading of Markdown or AsciiDoc and has a block of code.
fn is_markdown(text: &[u8]) -> bool {
    let mut lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii_end);
    let has_heading =
        [&b"# "[..], b"## ", b"= ", b":toc:"].iter().any(|start| text.trim_ascii_start().starts_with(start));
    has_heading && lines.any(|line| line == b"```" || line == b"----")
}

fn refuse_known_binaries(file: &[u8]) -> Result<(), IntakeError> {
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
