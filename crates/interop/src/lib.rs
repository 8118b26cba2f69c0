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
//!
//! The source has three private parts, whose public items this file re-exports. Each imports only from those before it:
//!
//! | Part | Content |
//! |---|---|
//! | `values` | Values and labels, whatever the format |
//! | `formats` | Each document format, text extraction, and conversion |
//! | `file_intake` | Lists, spreadsheets, mail and reports that people bring |
//!
//! # Example
//!
//! Read a defanged URL from a report, and find the domain to search for.
//!
//! ```
//! use cresset_interop::observable::Observable;
//!
//! let url = Observable::read("hxxp://EVIL[.]example:80/a");
//! assert_eq!(url.to_string(), "http://evil.example/a");
//! assert!(url.parts().contains(&Observable::read("evil.example")));
//! ```

mod file_intake;
mod formats;
mod values;

pub use file_intake::assets;
pub use file_intake::import::{DocumentWithLayout, FileImportOptions, ImportedDocument, ListOptions};
pub use file_intake::list::{
    ColumnChoice, ColumnUse, KnownFeed, KnownFeeds, LineOutcome, LineRun, ListDate, ListLayout, Row, TableRows,
    UnreadLine, date_list, hold_list, read_rows,
};
pub use file_intake::parser_jobs::run_parser_job;
pub use formats::builtin::{category, check, rebuild};
pub use formats::format::{
    CorrectedDocument, Correction, CorrectionError, Format, FormatCategory, Loss, ParseError, ParsedObject,
    RebuildError, TransferScope, Warning, short_name,
};
pub use formats::misp::warninglist;
pub use formats::registry::Formats;
pub use formats::{
    alert, annotation, attachment, benign, blocklist, convert, csaf, extract, feed, files, indicator, intake, intelmq,
    labels, matching, misp, sightings, signs, stix,
};
pub use values::timestamps::{in_seconds, typed_time};
pub use values::{
    background, dates, feature, fields, fingerprint, headline, iep, json, observable, parser, passage, spreadsheet,
    timestamps, topic, words,
};
