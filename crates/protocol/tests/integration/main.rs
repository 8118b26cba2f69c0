//! The crate's integration tests, in one program so that it is linked once.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

mod cbor_vectors;
mod coarser;
mod consortium;
mod log;
mod log_example;
mod membership;
mod merkle_vectors;
mod model_checks;
mod mutation;
mod sync;
