//! Opens a log as bytes of text, whether it is compressed or in UTF-16.

use std::io::{self, BufRead, BufReader, Cursor, Read};

use flate2::read::MultiGzDecoder;
use thiserror::Error;

const GZIP: &[u8] = b"\x1f\x8b";
/// Formats that hide text, and in which a small file may lack the NUL bytes that give other formats away.
const NOT_TEXT: [(&[u8], &str); 7] = [
    (GZIP, "compressed twice"),
    (b"PK\x03\x04", "a ZIP archive or an office document"),
    (b"\x28\xb5\x2f\xfd", "compressed with zstd"),
    (b"\xfd7zXZ\0", "compressed with xz"),
    (b"BZh", "compressed with bzip2"),
    (b"\x04\x22\x4d\x18", "compressed with LZ4"),
    (b"%PDF-", "a PDF document"),
];
/// Bytes that tell the formats apart.
const HEAD_BYTES: u64 = 8;
/// Pairs of ASCII bytes in a row that are no UTF-16 text, and the same for pairs that end a line.
const ASCII_PAIRS_MIN: usize = 32;
const ASCII_PAIRS_IN_LINE_MIN: usize = 4;

pub(crate) type Input<'r> = Box<dyn Read + 'r>;

/// A log's text, in UTF-8 or any other extension of ASCII.
pub(crate) struct LogText<'r> {
    pub(crate) bytes: Input<'r>,
    pub(crate) is_compressed: bool,
}

impl<'r> LogText<'r> {
    pub(crate) fn open(input: Input<'r>) -> Result<Self, LogError> {
        let (mut head, mut bytes) = peek(input).map_err(LogError::Read)?;
        let is_compressed = head.starts_with(GZIP);
        if is_compressed {
            (head, bytes) = peek(Box::new(MultiGzDecoder::new(bytes))).map_err(LogError::Archive)?;
        }
        if let Some((_, name)) = NOT_TEXT.iter().find(|(start, _)| head.starts_with(start)) {
            return Err(LogError::NotText(name));
        }

        // Windows writes UTF-16, not always with a byte order mark.
        let to_unit = match head.as_slice() {
            [0xff, 0xfe, ..] | [1..=0x7f, 0, 1..=0x7f, 0, ..] => u16::from_le_bytes,
            [0xfe, 0xff, ..] | [0, 1..=0x7f, 0, 1..=0x7f, ..] => u16::from_be_bytes,
            _ => return Ok(Self { bytes, is_compressed }),
        };
        let decoder = Utf16Decoder {
            input: BufReader::new(bytes),
            to_unit,
            odd_byte: None,
            ascii_pairs: 0,
            text: Cursor::default(),
        };
        Ok(Self { bytes: Box::new(decoder), is_compressed })
    }
}

/// Returns the first bytes, and the input with them still in place.
fn peek(mut input: Input<'_>) -> io::Result<(Vec<u8>, Input<'_>)> {
    let mut head = Vec::new();
    input.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok((head.clone(), Box::new(Cursor::new(head).chain(input))))
}

/// Converts UTF-16 to UTF-8. Characters beyond the basic plane are in no indicator, and become spaces.
struct Utf16Decoder<'r> {
    input: BufReader<Input<'r>>,
    to_unit: fn([u8; 2]) -> u16,
    odd_byte: Option<u8>,
    /// How many of the last units in a row could be two ASCII characters.
    ascii_pairs: usize,
    text: Cursor<Vec<u8>>,
}

impl Read for Utf16Decoder<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.text.fill_buf()?.is_empty() {
            let bytes = self.input.fill_buf()?;
            if bytes.is_empty() {
                return Ok(0);
            }

            let mut text = String::with_capacity(bytes.len());
            for byte in bytes {
                let Some(first) = self.odd_byte.take() else {
                    self.odd_byte = Some(*byte);
                    continue;
                };

                // ASCII that was appended to the log decodes to nonsense. A NUL makes its line count as unread.
                let pair = [first, *byte];
                let is_ascii = pair.iter().all(|byte| matches!(byte, b'\t'..=b'~'));
                self.ascii_pairs = if is_ascii { self.ascii_pairs + 1 } else { 0 };
                if self.ascii_pairs >= if pair.contains(&b'\n') { ASCII_PAIRS_IN_LINE_MIN } else { ASCII_PAIRS_MIN } {
                    text.push('\0');
                }
                text.push(char::from_u32((self.to_unit)(pair).into()).unwrap_or(' '));
            }

            let length = bytes.len();
            self.input.consume(length);
            self.text = Cursor::new(text.into_bytes());
        }
        self.text.read(buffer)
    }
}

/// An error of the input. What was read before it still counts.
#[derive(Debug, Error)]
pub enum LogError {
    /// The input begins like a format in which the values are not text.
    #[error("it is {0}, and not a text log; unpack it, or export it as text")]
    NotText(&'static str),
    /// A compressed log ends early or is damaged.
    #[error("the archive is cut off or damaged ({0}); get a complete copy")]
    Archive(io::Error),
    /// Reading failed.
    #[error("it cannot be read: {0}")]
    Read(io::Error),
}
