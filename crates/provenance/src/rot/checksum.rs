//! CRC-32C as RocksDB stores it, and what one damaged byte under it was.
//!
//! The checksum is linear: the difference between the stored and the computed one depends only on which byte changed and
//! how. Walking that difference back byte by byte finds the place, so that a flipped bit costs no data.

#![allow(clippy::indexing_slicing, reason = "both tables have an entry for every octet")]

use std::ops::Range;

const POLYNOMIAL: u32 = 0x82f6_3b78;
const MASK_DELTA: u32 = 0xa282_ead8;

/// Effect of a byte at the end of the data on the checksum.
static EFFECT: [u32; 256] = build_crc_table();
/// The byte whose effect has this highest octet; there is exactly one.
static BYTE_OF: [u8; 256] = build_inverse_crc_table();

/// Longest data in which one byte is looked for. A longer stretch of noise would too often look like one wrong byte: at
/// this length once in 256 times.
pub(super) const CORRECTABLE_BYTES_MAX: usize = 64 << 10;

/// Where one wrong byte is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Correction {
    /// In the data: this byte, changed by this difference.
    Data {
        /// Position.
        at: usize,
        /// To be added, bit by bit without carry.
        difference: u8,
    },
    /// In the checksum: this is the right one, as stored.
    Checksum(u32),
}

/// The checksum of data in the form that files hold.
pub(super) fn masked_checksum(data: &[u8]) -> u32 {
    mask(crc32c(data))
}

/// The one byte whose change makes data and checksum fit, if there is one.
fn find_correction(data: &[u8], stored: u32) -> Option<Correction> {
    if data.len() > CORRECTABLE_BYTES_MAX {
        return None;
    }

    let computed = crc32c(data);
    if (mask(computed) ^ stored).to_le_bytes().iter().filter(|byte| **byte != 0).count() == 1 {
        return Some(Correction::Checksum(mask(computed)));
    }

    locate_wrong_data_byte(data.len(), computed ^ unmask(stored))
}

/// Walks the `difference` of two checksums back through `len` bytes, until it is the effect of a single byte.
fn locate_wrong_data_byte(len: usize, mut difference: u32) -> Option<Correction> {
    for at in (0..len).rev() {
        let [.., highest] = difference.to_le_bytes();
        let byte = BYTE_OF[usize::from(highest)];
        let effect = EFFECT[usize::from(byte)];
        if difference == effect && byte != 0 {
            return Some(Correction::Data { at, difference: byte });
        }
        difference = ((difference ^ effect) << 8) | u32::from(byte);
    }
    None
}

fn crc32c(data: &[u8]) -> u32 {
    !data.iter().fold(!0, |crc, byte| {
        let [lowest, ..] = crc.to_le_bytes();
        EFFECT[usize::from(lowest ^ byte)] ^ (crc >> 8)
    })
}

/// Data may itself hold checksums, so that RocksDB stores them in another form.
const fn mask(crc: u32) -> u32 {
    crc.rotate_right(15).wrapping_add(MASK_DELTA)
}

const fn unmask(stored: u32) -> u32 {
    stored.wrapping_sub(MASK_DELTA).rotate_left(15)
}

const fn build_crc_table() -> [u32; 256] {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        let mut crc = byte as u32;
        let mut bit = 0;
        while bit < 8 {
            crc = if crc & 1 == 1 { (crc >> 1) ^ POLYNOMIAL } else { crc >> 1 };
            bit += 1;
        }
        table[byte] = crc;
        byte += 1;
    }
    table
}

const fn build_inverse_crc_table() -> [u8; 256] {
    let effects = build_crc_table();
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < 256 {
        table[(effects[byte] >> 24) as usize] = byte as u8;
        byte += 1;
    }
    table
}

/// A change of one byte that a checksum asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Fix {
    pub(super) offset: usize,
    pub(super) right: u8,
}

/// The change of one byte that makes the `covered` bytes match their checksum. `None` if they match, or if one byte is not enough.
pub(super) fn find_fix(bytes: &[u8], covered: Range<usize>, checksum_at: usize) -> Option<Fix> {
    let data = bytes.get(covered.clone())?;
    let stored = read_u32_at(bytes, checksum_at)?;
    if masked_checksum(data) == stored {
        return None;
    }

    match find_correction(data, stored)? {
        Correction::Data { at, difference } => {
            Some(Fix { offset: covered.start + at, right: data.get(at)? ^ difference })
        }
        Correction::Checksum(right) => {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checksum_is_crc_32c() {
        // The check value of the catalogue of parametrised CRC algorithms, CRC-32/ISCSI.
        assert_eq!(crc32c(b"123456789"), 0xe306_9283);
        assert_eq!(unmask(mask(0xe306_9283)), 0xe306_9283);
    }

    #[test]
    fn any_one_byte_is_found_in_data_and_checksum() {
        let data: Vec<u8> = (0..5_000u32).map(|n| (n * 7 + n / 251) as u8).collect();
        let stored = masked_checksum(&data);
        for (at, difference) in [(0, 1), (1, 0x80), (2_500, 0xff), (4_998, 3), (4_999, 0x10)] {
            let mut damaged = data.clone();
            damaged[at] ^= difference;
            assert_eq!(find_correction(&damaged, stored), Some(Correction::Data { at, difference }));
        }
        for byte in 0..4 {
            let damaged = stored ^ (0x5a << (8 * byte));
            assert_eq!(find_correction(&data, damaged), Some(Correction::Checksum(stored)));
        }
    }

    #[test]
    fn two_wrong_bytes_are_not_corrected_into_something_else() {
        let data = vec![7; 4_000];
        let stored = masked_checksum(&data);
        let mut corrected = 0;
        for at in 0..1_000 {
            let mut damaged = data.clone();
            damaged[at] ^= 0x41;
            damaged[at + 1_777] ^= 0x13;
            corrected += u32::from(find_correction(&damaged, stored).is_some());
        }
        assert!(corrected <= 3, "{corrected} of 1000");
    }
}
