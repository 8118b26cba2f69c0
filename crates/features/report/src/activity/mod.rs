//! Counts of what was shared, for the report and for the console's situation and participation pages.
//!
//! Counting reads the extract of every recent object, so once a tally is requested it is updated in the background, and
//! pages show its latest snapshot. A tally uses the viewer's access rights and counts nothing that policy hides.
//! Viewers that policy treats alike share one. TLP:RED and exercises are never counted.
//!
//! The daily counts for the situation page need 24 bytes of memory for each object, a tenth of what reports need.

pub mod counts;
pub(crate) mod extract;
pub(crate) mod object_stats;
mod tally;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{Principal, ReadCheckpoint, Reader};
use cresset_hub::error::ServiceError;
use cresset_interop::Formats;
use cresset_protocol::ids::{HubId, ObjectUuid, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::object::marking::{Pap, Tlp};
use cresset_protocol::object::sector::Sectors;

use self::counts::report_and_arrival_days;
use self::extract::{ActivityExtract, ActivityRow, find_report_time};
use self::object_stats::{Arrival, find_newest_version};
use self::tally::{ActivityTally, Tally, ViewerTallies};

pub(crate) use self::counts::CountedObject;
pub use self::counts::{ActivitySnapshot, DailyCount, HISTORY_DAYS, HubCountries};
pub(crate) use self::tally::OUTPUT;

/// Maintains sharing statistics: daily counts, and details of each object for the viewers who ask for them.
pub struct ActivityTracker {
    daily: ViewerTallies<DailyTally>,
    detailed: ViewerTallies<ActivityTally>,
}

impl ActivityTracker {
    /// Creates the service. Counting starts on first use.
    pub fn new(context: &GatewayContext) -> Self {
        Self { daily: ViewerTallies::new(context), detailed: ViewerTallies::new(context) }
    }

    /// Returns the principal's daily counts, or `None` until the first count under the current policy has finished.
    pub async fn refresh_daily_snapshot(
        &self,
        principal: Principal,
    ) -> Result<Option<Arc<DailySnapshot>>, ServiceError> {
        self.daily.refresh_and_get_snapshot(principal).await
    }

    /// Like [`Self::refresh_daily_snapshot`], with the details that reports, lists and participation need.
    pub async fn refresh_detailed_snapshot(
        &self,
        principal: Principal,
    ) -> Result<Option<Arc<ActivitySnapshot>>, ServiceError> {
        self.detailed.refresh_and_get_snapshot(principal).await
    }

    /// Like [`Self::refresh_detailed_snapshot`], but waits up to `wait` for a free slot and for recent changes to be counted.
    pub async fn await_detailed_snapshot(
        &self,
        principal: Principal,
        wait: Duration,
    ) -> Result<Option<Arc<ActivitySnapshot>>, ServiceError> {
        self.detailed.update_and_await_snapshot(principal, wait).await
    }

    /// Keeps the tallies that were asked for up to date. Runs until it is dropped.
    pub(crate) async fn keep_tallies_updated(&self) {
        tokio::join!(
            self.daily.keep_tallies_updated("daily statistics"),
            self.detailed.keep_tallies_updated("detailed statistics")
        );
    }

    /// Keeps daily counts ready for every personal account, so that the first console page has data. Runs until dropped.
    pub async fn keep_personal_tallies_ready(&self) {
        self.daily.keep_personal_tallies_ready().await;
    }

    /// Pauses counting for a principal until the returned guard is dropped.
    #[cfg(test)]
    pub(crate) async fn pause(&self, principal: Principal) -> Box<dyn Send> {
        Box::new(self.detailed.pause(principal).await)
    }
}

/// What the objects of a [`DailyCount`] share.
type CountKey = (u64, u64, Option<HubId>, &'static str, Tlp, Pap, Sectors);
/// A UUID as numbers, which sort faster than bytes.
type UuidKey = (u64, u64);

/// What an object has added to a count, to subtract it when the object changes.
#[derive(Clone, Copy)]
struct Contribution {
    position: u32,
    indicators: u32,
}

/// The daily counts that one kind of viewer may see.
pub struct DailySnapshot {
    /// By day, oldest first. Withdrawn objects are left out.
    pub days: Vec<DailyCount>,
    checkpoint: ReadCheckpoint,
}

#[derive(Default)]
struct DailyTally {
    counts: Vec<DailyCount>,
    positions: BTreeMap<CountKey, u32>,
    /// The objects of the last scan, sorted. A map would need half as much memory again.
    scanned: Vec<(UuidKey, Contribution)>,
    /// The objects that were read one by one, which override those of the scan. `None` for one that does not count.
    changed: BTreeMap<UuidKey, Option<Contribution>>,
    /// It expires after a day, so old days do not pile up.
    checkpoint: Option<ReadCheckpoint>,
}

impl Tally for DailyTally {
    type Snapshot = DailySnapshot;

    /// Brings the dashboard's per-day object counts up to date, and returns them. Only objects that changed since
    /// the last update are recounted; the checkpoint marks how far the changes were read. Returns `None` if the
    /// reader was cancelled.
    fn update(&mut self, reader: &Reader<'_>, context: &GatewayContext) -> Result<Option<DailySnapshot>, ServiceError> {
        // Take the checkpoint out until the update succeeds, so that a failure forces a full reread.
        let (checkpoint, changed) = reader.find_changes_since(self.checkpoint.take().as_ref())?;

        let first_day = (context.hub.now().0 / SECONDS_PER_DAY).saturating_sub(HISTORY_DAYS);
        let since = UnixSeconds(first_day * SECONDS_PER_DAY);
        let formats = context.access.formats();

        // Without a list of changes, count everything again. The bulk pass returns what it must leave to the loop.
        let changed = match changed {
            Some(changed) => Vec::from_iter(changed),
            None => self.recount_and_list_remaining_objects(reader, since, formats)?,
        };
        for uuid in &changed {
            if reader.is_cancelled() {
                break;
            }
            self.recount_object(reader, uuid, since, formats)?;
        }

        // A cancelled count may be incomplete, so it gets no checkpoint.
        if reader.is_cancelled() {
            return Ok(None);
        }

        self.checkpoint = Some(checkpoint.clone());
        Ok(Some(DailySnapshot { days: self.list_counts_since(first_day), checkpoint }))
    }

    fn checkpoint(snapshot: &DailySnapshot) -> &ReadCheckpoint {
        &snapshot.checkpoint
    }
}

impl DailyTally {
    /// Lists the non-empty counts of objects that have arrived on `first_day` or later.
    fn list_counts_since(&self, first_day: u64) -> Vec<DailyCount> {
        let counts = self.positions.values().filter_map(|position| self.counts.get(*position as usize));
        counts.filter(|count| count.objects > 0 && count.arrived >= first_day).cloned().collect()
    }

    /// Starts again with most objects, and returns those that have to be read one by one.
    fn recount_and_list_remaining_objects(
        &mut self,
        reader: &Reader<'_>,
        since: UnixSeconds,
        formats: &Formats,
    ) -> Result<Vec<ObjectUuid>, ServiceError> {
        let mut scanned = std::mem::take(self).scanned;
        scanned.clear();
        let rest = reader.scan_extracts::<ActivityExtract>(since, |object, rows| {
            let added = self.count_object(&Arrival::from_scanned(object), &rows, formats);
            scanned.extend(added.map(|added| (to_uuid_key(&object.uuid), added)));
        })?;
        scanned.sort_unstable_by_key(|(key, _)| *key);
        self.scanned = scanned;
        Ok(rest)
    }

    /// Replaces what an object has added to the counts with what its newest version adds.
    fn recount_object(
        &mut self,
        reader: &Reader<'_>,
        uuid: &ObjectUuid,
        since: UnixSeconds,
        formats: &Formats,
    ) -> Result<(), ServiceError> {
        self.subtract_contribution(to_uuid_key(uuid));

        let mut added = None;
        if let Some((handle, time)) = find_newest_version(reader, uuid)?
            && !handle.is_withdrawn
            && time >= since
            && let Some(extract) = reader.read_extract::<ActivityExtract>(&handle)?
        {
            added = self.count_object(&Arrival::from_handle(&handle, &extract.grant, time), &extract.rows, formats);
        }
        self.changed.insert(to_uuid_key(uuid), added);
        Ok(())
    }

    /// Counts one object, and returns what it added so that this can be subtracted later. Returns `None` if the
    /// object is not counted.
    fn count_object(&mut self, arrival: &Arrival<'_>, rows: &[ActivityRow], formats: &Formats) -> Option<Contribution> {
        let (label, hub) = arrival.label_and_hub(rows)?;
        let format = formats.get(arrival.media_type).ok()?.name();
        let (pap, sectors, indicators) = summarise_rows(rows, label.pap);

        // Find the count that this object belongs to, or start a new one.
        let (day, arrived) = report_and_arrival_days(find_report_time(rows, arrival.time).0, arrival.time);
        let tlp = label.tlp;
        let position = *self.positions.entry((day, arrived, hub, format, tlp, pap, sectors)).or_insert_with(|| {
            self.counts.push(DailyCount { day, arrived, hub, format, tlp, pap, sectors, objects: 0, indicators: 0 });
            self.counts.len() as u32 - 1
        });

        let count = self.counts.get_mut(position as usize)?;
        count.objects += 1;
        count.indicators += u64::from(indicators);
        Some(Contribution { position, indicators })
    }

    fn subtract_contribution(&mut self, key: UuidKey) {
        let at = self.scanned.binary_search_by_key(&key, |(key, _)| *key).ok();
        let scanned = at.and_then(|at| self.scanned.get(at)).map(|(_, added)| *added);
        if let Some(Contribution { position, indicators }) = self.changed.get(&key).copied().unwrap_or(scanned)
            && let Some(count) = self.counts.get_mut(position as usize)
        {
            count.objects -= 1;
            count.indicators -= u64::from(indicators);
        }
    }
}

/// Returns an object's strictest PAP (at least `pap`), all its sectors, and its number of indicators for detection.
fn summarise_rows(rows: &[ActivityRow], mut pap: Pap) -> (Pap, Sectors, u32) {
    let mut sectors = Sectors::default();
    let mut indicators = 0;
    for row in rows {
        match row {
            ActivityRow::Part(label, bits) => {
                pap = pap.max(label.pap);
                sectors = sectors.union(Sectors::from_bits(*bits));
            }
            ActivityRow::Indicator(indicator) => indicators += u32::from(indicator.detected.is_some()),
            _ => {}
        }
    }
    (pap, sectors, indicators)
}

fn to_uuid_key(uuid: &ObjectUuid) -> UuidKey {
    uuid::Uuid::from_bytes(uuid.0).as_u64_pair()
}
