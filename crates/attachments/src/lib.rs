//! Large files beside the envelopes: encrypted, fetched on demand and erasable (`protocol-spec/20-attachments.md`).
//!
//! The crate is internal to Cresset's programs: its API may change in any release.

#![warn(missing_docs)]
#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]
