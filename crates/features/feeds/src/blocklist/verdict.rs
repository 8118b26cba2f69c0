//! Turns the hub's verdict on one value into the entries of a list with certain parameters.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cresset_hub::access::SourceGrouper;
use cresset_hub::detection::{self, CheckedReport, ExclusionReason, IndicatorReport};
use cresset_interop::benign::Guard;
use cresset_interop::blocklist::BlockListSyntax;
use cresset_protocol::object::marking::Tlp;

use super::filter::BlockListFilter;
use super::object::BlockListObject;
use super::schemeless;
use super::table::BlockValueRow;

/// A value's score and the time when it was last seen, so that the best sorts first. The default in lists that are not ranked.
pub(super) type Rank = Reverse<(u8, u32)>;

/// A value's label in a list, or the reason why the list leaves it out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Listed(Tlp),
    /// No report has the wanted kind and label.
    Unwanted,
    Benign,
    UnsafeWithoutScheme,
    Invalid,
    Stale,
    LowScore,
    NotRecent,
    Waiting,
    Rejected,
}

/// The number of values with each outcome.
#[derive(Clone, Default)]
pub(super) struct OutcomeCounts(BTreeMap<Outcome, usize>);

impl OutcomeCounts {
    pub(super) fn increment(&mut self, outcome: Outcome) {
        *self.0.entry(outcome).or_default() += 1;
    }

    pub(super) fn decrement(&mut self, outcome: Outcome) {
        self.0.entry(outcome).and_modify(|count| *count = count.saturating_sub(1));
    }

    pub(super) fn get(&self, outcome: Outcome) -> usize {
        self.0.get(&outcome).copied().unwrap_or(0)
    }

    /// The strictest label of the listed values.
    pub(super) fn strictest_label(&self) -> Tlp {
        let labels = self.0.iter().filter_map(|(outcome, count)| match outcome {
            Outcome::Listed(tlp) if *count > 0 => Some(*tlp),
            _ => None,
        });
        labels.max().unwrap_or(Tlp::Clear)
    }
}

/// One report of a value. `source` lets the caller find the row again.
#[derive(Clone, Copy)]
pub(super) struct Candidate<'a, S> {
    pub(super) source: S,
    pub(super) part: &'a BlockListObject,
    pub(super) row: &'a BlockValueRow,
    pub(super) report: IndicatorReport,
    obstacle: Option<ExclusionReason>,
}

impl<'a, S> Candidate<'a, S> {
    pub(super) fn new(source: S, part: &'a BlockListObject, at: usize) -> Option<Self> {
        let row = part.table.rows.get(at)?;
        Some(Self {
            source,
            part,
            row,
            report: part.row_report_including_sightings(at, row),
            obstacle: part.find_row_obstacle(at),
        })
    }

    pub(super) fn to_checked_report(&self) -> CheckedReport {
        CheckedReport { reporter: None, report: self.report, obstacle: self.obstacle }
    }

    /// Some firewalls want URLs without `https://`. Such an entry may match far more than the original URL.
    fn is_unsafe_without_scheme(&self, filter: &BlockListFilter, guard: &Guard) -> bool {
        filter.strips_scheme(self.row)
            && schemeless::is_unsafe_firewall_entry(filter.entry_text(&self.part.table, self.row), guard)
    }

    fn pattern(&self) -> &'a str {
        self.part.table.pattern(self.row)
    }
}

pub(super) struct Verdict {
    pub(super) outcome: Outcome,
    pub(super) rank: Rank,
    /// When the clock alone may change the outcome.
    pub(super) until: u64,
}

impl Verdict {
    /// Decides on one value, and leaves in `candidates` those that become entries.
    pub(super) fn decide_and_retain_entries<S>(
        candidates: &mut Vec<Candidate<'_, S>>,
        filter: &BlockListFilter,
        guard: &Guard,
        grouper: &mut SourceGrouper,
        now: u64,
    ) -> Self {
        let verdict = decide_value(candidates, filter, grouper, now);
        Self::retain_entries(&verdict, candidates, filter, guard, now)
    }

