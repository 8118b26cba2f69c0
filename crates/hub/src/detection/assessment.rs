//! Combines all reports of one value into a score.

use std::fmt::{self, Display, Formatter};

use cresset_interop::indicator::Indicator;
use cresset_protocol::object::marking::{Pap, Tlp};

use super::model::{DecayModel, RECOMMENDED_MIN_SCORE};
use super::report::{IndicatorReport, NEVER, SightingVerdict, prevailing_verdict};
use crate::access::{Reporter, SourceGroups};
use crate::sightings::to_u32_seconds;
use crate::text;

/// Values become stale only at multiples of this, so that a large block list is not built again every second.
const STALE_STEP_S: u64 = 3_600;

/// Why a value is not blocked or detected. Times are POSIX seconds. Of several reports' obstacles, the first one here is given.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ExclusionReason {
    /// It exceeded its source's growth limit, and waits for an operator.
    Waiting,
    /// It exceeded its source's growth limit, and an operator has rejected it.
    Rejected,
    /// Its PAP forbids it.
    Pap(Pap),
    /// Policy withholds it. It has this label.
    Withheld(Tlp),
    /// No block list can express it.
    Unlistable,
    /// The value is only context, or belongs to a victim.
    NotForDetection,
    /// The value is on the allowlist of benign values.
    Benign,
    /// Its validity starts at this time.
    NotYetValid(u64),
    /// Its validity ended at this time.
    Expired(u64),
    /// A sighting of this time calls it a false positive.
    ReportedFalsePositive(u64),
    /// A sighting says that it expired at this time, and nobody has reported it since.
    ReportedExpired(u64),
    /// Nobody has reported or seen it since this time, and no stated validity runs.
    Stale(u64),
    /// Its score is below the minimum.
    LowScore {
        score: u8,
        /// The minimum.
        min_score: u8,
    },
}

impl ExclusionReason {
    /// Why block lists do not get an indicator. `is_only_pap` means that policy would allow it with another PAP.
    pub fn from_withheld(indicator: &Indicator, is_only_pap: bool) -> Self {
        if is_only_pap { Self::Pap(indicator.marking.pap) } else { Self::Withheld(indicator.marking.tlp) }
    }
}

/// The combined validity and age of a value at one time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueAssessment {
    /// The newest valid report or sighting, in POSIX seconds: its age counts from here. 0 without a valid report.
    pub seen: u64,
    /// When a valid report was last stored here, or its stated last-seen time if that is earlier.
    pub recent: u64,
    /// The number of independent sources, but at most one for each hub. Reports that are a full lifetime older than the newest
    /// do not count.
    pub sources: u8,
    /// The number of hubs that carry those reports.
    pub hubs: u8,
    /// Whether its score falls with age.
    pub ages: bool,
    /// Whether a valid report states when it ends.
    has_stated_end: bool,
    invalid: Option<ExclusionReason>,
    now: u64,
    /// When the next report starts or ends.
    next_change: u32,
}

/// What the false-positive and expiry sightings of all reports say about a value.
#[derive(Clone, Copy)]
struct CombinedVerdict {
    verdict: SightingVerdict,
    /// The time of the sighting that decides it.
    at: u32,
}

impl CombinedVerdict {
    fn from_reports(reports: impl Iterator<Item = IndicatorReport>) -> Self {
        let mut false_positive = 0_u32;
        let mut expired = 0_u32;
        for report in reports {
            match report.verdict {
                SightingVerdict::Undisputed => {}
                SightingVerdict::FalsePositive => false_positive = false_positive.max(report.verdict_time),
                SightingVerdict::Expired => expired = expired.max(report.verdict_time),
            }
        }

        let (verdict, at) = prevailing_verdict(false_positive, expired);
        Self { verdict, at }
    }

    /// When a report stops being valid. An expiry sighting ends the reports that precede it.
    fn validity_end(self, report: &IndicatorReport) -> u32 {
        match self.verdict {
            SightingVerdict::Expired if report.seen <= self.at => report.until.min(self.at),
            _ => report.until,
        }
    }

    /// Whether a report has started at `time`, and has not ended.
    fn is_report_valid_at(self, report: &IndicatorReport, time: u32) -> bool {
        (report.from..self.validity_end(report)).contains(&time)
    }
}

/// When the reports of a value are valid. Each is valid now, starts later, or has ended.
struct ReportPeriods {
    has_valid: bool,
    next_start: u32,
    last_end: u32,
}

impl ReportPeriods {
    /// Takes in a report that ends at `end` and is not valid at `time`: it starts later, or has ended.
    fn record_future_or_expired_report(&mut self, report: &IndicatorReport, end: u32, time: u32) {
        if time < end {
            self.next_start = self.next_start.min(report.from);
        } else {
            self.last_end = self.last_end.max(end);
        }
    }

