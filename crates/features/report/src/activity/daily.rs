//! Daily counts for the situation page. They need 24 bytes of memory for each object, a tenth of what reports need.

use std::collections::BTreeMap;

use cresset_gateway::GatewayContext;
use cresset_hub::access::{ReadCheckpoint, Reader};
use cresset_hub::error::ServiceError;
use cresset_interop::Formats;
use cresset_protocol::ids::{HubId, ObjectUuid, SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::object::marking::{Pap, Tlp};
use cresset_protocol::object::sector::Sectors;

use super::counts::{DailyCount, HISTORY_DAYS, report_and_arrival_days};
use super::extract::{ActivityExtract, ActivityRow, find_report_time};
use super::object_stats::{Arrival, find_newest_version};
use super::viewers::Tally;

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
pub(super) struct DailyTally {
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
