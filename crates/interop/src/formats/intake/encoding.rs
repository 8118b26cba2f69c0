//! Decodes a submitted file to UTF-8 without a byte order mark.

use std::io::Read;

use encoding_rs::{Encoding, UTF_8};
use flate2::read::MultiGzDecoder;

use super::IntakeError;

const GZIP: &[u8] = b"\x1f\x8b";
const SAVE_AS_UTF8: &str = "save the file as UTF-8";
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
/// Fails for damaged gzip, UTF-16 that is damaged or has no mark, another kind of archive, or text larger than `bytes_max`.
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

/// Takes decoded bytes as text.
///
/// # Errors
/// Fails if they are not UTF-8, with `hint` as the remedy.
pub fn into_text(bytes: Vec<u8>, hint: &'static str) -> Result<String, IntakeError> {
    String::from_utf8(bytes).map_err(|error| IntakeError::encoding_error(error.as_bytes(), error.utf8_error(), hint))
}

/// Converts UTF-16 to UTF-8, and drops a byte order mark.
fn convert_to_utf8(mut bytes: Vec<u8>, bytes_max: usize) -> Result<Vec<u8>, IntakeError> {
    if matches!(bytes.as_slice(), [0xff, 0xfe, 0, 0, ..] | [0, ..] | [_, 0, ..]) {
        return Err(IntakeError::new("it is binary data, UTF-32, or UTF-16 without a byte order mark", SAVE_AS_UTF8));
    }

    let (encoding, mark) = Encoding::for_bom(&bytes).unwrap_or((UTF_8, 0));
    bytes.drain(..mark);
    if encoding == UTF_8 {
        return Ok(bytes);
    }

    match encoding.decode_without_bom_handling_and_without_replacement(&bytes) {
        None => Err(IntakeError::new("invalid UTF-16", SAVE_AS_UTF8)),
        Some(text) if text.len() > bytes_max => Err(too_large_error(bytes_max)),
        Some(text) => Ok(text.into_owned().into_bytes()),
    }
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

fn too_large_error(bytes_max: usize) -> IntakeError {
    IntakeError::new(format!("it expands to more than {bytes_max} bytes"), "publish it in parts")
}
