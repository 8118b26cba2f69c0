//! Large values: envelopes, payloads and documents of up to hundreds of megabytes, written and read in pieces so that none is ever whole in memory.
//!
//! A short value is one row of its own column family. A longer one is stored in `piece` under a random id, which a row of `large`
//! refers to. Unreferenced pieces are deleted when their last handle is dropped, or at the next start.
//!
//! This module does not interpret the bytes. The reader of an envelope must verify it against its header.

mod reader;
mod splitter;
mod spool;

#[cfg(test)]
mod tests;

pub use crate::objects::{NewPayload, PayloadReader, PayloadWriter};
pub use reader::CiphertextReader;
pub(crate) use splitter::PieceSplitter;
pub use spool::{SpoolWriter, SpooledBytes};

/// Values up to this size are kept in memory and written as one row.
pub const MEMORY_BYTES_MAX: usize = 1 << 20;
