//! A finished count: objects by day, and the participation of hubs and contributors.

use std::collections::BTreeMap;

use cresset_hub::access::Checkpoint;
use cresset_interop::sector::Sectors;
use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::object::marking::Tlp;

use super::fact::{DAY_S, Fact};
use super::indicators::Participation;

/// Days before today that are counted: a quarter, and the one before it for comparison.
pub(crate) const HISTORY_DAYS: u64 = 182;

/// What one kind of viewer may know.
pub(crate) struct Counted {
    /// When it last changed.
    pub(crate) at: UnixSeconds,
    /// By day, oldest first. Withdrawn objects are left out.
    pub(crate) days: Vec<DailyCount>,
    pub(crate) participation: Participation,
    pub(super) checkpoint: Checkpoint,
}

/// The objects of one day that are alike in all of these.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct DailyCount {
    /// Days since 1970, in UTC: when they arrived here.
    pub(crate) day: u64,
    /// The hub that shared them; `None` if policy withholds it.
    pub(crate) hub: Option<HubId>,
    /// The name of their format, such as `misp` or `alert`.
    pub(crate) format: &'static str,
    pub(crate) tlp: Tlp,
    /// The sectors that each of them names.
    pub(crate) sectors: Sectors,
    pub(crate) objects: u64,
    /// Their indicators for detection.
    pub(crate) indicators: u64,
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

/// The name of a format as people write it.
pub(crate) fn format_title(name: &str) -> String {
    match name {
        "misp" | "stix" | "csaf" | "yara" => name.to_uppercase(),
        "intelmq" => "IntelMQ".to_owned(),
        other => crate::ui::text::label(other),
    }
}
