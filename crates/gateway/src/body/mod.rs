//! Request and response bodies that may be large.

mod buffer;
mod chunks;
mod drain;

pub use buffer::BoundedBuffer;
pub use chunks::{CHUNK_BYTES, Chunk, Streaming, chunked};
pub(crate) use drain::drain_body;
