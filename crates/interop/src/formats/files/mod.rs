//! Files that are shared unchanged: Sigma rules, YARA rules, and any other file (a "signed file").
//!
//! A file is wrapped in a small JSON document that adds identity, version, title and label
//! (`protocol-spec/15-files.md`). A rule file is linted and cut into one unit per rule; the texts of the units, one after another,
//! are the file again. Any other file is inspected for labels. [`RuleSet`] joins the rule files of many objects into one that their tools load.

mod document;
mod format;
mod set;
mod sigma;
mod units;
mod yaml;
mod yara;

pub(crate) use self::format::guess_rule_kind;
pub use self::set::{CheckedFile, RuleSet};
pub(crate) use document::withhold_title;
pub use document::{FILE_BYTES_MAX, FileKind, accept_uninspected};
pub use format::FileFormat;
pub use units::file_of;
