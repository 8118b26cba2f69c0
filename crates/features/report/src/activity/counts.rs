//! A snapshot of sharing activity: objects, daily counts, and participation by hub and contributor.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use cresset_gateway::HubInfo;
use cresset_hub::access::ReadCheckpoint;
use cresset_interop::sector::Sectors;
use cresset_protocol::ids::{HubId, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::object::marking::{Pap, Tlp};

use super::indicators::Participation;
use super::object_stats::{ObjectStats, VisibleTotals};
use super::postings::{Posting, Postings};
use super::term::hash;
use crate::audience::ReportAudience;

/// Days before today that are counted: a quarter, and the one before it for comparison.
pub const HISTORY_DAYS: u64 = 182;

/// A snapshot of the sharing activity that one kind of viewer may see.
pub struct ActivitySnapshot {
    /// When the snapshot was computed.
    pub at: UnixSeconds,
    /// Participation metrics of hubs and contributors.
    pub participation: Participation,
    /// The objects that are not withdrawn, in the order of their arrival.
    pub(crate) live: Vec<CountedObject>,
    /// The withdrawn objects, in order of withdrawal.
    pub(crate) withdrawn: Vec<CountedObject>,
    /// One object per [class](ObjectStats::class_key) of equal hub, format and labels. Queries check only these, which is faster.
    pub(crate) classes: Vec<Arc<ObjectStats>>,
    /// The number of live objects per [pair of days](report_and_arrival_days) and class.
    sizes: BTreeMap<((u64, u64), usize), u64>,
    pub(crate) postings: Postings,
    pub(super) checkpoint: ReadCheckpoint,
}

pub(crate) struct CountedObject {
    pub(crate) stats: Arc<ObjectStats>,
    pub(crate) class: usize,
    pub(crate) id: u64,
    pub(crate) reported: UnixSeconds,
}

/// Counts for the objects that share a day, hub, format, labels and sectors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DailyCount {
    /// The UTC day on which the objects were reported, in days since 1970; 0 if that was long before they arrived.
    pub day: u64,
    /// The day on which they arrived at this hub.
    pub arrived: u64,
    /// The hub that shared them; `None` if policy withholds it.
    pub hub: Option<HubId>,
    /// The name of their format, such as `misp` or `alert`.
    pub format: &'static str,
    /// The strictest TLP of what was counted.
    pub tlp: Tlp,
    /// The strictest PAP of what was counted.
    pub pap: Pap,
    /// The sectors that the objects refer to.
    pub sectors: Sectors,
    /// The number of objects.
    pub objects: u64,
    /// The number of indicators marked for detection.
    pub indicators: u64,
}

/// The country of each hub in the roster.
pub struct HubCountries(BTreeMap<HubId, String>);

