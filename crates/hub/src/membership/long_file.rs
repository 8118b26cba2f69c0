//! Handles a roster chain of any length in bounded memory: reads it from a file or a packet, and divides it into
//! messages that each fit into a frame.

use std::io::{self, Read};
use std::iter::Peekable;

use cresset_protocol::codec;
use cresset_protocol::limits::{ROSTER_FRAME_BYTES_MAX, ROSTERS_PER_MESSAGE_MAX};
use cresset_protocol::membership::RosterFile;
use cresset_protocol::membership::packet::{
    OTHER_PARTS_BYTES_MAX, PACKET_BYTES_MAX, PACKET_PARTS_MAX, Packet, PartKind,
};
use cresset_protocol::membership::roster::SignedRoster;
use minicbor::Decoder;
use thiserror::Error;

/// No roster that hubs can pass on is longer. A file within this length is left as it is.
const ITEM_BYTES_MAX: usize = ROSTER_FRAME_BYTES_MAX;
/// A roster file is a map with the single key 0.
const ROSTER_FILE_START: [u8; 2] = [0xa1, 0x00];

const FRAME_BYTES: usize = 64;

/// Why a long file cannot be read.
#[derive(Debug, Error)]
pub enum LongFileError {
    /// The operating system's error.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// Not what its first bytes promise.
    #[error("the file is damaged or incomplete at byte {0}")]
    Damaged(u64),
    /// Something other than its rosters is too large.
    #[error("apart from its rosters, the file has more than {0} bytes")]
    TooLong(usize),
}

/// Passes the rosters of a long roster file or packet to `take`, in portions and in order, except for the last portion. Returns
/// the file with only that portion. A short file, or one of another kind, is returned as it is.
///
/// The inner error comes from `take`. Nothing is verified here.
pub fn shorten_file<E>(
    reader: impl Read,
    mut take: impl FnMut(Vec<SignedRoster>) -> Result<(), E>,
) -> Result<Result<Vec<u8>, E>, LongFileError> {
    let mut input = Input { reader, buffer: Vec::new(), start: 0, position: 0 };
    let first_bytes = input.peek()?;
    let is_long = first_bytes.len() > ITEM_BYTES_MAX;

    let shortened = if is_long && Packet::has_header(first_bytes) {
        shorten_packet(&mut input, &mut take)?
    } else if is_long && first_bytes.starts_with(&ROSTER_FILE_START) {
        shorten_roster_file(&mut input, &mut take)?
    } else {
        return input.read_rest().map(Ok);
    };

    if shortened.is_ok() && !input.peek()?.is_empty() {
        return Err(input.damaged_error());
    }
    Ok(shortened)
}

fn shorten_packet<E>(
    input: &mut Input<impl Read>,
    take: &mut impl FnMut(Vec<SignedRoster>) -> Result<(), E>,
) -> Result<Result<Vec<u8>, E>, LongFileError> {
    let count = input.decode(|decoder| {
        decoder.array().and_then(|_| decoder.str()).ok()?;
        decoder.array().ok()?.filter(|count| *count <= PACKET_PARTS_MAX as u64)
    })?;

    let mut packet = Packet::default();
    let mut kept_bytes = 0_u64;
    for _ in 0..count {
        let kind = input.decode(|decoder| match decoder.array() {
            Ok(Some(2)) => decoder.u16().ok().map(PartKind),
            _ => None,
        })?;
        let (length, head_length) = codec::bytes_head(input.peek()?).ok_or_else(|| input.damaged_error())?;
        input.consume(head_length);

        let end = input.position.saturating_add(length);
        let part = if kind == PartKind::ROSTERS {
            match shorten_roster_file(input, take)? {
                Ok(part) => part,
                Err(error) => return Ok(Err(error)),
            }
        } else {
            input.read_up_to(length.min(OTHER_PARTS_BYTES_MAX as u64 + 1))?
        };

        kept_bytes += part.len() as u64;
        if kept_bytes > OTHER_PARTS_BYTES_MAX as u64 {
            return Err(LongFileError::TooLong(OTHER_PARTS_BYTES_MAX));
        }
        if input.position != end {
            return Err(input.damaged_error());
        }
        packet.insert(kind, part);
    }
    Ok(Ok(packet.to_bytes()))
}

