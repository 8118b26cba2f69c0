//! History for new members (`protocol-spec/22-history.md`).
//!
//! For each grant in the roster, a job reads the change feed backwards, and releases this hub's current versions to the hubs that
//! joined after them. What was sent is known from the log, so any part of a job can be repeated.

mod job;
mod progress;
mod selection;
mod service;
#[cfg(test)]
mod tests;

pub use progress::{HistoryProgress, HistoryState, IncomingHistory, OutgoingHistory};
pub use service::HistoryService;
