//! The decision on one indicator, and its wording.

use std::fmt::{self, Display, Formatter};

use cresset_interop::benign::BenignReason;

use super::assessment::{ExclusionReason, ValueAssessment};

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
