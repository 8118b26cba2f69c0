//! Converts between threat intelligence formats, such as MISP, STIX, CSAF and IntelMQ, and Cresset's object model.
//!
//! Each format parses native bytes strictly into a [`CtiObject`](cresset_protocol::object::cti::CtiObject) with one marking per
//! unit, and rebuilds a native document from a verified view. [`Formats`] finds a format by media type, and [`labels`] reads the
//! handling labels of a document.
//!
//! Invariants: limits are checked before allocation; numbers and strings keep their exact tokens; unknown fields are kept but not
//! shared; whatever a format cannot carry is listed as a [`Loss`]; a marking is never weaker than the document's labels; a
//! suspicious label holds its unit for review.
//!
//! This crate has no policy decisions, I/O or encryption. It never logs, because its input is untrusted and confidential.

#![warn(missing_docs)]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

pub mod alert;
pub mod annotation;
pub mod assets;
pub mod attachment;
pub mod background;
pub mod benign;
pub mod blocklist;
mod builtin;
mod classification;
pub mod convert;
mod correction;
pub mod csaf;
pub mod dates;
mod error;
pub mod extract;
mod extraction_error;
pub mod feature;
pub mod feed;
pub mod fields;
pub mod files;
pub mod fingerprint;
mod format;
pub mod headline;
pub mod iep;
mod import;
mod incidental;
pub mod indicator;
pub mod intake;
mod intake_error;
pub mod intelmq;
pub mod json;
mod labelling;
pub mod labels;
mod list;
pub mod matching;
pub mod misp;
pub mod observable;
pub mod passage;
mod public_tools;
mod registry;
pub mod sector;
pub mod sightings;
pub mod signs;
pub mod spreadsheet;
pub mod stix;
mod timestamps;
pub mod topic;
mod vocabulary;
mod warning;
pub mod words;

pub use builtin::{category, check, rebuild};
pub use correction::{CorrectedDocument, Correction, CorrectionError};
pub use format::{
    Format, FormatCategory, Loss, ParseError, ParsedObject, RebuildError, TransferScope, Warning, short_name,
};
pub use import::{DocumentWithLayout, FileImportOptions, ImportedDocument, ListOptions};
pub use list::{ColumnChoice, ColumnUse, LineOutcome, LineRun, ListLayout, Row, TableRows, read_rows};
pub use list::{ListDate, UnreadLine, date_list, hold_list};
pub use misp::warninglist;
pub use registry::Formats;
pub use timestamps::typed_time;

pub use self::{
    CorrectedDocument as Corrected, CorrectionError as CorrectError, DocumentWithLayout as WithLayout,
    FileImportOptions as About, FormatCategory as Category, ImportedDocument as Imported, ListLayout as Layout,
    ParsedObject as Parsed, TableRows as Rows,
}; // former names
