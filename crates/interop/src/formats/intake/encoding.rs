//! Decodes a submitted file to UTF-8 without a byte order mark.

use std::io::Read;

use flate2::read::MultiGzDecoder;

use super::IntakeError;

const GZIP: &[u8] = b"\x1f\x8b";
const UTF8_MARK: &[u8] = b"\xef\xbb\xbf";
/// Signatures of containers that are not opened.
const ARCHIVES: [(&[u8], &str); 5] = [
    (b"PK\x03\x04", "ZIP"),
    (b"\xfd7zXZ\0", "xz"),
    (b"\x28\xb5\x2f\xfd", "Zstandard"),
    (b"BZh", "bzip2"),
    (b"7z\xbc\xaf", "7-Zip"),
];
const TAR_SIGNATURE: std::ops::Range<usize> = 257..263;

/// Unpacks gzip, converts UTF-16 and drops a byte order mark. Neither step produces more than `bytes_max`.
///
/// # Errors
/// Fails for damaged gzip or UTF-16, another kind of archive, or text larger than `bytes_max`.
pub fn decode(mut bytes: Vec<u8>, bytes_max: usize) -> Result<Vec<u8>, IntakeError> {
    if bytes.starts_with(GZIP) {
        bytes = gunzip(&bytes, bytes_max)?;
    }

    if let Some(name) = detect_archive(&bytes) {
        let hint = "unpack it and publish the files or their folder";
        return Err(IntakeError::new(format!("it is a {name} archive"), hint));
    }

    convert_to_utf8(bytes, bytes_max)
}

/// Converts UTF-16 to UTF-8, and drops a byte order mark. Refuses UTF-32.
fn convert_to_utf8(mut bytes: Vec<u8>, bytes_max: usize) -> Result<Vec<u8>, IntakeError> {
    // JSON begins with an ASCII character, so a zero byte there indicates UTF-16 without a byte order mark.
    match bytes.as_slice() {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, ..] | [_, 0, 0, 0, ..] => {
            return Err(IntakeError::new("it is UTF-32 or binary data", "save the event as UTF-8"));
        }
        [0xff, 0xfe, ..] | [_, 0, ..] => bytes = transcode_utf16_to_utf8(&bytes, u16::from_le_bytes, bytes_max)?,
        [0xfe, 0xff, ..] | [0, _, ..] => bytes = transcode_utf16_to_utf8(&bytes, u16::from_be_bytes, bytes_max)?,
        _ => {}
    }

    if bytes.starts_with(UTF8_MARK) {
        bytes.drain(..UTF8_MARK.len());
    }
    Ok(bytes)
}

fn detect_archive(bytes: &[u8]) -> Option<&'static str> {
    if let Some((_, name)) = ARCHIVES.iter().find(|(signature, _)| bytes.starts_with(signature)) {
        return Some(name);
    }
    is_tar(bytes).then_some("tar")
}

/// The first member's name ends in a zero byte, which tells an archive from a text that mentions the signature.
pub(crate) fn is_tar(bytes: &[u8]) -> bool {
    matches!(bytes.get(TAR_SIGNATURE), Some(b"ustar\0" | b"ustar ")) && bytes.get(99) == Some(&0)
}

pub(crate) fn is_gzip(bytes: &[u8]) -> bool {
    bytes.starts_with(GZIP)
}

fn gunzip(packed: &[u8], bytes_max: usize) -> Result<Vec<u8>, IntakeError> {
    let mut bytes = Vec::new();
    let read = MultiGzDecoder::new(packed).take((bytes_max as u64).saturating_add(1)).read_to_end(&mut bytes);
    match read {
        Err(error) => Err(IntakeError::new(format!("invalid gzip: {error}"), "download or compress the file again")),
        Ok(length) if length > bytes_max => Err(too_large_error(bytes_max)),
        Ok(_) => Ok(bytes),
    }
}

fn transcode_utf16_to_utf8(bytes: &[u8], unit: fn([u8; 2]) -> u16, bytes_max: usize) -> Result<Vec<u8>, IntakeError> {
    let invalid = |text: &str| {
        IntakeError::new("invalid UTF-16", "save the file again, best as UTF-8")
            .with_position(text.as_bytes(), text.len())
    };
    let (pairs, odd) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(pairs.len());
    for character in char::decode_utf16(pairs.iter().copied().map(unit)) {
        let character = character.map_err(|_| invalid(&text))?;
        text.push(character);
        if text.len() > bytes_max {
            return Err(too_large_error(bytes_max));
        }
    }
    if odd.is_empty() { Ok(text.into_bytes()) } else { Err(invalid(&text)) }
}

fn too_large_error(bytes_max: usize) -> IntakeError {
    IntakeError::new(format!("it expands to more than {bytes_max} bytes"), "publish it in parts")
}
