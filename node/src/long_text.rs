//! Texts that grow to many megabytes in memory.

use std::io::{self, Write};

/// Beyond this length a text gets all the room that it may need.
const SHORT_BYTES_MAX: usize = 4 << 20;

/// A text with a limit. One that outgrows its room is in memory twice while it moves, whereas room that nothing is written to costs none:
/// so a long one moves once, early.
pub(crate) struct LongText {
    text: Vec<u8>,
    bytes_max: usize,
}

impl LongText {
    pub(crate) fn up_to(bytes_max: usize) -> Self {
        Self { text: Vec::new(), bytes_max }
    }

    pub(crate) fn len(&self) -> usize {
        self.text.len()
    }

    pub(crate) fn finish(self) -> Vec<u8> {
        self.text
    }
}

impl Write for LongText {
    /// Fails beyond the limit, and for no other reason.
    fn write(&mut self, piece: &[u8]) -> io::Result<usize> {
        let room = self.bytes_max - self.len();
        if piece.len() > room {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        if self.len() > SHORT_BYTES_MAX {
            self.text.reserve_exact(room);
        }
        self.text.write(piece)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
