//! The crate's integration tests, in one program so that it is linked once.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

mod consortium;
mod conventions;
mod formats;
mod modules;
mod requirements;
mod sync;
mod text;
mod transfers;
mod vectors;
mod workspace;
