//! The receiving side: one connector for each `[[transfer_in]]`, which verifies the files in a directory and imports them.

mod apply;
mod directory;
mod job;
mod state;
mod status;
#[cfg(test)]
mod tests;

pub(crate) use job::{ImportConnector, ImportJob};
pub(crate) use state::load_partner_members;
pub use status::{
    ImportProblemKind, ImportStatus, ImportTotals, MissingFiles, PartnerLogFork, RejectedFile, ResumeDecision,
    SkippedObject,
};

/// The section of the configuration, and the `kind` in status and metrics.
pub const KIND: &str = "transfer_in";
