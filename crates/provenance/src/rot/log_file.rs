//! Manifest and write-ahead logs: blocks of 32 KiB with records of checksum u32, length u16, type u8 and data.

use super::checksum::{Fix, find_fix, masked_checksum, read_u32_at};

const BLOCK_BYTES: usize = 32 << 10;
const HEADER_BYTES: usize = 4 + 2 + 1;
const LENGTH_AT: usize = 4;
/// The checksum covers the type and the data.
const COVERED_AT: usize = 6;

/// Single wrong bytes of a file.
pub(super) fn find_single_byte_fixes(bytes: &[u8]) -> Vec<Fix> {
    let mut fixes = Vec::new();
    let mut at = 0;
    while at + HEADER_BYTES <= bytes.len() {
        let block_end = (at / BLOCK_BYTES + 1) * BLOCK_BYTES;
        let Some(block) = bytes.get(at..block_end.min(bytes.len())) else { break };
        match diagnose_record(block) {
            Record::Whole(len) => at += len,
            Record::Wrong { fix, len } => {
                fixes.push(Fix { offset: at + fix.offset, ..fix });
                at += len;
            }
            Record::Unreadable => at = block_end,
        }
    }
    fixes
}

enum Record {
    Whole(usize),
    Wrong {
        fix: Fix,
        len: usize,
    },
    /// Padding, a torn end, or more than one wrong byte: the next block begins anew.
    Unreadable,
}

/// Checks the record at the start of `block`, a part of a RocksDB write-ahead log or manifest, for disk damage.
///
/// If its checksum fails, looks for the change of one byte that makes it match. The result says whether the record
/// is intact, can be fixed in this way, or is unreadable. Nothing is changed here.
fn diagnose_record(block: &[u8]) -> Record {
    // Layout in bytes: checksum (4), length (2), type (1), data. The checksum covers the type and the data.
    let Some(checksum) = read_u32_at(block, 0) else { return Record::Unreadable };
    let Some(&[low, high]) = block.get(LENGTH_AT..COVERED_AT) else { return Record::Unreadable };
    // Blocks are padded with zeroes, so this is padding and not a record.
    if checksum == 0 {
        return Record::Unreadable;
    }

    // `length` counts only the data, and `len` the whole record.
    let length = u16::from_le_bytes([low, high]);
    let len = HEADER_BYTES + usize::from(length);
    if checksum_matches(block, length, checksum) {
        return Record::Whole(len);
    }

    // The checksum does not cover the length, so a wrong length needs its own search.
    if let Some(corrected) = find_length_fix(block, length, checksum) {
        return corrected;
    }

    // Otherwise the wrong byte is in the covered bytes, which start at `COVERED_AT`, or in the checksum at offset 0.
    match find_fix(block, COVERED_AT..len, 0) {
        Some(fix) => Record::Wrong { fix, len },
        None => Record::Unreadable,
    }
}

/// Tries every change to one of the two bytes of a record's length, until the checksum matches.
fn find_length_fix(block: &[u8], length: u16, checksum: u32) -> Option<Record> {
    for octet in 0..2 {
        for difference in 1..=u8::MAX {
            let candidate = length ^ (u16::from(difference) << (8 * octet));
            if checksum_matches(block, candidate, checksum) {
                let fix = Fix { offset: LENGTH_AT + octet, right: (candidate >> (8 * octet)) as u8 };
                return Some(Record::Wrong { fix, len: HEADER_BYTES + usize::from(candidate) });
            }
        }
    }
    None
}

/// Whether the record at the start of `block` has this checksum, if its data has this length.
fn checksum_matches(block: &[u8], length: u16, checksum: u32) -> bool {
    block.get(COVERED_AT..HEADER_BYTES + usize::from(length)).is_some_and(|data| masked_checksum(data) == checksum)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file() -> Vec<u8> {
        let mut out = Vec::new();
        for n in 0..40u8 {
            let data: Vec<u8> = std::iter::once(1).chain((0..900).map(|at| (at as u8) ^ n)).collect();
            // Records that would cross a block are split by RocksDB; here the rest of the block stays empty.
            if out.len() % BLOCK_BYTES + HEADER_BYTES + 900 > BLOCK_BYTES {
                out.resize((out.len() / BLOCK_BYTES + 1) * BLOCK_BYTES, 0);
            }
            out.extend(masked_checksum(&data).to_le_bytes());
            out.extend(900u16.to_le_bytes());
            out.extend(data);
        }
        out
    }

    #[test]
    fn any_wrong_byte_of_any_record_is_put_right() {
        let good = file();
        assert_eq!(find_single_byte_fixes(&good), []);
        for at in (0..30 * 907).step_by(101) {
            let mut bad = good.clone();
            bad[at] ^= 0x24;
            assert_eq!(find_single_byte_fixes(&bad), [Fix { offset: at, right: good[at] }], "byte {at}");
        }
    }

    #[test]
    fn a_torn_end_is_left_alone() {
        let good = file();
        assert_eq!(find_single_byte_fixes(&good[..good.len() - 5]), []);
    }
}
