//! Reads an envelope from another hub range by range, so that a large one needs neither disk nor much memory.

use std::io::{self, Read, Seek, SeekFrom};

use cresset_protocol::limits::ENVELOPE_RANGE_BYTES_MAX;

/// A body of known length. `fetch` gets an offset and a length, and returns those bytes.
pub(super) struct RemoteBody<F> {
    fetch: F,
    len: u64,
    position: u64,
    /// The last fetched range, and where it begins.
    range: Vec<u8>,
    range_start: u64,
}

impl<F: FnMut(u64, u64) -> io::Result<Vec<u8>>> RemoteBody<F> {
    pub(super) const fn new(len: u64, fetch: F) -> Self {
        Self { fetch, len, position: 0, range: Vec::new(), range_start: 0 }
    }

    fn fetch_range_at_position(&mut self) -> io::Result<()> {
        let length = ENVELOPE_RANGE_BYTES_MAX.min(self.len - self.position);
        let range = (self.fetch)(self.position, length)?;

        // Otherwise a peer could stall the reader by sending one byte at a time.
        if range.len() as u64 != length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.range = range;
        self.range_start = self.position;
        Ok(())
    }
}

impl<F: FnMut(u64, u64) -> io::Result<Vec<u8>>> Read for RemoteBody<F> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.position >= self.len {
            return Ok(0);
        }
        if !(self.range_start..self.range_start + self.range.len() as u64).contains(&self.position) {
            self.fetch_range_at_position()?;
        }

        let mut unread = self.range.get((self.position - self.range_start) as usize..).unwrap_or_default();
        let count = unread.read(buffer)?;
        self.position += count as u64;
        Ok(count)
    }
}

impl<F> Seek for RemoteBody<F> {
    fn seek(&mut self, target: SeekFrom) -> io::Result<u64> {
        let position = match target {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::End(distance) => self.len.checked_add_signed(distance),
            SeekFrom::Current(distance) => self.position.checked_add_signed(distance),
        };
        self.position = position.ok_or(io::ErrorKind::InvalidInput)?;
        Ok(self.position)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_range_is_fetched_once_and_a_short_one_fails() {
        let body = Vec::from_iter((0..2 * ENVELOPE_RANGE_BYTES_MAX + 7).map(|position| (position % 251) as u8));
        let mut offsets = Vec::new();
        let mut remote = RemoteBody::new(body.len() as u64, |offset, length| {
            offsets.push(offset);
            Ok(body[offset as usize..][..length as usize].to_vec())
        });
        assert_eq!(remote.seek(SeekFrom::End(0)).unwrap(), body.len() as u64);
        remote.rewind().unwrap();

        let mut read = Vec::new();
        remote.read_to_end(&mut read).unwrap();
        assert!(read == body);
        assert_eq!(offsets, [0, 1, 2].map(|number| number * ENVELOPE_RANGE_BYTES_MAX));

        let error = RemoteBody::new(9, |_, _| Ok(vec![0])).read(&mut [0]).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
    }
}
