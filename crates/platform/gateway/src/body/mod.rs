//! Request and response bodies that may be large.

mod buffer;
mod chunks;
mod drain;
mod read;
mod throughput;

pub use buffer::BoundedBuffer;
pub use chunks::{CHUNK_BYTES, Chunk, RenderedOnDemand, Streaming, chunked};
pub use drain::drain_body;
pub use read::read_body;
pub use throughput::MinThroughput;

/// Whether a request may carry gigabytes. Its response has no deadline: the handler ends one that stalls.
pub(crate) fn is_upload(path: &str) -> bool {
    path.starts_with("/attachments/uploads/")
}
