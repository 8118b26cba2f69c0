//! A buffer for bodies of many megabytes.

use std::io::{self, Write};

/// Beyond this length the buffer reserves its whole limit.
const GROWTH_BYTES_MAX: usize = 4 << 20;

/// A buffer with a size limit. Reallocating briefly doubles memory use, whereas untouched capacity costs nothing, so a large buffer is
/// reallocated once, early.
pub struct BoundedBuffer {
    text: Vec<u8>,
    bytes_max: usize,
}

impl BoundedBuffer {
    /// An empty buffer.
    pub fn with_limit(bytes_max: usize) -> Self {
        Self { text: Vec::new(), bytes_max }
    }

    /// Bytes written so far.
    pub fn bytes_written(&self) -> usize {
        self.text.len()
    }

    /// The content.
    pub fn into_bytes(self) -> Vec<u8> {
        self.text
    }
}

impl Write for BoundedBuffer {
    /// Fails only when the limit is exceeded.
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        let room = self.bytes_max - self.bytes_written();
        if piece.len() > room {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        if self.bytes_written() > GROWTH_BYTES_MAX {
            self.text.reserve_exact(room);
        }
        self.text.write(piece)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
