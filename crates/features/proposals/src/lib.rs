//! Carries requests, approvals and roster proposals between officers (`protocol-spec/23-proposals.md`).
//!
//! The hub only verifies, stores and forwards what others have signed, and imports a roster once a quorum has signed it.
//!
//! The crate is internal to Cresset's programs: its API may change in any release.

pub mod commands;
mod feature;
mod overview;
mod parts;
mod service;
#[cfg(test)]
mod tests;

pub use feature::SUBMIT_RENEWAL;
pub use overview::ProposalOverview;
pub use service::ProposalService;
