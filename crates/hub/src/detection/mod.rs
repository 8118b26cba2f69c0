//! Decides whether an indicator is fit for detection, and scores it. All detection and blocking outputs use this module.
//!
//! [`assess_reports`] is pure and works on [`IndicatorReport`]s, which are small enough to cache for every value of a block list. An
//! [`IndicatorAssessor`] looks up the reports that a reader may see, and excludes benign values.

mod assessment;
mod decision;
mod detector;
mod model;
mod report;
#[cfg(test)]
mod tests;

pub use assessment::{ExclusionReason, ValueAssessment, assess_reports};
pub use decision::DetectionDecision;
pub use detector::IndicatorAssessor;
pub use model::{DecayModel, RECOMMENDED_MIN_SCORE, SCORE_MAX, parse_min_score};
pub use report::{IndicatorReport, StatedTimes};

pub use crate::sightings::LatestSightingTimes;
