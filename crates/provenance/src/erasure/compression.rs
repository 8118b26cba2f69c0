//! LZ4 before encryption at rest: ciphertext does not compress, and views repeat the same field names in every unit.
//!
//! Compressed and uncompressed plaintexts are encrypted with different associated data, so neither can pass for the other and
//! nothing is decompressed before it is authenticated.

use lz4_flex::block::{compress_into_with_dict, decompress_into_with_dict, get_maximum_output_size};
use zeroize::Zeroizing;

use super::dictionary::DICTIONARY;
use crate::large::MEMORY_BYTES_MAX;

const LENGTH_BYTES: usize = size_of::<u32>();

/// The length of `plain` and its LZ4 block. `None` unless that is shorter.
pub(super) fn compress_if_smaller(plain: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    if plain.len() > MEMORY_BYTES_MAX {
        return None;
    }
    let length = u32::try_from(plain.len()).ok()?;

    // Allocated once: growing would leave copies of a secret behind.
    let mut out = Zeroizing::new(vec![0; LENGTH_BYTES + get_maximum_output_size(plain.len())]);
    let (head, block) = out.split_first_chunk_mut::<LENGTH_BYTES>()?;
    *head = length.to_be_bytes();
    let used = LENGTH_BYTES + compress_into_with_dict(plain, block, DICTIONARY).ok()?;
    out.truncate(used);
    (used < plain.len()).then_some(out)
}

/// Undoes [`compress_if_smaller`]. Blocks of schema 6 were made without the dictionary, and so never refer to it.
pub(super) fn decompress(compressed: &[u8]) -> Option<Zeroizing<Vec<u8>>> {
    let (head, block) = compressed.split_first_chunk::<LENGTH_BYTES>()?;
    let length = usize::try_from(u32::from_be_bytes(*head)).ok().filter(|length| *length <= MEMORY_BYTES_MAX)?;
    let mut out = Zeroizing::new(vec![0; length]);
    (decompress_into_with_dict(block, &mut out, DICTIONARY).ok()? == length).then_some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_gets_shorter_is_compressed() {
        let text = b"category: Network activity; ".repeat(100);
        assert_eq!(*decompress(&compress_if_smaller(&text).unwrap()).unwrap(), text);
        assert!(compress_if_smaller(b"").is_none() && compress_if_smaller(b"too short to repeat").is_none());
    }

    #[test]
    fn fields_that_occur_once_are_compressed() {
        let fields =
            b"\x82\x81gdeletedefalse\x82\x81sdisable_correlationefalse\x82\x81iobject_idc\"0\"\x82\x81jfirst_seendnull";
        let compressed = compress_if_smaller(fields).unwrap();
        assert!(compressed.len() < fields.len() / 2, "{}", compressed.len());
        assert_eq!(*decompress(&compressed).unwrap(), fields);
    }

    #[test]
    fn stored_blocks_stay_readable() {
        let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, DICTIONARY);
        assert_eq!(
            data_encoding::HEXLOWER.encode(digest.as_ref()),
            "0c407bbcd62382a39f3f46772fa652f3b5e8f8caf5b183b57e1908429cea1cb3"
        );
        let text = b"category: Network activity; ".repeat(100);
        let of_schema_6 = [&2_800u32.to_be_bytes()[..], &lz4_flex::block::compress(&text)].concat();
        assert_eq!(*decompress(&of_schema_6).unwrap(), text);
    }

    #[test]
    fn a_wrong_length_is_refused() {
        let mut compressed = compress_if_smaller(&[7; 1_000]).unwrap();
        for length in [999, 1_001, u32::MAX] {
            compressed[..LENGTH_BYTES].copy_from_slice(&u32::to_be_bytes(length));
            assert!(decompress(&compressed).is_none(), "{length}");
        }
    }
}
