//! Blob files: a header of 30 bytes, records of header, key and value, and a footer of 32 bytes.

use super::checksum::{Fix, find_fix};

const HEADER_BYTES: usize = 30;
const FOOTER_BYTES: usize = 32;
const FOOTER_COVERED_BYTES: usize = FOOTER_BYTES - 4;
/// Key length, value length and expiry, u64 each; then the checksum over them, and the one over key and value.
const RECORD_LENGTHS_BYTES: usize = 24;
const RECORD_HEADER_BYTES: usize = RECORD_LENGTHS_BYTES + 8;
const VALUE_CHECKSUM_AT: usize = RECORD_LENGTHS_BYTES + 4;

/// Magic number and version.
const FILE_START: [u8; 8] = [0x37, 0x8f, 0x24, 0, 1, 0, 0, 0];

/// Single wrong bytes of a file. One that changes how the rest is read ends the search; it is found first next time.
pub(super) fn find_single_byte_fixes(bytes: &[u8]) -> Vec<Fix> {
    let mut fixes = find_header_fixes(bytes);

    let mut at = HEADER_BYTES;
    while at + RECORD_HEADER_BYTES <= bytes.len().saturating_sub(FOOTER_BYTES) {
        let Some(lengths) = bytes.get(at..at + RECORD_LENGTHS_BYTES) else { break };
        if let Some(fix) = find_fix(bytes, at..at + RECORD_LENGTHS_BYTES, at + RECORD_LENGTHS_BYTES) {
            fixes.push(fix);
            return fixes;
        }
        let data_at = at + RECORD_HEADER_BYTES;
        let Some(data) = parse_record_data_len(lengths).and_then(|len| bytes.get(data_at..data_at.checked_add(len)?))
        else {
            break;
        };
        fixes.extend(find_fix(bytes, data_at..data_at + data.len(), at + VALUE_CHECKSUM_AT));
        at = data_at + data.len();
    }

    fixes.extend(find_footer_fix(bytes, at));
    fixes
}

/// Finds the wrong bytes of the magic number and version.
fn find_header_fixes(bytes: &[u8]) -> Vec<Fix> {
    let wrong = FILE_START.iter().zip(bytes).enumerate().filter(|(_, (right, found))| right != found);
    wrong.map(|(offset, (right, _))| Fix { offset, right: *right }).collect()
}

/// Finds a wrong byte in the footer, provided that the records end exactly where it begins.
fn find_footer_fix(bytes: &[u8], records_end: usize) -> Option<Fix> {
    if bytes.len().checked_sub(FOOTER_BYTES)? != records_end {
        return None;
    }
    let checksum_at = records_end + FOOTER_COVERED_BYTES;
    find_fix(bytes, records_end..checksum_at, checksum_at)
}

fn parse_record_data_len(lengths: &[u8]) -> Option<usize> {
    let (key, rest) = lengths.split_first_chunk::<8>()?;
    let value = rest.first_chunk::<8>()?;
    usize::try_from(u64::from_le_bytes(*key).checked_add(u64::from_le_bytes(*value))?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rot::checksum::masked_checksum;

    fn file() -> Vec<u8> {
        let mut out = [&FILE_START[..], &[3, 0, 0, 0], &[0; 18]].concat();
        for n in 1..20u64 {
            let mut header = [20u64.to_le_bytes(), (n * 100).to_le_bytes(), [0; 8]].concat();
            let data: Vec<u8> = (0..20 + n * 100).map(|at| (at * n) as u8).collect();
            header.extend(masked_checksum(&header).to_le_bytes());
            header.extend(masked_checksum(&data).to_le_bytes());
            out.extend(header);
            out.extend(data);
        }
        let footer = [&FILE_START[..4], &19u64.to_le_bytes(), &[0; 16]].concat();
        out.extend(&footer);
        out.extend(masked_checksum(&footer).to_le_bytes());
        out
    }

    #[test]
    fn any_wrong_byte_after_the_header_is_put_right() {
        let good = file();
        assert_eq!(find_single_byte_fixes(&good), []);
        for at in (0..8).chain((HEADER_BYTES..good.len()).step_by(11)).chain(good.len() - FOOTER_BYTES..good.len()) {
            let mut bad = good.clone();
            bad[at] ^= 0x81;
            assert_eq!(find_single_byte_fixes(&bad), [Fix { offset: at, right: good[at] }], "byte {at}");
        }
    }
}
