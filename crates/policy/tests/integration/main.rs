//! The crate's integration tests, in one program so that it is linked once.

mod cases;
mod detectors;
mod matrix;
mod obligations;
mod order;
mod reference;
mod released_engines;
mod rules;
mod victims;
