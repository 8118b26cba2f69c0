//! The crate's integration tests, in one program so that it is linked once.

mod cli;
mod detectors;
mod policy;
mod repeats;
