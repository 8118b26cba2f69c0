//! The crate's integration tests, in one program so that it is linked once.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

mod faults;
mod file_store;
mod softhsm;
mod softtoken;
mod support;
mod vendors;
