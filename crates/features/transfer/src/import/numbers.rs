//! Which files of one sender were imported.

use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};

/// Maximum number of tracked gaps. Beyond it the oldest two are merged, which only makes a resend larger.
const GAPS_MAX: usize = 1_024;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileNumbering {
    /// Incremented whenever the sender reuses a number, which happens if it loses its state.
    pub(super) run: u32,
    /// The sender's timestamp on the first file since it last reused a number.
    began: u64,
    /// The highest number; 0 before the first file.
    pub(super) last: u64,
    /// The latest time in any file, by the sender's clock.
    pub(super) latest: u64,
    /// The inclusive ranges of numbers that were not imported, in ascending order.
    pub(super) gaps: Vec<(u64, u64)>,
}

impl FileNumbering {
    /// Registers a file as missing until [`Self::mark_imported`] covers its number. Returns `false` if the file is not needed.
    pub(super) fn mark_missing_unless_imported(&mut self, number: u64, time: u64) -> bool {
        // The file is from before the sender last restarted its numbering.
        if time < self.began {
            return false;
        }

        let is_number_imported = number <= self.last && !self.is_any_missing(number..=number);
        if is_number_imported {
            // A duplicate cannot be newer than every known file, so a newer time means that the sender reused the number.
            if time <= self.latest {
                return false;
            }
            self.restart_numbering(number, time);
        }

        self.mark_missing_until(number);
        self.latest = self.latest.max(time);
        true
    }

    /// Starts a new run at this number, and forgets the gaps above it.
    fn restart_numbering(&mut self, number: u64, time: u64) {
        self.mark_imported(number..=self.last);
        self.run = self.run.saturating_add(1);
        self.began = time;
        self.last = number.saturating_sub(1);
    }

    /// Marks all numbers after the last known one as missing, up to and including this one.
    fn mark_missing_until(&mut self, number: u64) {
        if number > self.last {
            match self.gaps.last_mut() {
                Some((_, end)) if *end == self.last => *end = number,
                _ => self.gaps.push((self.last + 1, number)),
            }
            self.last = number;
        }
    }

    /// Marks these files as no longer missing.
    pub(super) fn mark_imported(&mut self, numbers: RangeInclusive<u64>) {
        if numbers.is_empty() {
            return;
        }

        // Keep the parts of each gap that lie below and above these numbers.
        let (first, last) = numbers.into_inner();
        for (from, to) in std::mem::take(&mut self.gaps) {
            if from < first {
                self.gaps.push((from, to.min(first - 1)));
            }
            if to > last {
                self.gaps.push((from.max(last + 1), to));
            }
        }
        self.merge_excess_gaps();
    }

    /// Merges the oldest gaps until at most [`GAPS_MAX`] remain.
    fn merge_excess_gaps(&mut self) {
        while self.gaps.len() > GAPS_MAX {
            let (from, _) = self.gaps.remove(0);
            if let Some(next) = self.gaps.first_mut() {
                next.0 = from;
            }
        }
    }

    /// Marks all files from `first` onwards as missing again.
    pub(super) fn mark_missing_from(&mut self, first: u64) {
        if first <= self.last {
            self.mark_imported(first..=self.last);
            self.gaps.push((first, self.last));
        }
    }

    pub(super) fn first_missing_or_next_number(&self) -> u64 {
        self.gaps.first().map_or(self.last.saturating_add(1), |(first, _)| *first)
    }

    /// Whether one of these numbers is in a gap.
    pub(super) fn is_any_missing(&self, numbers: RangeInclusive<u64>) -> bool {
        let next = self.gaps.get(self.gaps.partition_point(|(_, to)| to < numbers.start()));
        next.is_some_and(|(from, _)| from <= numbers.end())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn import(numbering: &mut FileNumbering, number: u64, time: u64) -> bool {
        let is_needed = numbering.mark_missing_unless_imported(number, time);
        if is_needed {
            numbering.mark_imported(number..=number);
        }
        is_needed
    }

    #[test]
    fn gaps_close_by_late_files_and_by_a_resend() {
        let mut numbering = FileNumbering::default();
        assert!([3, 9, 6].into_iter().all(|number| import(&mut numbering, number, number)));
        assert_eq!(numbering.gaps, [(1, 2), (4, 5), (7, 8)]);
        assert!(!import(&mut numbering, 6, 6));
        numbering.mark_imported(2..=7);
        assert_eq!(numbering.gaps, [(1, 1), (8, 8)]);
        assert!(!import(&mut numbering, 4, 4) && import(&mut numbering, 8, 8));
        assert!(import(&mut numbering, u64::MAX, 10));
        assert_eq!(numbering.gaps, [(1, 1), (10, u64::MAX - 1)]);
    }

    #[test]
    fn a_file_stays_needed_until_it_is_imported() {
        let mut numbering = FileNumbering::default();
        assert!(
            numbering.mark_missing_unless_imported(1, 1)
                && numbering.mark_missing_unless_imported(2, 2)
                && numbering.mark_missing_unless_imported(1, 1)
        );
        assert_eq!((numbering.gaps, numbering.run), (vec![(1, 2)], 0));
    }

    #[test]
    fn a_sender_that_begins_again_is_not_taken_for_a_repeat() {
        let mut numbering = FileNumbering::default();
        assert!([1, 2, 5].into_iter().all(|number| import(&mut numbering, number, number)));
        assert!(import(&mut numbering, 1, 100) && import(&mut numbering, 2, 101));
        assert!(!import(&mut numbering, 1, 100) && !import(&mut numbering, 4, 4));
        assert_eq!((numbering.run, numbering.last, numbering.gaps.len()), (1, 2, 0));
    }

    #[test]
    fn many_gaps_take_bounded_room_and_none_is_forgotten() {
        let mut numbering = FileNumbering::default();
        assert!((1..3_000).all(|half| import(&mut numbering, 2 * half, half)));
        assert_eq!(numbering.gaps.len(), GAPS_MAX);
        assert!((1..3_000).all(|half| numbering.is_any_missing(2 * half - 1..=2 * half - 1)));
    }
}
