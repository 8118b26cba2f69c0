//! What one object says about a value.

use cresset_interop::indicator::Indicator;
use cresset_interop::observable::Observable;
use cresset_protocol::ids::UnixSeconds;

use crate::sightings::{LatestSightingTimes, compact};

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
    pub(super) judged: u32,
    pub(super) verdict: SightingVerdict,
    states_last_seen: bool,
    pub(super) ages: bool,
}

/// The verdict of the sightings that apply to the reader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum SightingVerdict {
    /// `IndicatorReport::judged` is 0.
    Undisputed,
    FalsePositive,
    Expired,
}

impl IndicatorReport {
    /// The report of an indicator in a version that was stored at a time, without sightings.
    pub fn of(indicator: &Indicator, stored: UnixSeconds) -> Self {
        // `first_seen` also holds STIX's `valid_from`, so a date in the future means "not valid yet".
        let from = indicator.first_seen.unwrap_or(0);
        // A date in the future must not stop a value from ageing.
        let seen = indicator.last_seen.unwrap_or(indicator.modified).min(stored.0).max(from);
        Self {
            from: compact(from),
            until: indicator.valid_until.map_or(NEVER, compact),
            seen: compact(seen),
            stored: compact(stored.0),
            judged: 0,
            verdict: SightingVerdict::Undisputed,
            states_last_seen: indicator.last_seen.is_some(),
            ages: indicator.observables.iter().any(changes_hands),
        }
    }

    /// Applies the indicator's sightings to the report.
    pub fn with(self, sighted: LatestSightingTimes) -> Self {
        let (verdict, judged) = prevailing(sighted.false_positive, sighted.expired);
        Self { seen: self.seen.max(sighted.seen), verdict, judged, ..self }
    }

    /// Whether a time is within its stated validity.
    pub fn is_valid(&self, now: u64) -> bool {
        (self.from..self.until).contains(&compact(now))
    }

    /// The time at which the indicator was stored, or its stated last-seen time if that is earlier.
    pub(super) fn recent(&self) -> u32 {
        if self.states_last_seen { self.stored.min(self.seen) } else { self.stored }
    }
}

/// The verdict, given the time of the newest sighting of each kind (0 if none). A later sighting never overrides a false positive,
/// because sensors keep seeing benign values.
pub(super) fn prevailing(false_positive: u32, expired: u32) -> (SightingVerdict, u32) {
    match (false_positive, expired) {
        (0, 0) => (SightingVerdict::Undisputed, 0),
        (0, _) => (SightingVerdict::Expired, expired),
        _ => (SightingVerdict::FalsePositive, false_positive),
    }
}

/// Whether the value ages: addresses and names are cleaned up or reassigned, but a hash or a rule keeps its meaning.
fn changes_hands(observable: &Observable) -> bool {
    use Observable::{Address, Domain, Mailbox, Network, Service, Url};
    matches!(observable, Address(_) | Network(_) | Service(..) | Domain(_) | Url(_) | Mailbox(_))
}
