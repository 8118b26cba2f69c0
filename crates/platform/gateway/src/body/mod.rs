//! Request and response bodies that may be large.

mod buffer;
mod chunks;
mod drain;
mod read;
mod throughput;

pub use buffer::BoundedBuffer;
pub use chunks::{CHUNK_BYTES, Chunk, LazyBodyMarker, StreamingBodyMarker, body_from_chunks};
pub use drain::drain_unread_request_body;
pub use read::read_body;
pub use throughput::MinThroughput;

/// Whether the path accepts very large uploads. These have no response deadline; the handler aborts them if they stall.
pub(crate) fn is_large_upload_path(path: &str) -> bool {
    path.starts_with("/attachments/uploads/")
}
