//! A finished count: the objects, their number by day, and the participation of hubs and contributors.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use cresset_gateway::HubInfo;
use cresset_hub::access::Checkpoint;
use cresset_interop::sector::Sectors;
use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::object::marking::{Pap, Tlp};

use super::fact::{DAY_S, Fact};
use super::indicators::Participation;
use crate::audience::Audience;

/// Days before today that are counted: a quarter, and the one before it for comparison.
pub const HISTORY_DAYS: u64 = 182;

/// What one kind of viewer may know.
pub struct Counted {
    /// When it last changed.
    pub at: UnixSeconds,
    /// By day, oldest first. Withdrawn objects are left out.
    pub days: Vec<DailyCount>,
    /// Of hubs and contributors.
    pub participation: Participation,
    /// The objects that are not withdrawn, in the order of their arrival.
    live: Vec<Arc<Fact>>,
    /// The others, in the order of their withdrawal.
    withdrawn: Vec<Arc<Fact>>,
    pub(super) checkpoint: Checkpoint,
}

/// The objects of one day that are alike in all of these.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DailyCount {
    /// Days since 1970, in UTC: when they arrived here.
    pub day: u64,
    /// The hub that shared them; `None` if policy withholds it.
    pub hub: Option<HubId>,
    /// The name of their format, such as `misp` or `alert`.
    pub format: &'static str,
    /// The strictest TLP of what was counted.
    pub tlp: Tlp,
    /// The strictest PAP of what was counted.
    pub pap: Pap,
    /// The sectors that each of them names.
    pub sectors: Sectors,
    /// How many they are.
    pub objects: u64,
    /// Their indicators for detection.
    pub indicators: u64,
}

/// The country of each hub in the roster.
pub struct Countries(BTreeMap<HubId, String>);

impl Counted {
    pub(super) fn of<'f>(
        facts: impl Iterator<Item = &'f Arc<Fact>>,
        sampling: u32,
        at: UnixSeconds,
        checkpoint: Checkpoint,
    ) -> Self {
        let mut facts: Vec<Arc<Fact>> = facts.cloned().collect();
        facts.sort_by_cached_key(|fact| fact.time);
        let participation = Participation::of(&facts, sampling, at.0 / DAY_S);
        let (live, mut withdrawn): (Vec<_>, Vec<_>) = facts.into_iter().partition(|fact| fact.withdrawn.is_none());
        withdrawn.sort_by_key(|fact| fact.withdrawn);
        Self { at, days: daily(&live, None, at.0), participation, live, withdrawn, checkpoint }
    }

    /// The daily counts of what an audience may know, up to a time.
    pub(crate) fn days_for(&self, audience: Audience, end: u64, now: u64) -> Vec<DailyCount> {
        daily(self.arrived(&(0..end)), Some(audience), now)
    }

    /// The objects that arrived in a span of time and are not withdrawn, oldest first.
    pub(crate) fn arrived(&self, span: &Range<u64>) -> &[Arc<Fact>] {
        within(&self.live, span, |fact| fact.time.0)
    }

    /// The objects that were withdrawn in a span of time, oldest first.
    pub(crate) fn withdrawn(&self, span: &Range<u64>) -> &[Arc<Fact>] {
        within(&self.withdrawn, span, |fact| fact.withdrawn.map_or(0, |time| time.0))
    }
}

impl Countries {
    /// From the roster in force.
    pub fn of(hub: &HubInfo) -> Self {
        Self(hub.membership().roster.hubs().iter().map(|hub| (hub.id, hub.country.to_string())).collect())
    }

    /// Two letters; `None` for a hub that is not named, or not in the roster.
    pub fn get(&self, hub: Option<HubId>) -> Option<&str> {
        self.0.get(&hub?).map(String::as_str)
    }
}

fn within<'f>(facts: &'f [Arc<Fact>], span: &Range<u64>, time: impl Fn(&Fact) -> u64) -> &'f [Arc<Fact>] {
    let position = |limit: u64| facts.partition_point(|fact| time(fact) < limit);
    facts.get(position(span.start)..position(span.end)).unwrap_or_default()
}

fn daily(facts: &[Arc<Fact>], audience: Option<Audience>, now: u64) -> Vec<DailyCount> {
    let mut days = BTreeMap::<_, (u64, u64)>::new();
    for fact in facts {
        let Some(seen) = fact.seen(audience, now) else { continue };
        let alike = (fact.time.0 / DAY_S, fact.source.hub, fact.format, seen.tlp, seen.pap, seen.sectors);
        let sums = days.entry(alike).or_default();
        *sums = (sums.0 + 1, sums.1 + u64::from(seen.indicators));
    }
    let days = days.into_iter().map(|((day, hub, format, tlp, pap, sectors), (objects, indicators))| DailyCount {
        day,
        hub,
        format,
        tlp,
        pap,
        sectors,
        objects,
        indicators,
    });
    days.collect()
}
