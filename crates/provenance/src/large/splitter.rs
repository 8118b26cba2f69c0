//! Splits a stream into pieces, holding back the last one so that it can be marked as final.

use zeroize::Zeroizing;

use super::MEMORY_BYTES_MAX;
use crate::db::PIECE_BYTES;
use crate::error::Result;

/// Buffers bytes, which may be secret, until they form a piece.
#[derive(Default)]
pub(crate) struct PieceSplitter {
    buffer: Zeroizing<Vec<u8>>,
    is_split: bool,
}

impl PieceSplitter {
    /// Consumes a prefix of `bytes`, calling `piece` for each non-final piece. On error nothing is consumed, so the call can be
    /// retried.
    pub(crate) fn write(&mut self, bytes: &[u8], mut piece: impl FnMut(&[u8]) -> Result<()>) -> Result<usize> {
        if bytes.is_empty() {
            return Ok(0);
        }
        while self.buffer.len() >= self.buffer_limit() {
            self.emit_piece(&mut piece)?;
        }
        let taken = bytes.get(..self.buffer_limit() - self.buffer.len()).unwrap_or(bytes);
        append_without_leaking_secrets(&mut self.buffer, taken);
        Ok(taken.len())
    }

    /// The bytes that are in no piece yet.
    pub(crate) fn buffered(&self) -> &[u8] {
        &self.buffer
    }

    /// Returns the last piece, or the whole value if it was never split.
    pub(crate) fn flush_and_take_last_piece(
        mut self,
        mut piece: impl FnMut(&[u8]) -> Result<()>,
    ) -> Result<Zeroizing<Vec<u8>>> {
        // More than one piece remains only if a write failed and was not retried.
        while self.is_split && self.buffer.len() > PIECE_BYTES {
            self.emit_piece(&mut piece)?;
        }
        Ok(self.buffer)
    }

    fn emit_piece(&mut self, piece: &mut impl FnMut(&[u8]) -> Result<()>) -> Result<()> {
        piece(self.buffer.get(..PIECE_BYTES).unwrap_or(&self.buffer))?;
        self.buffer.drain(..PIECE_BYTES);
        self.is_split = true;
        Ok(())
    }

    const fn buffer_limit(&self) -> usize {
        if self.is_split { PIECE_BYTES } else { MEMORY_BYTES_MAX }
    }
}

/// Grows the buffer manually, because reallocation would leave secrets in freed memory.
fn append_without_leaking_secrets(buffer: &mut Zeroizing<Vec<u8>>, bytes: &[u8]) {
    let needed = buffer.len() + bytes.len();
    if needed > buffer.capacity() {
        let mut larger = Zeroizing::new(Vec::with_capacity(needed.next_power_of_two()));
        larger.extend_from_slice(buffer);
        *buffer = larger;
    }
    buffer.extend_from_slice(bytes);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes `len` bytes in portions; gives the lengths of the pieces and of the rest.
    fn cut(len: usize, portion: usize) -> (Vec<usize>, usize) {
        let mut cutter = PieceSplitter::default();
        let mut pieces = Vec::new();
        let mut written = Vec::new();
        let bytes: Vec<u8> = (0..len).map(|at| (at % 251) as u8).collect();
        for mut rest in bytes.chunks(portion) {
            while !rest.is_empty() {
                let taken = cutter.write(rest, |piece| {
                    pieces.push(piece.len());
                    written.extend_from_slice(piece);
                    Ok(())
                });
                rest = &rest[taken.unwrap()..];
            }
        }
        let rest = cutter.flush_and_take_last_piece(|_| panic!("nothing was refused")).unwrap();
        written.extend_from_slice(&rest);
        assert!(written == bytes, "{len} bytes by {portion}");
        (pieces, rest.len())
    }

    #[test]
    fn what_is_short_is_not_cut_and_the_last_piece_is_never_empty() {
        assert_eq!(cut(0, 1), (vec![], 0));
        for portion in [7_001, PIECE_BYTES, MEMORY_BYTES_MAX, 3 * MEMORY_BYTES_MAX] {
            assert_eq!(cut(MEMORY_BYTES_MAX, portion), (vec![], MEMORY_BYTES_MAX));
            assert_eq!(cut(MEMORY_BYTES_MAX + 1, portion), (vec![PIECE_BYTES; 4], 1));
            assert_eq!(cut(MEMORY_BYTES_MAX + PIECE_BYTES, portion), (vec![PIECE_BYTES; 4], PIECE_BYTES));
        }
    }

    #[test]
    fn a_piece_that_was_refused_is_offered_again() {
        let mut cutter = PieceSplitter::default();
        assert_eq!(cutter.write(&[1; MEMORY_BYTES_MAX], |_| Ok(())).unwrap(), MEMORY_BYTES_MAX);
        let mut pieces = 0;
        let mut room = 0;
        let mut piece = |piece: &[u8]| {
            assert!(piece == [1; PIECE_BYTES]);
            room = (room + 1) % 3;
            pieces += usize::from(room > 0);
            if room > 0 { Ok(()) } else { Err(crate::StoreError::Closed) }
        };
        assert!(matches!(cutter.write(&[2], &mut piece), Err(crate::StoreError::Closed)));
        // A caller that continues after the error still gets full pieces.
        let rest = cutter.flush_and_take_last_piece(&mut piece).unwrap();
        assert!(*rest == [1; PIECE_BYTES]);
        assert_eq!(pieces, 3);
    }
}
