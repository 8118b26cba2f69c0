//! Combines what each object says about a value into a score, which falls with age by MISP's polynomial decay.

use std::fmt::{self, Display, Formatter};

use cresset_interop::indicator::Indicator;
use cresset_interop::observable::Observable;
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::object::marking::{Pap, Tlp};
use minicbor::{Decode, Encode};

use crate::access::{Reporter, SourceGroups};
use crate::sightings::{LatestSightingTimes, to_u32_seconds};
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
        } else if time < end {
            periods.next_start = periods.next_start.min(report.from);
        } else {
            periods.last_end = periods.last_end.max(end);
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

/// The end time of a report without an expiry.
const NEVER: u32 = u32::MAX;

/// The times of one indicator, in POSIX seconds. It does not depend on the present, so it can be cached with its object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct IndicatorReport {
    pub(super) from: u32,
    pub(super) until: u32,
    /// The time from which its age is measured.
    pub(super) seen: u32,
    stored: u32,
    /// The time of `verdict`.
    verdict_time: u32,
    pub(super) verdict: SightingVerdict,
    is_sighted: bool,
    states_last_seen: bool,
    ages: bool,
}

/// The verdict of the sightings that apply to the reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum SightingVerdict {
    /// `IndicatorReport::verdict_time` is 0.
    Undisputed,
    FalsePositive,
    Expired,
}

/// The times that an indicator states. They do not depend on its object's version or arrival, so versions can share them.
#[derive(Clone, Copy, Debug, Encode, Decode)]
pub struct StatedTimes {
    #[n(0)]
    ages: bool,
    /// `None` if the time of the version applies, or if `last_seen` makes it irrelevant.
    #[n(1)]
    modified: Option<u32>,
    #[n(2)]
    last_seen: Option<u32>,
    #[n(3)]
    first_seen: Option<u32>,
    #[n(4)]
    valid_until: Option<u32>,
}

impl StatedTimes {
    /// The `modified` of an indicator that states none. The version's time cannot serve: a stated time often equals it,
    /// and would then be stored differently for the next version.
    pub const UNSTATED: u64 = u64::MAX;

    pub fn from_indicator(indicator: &Indicator) -> Self {
        let needs_modified = indicator.last_seen.is_none() && indicator.modified != Self::UNSTATED;
        Self {
            ages: indicator.observables.iter().any(is_reassignable_identifier),
            modified: needs_modified.then_some(to_u32_seconds(indicator.modified)),
            last_seen: indicator.last_seen.map(to_u32_seconds),
            first_seen: indicator.first_seen.map(to_u32_seconds),
            valid_until: indicator.valid_until.map(to_u32_seconds),
        }
    }

    /// The indicator's report, without sightings.
    pub fn to_report(self, version_time: u64, stored: UnixSeconds) -> IndicatorReport {
        let stored = to_u32_seconds(stored.0);
        // `first_seen` also holds STIX's `valid_from`, so a date in the future means "not valid yet".
        let from = self.first_seen.unwrap_or(0);
        IndicatorReport {
            from,
            until: self.valid_until.unwrap_or(NEVER),
            // A date in the future must not stop a value from ageing.
            seen: self.last_seen.or(self.modified).unwrap_or(to_u32_seconds(version_time)).min(stored).max(from),
            stored,
            verdict_time: 0,
            verdict: SightingVerdict::Undisputed,
            is_sighted: false,
            states_last_seen: self.last_seen.is_some(),
            ages: self.ages,
        }
    }
}

impl IndicatorReport {
    /// The report of an indicator in a version that was stored at a time, without sightings.
    pub fn from_indicator(indicator: &Indicator, stored: UnixSeconds) -> Self {
        StatedTimes::from_indicator(indicator).to_report(indicator.modified, stored)
    }

    /// Applies the indicator's sightings to the report.
    pub fn with_sightings(self, sighted: LatestSightingTimes) -> Self {
        let (verdict, judged) = prevailing_verdict(sighted.false_positive, sighted.expired);
        Self { seen: self.seen.max(sighted.seen), is_sighted: sighted.seen > 0, verdict, verdict_time: judged, ..self }
    }

    /// Whether a time is within its stated validity.
    pub fn is_valid_at(&self, now: u64) -> bool {
        (self.from..self.until).contains(&to_u32_seconds(now))
    }

    /// The time at which the indicator was stored, or its stated last-seen time if that is earlier.
    fn last_reported_time(&self) -> u32 {
        if self.states_last_seen { self.stored.min(self.seen) } else { self.stored }
    }
}

/// The verdict, given the time of the newest sighting of each kind (0 if none). A later sighting never overrides a false positive,
/// because sensors keep seeing benign values.
fn prevailing_verdict(false_positive: u32, expired: u32) -> (SightingVerdict, u32) {
    match (false_positive, expired) {
        (0, 0) => (SightingVerdict::Undisputed, 0),
        (0, _) => (SightingVerdict::Expired, expired),
        _ => (SightingVerdict::FalsePositive, false_positive),
    }
}

/// Whether the value ages: addresses and names are cleaned up or reassigned, but a hash or a rule keeps its meaning.
fn is_reassignable_identifier(observable: &Observable) -> bool {
    use Observable::{Address, Domain, Mailbox, Network, Service, Url};
    matches!(observable, Address(_) | Network(_) | Service(..) | Domain(_) | Url(_) | Mailbox(_))
}

/// The highest score.
pub const SCORE_MAX: u8 = 100;
/// A value is stale below this score: for one source, 47 days after it was last reported or seen.
pub const RECOMMENDED_MIN_SCORE: u8 = 30;

const DAY_S: f64 = SECONDS_PER_DAY as f64;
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

    fn lifetime_s(&self) -> f64 {
        self.lifetime_days * DAY_S
    }

    /// The share of the base score that is left at an age.
    fn remaining_score_fraction(&self, age_s: u64) -> f64 {
        (1.0 - (age_s as f64 / self.lifetime_s()).powf(self.decay_speed.recip())).max(0.0)
    }

    /// The inverse of [`Self::remaining_score_fraction`].
    fn age_at_score_fraction(&self, remaining: f64) -> u64 {
        (self.lifetime_s() * (1.0 - remaining).max(0.0).powf(self.decay_speed)) as u64
    }
}

/// Reads the value of a `min_score` parameter.
pub fn parse_min_score(text: &str) -> Result<u8, String> {
    let score = text.trim().parse::<u8>().ok().filter(|score| *score <= SCORE_MAX);
    score.ok_or_else(|| format!("`min_score` takes a whole number from 0 to {SCORE_MAX}."))
}
