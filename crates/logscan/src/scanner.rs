//! Reads a log block by block, and splits it into lines.

use std::borrow::Cow;
use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::io::{ErrorKind, Read};

use memchr::{memchr, memchr_iter, memrchr};
use serde::Serialize;

use crate::input::{LogError, LogText};
use crate::unescape::unescape;
use crate::values::LineSearch;

/// Bytes that are read at a time. A longer line is searched in pieces.
const BLOCK_BYTES: usize = 256 << 10;

/// How much of a log has been read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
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
    LineSearch::run(&unescape(text), &mut |value, _| values.push(value.to_owned()));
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

        let text = str::from_utf8(piece);
        if text.is_err() && self.last_invalid_line != number {
            self.statistics.invalid_lines += 1;
            self.last_invalid_line = number;
        }

        if has_inner_nul(piece) && self.last_unread_line != number {
            self.statistics.unread_lines += 1;
            self.last_unread_line = number;
        }

        let text = text.map_or_else(|_| String::from_utf8_lossy(piece), Cow::from);
        let written = text.trim_start_matches(['\u{feff}']);
        let line = unescape(written);
        LineSearch::run(&line, &mut |value, at| self.tally.add(value, number, || cut_excerpt(written, &line.text, at)));
    }
}

/// NUL bytes around a line's text hide nothing. A rotation or a crash leaves them.
fn has_inner_nul(line: &[u8]) -> bool {
    memchr(0, line).is_some() && line.trim_ascii().split(|byte| *byte == 0).filter(|text| !text.is_empty()).count() > 1
}

fn is_damage(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::UnexpectedEof | ErrorKind::InvalidInput | ErrorKind::InvalidData)
}

/// Distinct values that are remembered, in about 32 MiB. Beyond that, the caller is asked about some of them again.
const REMEMBERED_MAX: usize = 1_750_000;
/// Bytes of a line that are kept as an example.
const EXCERPT_BYTES: usize = 240;

/// Where a log has a value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Occurrences {
    /// The number of lines with it.
    pub lines: u64,
    /// The number of the first of them, from 1.
    pub first_line: u64,
    /// That line, or its part around the value.
    pub excerpt: String,
    /// The number of the last of them.
    #[serde(skip)]
    pub last_line: u64,
}

#[derive(Clone, Copy)]
enum ValueState {
    /// At this position among the pending values.
    Pending(u32),
    /// Counted under the hit with this number.
    Hit(u32),
    Miss,
}

#[derive(Default)]
struct ValueTally {
    /// Randomly keyed, so that whoever writes into the log cannot hide a value behind another's hash.
    hasher: RandomState,
    states: HashMap<u64, ValueState>,
    pending: Vec<(u64, Occurrences)>,
    pending_values: Vec<String>,
    hits: Vec<Occurrences>,
}

impl ValueTally {
    /// Counts a value in the line with this number. `excerpt` is called only for a new value.
    fn add(&mut self, value: &str, number: u64, excerpt: impl FnOnce() -> String) {
        let key = self.hasher.hash_one(value);
        let occurrences = match self.states.get(&key) {
            Some(ValueState::Miss) => return,
            Some(ValueState::Hit(hit)) => self.hits.get_mut(*hit as usize),
            Some(ValueState::Pending(position)) => self.pending.get_mut(*position as usize).map(|(_, found)| found),
            None => {
                let excerpt = excerpt();
                self.states.insert(key, ValueState::Pending(self.pending.len() as u32));
                self.pending.push((key, Occurrences { lines: 1, first_line: number, excerpt, last_line: number }));
                self.pending_values.push(value.to_owned());
                return;
            }
        };

        if let Some(occurrences) = occurrences
            && occurrences.last_line != number
        {
            occurrences.lines += 1;
            occurrences.last_line = number;
        }
    }

    /// Takes the number of the hit, if any, for each pending value.
    fn settle(&mut self, hits: &[Option<u32>]) {
        self.pending_values.clear();
        for (position, (key, occurrences)) in self.pending.drain(..).enumerate() {
            let Some(hit) = hits.get(position).copied().flatten() else {
                self.states.insert(key, ValueState::Miss);
                continue;
            };

            self.states.insert(key, ValueState::Hit(hit));
            if self.hits.len() <= hit as usize {
                self.hits.resize_with(hit as usize + 1, Occurrences::default);
            }
            if let Some(earlier) = self.hits.get_mut(hit as usize) {
                earlier.merge(occurrences);
            }
        }

        if self.states.len() > REMEMBERED_MAX {
            self.states.clear();
        }
    }
}

impl Occurrences {
    /// Adds the occurrences of another spelling, which first appeared no earlier.
    fn merge(&mut self, later: Self) {
        if self.lines == 0 {
            *self = later;
            return;
        }

        // Two readings of one URL are in the same lines.
        let is_same_lines = self.first_line == later.first_line && self.last_line == later.last_line;
        self.lines = if is_same_lines { self.lines.max(later.lines) } else { self.lines + later.lines };
        self.last_line = self.last_line.max(later.last_line);
    }
}

/// Returns a short line as it was `written`. Of a long one, it returns the part of the unescaped `line` around `position`.
fn cut_excerpt(written: &str, line: &str, position: usize) -> String {
    let line = if written.len() <= EXCERPT_BYTES { written } else { line };
    let start = position.saturating_sub(EXCERPT_BYTES / 2).min(line.len().saturating_sub(EXCERPT_BYTES));
    let [start, end] = [start, start + EXCERPT_BYTES].map(|at| line.floor_char_boundary(at));

    let text = replace_controls(line.get(start..end).unwrap_or_default());
    let [before, after] = [start > 0, end < line.len()].map(|is_cut| if is_cut { "…" } else { "" });
    [before, text.trim(), after].concat()
}

/// Puts a space in place of each control character. Logs are mostly ASCII, which need not be decoded.
fn replace_controls(text: &str) -> String {
    if !text.is_ascii() {
        return text.replace(char::is_control, " ");
    }
    let bytes = text.bytes().map(|byte| if byte.is_ascii_control() { b' ' } else { byte });
    String::from_utf8(bytes.collect()).unwrap_or_default()
}
