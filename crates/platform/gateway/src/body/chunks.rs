//! Bodies that are sent in chunks, as fast as the client reads.

use std::io;

use axum::body::{Body, Bytes};
use futures::{StreamExt, stream};
use tokio::sync::mpsc;

/// Size of one chunk.
pub const CHUNK_BYTES: usize = 64 << 10;

/// A chunk, or `None` after the last one.
pub type Chunk = Option<Bytes>;

/// A body that fails if the channel closes before the final `None`: once compressed, a truncated body would look complete. `guard` lives as
/// long as the body.
pub fn body_from_chunks<K: Send + 'static>(chunks: mpsc::Receiver<Chunk>, guard: K) -> Body {
    let next = |unread: Option<(mpsc::Receiver<Chunk>, K)>| async move {
        let (mut chunks, guard) = unread?;
        match chunks.recv().await {
            Some(Some(chunk)) => Some((Ok(chunk), Some((chunks, guard)))),
            Some(None) => None,
            None => Some((Err(io::Error::from(io::ErrorKind::TimedOut)), None)),
        }
    };
    // The compression layer polls again after the end.
    Body::from_stream(stream::unfold(Some((chunks, guard)), next).fuse())
}

/// Response extension that marks a body which is still being written.
#[derive(Clone, Copy, Debug)]
pub struct StreamingBodyMarker;

/// Response extension for a body that is rendered lazily from memory or a file, and never writes to the store. The value is the
/// number of bytes that the body keeps in memory.
#[derive(Clone, Copy, Debug)]
pub struct LazyBodyMarker(pub usize);
