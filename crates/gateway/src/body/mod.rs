//! Request and response bodies that may be large.

mod buffer;
mod chunks;
mod drain;
mod read;
mod throughput;

pub use buffer::BoundedBuffer;
pub use chunks::{CHUNK_BYTES, Chunk, RenderedOnDemand, Streaming, chunked};
pub(crate) use drain::drain_body;
pub use read::read_body;
pub use throughput::MinThroughput;
