//! The crate's integration tests, in one program so that it is linked once.

mod cbor_vectors;
mod coarser;
mod consortium;
mod log_example;
mod merkle_vectors;
mod mutation;
mod sync;
