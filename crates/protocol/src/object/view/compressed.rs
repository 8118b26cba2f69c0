//! Compressed payloads of wire version 3 (`protocol-spec/04-object.md`, 4.5).
//!
//! Every member sees the size of an envelope. A compressed view is therefore padded to whole eighths of its length, so that the size
//! says little about the content. The padding also bounds how far a payload can expand.

use std::ops::RangeInclusive;

use minicbor::{Decode, Encode};

use super::error::ViewError;
use crate::codec;
use crate::diagnostic::ensure;

/// The first bytes of a compressed payload, and of no other: a map of two entries whose first key is 6.
pub const PREFIX: [u8; 2] = [0xa2, 0x06];
/// The lengths of the views that may be compressed. They are compressed and expanded in memory.
pub const VIEW_BYTES: RangeInclusive<u64> = (4 << 10)..=(32 << 20);
/// The padded size is a multiple of the view's length divided by this.
const SIZE_STEPS: usize = 8;

#[derive(Encode, Decode)]
#[cbor(map)]
struct CompressedPayload {
    #[n(6)]
    view_bytes: u64,
    /// The length of the LZ4 block as a big-endian u32, the block, and zeros.
    #[cbor(n(7), with = "minicbor::bytes")]
    padded: Vec<u8>,
}

/// Compresses the payload of one view. `None` if its length is outside [`VIEW_BYTES`], or if that would save less than half.
pub fn compress(view: &[u8]) -> Option<Vec<u8>> {
    let view_bytes = view.len() as u64;
    if !VIEW_BYTES.contains(&view_bytes) {
        return None;
    }

    let block = lz4_flex::block::compress(view);
    let mut padded = (block.len() as u32).to_be_bytes().to_vec();
    padded.extend(block);
    let step = view.len().div_ceil(SIZE_STEPS);
    padded.resize(padded.len().next_multiple_of(step), 0);

    if padded.len() > step * SIZE_STEPS / 2 {
        return None;
    }
    Some(codec::encode(&CompressedPayload { view_bytes, padded }))
}

/// Expands a payload that begins with [`PREFIX`]. The result must still be verified.
///
/// # Errors
/// The payload is malformed, wrongly padded, or does not expand to the length that it states.
pub fn decompress(payload: &[u8]) -> Result<Vec<u8>, ViewError> {
    let CompressedPayload { view_bytes, padded } = codec::decode(payload, *VIEW_BYTES.end() as usize)?;
    ensure(VIEW_BYTES.contains(&view_bytes), ViewError::Compression)?;

    let (block_bytes, rest) = padded.split_first_chunk::<4>().ok_or(ViewError::Compression)?;
    let (block, zeros) =
        rest.split_at_checked(u32::from_be_bytes(*block_bytes) as usize).ok_or(ViewError::Compression)?;

    let step = (view_bytes as usize).div_ceil(SIZE_STEPS);
    let is_padded = padded.len() == (4 + block.len()).next_multiple_of(step) && zeros.iter().all(|byte| *byte == 0);
    ensure(is_padded, ViewError::Compression)?;

    let mut view = vec![0; view_bytes as usize];
    let written = lz4_flex::block::decompress_into(block, &mut view).ok();
    ensure(written == Some(view.len()), ViewError::Compression)?;
    Ok(view)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::hash::sha256;

    /// 64,000 bytes, of which the first `32 * hashes` do not compress.
    fn content(hashes: u32) -> Vec<u8> {
        let mut bytes: Vec<u8> = (0..hashes).flat_map(|number| sha256(&[&number.to_be_bytes()])).collect();
        bytes.resize(64_000, b'x');
        bytes
    }

    #[test]
    fn the_size_shows_only_whole_eighths() {
        let sizes = [0, 1, 200, 300, 400].map(|hashes| {
            let payload = compress(&content(hashes)).unwrap();
            assert!(payload.starts_with(&PREFIX));
            assert_eq!(decompress(&payload).unwrap(), content(hashes));
            payload.len()
        });
        assert_eq!(sizes, [8_009, 8_009, 8_009, 16_009, 16_009]);
        assert_eq!(compress(&content(1_100)), None);
        assert_eq!(compress(&[0; 100]), None);
    }

    #[test]
    fn a_wrong_length_or_padding_is_refused() {
        let refused = |change: &dyn Fn(&mut CompressedPayload)| {
            let mut payload: CompressedPayload = minicbor::decode(&compress(&content(0)).unwrap()).unwrap();
            change(&mut payload);
            assert_eq!(decompress(&codec::encode(&payload)), Err(ViewError::Compression));
        };
        refused(&|payload| payload.view_bytes = 0);
        refused(&|payload| payload.view_bytes = u64::MAX);
        refused(&|payload| payload.view_bytes -= 1);
        refused(&|payload| payload.padded.truncate(1_000));
        refused(&|payload| payload.padded[7_999] = 1);
        refused(&|payload| payload.padded[0] = 1);
    }
}
