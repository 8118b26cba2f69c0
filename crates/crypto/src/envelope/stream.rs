//! What the caller's end of a stream may meet.

use std::io;
use std::sync::Arc;

use thiserror::Error;

/// The reader, writer or payload that the caller brought failed.
#[derive(Debug, Clone, Error)]
#[error(transparent)]
pub struct StreamError(Arc<io::Error>);

impl From<io::Error> for StreamError {
    fn from(error: io::Error) -> Self {
        Self(Arc::new(error))
    }
}

/// Compares the kinds: no more can be compared.
impl PartialEq for StreamError {
    fn eq(&self, other: &Self) -> bool {
        self.0.kind() == other.0.kind()
    }
}

impl Eq for StreamError {}
