//! The draft: what the hub's analysts have written for the report, and which of its entries they have pinned or dropped.
//!
//! A draft holds no content of objects. It names entries by id, and each report looks them up again for its reader and audience.

mod change;
mod content;
mod store;

pub use self::content::{DraftView, EntryState, ReportEntry};
pub use change::{DraftChange, EntryChange, TextChange};
pub(crate) use content::{Draft, DraftTexts, EntryBasis};
pub(crate) use store::DraftStore;
