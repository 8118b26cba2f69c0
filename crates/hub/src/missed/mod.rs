//! New objects and updates that hubs missed while they were blocked or suspended, or while releases were stopped.
//!
//! What a hub is owed follows from the release records. The queue is only an index of them, built from the change feed, so it
//! returns with those records after a restore, and also covers what earlier software releases published.

mod queue;
mod report;
mod service;
#[cfg(test)]
mod tests;

pub use report::{MissedUpdates, MissedUpdatesState};
pub use service::MissedUpdateService;
