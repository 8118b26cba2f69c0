//! The one way in: plans a document, decides on each object, commits it, and reports.

pub(super) mod commit;
pub(super) mod decide;
pub(super) mod dispatch;
pub mod forecast;
pub mod report;
pub mod waiting;
