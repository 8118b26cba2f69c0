//! What one object says about a value.

use cresset_interop::indicator::Indicator;
use cresset_interop::observable::Observable;
use cresset_protocol::ids::UnixSeconds;
use minicbor::{Decode, Encode};

use crate::sightings::{LatestSightingTimes, to_u32_seconds};

/// The end time of a report without an expiry.
pub(super) const NEVER: u32 = u32::MAX;

/// The times of one indicator, in POSIX seconds. It does not depend on the present, so it can be cached with its object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct IndicatorReport {
    pub(super) from: u32,
    pub(super) until: u32,
    /// The time from which its age is measured.
    pub(super) seen: u32,
    stored: u32,
    /// The time of `verdict`.
    pub(super) verdict_time: u32,
    pub(super) verdict: SightingVerdict,
    pub(super) is_sighted: bool,
    states_last_seen: bool,
    pub(super) ages: bool,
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
    pub(super) fn last_reported_time(&self) -> u32 {
        if self.states_last_seen { self.stored.min(self.seen) } else { self.stored }
    }
}

/// The verdict, given the time of the newest sighting of each kind (0 if none). A later sighting never overrides a false positive,
/// because sensors keep seeing benign values.
pub(super) fn prevailing_verdict(false_positive: u32, expired: u32) -> (SightingVerdict, u32) {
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
