//! The crate's integration tests, in one program so that it is linked once.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

#[path = "../support/mod.rs"]
mod support;

mod audience_keys;
mod backup;
mod backup_upkeep;
mod data_keys;
mod fsck;
mod full_disk;
mod key_change;
mod kill;
mod large;
mod log_writer;
mod restored;
mod store;
mod tiles;
