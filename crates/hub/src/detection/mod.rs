//! Decides whether a value is blocked or detected, and scores it. Every output and every look-up asks [`verdict()`].
//!
//! That function is pure and works on [`IndicatorReport`]s, which are small enough to cache for every value of a block list. An
//! [`IndicatorAssessor`] collects the reports for outputs that serve objects one by one.

mod assessment;
mod detector;
#[cfg(test)]
mod tests;
mod verdict;

pub use crate::sightings::LatestSightingTimes;
pub use assessment::{
    DecayModel, ExclusionReason, IndicatorReport, RECOMMENDED_MIN_SCORE, SCORE_MAX, StatedTimes, ValueAssessment,
    assess_reports, parse_min_score,
};
pub use detector::IndicatorAssessor;
pub use verdict::{CheckedReport, DetectionDecision, GrowthCheck, Use, Verdict, verdict};
