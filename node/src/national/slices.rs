//! Bodies that come slice by slice, as fast as their client reads.

use std::io;

use axum::body::{Body, Bytes};
use futures::{StreamExt, stream};
use tokio::sync::mpsc;

/// What a connection gets at a time: it takes more when its client has read.
pub(super) const SLICE_BYTES: usize = 64 << 10;

/// A slice, or `None` behind the last one.
pub(super) type Slice = Option<Bytes>;

/// A body that ends with an error if its end does not come: packed, a part would look like the whole. It keeps `kept` for as long as it lasts.
pub(super) fn body<K: Send + 'static>(slices: mpsc::Receiver<Slice>, kept: K) -> Body {
    let next = |unread: Option<(mpsc::Receiver<Slice>, K)>| async move {
        let (mut slices, kept) = unread?;
        match slices.recv().await {
            Some(Some(slice)) => Some((Ok(slice), Some((slices, kept)))),
            Some(None) => None,
            None => Some((Err(io::Error::from(io::ErrorKind::TimedOut)), None)),
        }
    };
    // Whoever packs a body asks again after its end.
    Body::from_stream(stream::unfold(Some((slices, kept)), next).fuse())
}
