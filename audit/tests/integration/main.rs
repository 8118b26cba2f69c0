//! The crate's integration tests, in one program so that it is linked once.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

#[path = "../support/mod.rs"]
mod support;

mod command;
mod coverage;
mod decisions;
mod evidence;
mod fetches;
mod flip;
mod history;
mod keys;
mod large;
mod omissions;
mod operations;
mod replay;
mod rules;
mod transfers;
mod wrong;