    /// Leaves in `candidates` those that become entries under the hub's `verdict` on their value.
    pub(super) fn retain_entries<S>(
        verdict: &detection::Verdict,
        candidates: &mut Vec<Candidate<'_, S>>,
        filter: &BlockListFilter,
        guard: &Guard,
        now: u64,
    ) -> Self {
        let assessment = &verdict.assessment;
        let until = verdict.changes_at.unwrap_or(u64::MAX);
        let recent_until =
            filter.span_s.map_or(u64::MAX, |span| assessment.recent.saturating_add(span).saturating_add(1));

        // Reports that the client did not ask for count towards the verdict, but give no entry.
        let reports = candidates.len();
        candidates.retain(|candidate| filter.allows_tlp_and_syntax(candidate.row.form, candidate.row.tlp));
        let is_wanted = !candidates.is_empty();
        if verdict.exclusion.is_none() && reports > 1 {
            candidates.retain(|candidate| {
                candidate.to_checked_report().counts_for(filter.usage()) && candidate.report.is_valid_at(now)
            });
        }
        let strictest_label = candidates.iter().map(|candidate| candidate.row.tlp).max();

        let outcome = match (verdict.exclusion, strictest_label) {
            _ if !is_wanted => Outcome::Unwanted,
            (Some(ExclusionReason::Benign), _) => Outcome::Benign,
            (Some(ExclusionReason::Waiting), _) => Outcome::Waiting,
            (Some(ExclusionReason::Rejected), _) => Outcome::Rejected,
            (Some(ExclusionReason::Stale(_)), _) => Outcome::Stale,
            (Some(ExclusionReason::LowScore { .. }), _) => Outcome::LowScore,
            (Some(_), _) | (None, None) => Outcome::Invalid,
            _ if recent_until <= now => Outcome::NotRecent,
            _ if candidates.first().is_some_and(|first| first.is_unsafe_without_scheme(filter, guard)) => {
                Outcome::UnsafeWithoutScheme
            }
            (None, Some(tlp)) => Outcome::Listed(tlp),
        };
        if !matches!(outcome, Outcome::Listed(_)) {
            candidates.clear();
            return Self { outcome, rank: Rank::default(), until };
        }

        deduplicate_entries(candidates, filter.syntax);
        let seen = u32::try_from(assessment.seen).unwrap_or(u32::MAX);
        let rank = if filter.is_ranked { Reverse((assessment.score(), seen)) } else { Rank::default() };
        Self { outcome, rank, until: until.min(recent_until) }
    }
}

/// Asks for the verdict on a value. Counts its sources only if they matter, because that is slow.
pub(super) fn decide_value<S>(
    candidates: &[Candidate<'_, S>],
    filter: &BlockListFilter,
    grouper: &mut SourceGrouper,
    now: u64,
) -> detection::Verdict {
    let reports = candidates.iter().map(Candidate::to_checked_report);
    let verdict = detection::verdict(reports.clone(), filter.usage(), filter.min_score, now);

    // Further sources raise a score, unless it has fallen to 0.
    let may_be_renewed = matches!(verdict.exclusion, Some(ExclusionReason::Stale(_))) && verdict.assessment.score() > 0;
    let needs_score = may_be_renewed || filter.is_ranked || filter.min_score.is_some_and(|score| score > 0);
    if candidates.len() <= 1 || !needs_score {
        return verdict;
    }

    let sources = Vec::from_iter(candidates.iter().map(|candidate| &candidate.part.table.source));
    let groups = grouper.group_by_source(&sources);
    let reports = reports.enumerate().map(|(at, checked)| CheckedReport { reporter: groups.reporter(at), ..checked });
    detection::verdict(reports, filter.usage(), filter.min_score, now)
}

/// Keeps one report for each distinct set of Suricata rules, or else the one whose lines cover the others.
fn deduplicate_entries<S>(candidates: &mut Vec<Candidate<'_, S>>, syntax: BlockListSyntax) {
    if syntax == BlockListSyntax::Suricata {
        candidates.sort_unstable_by_key(|candidate| (candidate.row.form.variant(syntax), candidate.pattern()));
        candidates.dedup_by_key(|candidate| (candidate.row.form.variant(syntax), candidate.pattern()));
    } else {
        candidates.sort_unstable_by_key(|candidate| Reverse(candidate.row.form.variant(syntax)));
        candidates.truncate(1);
    }
}
