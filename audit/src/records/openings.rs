//! Which commitment openings (the private records behind leaves) the auditor expects, which of them a bundle lacks, and
//! which were erased.

use std::collections::BTreeSet;
use std::ops::Range;

use cresset_protocol::log::bundle::{BundledLog, LogPaths, decode_leaves, leaf_bundles};

use crate::bundle::Bundle;
use crate::context::ReplayContext;

/// Maximum number of tracked ranges of absent commitment openings. Further leaves count as missing even if they were erased.
const RUNS_MAX: usize = 1 << 18;
/// Maximum number of ranges listed in a finding.
const RANGES_NAMED: usize = 12;

/// The leaves of one log whose private commitment opening is not in the bundle.
#[derive(Default)]
pub(super) struct AbsentOpenings {
    /// Ascending half-open ranges.
    runs: Vec<(u64, u64)>,
    overflow: u64,
    /// Leaves with undisclosed content that are known to publish a per-recipient view of a RELEASE in the bundle.
    views: BTreeSet<u64>,
    /// Leaves whose commitment opening was destroyed, according to an ERASE record.
    erased: BTreeSet<u64>,
}

pub(super) struct AbsentOpeningsSummary {
    /// The number of absent commitment openings without an ERASE record.
    pub(super) missing: u64,
    /// The first missing leaf indexes, formatted like `4-6, 9`.
    pub(super) ranges: String,
    /// The number of absent commitment openings with an ERASE record.
    pub(super) erased: u64,
    /// Erased leaves that may not be PUBLISH records. These are reported, so that a hub cannot hide a decision by erasing it.
    pub(super) unexcused: Vec<u64>,
}

impl AbsentOpenings {
    /// Must be called with ascending indexes.
    pub(super) fn record_missing(&mut self, index: u64) {
        if let Some((_, end)) = self.runs.last_mut().filter(|(_, end)| *end == index) {
            *end = index + 1;
        } else if self.runs.len() < RUNS_MAX {
            self.runs.push((index, index + 1));
        } else {
            self.overflow += 1;
        }
    }

    pub(super) fn record_view(&mut self, index: u64) {
        self.views.insert(index);
    }

    /// Records an ERASE of leaf `index`. Ignored if the bundle still contains that leaf's commitment opening.
    pub(super) fn record_erased(&mut self, index: u64) {
        if self.has_any_in(&(index..index.saturating_add(1))) {
            self.erased.insert(index);
        }
    }

    /// Whether the opening of one of these leaves is absent.
    pub(super) fn has_any_in(&self, leaves: &Range<u64>) -> bool {
        let run = self.runs.get(self.runs.partition_point(|(_, end)| *end <= leaves.start));
        run.is_some_and(|(start, _)| *start < leaves.end)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    pub(super) fn summarise(&self) -> AbsentOpeningsSummary {
        let absent: u64 = self.runs.iter().map(|(start, end)| end - start).sum();
        let erased = self.erased.len() as u64;
        let unexcused = self.erased.difference(&self.views).copied().collect();
        AbsentOpeningsSummary {
            missing: absent - erased + self.overflow,
            ranges: self.format_missing_ranges(),
            erased,
            unexcused,
        }
    }

    fn format_missing_ranges(&self) -> String {
        let mut ranges = Vec::new();
        for &(mut start, end) in &self.runs {
            for stop in self.erased.range(start..end).copied().chain([end]) {
                match stop - start {
                    0 => {}
                    _ if ranges.len() == RANGES_NAMED => return ranges.join(", ") + " and more",
                    1 => ranges.push(start.to_string()),
                    _ => ranges.push(format!("{start}-{}", stop - 1)),
                }
                start = stop + 1;
            }
        }
        ranges.join(", ")
    }
}

/// The private records that the bundle of a log's owner must contain.
#[derive(Clone, Debug, Default)]
pub(crate) struct ExpectedRecords {
    /// The leaves of the audited period.
    pub(crate) period: Range<u64>,
    /// Whether the auditor accepts the hub's signed claim that the omitted records concern none of the selected hubs.
    pub(crate) is_by_hub: bool,
}

impl ExpectedRecords {
    pub(super) fn for_log(cx: &ReplayContext<'_>, bundle: &Bundle<'_>, listed: &BundledLog) -> Self {
        if !listed.own {
            return Self { period: 0..listed.size.0, is_by_hub: false };
        }

        let period = if cx.period.is_unbounded() {
            0..listed.size.0
        } else {
            // Read errors can be ignored here, because the replay itself fails on them.
            let paths = LogPaths(listed.log);
            let leaves = |(number, width)| decode_leaves(&bundle.require(&paths.leaves(number, width)).ok()?).ok();
            cx.period.leaves(leaf_bundles(listed.size).map_while(leaves).flatten().map(|leaf| leaf.time))
        };

        let signed = cx.signatures.get(&bundle.digest());
        Self {
            period,
            is_by_hub: signed.is_some_and(|signed| signed.covers_hubs_and_period(&cx.concerning, &cx.period)),
        }
    }

    /// Whether the bundle may omit this leaf's private record.
    pub(super) fn may_omit(&self, index: u64) -> bool {
        self.is_by_hub || !self.period.contains(&index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_erase_counts_only_for_an_absent_opening_and_excuses_only_a_view() {
        let mut openings = AbsentOpenings::default();
        [4, 5, 6, 7, 9, 12].into_iter().for_each(|index| openings.record_missing(index));
        openings.record_view(6);
        [6, 8, 12, 13].into_iter().for_each(|index| openings.record_erased(index));
        let account = openings.summarise();
        assert_eq!((account.missing, account.ranges.as_str()), (4, "4-5, 7, 9"));
        assert_eq!((account.erased, account.unexcused), (2, vec![12]));
    }
}
