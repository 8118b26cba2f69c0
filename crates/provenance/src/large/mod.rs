//! Large values: envelopes, payloads and documents of up to hundreds of megabytes, written and read in pieces so that none is ever whole in memory.
//!
//! What is short stays one row of its own family. What is longer lies in the family `piece` under a random name, and a row of the family
//! `large` says so. Pieces that no row names are gone when their last handle is dropped, or at the next start.
//!
//! Deliberately absent: what the bytes mean. Whoever reads an envelope compares it with its header.

mod bulk;
mod cut;
mod reader;

#[cfg(test)]
mod tests;

pub use crate::objects::{NewPayload, PayloadReader, PayloadWriter};
pub use bulk::{Bulk, SpoolWriter};
pub(crate) use cut::Cutter;
pub use reader::BulkReader;

/// What is no longer than this is kept in memory and written as one row.
pub const MEMORY_BYTES_MAX: usize = 1 << 20;
