//! Decides from all reports of one value whether a list has it.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cresset_hub::access::SourceGrouper;
use cresset_hub::detection::{ExclusionReason, IndicatorReport, ValueAssessment, assess_reports};
use cresset_interop::benign::Guard;
use cresset_interop::blocklist::BlockListSyntax;
use cresset_protocol::object::marking::Tlp;

use super::filter::BlockListFilter;
use super::object::{BlockListObject, ListingStatus};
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
    listing_status: ListingStatus,
    is_benign: bool,
}

impl<'a, S> Candidate<'a, S> {
    pub(super) fn new(source: S, part: &'a BlockListObject, at: usize) -> Option<Self> {
        let row = part.table.rows.get(at)?;
        Some(Self {
            source,
            part,
            row,
            report: part.row_report_including_sightings(at, row),
            listing_status: part.row_status(at),
            is_benign: part.benign.contains(at),
        })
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
        let assessment = assess_listed_reports(candidates, filter, grouper, now);
        if let Some(outcome) = prune_candidates_and_find_exclusion(candidates, filter, guard) {
            candidates.clear();
            return Self { outcome, rank: Rank::default(), until: u64::MAX };
        }

        candidates
            .retain(|candidate| candidate.listing_status == ListingStatus::Listed && candidate.report.is_valid_at(now));
        let strictest_label = candidates.iter().map(|candidate| candidate.row.tlp).max();
        let verdict = Self::from_assessment(&assessment, strictest_label, filter, now);
        match verdict.outcome {
            Outcome::Listed(_) => deduplicate_entries(candidates, filter.syntax),
            _ => candidates.clear(),
        }
        verdict
    }

    /// Applies the checks that depend on the time. `label` is the strictest among the valid reports, if there are any.
    fn from_assessment(assessment: &ValueAssessment, label: Option<Tlp>, filter: &BlockListFilter, now: u64) -> Self {
        let until = assessment.next_change_time(filter.min_score).unwrap_or(u64::MAX);
        let recent_until = match filter.span_s {
            Some(span) => assessment.recent.saturating_add(span).saturating_add(1),
            None => u64::MAX,
        };

        let outcome = match (assessment.exclusion_reason(filter.min_score), label) {
            (Some(ExclusionReason::LowScore { .. }), _) => Outcome::LowScore,
            (Some(_), _) | (None, None) => Outcome::Invalid,
            (None, Some(_)) if recent_until <= now => Outcome::NotRecent,
            (None, Some(tlp)) => {
                let seen = u32::try_from(assessment.seen).unwrap_or(u32::MAX);
                let rank = if filter.is_ranked { Reverse((assessment.score(), seen)) } else { Rank::default() };
                return Self { outcome: Outcome::Listed(tlp), rank, until: until.min(recent_until) };
            }
        };
        Self { outcome, rank: Rank::default(), until }
    }
}

/// Assesses a value from the reports that the growth limit does not hold back.
fn assess_listed_reports<S>(
    candidates: &[Candidate<'_, S>],
    filter: &BlockListFilter,
    grouper: &mut SourceGrouper,
    now: u64,
) -> ValueAssessment {
    let released = candidates.iter().filter(|candidate| candidate.listing_status == ListingStatus::Listed);

    // Sources affect only the score, and one report is one source.
    let needs_score = filter.min_score > 0 || filter.is_ranked;
    if candidates.len() <= 1 || !needs_score {
        return assess_reports(released.map(|candidate| (None, candidate.report)), now);
    }

    let sources: Vec<_> = released.clone().map(|candidate| &candidate.part.table.source).collect();
    let groups = grouper.group_by_source(&sources);
    assess_reports(groups.reporters.iter().copied().zip(released.map(|candidate| candidate.report)), now)
}

/// Returns the reason, if any, to keep a value such as an address off the block list regardless of the time.
/// `candidates` are all reports of that value; those that the client did not ask for and the harmless ones are
/// removed. `None` means that the value passes these checks, though its age or score may still exclude it.
fn prune_candidates_and_find_exclusion<S>(
    candidates: &mut Vec<Candidate<'_, S>>,
    filter: &BlockListFilter,
    guard: &Guard,
) -> Option<Outcome> {
    // Keep the reports whose form and sharing label suit the requested list.
    candidates.retain(|candidate| filter.allows_tlp_and_syntax(candidate.row.form, candidate.row.tlp));
    if candidates.is_empty() {
        return Some(Outcome::Unwanted);
    }

    // Never block a value that is known to be harmless.
    candidates.retain(|candidate| !candidate.is_benign);
    let Some(first) = candidates.first() else { return Some(Outcome::Benign) };

    // Some firewalls want URLs without `https://`. Such an entry may match far more than the original URL.
    if filter.strips_scheme(first.row)
        && schemeless::is_unsafe_firewall_entry(filter.entry_text(&first.part.table, first.row), guard)
    {
        return Some(Outcome::UnsafeWithoutScheme);
    }

    find_growth_limit_exclusion(candidates)
}

/// Excludes a value if each of its reports exceeded its hub's daily limit, and is rejected or awaits an operator.
fn find_growth_limit_exclusion<S>(candidates: &[Candidate<'_, S>]) -> Option<Outcome> {
    if candidates.iter().all(|candidate| candidate.listing_status == ListingStatus::Rejected) {
        return Some(Outcome::Rejected);
    }
    if candidates.iter().all(|candidate| candidate.listing_status != ListingStatus::Listed) {
        return Some(Outcome::Waiting);
    }
    None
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
