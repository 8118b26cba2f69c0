//! The decoders' output, which the list reader consumes.

use minicbor::{Decode, Encode};

use crate::file_intake::list::LIST_BYTES_MAX;
use crate::file_intake::list::workbook::Sheet;
use crate::formats::extract::{TextFragment, TextLocation, to_tsv_cell};
use crate::formats::intake::IntakeError;

/// The type of a decoded file, which affects how its labels and lines are interpreted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(index_only)]
pub(crate) enum ListFileKind {
    #[default]
    #[n(0)]
    Text,
    #[n(1)]
    Pdf,
    #[n(2)]
    Mail,
    #[n(3)]
    Workbook,
    /// n6, STIX 1 or OpenIOC.
    #[n(4)]
    Records,
    /// Other JSON records, with one sheet for each list.
    #[n(5)]
    Json,
}

/// A decoded file. Its labels govern the files in it.
#[derive(Default, Encode, Decode)]
pub(in crate::file_intake) struct DecodedFile {
    #[n(0)]
    pub(in crate::file_intake::list) kind: ListFileKind,
    /// The file's name within its mail or archive.
    #[n(1)]
    pub(in crate::file_intake::list) name: String,
    /// The subject of a mail.
    #[n(2)]
    pub(in crate::file_intake::list) subject: String,
    /// The texts that values are read from, with tables as tab-separated lines.
    #[n(3)]
    pub(in crate::file_intake::list) sheets: Vec<Sheet>,
    /// The texts that are read only for restriction hints.
    #[n(4)]
    pub(in crate::file_intake::list) metadata: Vec<TextFragment>,
    /// Attachments, forwarded messages, or the members of an archive.
    #[n(5)]
    pub(in crate::file_intake::list) children: Vec<DecodedFile>,
}

impl DecodedFile {
    pub(super) fn new(kind: ListFileKind) -> Self {
        Self { kind, ..Self::default() }
    }

    pub(super) fn add_visible_sheet(&mut self, name: &str, text: String) {
        self.sheets.push(Sheet { name: name.to_owned(), text, is_hidden: false, hidden_rows: Default::default() });
    }

    pub(super) fn add_hidden_text(&mut self, text: String) {
        if !text.trim().is_empty() {
            self.metadata.push(TextFragment { place: TextLocation::Comment, text });
        }
    }
}

/// The records of a structured format as a table.
pub(super) struct RecordTable<const COLUMNS: usize> {
    text: String,
    /// Texts outside the table.
    pub(super) metadata: Vec<TextFragment>,
    /// Notes for the publisher on what was omitted.
    pub(super) notes: Vec<String>,
}

impl<const COLUMNS: usize> RecordTable<COLUMNS> {
    pub(super) fn new(header: [&str; COLUMNS]) -> Self {
        Self { text: header.join("\t"), metadata: Vec::new(), notes: Vec::new() }
    }

    pub(super) fn add_row(&mut self, cells: [&str; COLUMNS]) -> Result<(), IntakeError> {
        self.text.extend(["\n", &cells.map(to_tsv_cell).join("\t")]);
        if self.text.len() > LIST_BYTES_MAX { Err(too_much_text_error()) } else { Ok(()) }
    }

    pub(super) fn add_count_note(&mut self, what: &str, count: usize) {
        if count > 0 {
            self.notes.push(format!("{what}: {count}"));
        }
    }

    pub(super) fn finish(self, notes: &mut Vec<String>) -> DecodedFile {
        notes.extend(self.notes);
        let mut document = DecodedFile { metadata: self.metadata, ..DecodedFile::new(ListFileKind::Records) };
        document.add_visible_sheet("", self.text);
        document
    }
}

pub(super) fn too_much_text_error() -> IntakeError {
    IntakeError::new(format!("it expands to more than {} MiB", LIST_BYTES_MAX >> 20), "publish it in parts")
}
