//! Finding the correction that makes a checksum match.

use super::checksum;

/// A change of one byte that a checksum asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fix {
    pub(super) offset: usize,
    pub(super) right: u8,
}

/// Converts a correction of the data at `start`, whose checksum is stored at `checksum_at`, into the byte to write.
pub(super) fn correction_to_fix(
    correction: checksum::Correction,
    data: &[u8],
    start: usize,
    stored: u32,
    checksum_at: usize,
) -> Option<Fix> {
    match correction {
        checksum::Correction::Data { at, difference } => {
            Some(Fix { offset: start + at, right: data.get(at)? ^ difference })
        }
        checksum::Correction::Checksum(right) => {
            let pairs = stored.to_le_bytes().into_iter().zip(right.to_le_bytes());
            let (at, (_, right)) = pairs.enumerate().find(|(_, (found, right))| found != right)?;
            Some(Fix { offset: checksum_at + at, right })
        }
    }
}

/// The little-endian number at a place.
pub(super) fn read_u32_at(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk::<4>().map(|bytes| u32::from_le_bytes(*bytes))
}
