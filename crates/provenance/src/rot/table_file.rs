//! Table files: blocks with a trailer of type u8 and checksum u32, and a footer that says where the last ones are.
//!
//! Data blocks are put right when a read names them; the blocks around the footer before anything is read, since without
//! them RocksDB cannot say which block is wrong.

use super::checksum::{CORRECTABLE_BYTES_MAX, Fix, find_fix, masked_checksum, read_u32_at};

const TRAILER_BYTES: usize = 1 + 4;
const CHECKSUM_BYTES: usize = 4;

/// Format version 5: checksum type, two handles, zeroes, version, magic number.
const FOOTER_BYTES: usize = 53;
const FOOTER_END_AT: usize = FOOTER_BYTES - 12;
const CHECKSUM_TYPE_CRC32C: u8 = 1;
const FOOTER_END: [u8; 12] = [5, 0, 0, 0, 0xf7, 0xcf, 0xf4, 0x85, 0xb7, 0x41, 0xe2, 0x88];

/// Where a block is that RocksDB refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BlockPlace {
    pub(super) file: String,
    pub(super) offset: u64,
    size: usize,
}

impl BlockPlace {
    /// Reads the place out of RocksDB's words: `... in <path> offset <n> size <n>, ...`.
    pub(super) fn from_error_message(error: &str) -> Option<Self> {
        let (before, after) = error.split_once(" offset ")?;
        let file = before.rsplit('/').next().filter(|name| name.ends_with(".sst"))?.to_owned();
        let (offset, after) = after.split_once(" size ")?;
        let size = after.split(|c: char| !c.is_ascii_digit()).next()?;
        let size = size.parse().ok().filter(|size| *size < CORRECTABLE_BYTES_MAX)?;
        Some(Self { file, offset: offset.parse().ok()?, size })
    }

    pub(super) const fn bytes_with_trailer(&self) -> usize {
        self.size + TRAILER_BYTES
    }
}

/// The wrong byte of a block that was read together with its trailer.
pub(super) fn find_block_fix(block: &[u8]) -> Option<Fix> {
    let checksum_at = block.len().checked_sub(CHECKSUM_BYTES)?;
    find_fix(block, 0..checksum_at, checksum_at)
}

/// Single wrong bytes of the footer and of the blocks that are needed to open the file.
pub(super) fn find_metadata_fixes(bytes: &[u8]) -> Vec<Fix> {
    let Some(footer_at) = bytes.len().checked_sub(FOOTER_BYTES) else { return Vec::new() };
    let Some(found) = bytes.get(footer_at..).and_then(|rest| rest.first_chunk::<FOOTER_BYTES>()) else {
        return Vec::new();
    };
    let Some(footer) = Footer::parse(found, footer_at) else {
        return find_footer_fix(bytes, found, footer_at).into_iter().collect();
    };

    let mut handles = vec![footer.metaindex, footer.index];
    handles.extend(footer.metaindex.data(bytes).map_or_default(parse_metaindex));
    let fix = |handle: &Handle| {
        let block = bytes.get(handle.offset..handle.end()?)?;
        find_block_fix(block).map(|fix| Fix { offset: handle.offset + fix.offset, ..fix })
    };
    handles.iter().filter_map(fix).collect()
}

/// A footer has no checksum; it is right when it is well formed and its handles lead to sound blocks.
fn find_footer_fix(bytes: &[u8], found: &[u8; FOOTER_BYTES], footer_at: usize) -> Option<Fix> {
    (0..FOOTER_BYTES).zip(found).find_map(|(at, byte)| {
        (1..=u8::MAX).find_map(|difference| {
            let mut footer = *found;
            *footer.get_mut(at)? = byte ^ difference;
            let parsed = Footer::parse(&footer, footer_at)?;
            let index = bytes.get(parsed.index.offset..parsed.index.end()?)?;
            let checksum_at = index.len().checked_sub(CHECKSUM_BYTES)?;
            let sound = masked_checksum(index.get(..checksum_at)?) == read_u32_at(index, checksum_at)?;
            sound.then_some(Fix { offset: footer_at + at, right: byte ^ difference })
        })
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Handle {
    offset: usize,
    size: usize,
}

struct Footer {
    metaindex: Handle,
    index: Handle,
}

impl Footer {
    fn parse(footer: &[u8; FOOTER_BYTES], footer_at: usize) -> Option<Self> {
        let (rest, end) = footer.split_at_checked(FOOTER_END_AT)?;
        let (checksum_type, rest) = rest.split_first()?;
        let (metaindex, rest) = Handle::parse(rest)?;
        let (index, rest) = Handle::parse(rest)?;
        let adjacent = metaindex.end()? == footer_at && index.end()? <= metaindex.offset;
        let blank = rest.iter().all(|byte| *byte == 0);
        if *checksum_type != CHECKSUM_TYPE_CRC32C || end != FOOTER_END || !adjacent || !blank {
            return None;
        }
        Some(Self { metaindex, index })
    }
}

impl Handle {
    fn parse(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let (offset, rest) = parse_varint(bytes)?;
        let (size, rest) = parse_varint(rest)?;
        Some((Self { offset, size }, rest))
    }

    fn end(&self) -> Option<usize> {
        self.offset.checked_add(self.size)?.checked_add(TRAILER_BYTES)
    }

    fn data<'a>(&self, bytes: &'a [u8]) -> Option<&'a [u8]> {
        bytes.get(self.offset..self.offset.checked_add(self.size)?)
    }
}

/// Blocks that the metaindex names: filter and properties. Its entries share no prefixes and it is never compressed.
fn parse_metaindex(metaindex: &[u8]) -> Vec<Handle> {
    let mut handles = Vec::new();
    let mut rest = metaindex;
    while let Some((handle, after)) = parse_metaindex_entry(rest) {
        handles.push(handle);
        rest = after;
    }
    handles
}

fn parse_metaindex_entry(entry: &[u8]) -> Option<(Handle, &[u8])> {
    let (shared, rest) = parse_varint(entry)?;
    let (key_len, rest) = parse_varint(rest)?;
    let (value_len, rest) = parse_varint(rest)?;
    if shared != 0 || key_len == 0 {
        return None;
    }

    let (_, rest) = rest.split_at_checked(key_len)?;
    let (value, rest) = rest.split_at_checked(value_len)?;
    Some((Handle::parse(value)?.0, rest))
}

fn parse_varint(bytes: &[u8]) -> Option<(usize, &[u8])> {
    let mut value = 0usize;
    for (position, byte) in bytes.iter().enumerate().take(9) {
        value |= usize::from(byte & 0x7f) << (7 * position);
        if byte & 0x80 == 0 {
            return Some((value, bytes.get(position + 1..)?));
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_place_of_a_block_is_read_from_the_words_of_an_error() {
        let error = "Corruption: block checksum mismatch: stored = 1, computed = 2, type = 1  in /var/db/000012.sst offset \
                     8123 size 4050, block_type = kData";
        let place = BlockPlace { file: "000012.sst".into(), offset: 8_123, size: 4_050 };
        assert_eq!(BlockPlace::from_error_message(error), Some(place));
        assert_eq!(BlockPlace::from_error_message("Corruption: Blob CRC mismatch"), None);
    }
}
