//! How a score falls with age: MISP's polynomial decay.

/// The highest score.
pub const SCORE_MAX: u8 = 100;
/// A value is stale below this score: for one source, 47 days after it was last reported or seen.
pub const RECOMMENDED_MIN_SCORE: u8 = 30;

const DAY_S: f64 = cresset_protocol::ids::SECONDS_PER_DAY as f64;
/// What each further source that reports a value adds to its base score.
const FURTHER_SOURCE_BONUS: f64 = 10.0;

/// The parameters of `score = base × (1 − (age / lifetime)^(1 / decay_speed))`.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct DecayModel {
    /// The score of a new value that one source reports.
    pub base_score: f64,
    /// The age at which the score is 0. Positive.
    pub lifetime_days: f64,
    /// Above 1, the score falls fastest at the start. Positive.
    pub decay_speed: f64,
}

impl DecayModel {
    /// The parameters of MISP's model for network intrusion detection.
    pub const DEFAULT: Self = Self { base_score: 80.0, lifetime_days: 120.0, decay_speed: 2.0 };

    /// The base score of a value that this many independent sources report.
    pub fn base_score_for_sources(&self, sources: u8) -> f64 {
        (self.base_score + FURTHER_SOURCE_BONUS * f64::from(sources.saturating_sub(1))).min(SCORE_MAX.into())
    }

    pub(super) fn lifetime_s(&self) -> f64 {
        self.lifetime_days * DAY_S
    }

    /// The share of the base score that is left at an age.
    pub(super) fn remaining_score_fraction(&self, age_s: u64) -> f64 {
        (1.0 - (age_s as f64 / self.lifetime_s()).powf(self.decay_speed.recip())).max(0.0)
    }

    /// The inverse of [`Self::remaining_score_fraction`].
    pub(super) fn age_at_score_fraction(&self, remaining: f64) -> u64 {
        (self.lifetime_s() * (1.0 - remaining).max(0.0).powf(self.decay_speed)) as u64
    }
}

/// Reads the value of a `min_score` parameter.
pub fn parse_min_score(text: &str) -> Result<u8, String> {
    let score = text.trim().parse::<u8>().ok().filter(|score| *score <= SCORE_MAX);
    score.ok_or_else(|| format!("`min_score` takes a whole number from 0 to {SCORE_MAX}."))
}
