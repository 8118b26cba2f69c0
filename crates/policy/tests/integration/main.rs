//! The crate's integration tests, in one program so that it is linked once.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

mod cases;
mod detectors;
mod matrix;
mod obligations;
mod order;
mod reference;
mod released_engines;
mod rules;
mod victims;
