//! Decides whether an indicator is fit for detection, and scores it. All detection and blocking outputs use this module.
//!
//! [`assess`] is pure and works on [`Report`]s, which are small enough to cache for every value of a block list. A [`Detector`] looks up
//! the reports that a reader may see, and adds the guard against benign values.

mod assessment;
mod detector;
mod model;
mod report;
#[cfg(test)]
mod tests;

pub use assessment::{Assessment, Exclusion, assess};
pub use detector::{Decision, Detector};
pub use model::{Model, RECOMMENDED_MIN_SCORE, SCORE_MAX, min_score};
pub use report::Report;

pub use crate::sightings::Sighted;
