//! Partners, transfer files and proofs of origin: formats and their verification (`protocol-spec/18-transfers.md`).
//!
//! The crate is internal to Cresset's programs: its API may change in any release.

#![warn(missing_docs)]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]
