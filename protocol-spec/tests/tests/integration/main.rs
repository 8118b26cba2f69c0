//! The crate's integration tests, in one program so that it is linked once.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod conventions;
mod formats;
mod modules;
mod sync;
mod text;
mod transfers;
mod vectors;
mod workspace;
