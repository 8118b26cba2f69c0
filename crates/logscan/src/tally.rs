//! Counts the values of a log, and remembers which of them the caller has been asked about.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

/// Distinct values that are remembered, in about 32 MiB. Beyond that, the caller is asked about some of them again.
const REMEMBERED_MAX: usize = 1_750_000;
/// Bytes of a line that are kept as an example.
const EXCERPT_BYTES: usize = 240;

/// Where a log has a value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Occurrences {
    /// The number of lines with it.
    pub lines: u64,
    /// The number of the first of them, from 1.
    pub first_line: u64,
    /// That line, or its part around the value.
    pub excerpt: String,
    last_line: u64,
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
pub(crate) struct ValueTally {
    /// Randomly keyed, so that whoever writes into the log cannot hide a value behind another's hash.
    hasher: RandomState,
    states: HashMap<u64, ValueState>,
    pending: Vec<(u64, Occurrences)>,
    pub(crate) pending_values: Vec<String>,
    pub(crate) hits: Vec<Occurrences>,
}

impl ValueTally {
    /// Counts a value in the line with this number. `excerpt` is called only for a new value.
    pub(crate) fn add(&mut self, value: &[u8], number: u64, excerpt: impl FnOnce() -> String) {
        let key = self.hasher.hash_one(value);
        let occurrences = match self.states.get(&key) {
            Some(ValueState::Miss) => return,
            Some(ValueState::Hit(hit)) => self.hits.get_mut(*hit as usize),
            Some(ValueState::Pending(position)) => self.pending.get_mut(*position as usize).map(|(_, found)| found),
            None => {
                let excerpt = excerpt();
                self.states.insert(key, ValueState::Pending(self.pending.len() as u32));
                self.pending.push((key, Occurrences { lines: 1, first_line: number, excerpt, last_line: number }));
                self.pending_values.push(String::from_utf8_lossy(value).into_owned());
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
    pub(crate) fn settle(&mut self, hits: &[Option<u32>]) {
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
pub(crate) fn cut_excerpt(written: &[u8], line: &[u8], position: usize) -> String {
    let line = if written.len() <= EXCERPT_BYTES { written } else { line };
    let start = position.saturating_sub(EXCERPT_BYTES / 2).min(line.len().saturating_sub(EXCERPT_BYTES));
    let end = line.len().min(start + EXCERPT_BYTES);

    let text = String::from_utf8_lossy(line.get(start..end).unwrap_or_default()).replace(char::is_control, " ");
    let [before, after] = [start > 0, end < line.len()].map(|is_cut| if is_cut { "…" } else { "" });
    format!("{before}{}{after}", text.trim())
}
