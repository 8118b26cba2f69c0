//! A finished count: objects by day, and the participation of hubs and contributors.

use std::collections::BTreeMap;

use cresset_hub::access::Checkpoint;
use cresset_interop::sector::Sectors;
use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::object::marking::Tlp;

use super::fact::{DAY_S, Fact};
use super::indicators::Participation;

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
    /// Their label.
    pub tlp: Tlp,
    /// The sectors that each of them names.
    pub sectors: Sectors,
    /// How many they are.
    pub objects: u64,
    /// Their indicators for detection.
    pub indicators: u64,
}

impl Counted {
    pub(super) fn of<'f>(
        facts: impl Iterator<Item = &'f Fact>,
        sampling: u32,
        at: UnixSeconds,
        checkpoint: Checkpoint,
    ) -> Self {
        let mut facts: Vec<&Fact> = facts.collect();
        facts.sort_by_key(|fact| fact.time);
        let mut days = BTreeMap::<_, (u64, u64)>::new();
        for fact in facts.iter().filter(|fact| !fact.is_withdrawn) {
            let sums =
                days.entry((fact.time.0 / DAY_S, fact.source.hub, fact.format, fact.tlp, fact.sectors)).or_default();
            *sums = (sums.0 + 1, sums.1 + u64::from(fact.indicators));
        }
        let days = days.into_iter().map(|((day, hub, format, tlp, sectors), (objects, indicators))| DailyCount {
            day,
            hub,
            format,
            tlp,
            sectors,
            objects,
            indicators,
        });
        Self { at, days: days.collect(), participation: Participation::of(&facts, sampling, at.0 / DAY_S), checkpoint }
    }
}