fn shorten_roster_file<E>(
    input: &mut Input<impl Read>,
    take: &mut impl FnMut(Vec<SignedRoster>) -> Result<(), E>,
) -> Result<Result<Vec<u8>, E>, LongFileError> {
    let count = input.decode(|decoder| match (decoder.map(), decoder.u8()) {
        (Ok(Some(1)), Ok(0)) => decoder.array().ok()?,
        _ => None,
    })?;

    let mut portion = Vec::new();
    let mut portion_start = input.position;
    for _ in 0..count {
        // Only a portion that another roster follows is passed on, so the newest version stays in the file.
        if input.position - portion_start > ITEM_BYTES_MAX as u64 {
            if let Err(error) = take(std::mem::take(&mut portion)) {
                return Ok(Err(error));
            }
            portion_start = input.position;
        }

        portion.push(input.decode(|decoder| {
            decoder.skip().ok()?;
            codec::decode(decoder.input().get(..decoder.position())?, ITEM_BYTES_MAX).ok()
        })?);
    }
    Ok(Ok(RosterFile { rosters: portion }.to_bytes()))
}

/// A reader that can look ahead by the length of any one item.
struct Input<R> {
    reader: R,
    buffer: Vec<u8>,
    /// Where the unread part of `buffer` begins.
    start: usize,
    /// How many bytes of the file were consumed.
    position: u64,
}

impl<R: Read> Input<R> {
    /// More than [`ITEM_BYTES_MAX`] of the next bytes, or all that are left.
    fn peek(&mut self) -> io::Result<&[u8]> {
        // Reading ahead by two items means that the buffer is moved only once for each item's length.
        let is_full = self.buffer.len() == 2 * ITEM_BYTES_MAX;
        if self.position == 0 || (is_full && self.start >= ITEM_BYTES_MAX) {
            self.buffer.drain(..self.start);
            self.start = 0;
            let missing = 2 * ITEM_BYTES_MAX - self.buffer.len();
            self.reader.by_ref().take(missing as u64).read_to_end(&mut self.buffer)?;
        }
        Ok(self.buffer.get(self.start..).unwrap_or_default())
    }

    fn consume(&mut self, bytes: usize) {
        self.start += bytes;
        self.position += bytes as u64;
    }

