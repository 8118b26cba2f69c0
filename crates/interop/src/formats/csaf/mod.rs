//! CSAF 2.0 and 2.1 advisories, VEX included: validated, cut into units, and rebuilt as valid documents from any view.

mod advisory;
mod format;
mod labels;
mod repair;
mod units;
mod validate;

pub use advisory::{Advisory, file_name, file_uuid};
pub use format::{CsafFormat, DOCUMENT_BYTES_MAX};
pub use labels::{CsafLabels, CsafVersion, read_labels, write_labels};
pub(crate) use labels::{is_csaf, read_document_labels};
pub use units::CSAF_MEDIA_TYPE;
pub use validate::{SCHEMA, Violation, validate};
