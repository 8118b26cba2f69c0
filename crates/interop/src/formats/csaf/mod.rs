//! CSAF 2.0 and 2.1 advisories, VEX included: validated, cut into units, and rebuilt as valid documents from any view.

mod format;
mod labels;
mod repair;
mod validate;

pub use format::{Advisory, CSAF_MEDIA_TYPE, CsafFormat, DOCUMENT_BYTES_MAX, file_name, file_uuid};
pub use labels::{CsafLabels, CsafVersion, read_labels, write_labels};
pub(crate) use labels::{is_csaf, read_document_labels};
pub use validate::{SCHEMA, Violation, validate};