    /// Consumes what `parse` reads. If that gives `None`, the file is damaged.
    fn decode<T>(&mut self, parse: impl FnOnce(&mut Decoder<'_>) -> Option<T>) -> Result<T, LongFileError> {
        let mut decoder = Decoder::new(self.peek()?);
        let value = parse(&mut decoder);
        let length = decoder.position();

        let value = value.ok_or_else(|| self.damaged_error())?;
        self.consume(length);
        Ok(value)
    }

    /// Consumes `length` bytes, or fewer if the file ends.
    fn read_up_to(&mut self, length: u64) -> io::Result<Vec<u8>> {
        let length = usize::try_from(length).unwrap_or(usize::MAX);
        let mut bytes = Vec::new();
        loop {
            let available = self.peek()?;
            let taken = available.len().min(length - bytes.len());
            if taken == 0 {
                return Ok(bytes);
            }
            bytes.extend_from_slice(available.split_at(taken).0);
            self.consume(taken);
        }
    }

    fn read_rest(&mut self) -> Result<Vec<u8>, LongFileError> {
        let bytes = self.read_up_to(PACKET_BYTES_MAX as u64 + 1)?;
        if bytes.len() > PACKET_BYTES_MAX { Err(LongFileError::TooLong(PACKET_BYTES_MAX)) } else { Ok(bytes) }
    }

    const fn damaged_error(&self) -> LongFileError {
        LongFileError::Damaged(self.position)
    }
}

/// Takes as many rosters as fit into one message, and at least one. The message is empty if none is left.
pub(crate) fn take_message<E>(
    rosters: &mut Peekable<impl Iterator<Item = Result<SignedRoster, E>>>,
) -> Result<Vec<SignedRoster>, E> {
    let mut message = Vec::new();
    let mut bytes = FRAME_BYTES;
    while message.len() < ROSTERS_PER_MESSAGE_MAX {
        // A failure is reported by the message that would begin with it, so that the rosters before it still go out.
        match rosters.peek() {
            Some(Ok(next)) => bytes = bytes.saturating_add(codec::encode(next).len()),
            Some(Err(_)) if message.is_empty() => {}
            _ => break,
        }
        if bytes > ROSTER_FRAME_BYTES_MAX && !message.is_empty() {
            break;
        }
        message.extend(rosters.next().transpose()?);
    }
    Ok(message)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Thirty rosters of 1 MiB, which differ in their bytes.
    fn build_rosters() -> Vec<SignedRoster> {
        (0..30).map(|number| SignedRoster::new(vec![number; 1 << 20], Vec::new())).collect()
    }

    fn shorten(file: &[u8]) -> Result<(Vec<SignedRoster>, Vec<u8>), LongFileError> {
        let mut taken = Vec::new();
        let rest = shorten_file(file, |portion| {
            assert!(portion.len() <= 10, "a portion has {} rosters", portion.len());
            taken.extend(portion);
            Ok::<_, ()>(())
        });
        Ok((taken, rest?.unwrap()))
    }

    #[test]
    fn a_long_packet_keeps_its_other_parts_and_its_newest_rosters() {
        let rosters = build_rosters();
        let mut packet = Packet::default();
        packet.insert(PartKind::PLAN, b"before".to_vec());
        packet.insert(PartKind::ROSTERS, RosterFile { rosters: rosters.clone() }.to_bytes());
        packet.insert(PartKind::WELCOME, vec![7; 20 << 20]);

        let (mut taken, rest) = shorten(&packet.to_bytes()).unwrap();
        let rest = Packet::from_bytes(&rest).unwrap();
        let newest = RosterFile::from_bytes(rest.rosters().unwrap()).unwrap().rosters;
        assert!(!taken.is_empty() && !newest.is_empty());
        taken.extend(newest);
        assert!(taken == rosters);
        for kind in [PartKind::PLAN, PartKind::WELCOME] {
            assert!(rest.of_kind(kind).eq(packet.of_kind(kind)));
        }
    }

    #[test]
    fn a_long_roster_file_must_end_where_it_says() {
        let file = RosterFile { rosters: build_rosters() }.to_bytes();
        let (taken, rest) = shorten(&file).unwrap();
        assert_eq!(taken.len() + RosterFile::from_bytes(&rest).unwrap().rosters.len(), 30);

        assert!(matches!(shorten(&file[..file.len() - 1]), Err(LongFileError::Damaged(_))));
        assert!(matches!(shorten(&[file.as_slice(), &[0]].concat()), Err(LongFileError::Damaged(_))));
        assert_eq!(shorten_file(file.as_slice(), |_| Err("refused")).unwrap(), Err("refused"));
    }

    #[test]
    fn short_files_and_other_kinds_are_returned_as_they_are() {
        for file in [Vec::new(), vec![0xa1, 0x00, 0xff], vec![7; 20 << 20]] {
            let (taken, rest) = shorten(&file).unwrap();
            assert!(taken.is_empty() && rest == file);
        }
    }

    fn roster(bytes: usize) -> SignedRoster {
        SignedRoster { body: vec![0; bytes], signatures: Vec::new(), rescue: None }
    }

    /// An attacker with stolen keys could pad two conflicting rosters until they no longer fit in one frame.
    #[test]
    fn large_rosters_travel_one_by_one_and_small_ones_together() {
        let sizes = |lengths: &[usize]| {
            let mut rosters = lengths.iter().map(|bytes| Ok::<_, ()>(roster(*bytes))).peekable();
            let messages = std::iter::repeat_with(|| take_message(&mut rosters).unwrap());
            let messages = Vec::from_iter(messages.take_while(|message| !message.is_empty()));
            assert!(messages.iter().all(|message| codec::encode(message).len() < ROSTER_FRAME_BYTES_MAX));
            messages.iter().map(Vec::len).collect::<Vec<_>>()
        };
        assert!(sizes(&[]).is_empty());
        assert_eq!(sizes(&[10, 5 << 20, 5 << 20, 10, 10]), [2, 3]);
        assert_eq!(sizes(&[8 << 20, 8 << 20]), [1, 1]);
        assert_eq!(sizes(&[10; 65]), [64, 1]);
    }

    #[test]
    fn the_rosters_before_an_unreadable_one_are_sent() {
        let mut rosters = [Ok(roster(1)), Err("damaged"), Ok(roster(2))].into_iter().peekable();
        assert_eq!(take_message(&mut rosters), Ok(vec![roster(1)]));
        assert_eq!(take_message(&mut rosters), Err("damaged"));
    }
}