impl ActivitySnapshot {
    /// Builds the in-memory snapshot, as of the time `at`, from which situation reports are computed. Sorts the
    /// objects by arrival, groups those that every filter treats alike into classes, and indexes their terms
    /// (topics, vulnerabilities and values). `sampling` says how thinly the values were sampled, and `checkpoint`
    /// how far the hub's changes had been read.
    pub(super) fn build<'f>(
        objects: impl Iterator<Item = &'f Arc<ObjectStats>>,
        sampling: u32,
        at: UnixSeconds,
        checkpoint: ReadCheckpoint,
    ) -> Self {
        let mut objects: Vec<Arc<ObjectStats>> = objects.cloned().collect();
        objects.sort_by_cached_key(|stats| stats.time);

        // Work out how much each hub has shared, which needs the objects in arrival order.
        let participation = Participation::compute(&objects, sampling, at.0 / SECONDS_PER_DAY);

        // Withdrawn objects are listed separately, and are not counted.
        let (classes, mut live) = group_into_equivalence_classes(&objects);
        let mut withdrawn = Vec::from_iter(live.extract_if(.., |entry| entry.stats.withdrawn.is_some()));
        withdrawn.sort_by_key(|entry| entry.stats.withdrawn);
        let sizes = count_by_days_and_class(&live);

        // Build the inverted index, from each term to the objects that mention it.
        let term_count = live.iter().map(|entry| entry.stats.terms.len()).sum();
        let hub_of = |object: u32| class_of(&live, &classes, object).and_then(|class| class.source.hub);
        let postings = Postings::build(live.iter().map(|entry| &entry.stats), term_count, hub_of);
        Self { at, participation, live, withdrawn, classes, sizes, postings, checkpoint }
    }

    /// Returns the daily counts before `end_day`, restricted to what `audience` may see, if given.
    pub(crate) fn count_by_day(&self, audience: Option<ReportAudience>, end_day: u64, now: u64) -> Vec<DailyCount> {
        let mut days = BTreeMap::new();
        for ((day, arrived), class, objects) in self.list_class_counts_in_days(0..end_day, audience, now) {
            let Some(VisibleTotals { tlp, pap, sectors, indicators }) = class.sum_visible_parts(audience, now) else {
                continue;
            };
            let hub = class.source.hub;
            let format = class.format;
            let empty = DailyCount { day, arrived, hub, format, tlp, pap, sectors, objects: 0, indicators: 0 };
            let count = days.entry((day, arrived, hub, format, tlp, pap, sectors)).or_insert(empty);
            count.objects += objects;
            count.indicators += objects * u64::from(indicators);
        }
        days.into_values().collect()
    }

    /// Returns (days of report and arrival, class, object count) for the live objects that were reported within `days`.
    pub(crate) fn list_class_counts_in_days(
        &self,
        days: Range<u64>,
        audience: Option<ReportAudience>,
        now: u64,
    ) -> impl Iterator<Item = ((u64, u64), &ObjectStats, u64)> {
        self.sizes.iter().filter_map(move |(&((day, arrived), class), &objects)| {
            let class = &**self.classes.get(class)?;
            let day = if class.is_date_visible(audience, now) { day } else { arrived };
            days.contains(&day).then_some(((day, arrived), class, objects))
        })
    }

    pub(crate) fn class_of(&self, object: u32) -> Option<&ObjectStats> {
        class_of(&self.live, &self.classes, object)
    }

    /// Returns the sorted indices, within `places`, of the objects in `postings` whose mention of the term `audience` may see.
    pub(crate) fn find_mentioning_objects(
        &self,
        postings: &[Posting],
        places: &Range<usize>,
        audience: Option<ReportAudience>,
        now: u64,
    ) -> Vec<u32> {
        let is_visible = |posting: &&Posting| {
            places.contains(&(posting.object as usize))
                && self.class_of(posting.object).is_some_and(|class| class.is_term_visible(posting.term, audience, now))
        };
        let mut objects = Vec::from_iter(postings.iter().filter(is_visible).map(|posting| posting.object));
        objects.dedup();
        objects
    }

    /// The index range of the live objects that arrived within `span`.
    pub(crate) fn find_arrival_index_range(&self, span: &Range<u64>) -> Range<usize> {
        find_range_within(&self.live, span, |stats| stats.time.0)
    }

    pub(crate) fn find_withdrawal_index_range(&self, span: &Range<u64>) -> Range<usize> {
        find_range_within(&self.withdrawn, span, |stats| stats.withdrawn.map_or(0, |time| time.0))
    }
}

impl HubCountries {
    /// Builds the map from the current roster.
    pub fn from_roster(hub: &HubInfo) -> Self {
        Self(hub.membership().roster.hubs().iter().map(|hub| (hub.id, hub.country.to_string())).collect())
    }

    /// Returns the two-letter country code, or `None` if the hub is anonymous or not in the roster.
    pub fn get(&self, hub: Option<HubId>) -> Option<&str> {
        self.0.get(&hub?).map(String::as_str)
    }
}

/// Groups objects that pass the same filters into classes. Returns the first object of each class, which stands for
/// all of them, and every object with the index of its class.
fn group_into_equivalence_classes(objects: &[Arc<ObjectStats>]) -> (Vec<Arc<ObjectStats>>, Vec<CountedObject>) {
    let mut class_numbers = BTreeMap::new();
    let mut classes = Vec::new();
    let mut counted = Vec::with_capacity(objects.len());

    for stats in objects {
        let class = *class_numbers.entry(stats.class_key()).or_insert_with(|| {
            classes.push(stats.clone());
            classes.len() - 1
        });
        counted.push(CountedObject { stats: stats.clone(), class, id: hash(&stats.uuid), reported: stats.reported });
    }
    (classes, counted)
}

/// Counts the objects of each class by the days on which they were reported and arrived.
fn count_by_days_and_class(objects: &[CountedObject]) -> BTreeMap<((u64, u64), usize), u64> {
    let mut sizes = BTreeMap::new();
    for object in objects {
        let days = report_and_arrival_days(object.reported, object.stats.time);
        *sizes.entry((days, object.class)).or_default() += 1;
    }
    sizes
}

/// The days on which an object was reported and arrived. All reports from before the counted history share day 0.
pub(super) fn report_and_arrival_days(reported: UnixSeconds, arrival: UnixSeconds) -> (u64, u64) {
    let day = reported.0 / SECONDS_PER_DAY;
    let arrived = arrival.0 / SECONDS_PER_DAY;
    (if day + HISTORY_DAYS < arrived { 0 } else { day }, arrived)
}

fn class_of<'c>(live: &[CountedObject], classes: &'c [Arc<ObjectStats>], object: u32) -> Option<&'c ObjectStats> {
    classes.get(live.get(object as usize)?.class).map(Arc::as_ref)
}

fn find_range_within(entries: &[CountedObject], span: &Range<u64>, time: impl Fn(&ObjectStats) -> u64) -> Range<usize> {
    let position = |limit: u64| entries.partition_point(|entry| time(&entry.stats) < limit);
    position(span.start)..position(span.end)
}
