//! The receiving side: one connector for each `[[transfer_in]]`, which verifies the files in a directory and imports them.

mod apply;
mod directory;
mod entry;
mod history;
mod job;
mod numbers;
mod state;
mod status;
#[cfg(test)]
mod tests;

pub(crate) use job::{Job, Polls};
pub use status::{Fork, ImportStatus, Missing, Refusal, Resumed, Skipped, Totals, Trouble};

/// The section of the configuration, and the `kind` in status and metrics.
pub const KIND: &str = "transfer_in";
