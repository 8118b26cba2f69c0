//! The layout of an envelope body (encrypted keys, then segments), and digests for checking each part before decryption.
//!
//! The plaintext has Padme padding (Nikitin et al., PETS 2019): at most 12 % overhead, and the length leaks O(log log n) bits.

use std::io;
use std::ops::Range;

use thiserror::Error;

use crate::diagnostic::ensure;
use crate::domain;
use crate::hash::Hasher;
use crate::ids::SegmentRoot;
use crate::limits::{PADDED_BYTES_MIN, SEGMENT_BYTES};
use crate::signing::EncryptionPublicKey;

/// Length of the authentication tag after each segment.
pub const SEGMENT_TAG_BYTES: usize = 16;

const SEGMENT_PLAIN: u64 = SEGMENT_BYTES as u64;
const PIECE: u8 = 0;
const ROOT: u8 = 1;

/// Length of the key inside a stanza.
pub const STANZA_KEY_BYTES: usize = 32;

/// Encapsulated key, encrypted key, tag.
pub const STANZA_BYTES: usize = EncryptionPublicKey::LEN + STANZA_KEY_BYTES + 16;

/// The offsets of the parts of an envelope body, computed from a validated header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BodyLayout {
    stanzas: usize,
    padded_bytes: u64,
}

impl BodyLayout {
    pub(super) const fn new(stanzas: usize, padded_bytes: u64) -> Self {
        Self { stanzas, padded_bytes }
    }

    /// Number of stanzas.
    pub const fn stanzas(&self) -> usize {
        self.stanzas
    }

    /// Number of segments, at least one.
    pub const fn segments(&self) -> u64 {
        self.padded_bytes.div_ceil(SEGMENT_PLAIN)
    }

    /// Length of the stanza block.
    pub const fn stanza_block_bytes(&self) -> u64 {
        (self.stanzas * STANZA_BYTES) as u64
    }

    /// Length of the whole body.
    pub const fn body_bytes(&self) -> u64 {
        self.stanza_block_bytes() + self.padded_bytes + self.segments() * SEGMENT_TAG_BYTES as u64
    }

    /// The byte range of a piece. The pieces are the stanza block, if any, and then each segment with its tag.
    pub fn piece(&self, index: u32) -> Option<Range<u64>> {
        const STEP: u64 = SEGMENT_PLAIN + SEGMENT_TAG_BYTES as u64;
        let stanzas = self.stanza_block_bytes();
        let Some(segment) = index.checked_sub(self.first_segment()) else { return Some(0..stanzas) };
        let start = stanzas + u64::from(segment) * STEP;
        (u64::from(segment) < self.segments()).then(|| start..(start + STEP).min(self.body_bytes()))
    }

    /// Index of the piece that is the first segment.
    pub fn first_segment(&self) -> u32 {
        u32::from(self.stanzas > 0)
    }

    /// Creates a streaming hasher for a body with this layout.
    pub fn digester(&self) -> BodyDigester {
        BodyDigester { layout: *self, digests: Vec::new(), piece: new_piece_hasher(0), bytes_seen: 0 }
    }
}

/// Hashes the pieces of an envelope body that arrives in chunks of any size.
#[derive(Clone, Debug)]
pub struct BodyDigester {
    layout: BodyLayout,
    digests: Vec<[u8; 32]>,
    /// Hash state of the current piece.
    piece: Hasher,
    bytes_seen: u64,
}

impl BodyDigester {
    /// Hashes the next chunk.
    pub fn update(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty()
            && let Some(piece) = self.layout.piece(self.digests.len() as u32)
        {
            let missing = usize::try_from(piece.end - self.bytes_seen).unwrap_or(usize::MAX);
            let (chunk, rest) = bytes.split_at(missing.min(bytes.len()));
            self.piece.update(chunk);
            self.bytes_seen += chunk.len() as u64;

            if self.bytes_seen == piece.end {
                let next = new_piece_hasher(self.digests.len() as u32 + 1);
                self.digests.push(std::mem::replace(&mut self.piece, next).finish());
            }
            bytes = rest;
        }

        // Count surplus bytes, so that `finish` reports the wrong length.
        self.bytes_seen += bytes.len() as u64;
    }

    /// The digests of all pieces.
    ///
    /// # Errors
    /// [`LayoutError::Length`] if the body's length differs from the length that the header implies.
    pub fn finish(self) -> Result<SegmentDigests, LayoutError> {
        let len = self.bytes_seen;
        let expected = self.layout.body_bytes();
        if len == expected { Ok(SegmentDigests(self.digests)) } else { Err(LayoutError::Length { len, expected }) }
    }
}

/// For [`io::copy`]; it never fails.
impl io::Write for BodyDigester {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Digests of a body's pieces. They travel in front of a large body, so that ranges verify and transfers resume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentDigests(Vec<[u8; 32]>);

impl SegmentDigests {
    /// Digests every piece of a whole body.
    ///
    /// # Errors
    /// [`LayoutError::Length`] unless the body has exactly the length that the header implies.
    pub fn of_body(layout: &BodyLayout, body: &[u8]) -> Result<Self, LayoutError> {
        let mut digester = layout.digester();
        digester.update(body);
        digester.finish()
    }

    /// The digests, in the order of the pieces.
    pub fn as_slice(&self) -> &[[u8; 32]] {
        &self.0
    }

    /// The root that a header carries.
    pub fn root(&self) -> SegmentRoot {
        SegmentRoot(domain::SEGMENTS.digest(&[&[ROOT], self.0.as_flattened()]))
    }

