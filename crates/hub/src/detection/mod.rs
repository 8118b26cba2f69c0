//! Decides whether a value is blocked or detected, and scores it. Every output and every look-up asks [`verdict()`].
//!
//! That function is pure and works on [`IndicatorReport`]s, which are small enough to cache for every value of a block list. An
//! [`IndicatorAssessor`] collects the reports for outputs that serve objects one by one.

mod assessment;
mod decision;
mod detector;
mod growth;
mod model;
mod report;
mod stated_pap;
#[cfg(test)]
mod tests;
mod verdict;

pub use assessment::{ExclusionReason, ValueAssessment, assess_reports};
pub use decision::DetectionDecision;
pub use detector::IndicatorAssessor;
pub use growth::GrowthCheck;
pub use model::{DecayModel, RECOMMENDED_MIN_SCORE, SCORE_MAX, parse_min_score};
pub use report::{IndicatorReport, StatedTimes};
pub use verdict::{CheckedReport, Use, Verdict, verdict};

pub use crate::sightings::LatestSightingTimes;