    /// A false positive overrides every report. Otherwise one valid report is enough.
    fn find_exclusion_reason(&self, sightings: CombinedVerdict) -> Option<ExclusionReason> {
        match sightings.verdict {
            SightingVerdict::FalsePositive => Some(ExclusionReason::ReportedFalsePositive(sightings.at.into())),
            _ if self.has_valid => None,
            _ if self.next_start != NEVER => Some(ExclusionReason::NotYetValid(self.next_start.into())),
            SightingVerdict::Expired if self.last_end == sightings.at => {
                Some(ExclusionReason::ReportedExpired(sightings.at.into()))
            }
            _ => Some(ExclusionReason::Expired(self.last_end.into())),
        }
    }
}

/// Combines all reports of one value, such as an IP address, that a reader may see. The result says whether the
/// value is valid at `now`, how many sources back it, and when that may next change. An anonymous report has no
/// reporter, and adds no source.
pub fn assess_reports(
    reports: impl Iterator<Item = (Option<Reporter>, IndicatorReport)> + Clone,
    now: u64,
) -> ValueAssessment {
    // Feedback on the value (sightings), such as "false positive" or "expired", can end a report's validity early.
    let sightings = CombinedVerdict::from_reports(reports.clone().map(|(_, report)| report));
    let time = to_u32_seconds(now);

    // Each report is valid now, starts later, or has ended.
    let mut assessment = ValueAssessment::without_reports(now);
    let mut periods = ReportPeriods { has_valid: false, next_start: NEVER, last_end: 0 };
    for (_, report) in reports.clone() {
        let end = sightings.validity_end(&report);
        if sightings.is_report_valid_at(&report, time) {
            periods.has_valid = true;
            assessment.add_valid_report(&report, end);
        } else {
            periods.record_future_or_expired_report(&report, end, time);
        }
    }

    // Those periods say when to assess again, and whether the value may be used now.
    assessment.next_change = assessment.next_change.min(periods.next_start);
    assessment.invalid = periods.find_exclusion_reason(sightings);

    // Only valid reports count as sources.
    if periods.has_valid {
        assessment.set_hub_and_source_counts(reports.filter(|(_, report)| sightings.is_report_valid_at(report, time)));
    }
    assessment
}

/// Counts distinct items. Allocates nothing for a single one, the usual case.
fn count_distinct<T: Copy + Eq>(mut items: impl Iterator<Item = T>) -> u8 {
    let Some(first) = items.next() else { return 0 };
    let mut others = Vec::new();
    for item in items {
        if item != first && others.len() < usize::from(u8::MAX) && !others.contains(&item) {
            others.push(item);
        }
    }
    u8::try_from(others.len() + 1).unwrap_or(u8::MAX)
}

impl ValueAssessment {
    fn without_reports(now: u64) -> Self {
        Self {
            seen: 0,
            recent: 0,
            sources: 0,
            hubs: 0,
            ages: false,
            has_stated_end: false,
            invalid: None,
            now,
            next_change: NEVER,
        }
    }

    /// Takes in the times of a report that is valid until `end`.
    fn add_valid_report(&mut self, report: &IndicatorReport, end: u32) {
        self.seen = self.seen.max(report.seen.into());
        self.recent = self.recent.max(report.last_reported_time().into());
        self.ages |= report.ages;
        self.has_stated_end |= report.until != NEVER;
        self.next_change = self.next_change.min(end);
    }

    /// Sets `hubs` and `sources` from the valid reports, except those that are a full lifetime older than the newest.
    fn set_hub_and_source_counts(&mut self, valid: impl Iterator<Item = (Option<Reporter>, IndicatorReport)> + Clone) {
        let oldest = if self.ages { self.seen.saturating_sub(DecayModel::DEFAULT.lifetime_s() as u64) } else { 0 };
        let mut counted = valid.filter(|(_, report)| u64::from(report.seen) >= oldest);
        let reporters = counted.clone().filter_map(|(reporter, _)| reporter);
        self.hubs = count_distinct(reporters.clone().map(|reporter| reporter.hub)).max(1);

        // A publisher can name any creator, so one hub alone must not raise a score.
        self.sources = count_distinct(reporters.map(|reporter| reporter.source)).clamp(1, self.hubs);

        // A sighting is never a copy, so it makes a hub that only relays a report count as a source.
        if self.sources < self.hubs && counted.any(|(_, report)| report.is_sighted) {
            self.sources += 1;
        }
    }

    /// Its score from 0 to 100.
    pub fn score(&self) -> u8 {
        self.score_with_model(&DecayModel::DEFAULT).round() as u8
    }

