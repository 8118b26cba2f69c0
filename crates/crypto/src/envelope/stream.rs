//! I/O errors from caller-supplied streams.

use std::io;
use std::sync::Arc;

use thiserror::Error;

/// An I/O error from the caller's reader, writer or payload.
#[derive(Debug, Clone, Error)]
#[error(transparent)]
pub struct StreamError(Arc<io::Error>);

impl From<io::Error> for StreamError {
    fn from(error: io::Error) -> Self {
        Self(Arc::new(error))
    }
}

/// Compares only the error kinds, because `io::Error` has no equality.
impl PartialEq for StreamError {
    fn eq(&self, other: &Self) -> bool {
        self.0.kind() == other.0.kind()
    }
}

impl Eq for StreamError {}
