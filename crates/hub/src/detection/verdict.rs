//! The one decision on whether a value is blocked or detected.

use std::fmt::{self, Display, Formatter};

use cresset_interop::benign::BenignReason;

use super::assessment::{ExclusionReason, IndicatorReport, ValueAssessment, assess_reports};
use crate::access::Reporter;

/// What an output's receiver does with a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Use {
    /// Stops traffic. A wrong value does harm, so stale values and those that wait for an operator stay out.
    Block,
    /// Raises alerts, also about old campaigns.
    Detect,
}

/// One report of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckedReport {
    /// `None` if it is anonymous, or if sources are not counted.
    pub reporter: Option<Reporter>,
    /// Its times and sightings.
    pub report: IndicatorReport,
    /// What keeps this report out whatever the others say: policy, PAP, the guard or the growth limit.
    pub obstacle: Option<ExclusionReason>,
}

impl CheckedReport {
    /// Whether no obstacle keeps it from this use.
    pub fn counts_for(&self, usage: Use) -> bool {
        match self.obstacle {
            None => true,
            Some(ExclusionReason::Waiting) => usage == Use::Detect,
            Some(_) => false,
        }
    }
}

/// Whether a value is used, and why not.
#[derive(Clone, Copy, Debug)]
pub struct Verdict {
    /// `None` if it is used.
    pub exclusion: Option<ExclusionReason>,
    /// Of the reports that count, or of all if none does.
    pub assessment: ValueAssessment,
    /// When the clock alone may change `exclusion`, in POSIX seconds.
    pub changes_at: Option<u64>,
}

/// Decides from all reports of a value whether it is blocked or detected at `now`. One report without an obstacle is
/// enough. A `min_score` that the receiver asks for replaces the rule that stale values are not blocked.
pub fn verdict(
    reports: impl Iterator<Item = CheckedReport> + Clone,
    usage: Use,
    min_score: Option<u8>,
    now: u64,
) -> Verdict {
    let to_pair = |checked: CheckedReport| (checked.reporter, checked.report);
    let counted = reports.clone().filter(|checked| checked.counts_for(usage));
    if counted.clone().next().is_none() {
        let obstacle = reports.clone().filter_map(|checked| checked.obstacle).min();
        let exclusion = obstacle.or(Some(ExclusionReason::NotForDetection));
        return Verdict { exclusion, assessment: assess_reports(reports.map(to_pair), now), changes_at: None };
    }

    let assessment = assess_reports(counted.map(to_pair), now);
    let stale_from = if usage == Use::Block && min_score.is_none() { assessment.find_stale_time() } else { None };
    let min_score = min_score.unwrap_or(0);
    let changes_at = assessment.next_change_time(min_score);

    match stale_from {
        None => Verdict { exclusion: assessment.exclusion_reason(min_score), assessment, changes_at },
        Some(time) if time <= now => {
            Verdict { exclusion: Some(ExclusionReason::Stale(assessment.seen)), assessment, changes_at }
        }
        Some(time) => Verdict { exclusion: None, assessment, changes_at: Some(time.min(changes_at.unwrap_or(time))) },
    }
}

/// Whether an indicator may be used for detection, and its score.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DetectionDecision {
    /// Why it is left out; `None` if it is fit for detection.
    pub exclusion: Option<ExclusionReason>,
    /// The score of `assessment`.
    pub score: u8,
    /// When the clock alone may change `exclusion`, in POSIX seconds.
    pub changes_at: Option<u64>,
    /// The assessment of its value. Other objects are fully considered only [with scores](super::IndicatorAssessor::with_scores).
    pub assessment: ValueAssessment,
    /// Why the value is known as benign, if it is.
    pub benign: Option<BenignReason>,
}

impl DetectionDecision {
    /// Whether detection systems may act on the indicator.
    pub fn is_fit_for_detection(&self) -> bool {
        self.exclusion.is_none()
    }
}

impl Display for DetectionDecision {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        match (self.exclusion, &self.benign) {
            (_, Some(reason)) => write!(out, "{}: {reason}", ExclusionReason::Benign),
            (Some(exclusion), None) => write!(out, "{exclusion}"),
            (None, None) => write!(out, "{}", self.assessment),
        }
    }
}