    /// Who reports it, such as `one source, held by two hubs`.
    pub fn describe_reporters(&self) -> String {
        match self.hubs {
            // Its sources were not counted.
            1 => "one hub".to_owned(),
            hubs => SourceGroups::describe_counts(self.sources.into(), hubs.into()),
        }
    }

    /// Its score under any model, unrounded.
    pub fn score_with_model(&self, model: &DecayModel) -> f64 {
        match (self.invalid, self.ages) {
            (Some(_), _) => 0.0,
            (None, true) => {
                model.base_score_for_sources(self.sources)
                    * model.remaining_score_fraction(self.now.saturating_sub(self.seen))
            }
            (None, false) => model.base_score_for_sources(self.sources),
        }
    }

    /// Why an output with this minimum score excludes the value, if it does. With a minimum of 0, age never excludes a value.
    pub fn exclusion_reason(&self, min_score: u8) -> Option<ExclusionReason> {
        if self.invalid.is_some() || min_score == 0 {
            return self.invalid;
        }
        let score = self.score();
        (score < min_score).then_some(ExclusionReason::LowScore { score, min_score })
    }

    /// The earliest time after the assessed one at which the clock alone may change [`Self::exclusion_reason`].
    pub fn next_change_time(&self, min_score: u8) -> Option<u64> {
        let validity_change = if self.next_change == NEVER { None } else { Some(u64::from(self.next_change)) };
        let can_fall_below_minimum = self.ages && min_score > 0 && self.exclusion_reason(min_score).is_none();
        if !can_fall_below_minimum {
            return validity_change;
        }

        let falls_at = self.find_time_below(min_score).max(self.now.saturating_add(1));
        Some(falls_at.min(validity_change.unwrap_or(u64::MAX)))
    }

    /// Whether it is too old to be blocked.
    pub fn is_stale(&self) -> bool {
        self.find_stale_time().is_some_and(|time| time <= self.now)
    }

    /// When it is too old to be blocked. `None` if it is invalid, does not age, or an author vouches for it until a stated end.
    pub(super) fn find_stale_time(&self) -> Option<u64> {
        if self.invalid.is_some() || !self.ages || self.has_stated_end {
            return None;
        }
        Some(self.find_time_below(RECOMMENDED_MIN_SCORE).next_multiple_of(STALE_STEP_S))
    }

    /// When the rounded score of a value that ages is first below `min_score`.
    fn find_time_below(&self, min_score: u8) -> u64 {
        let remaining = (f64::from(min_score) - 0.5) / DecayModel::DEFAULT.base_score_for_sources(self.sources);
        self.seen + DecayModel::DEFAULT.age_at_score_fraction(remaining) + 1
    }
}

impl Display for ValueAssessment {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        if let Some(exclusion) = self.invalid {
            return write!(out, "score 0: {exclusion}");
        }
        write!(out, "score {}: reported by {}, ", self.score(), self.describe_reporters())?;
        match self.ages {
            true => write!(out, "last reported or seen {}", format_timestamp(self.seen)),
            false => out.write_str("does not age"),
        }
    }
}

impl Display for ExclusionReason {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match *self {
            Self::Waiting => out.write_str("it waits for an operator, because its source grew suddenly"),
            Self::Rejected => out.write_str("an operator rejected it as part of a sudden growth of its source"),
            Self::Pap(Pap::Amber) => {
                out.write_str("its PAP is AMBER, as stated or by default; [national.default_pap] sets another default")
            }
            Self::Pap(pap) => write!(out, "{pap} does not allow blocking"),
            Self::Withheld(tlp) => write!(out, "policy withholds it ({tlp}) from this account's lists"),
            Self::Unlistable => out.write_str("block lists do not have values of its type"),
            Self::Stale(time) => write!(out, "stale, last reported or seen {}", format_timestamp(time)),
            Self::NotForDetection => out.write_str("not marked for detection"),
            Self::Benign => out.write_str("known as benign"),
            Self::NotYetValid(time) => write!(out, "not valid before {}", format_timestamp(time)),
            Self::Expired(time) => write!(out, "expired {}", format_timestamp(time)),
            Self::ReportedFalsePositive(time) => write!(out, "reported as a false positive {}", format_timestamp(time)),
            Self::ReportedExpired(time) => write!(out, "reported as expired {}", format_timestamp(time)),
            Self::LowScore { score, min_score } => write!(out, "score {score} is below the minimum of {min_score}"),
        }
    }
}

/// A time in RFC 3339 form.
fn format_timestamp(seconds: u64) -> String {
    text::format_utc_time(to_u32_seconds(seconds).into())
}
