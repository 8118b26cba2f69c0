//! Takes a document through the other stages, and reports the result.

pub(super) mod dispatch;
pub(super) mod forecast;
pub mod report;
pub mod unconfirmed;
