//! Empty on purpose: see this crate's `Cargo.toml`.
#![allow(clippy::indexing_slicing, clippy::panic, reason = "test code fails loudly")]