    /// Checks one piece.
    ///
    /// # Errors
    /// [`LayoutError::Piece`] if the digest does not match.
    pub fn check_piece(&self, index: u32, piece: &[u8]) -> Result<(), LayoutError> {
        let mut hash = new_piece_hasher(index);
        hash.update(piece);
        ensure(self.0.get(index as usize) == Some(&hash.finish()), LayoutError::Piece(index))
    }
}

/// STREAM nonce of a segment: 7 zero bytes, number u32, 1 for the last segment and 0 before. The key serves one envelope.
pub fn segment_nonce(number: u32, last: bool) -> [u8; 12] {
    let [a, b, c, d] = number.to_be_bytes();
    [0, 0, 0, 0, 0, 0, 0, a, b, c, d, u8::from(last)]
}

fn new_piece_hasher(index: u32) -> Hasher {
    Hasher::new(&[domain::SEGMENTS.as_bytes(), &[PIECE], &index.to_be_bytes()])
}

/// Why an envelope body does not match its header.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum LayoutError {
    /// Wrong length.
    #[error("envelope body has {len} bytes, not {expected}")]
    Length {
        /// The actual length.
        len: u64,
        /// Bytes that the header implies.
        expected: u64,
    },
    /// The digests or the body do not match the header's root.
    #[error("envelope body does not match its header")]
    Root,
    /// A piece does not match its digest.
    #[error("piece {0} of an envelope body is damaged")]
    Piece(u32),
}

/// The padded length of `len` bytes: the next length of which only the top bits are set, at least
/// [`PADDED_BYTES_MIN`]. Idempotent. `None` if it does not fit a u64.
pub fn padme(len: u64) -> Option<u64> {
    let len = len.max(PADDED_BYTES_MIN);
    let exponent = len.ilog2();
    let mantissa_bits = exponent.ilog2() + 1;
    let mask = (1u64 << exponent.saturating_sub(mantissa_bits)) - 1;
    len.checked_add(mask).map(|sum| sum & !mask)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn body(layout: &BodyLayout) -> Vec<u8> {
        (0..layout.body_bytes()).map(|n| n as u8).collect()
    }

    impl BodyLayout {
        /// All pieces, in order.
        fn pieces(&self) -> impl Iterator<Item = Range<u64>> + use<> {
            let layout = *self;
            (0..).map_while(move |index| layout.piece(index))
        }

        /// Number of pieces.
        fn piece_count(&self) -> u64 {
            self.segments() + u64::from(self.first_segment())
        }
    }

    #[test]
    fn pieces_tile_the_body() {
        for (stanzas, padded) in [(0, 512), (0, 65_536), (1, 65_536), (3, 67_584), (0, 1 << 20)] {
            let layout = BodyLayout::new(stanzas, padded);
            let mut at = 0;
            for piece in layout.pieces() {
                assert_eq!(piece.start, at);
                at = piece.end;
            }
            assert_eq!((at, layout.pieces().count() as u64), (layout.body_bytes(), layout.piece_count()));
            assert!([layout.piece_count() as u32, u32::MAX].iter().all(|beyond| layout.piece(*beyond).is_none()));
        }
    }

    #[test]
    fn each_piece_verifies_alone() {
        let layout = BodyLayout::new(2, 67_584);
        let body = body(&layout);
        let digests = SegmentDigests::of_body(&layout, &body).unwrap();
        for (range, index) in layout.pieces().zip(0u32..) {
            let piece = &body[range.start as usize..range.end as usize];
            assert_eq!(digests.check_piece(index, piece), Ok(()));
            assert_eq!(digests.check_piece(index + 1, piece), Err(LayoutError::Piece(index + 1)));
            assert_eq!(digests.check_piece(index, &piece[1..]), Err(LayoutError::Piece(index)));
        }
    }

    #[test]
    fn a_body_may_pass_in_any_portions() {
        let layout = BodyLayout::new(2, 67_584);
        let body = body(&layout);
        let digests = SegmentDigests::of_body(&layout, &body);
        for portion in [1, 7, 3_426, 65_552, 70_000] {
            let mut digester = layout.digester();
            body.chunks(portion).for_each(|bytes| digester.update(bytes));
            assert_eq!(digester.finish(), digests, "{portion}");
        }
    }

    #[test]
    fn wrong_lengths_are_refused() {
        let layout = BodyLayout::new(0, 67_584);

        let body = body(&layout);
        let expected = layout.body_bytes();
        for (wrong, len) in [(&body[1..], expected - 1), (&[body.as_slice(), &[0, 0]].concat(), expected + 2)] {
            assert_eq!(SegmentDigests::of_body(&layout, wrong), Err(LayoutError::Length { len, expected }));
        }
    }

    #[test]
    fn nonces_never_repeat_within_an_envelope() {
        assert_eq!(segment_nonce(0x01020304, false), [0, 0, 0, 0, 0, 0, 0, 1, 2, 3, 4, 0]);
        assert_ne!(segment_nonce(0, true), segment_nonce(0, false));
    }

    #[test]
    fn known_lengths() {
        for (len, padded) in
            [(0, 512), (512, 512), (513, 544), (1000, 1024), (1025, 1088), (65_536, 65_536), (65_537, 67_584)]
        {
            assert_eq!(padme(len), Some(padded), "{len}");
        }
        assert_eq!(padme(u64::MAX), None);
    }

    proptest! {
        #[test]
        fn padding_grows_little_and_is_idempotent(len in 0u64..1 << 40) {
            let padded = padme(len).unwrap();
            prop_assert!(padded >= len && padded <= (len + len / 8).max(PADDED_BYTES_MIN));
            prop_assert_eq!(padme(padded), Some(padded));
        }
    }
}
