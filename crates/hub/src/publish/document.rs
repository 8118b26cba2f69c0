//! The document of a publish request. A large one is compressed during the publish, because only a retry reads it again.

use std::sync::Arc;

use parking_lot::Mutex;

use crate::compressed::CompressedBuffer;

/// Smaller documents are not worth compressing.
const COMPRESSED_BYTES_MIN: usize = 16 << 20;

/// A normalised document. Clones share its memory.
#[derive(Clone)]
pub struct PublishDocument(Arc<Mutex<DocumentStorage>>);

enum DocumentStorage {
    Plain(Arc<Vec<u8>>),
    Compressed(CompressedBuffer),
}

impl PublishDocument {
    /// Returns the bytes. Drop them promptly, because the document cannot be compressed while they are in use.
    pub fn bytes(&self) -> Arc<Vec<u8>> {
        match &*self.0.lock() {
            DocumentStorage::Plain(bytes) => bytes.clone(),
            DocumentStorage::Compressed(buffer) => Arc::new(buffer.decompress()),
        }
    }

    pub(super) fn compress_if_large_and_unshared(&self) {
        let mut form = self.0.lock();
        if let DocumentStorage::Plain(bytes) = &mut *form
            && bytes.len() >= COMPRESSED_BYTES_MIN
            && let Some(unshared) = Arc::get_mut(bytes)
        {
            *form = DocumentStorage::Compressed(std::mem::take(unshared).into());
        }
    }
}

impl<B: Into<Arc<Vec<u8>>>> From<B> for PublishDocument {
    fn from(bytes: B) -> Self {
        Self(Arc::new(Mutex::new(DocumentStorage::Plain(bytes.into()))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clone_reads_the_same_bytes_after_a_large_document_was_compressed() {
        let bytes = || b"0123456789abcdef".repeat(COMPRESSED_BYTES_MIN / 16);
        let document = PublishDocument::from(bytes());
        let clone = document.clone();
        document.compress_if_large_and_unshared();
        assert!(matches!(&*clone.0.lock(), DocumentStorage::Compressed(_)));
        assert!(*clone.bytes() == bytes());
    }
}
