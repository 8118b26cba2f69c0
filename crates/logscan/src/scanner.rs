//! Reads a log block by block, and splits it into lines.

use std::io::{ErrorKind, Read};

use memchr::{memchr, memchr_iter, memrchr};

use crate::error::LogError;
use crate::input::LogText;
use crate::tally::{Occurrences, ValueTally, cut_excerpt};
use crate::unescape::unescape;
use crate::values::LineSearch;

/// Bytes that are read at a time. A longer line is searched in pieces.
const BLOCK_BYTES: usize = 256 << 10;

/// How much of a log has been read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStatistics {
    pub lines: u64,
    /// Lines with bytes that are not UTF-8. Their other text is searched.
    pub invalid_lines: u64,
    /// Lines that are searched in pieces.
    pub long_lines: u64,
    /// Lines with NUL bytes between their text, as in an archive, a database or another encoding. They may hide values.
    pub unread_lines: u64,
}

/// Reads a log. Call [`Self::read_block`] until it returns `false`, and [`Self::settle`] the pending values in between and at
/// the end.
pub struct LogScanner<'r> {
    text: LogText<'r>,
    /// What has been read, but not searched.
    block: Vec<u8>,
    search: BlockSearch,
}

#[derive(Default)]
struct BlockSearch {
    tally: ValueTally,
    statistics: LogStatistics,
    /// Whether the last piece did not end its line.
    is_inside_line: bool,
    last_invalid_line: u64,
    last_unread_line: u64,
    unescaped: Vec<u8>,
}

impl<'r> LogScanner<'r> {
    /// Opens a text log, which may be compressed with gzip.
    pub fn open(input: Box<dyn Read + 'r>) -> Result<Self, LogError> {
        Ok(Self { text: LogText::open(input)?, block: Vec::new(), search: BlockSearch::default() })
    }

    /// Searches the next block, and returns whether more may follow. After an error, the text before it has been searched.
    pub fn read_block(&mut self) -> Result<bool, LogError> {
        let room = BLOCK_BYTES - self.block.len();
        let read = self.text.bytes.by_ref().take(room as u64).read_to_end(&mut self.block);
        let has_more = read.as_ref().is_ok_and(|length| *length == room);

        // A cut-off value could pass for another one, such as 192.0.2.1 for 192.0.2.17.
        let last_separator = || self.block.iter().rposition(|byte| b"\n \t\",".contains(byte)).map(|at| at + 1);
        let end = match read {
            Err(_) => last_separator().unwrap_or(0),
            Ok(_) if has_more => {
                memrchr(b'\n', &self.block).map(|at| at + 1).or_else(last_separator).unwrap_or(self.block.len())
            }
            Ok(_) => self.block.len(),
        };
        self.search.search_lines(self.block.get(..end).unwrap_or_default(), has_more);
        self.block.drain(..end);

        match read {
            Ok(_) => Ok(has_more),
            Err(error) if self.text.is_compressed && is_damage(error.kind()) => Err(LogError::Archive(error)),
            Err(error) => Err(LogError::Read(error)),
        }
    }

    /// The values that have appeared for the first time since the last [`Self::settle`], in their order.
    pub fn pending_values(&self) -> &[String] {
        &self.search.tally.pending_values
    }

    /// Says for each pending value under which hit it is counted, if any. Hits are numbered from 0, and values may share one.
    pub fn settle(&mut self, hits: &[Option<u32>]) {
        self.search.tally.settle(hits);
    }

    /// What has been read so far.
    pub fn statistics(&self) -> LogStatistics {
        self.search.statistics
    }

    /// The occurrences of each hit, by its number.
    pub fn into_hits(self) -> Vec<Occurrences> {
        self.search.tally.hits
    }
}

/// The values in a short text, as a log check finds them in a line.
pub fn find_values(text: &str) -> Vec<String> {
    let mut values = Vec::new();
    let mut collect = |value: &[u8], _| values.push(String::from_utf8_lossy(value).into_owned());
    LineSearch::run(unescape(text.as_bytes(), &mut Vec::new()), true, &mut collect);
    values
}

impl BlockSearch {
    fn search_lines(&mut self, text: &[u8], has_more: bool) {
        let mut start = 0;
        for end in memchr_iter(b'\n', text) {
            self.search_piece(text.get(start..end).unwrap_or_default());
            self.is_inside_line = false;
            start = end + 1;
        }

        let rest = text.get(start..).unwrap_or_default();
        if !rest.is_empty() {
            self.statistics.long_lines += u64::from(has_more && !self.is_inside_line);
            self.search_piece(rest);
            self.is_inside_line = true;
        }
    }

    fn search_piece(&mut self, piece: &[u8]) {
        self.statistics.lines += u64::from(!self.is_inside_line);
        let number = self.statistics.lines;
        let piece = piece.strip_prefix("\u{feff}".as_bytes()).unwrap_or(piece);

        let is_utf8 = str::from_utf8(piece).is_ok();
        if !is_utf8 && self.last_invalid_line != number {
            self.statistics.invalid_lines += 1;
            self.last_invalid_line = number;
        }

        if has_inner_nul(piece) && self.last_unread_line != number {
            self.statistics.unread_lines += 1;
            self.last_unread_line = number;
        }

        let line = unescape(piece, &mut self.unescaped);
        let mut count = |value: &[u8], position| self.tally.add(value, number, || cut_excerpt(piece, line, position));
        LineSearch::run(line, is_utf8, &mut count);
    }
}

/// NUL bytes around a line's text hide nothing. A rotation or a crash leaves them.
fn has_inner_nul(line: &[u8]) -> bool {
    memchr(0, line).is_some() && line.trim_ascii().split(|byte| *byte == 0).filter(|text| !text.is_empty()).count() > 1
}

fn is_damage(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::UnexpectedEof | ErrorKind::InvalidInput | ErrorKind::InvalidData)
}
