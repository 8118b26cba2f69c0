//! Private matching: which hubs hold a value, without showing it (`protocol-spec/19-matching.md`).
//!
//! The crate is internal to Cresset's programs: its API may change in any release.

#![warn(missing_docs)]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]
