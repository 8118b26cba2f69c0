//! The durable state of a stream, including which slot (record number) at the target has which value of an object.
//!
//! Nothing in it is derived from indicator values, so erasure has nothing to remove here.

use std::collections::{BTreeMap, BTreeSet};

use cresset_gateway::storage::GatewayStorage;
use cresset_hub::tables::{Table, TableRows};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

const PROGRESS: &str = "progress";
const OBJECTS: &str = "object/";
/// A search engine keeps replaced documents for its replicas for up to a minute.
const PURGE_DELAY_S: u64 = 90;
/// Purging rewrites segments of the index.
const PURGE_INTERVAL_S: u64 = 3_600;

#[derive(Clone)]
pub(crate) struct StreamLedger(TableRows);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct StreamProgress {
    /// Every change up to this position of the feed is delivered.
    pub(crate) cursor: String,
    /// The last revision that may have been sent.
    pub(crate) revision: u64,
    /// The account id that `account_setting` last resolved to.
    pub(crate) account: Option<String>,
    /// The configured account name. While it is unchanged, the stream stays pinned to `account`.
    pub(crate) account_setting: String,
    /// The numbers of records that the target accepted and rejected, summed over all objects.
    pub(crate) indicators: u64,
    pub(crate) rejected: u64,
    pub(crate) purge: PurgeSchedule,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct ObjectDeliveryState {
    /// Record numbers (slots) below this may hold a value. Raised before sending, so that a partial delivery can be withdrawn.
    pub(crate) slots: u64,
    /// The numbers of records that the target accepted and rejected.
    pub(crate) indicators: u64,
    pub(crate) rejected: u64,
    /// Digest of all inputs to the selection of indicators. `None` until the delivery is complete.
    pub(crate) inputs: Option<u64>,
    /// The values that the target is known to have.
    pub(crate) placement: Option<SlotPlacement>,
    /// Stored by version 0.2 instead of `placement`: a digest of the version and the positions of the sent indicators.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) selection: Option<u64>,
    /// When the set of indicators to send may next change merely because time has passed.
    pub(crate) expires: Option<u64>,
    /// When all of the object's records must be resent to an index.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) refresh: Option<u64>,
    /// When the scores must be recomputed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) rescore: Option<u64>,
}

/// When the target should next drop replaced records from its disk, in POSIX seconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct PurgeSchedule {
    replaced: u64,
    purged: u64,
    due: Option<u64>,
}

impl StreamLedger {
    pub(crate) fn new(storage: &GatewayStorage, name: &str) -> Self {
        Self(storage.open(Table::SiemLedgers).with_prefix(format!("{name}/")))
    }

    pub(crate) fn load_progress(&self) -> Result<StreamProgress, StoreError> {
        Ok(self.load_json_row(PROGRESS)?.unwrap_or_default())
    }

    pub(crate) fn load_delivery_state(&self, object: &ObjectUuid) -> Result<Option<ObjectDeliveryState>, StoreError> {
        self.load_json_row(&format!("{OBJECTS}{object}"))
    }

    /// Returns up to `limit` objects that have a stored delivery state, in order, starting at `from`.
    pub(crate) fn list_objects(&self, from: &ObjectUuid, limit: usize) -> Result<Vec<ObjectUuid>, StoreError> {
        let rows = self.0.read_range(OBJECTS, &from.to_string(), limit)?;
        Ok(rows.iter().filter_map(|(name, _)| ObjectUuid::from_hex(name).ok()).collect())
    }

    /// Atomically writes the progress and the entries. `None` deletes an entry.
    pub(crate) fn save_progress_and_entries(
        &self,
        progress: &StreamProgress,
        entries: impl IntoIterator<Item = (ObjectUuid, Option<ObjectDeliveryState>)>,
    ) -> Result<(), StoreError> {
        let rows =
            entries.into_iter().map(|(object, entry)| (format!("{OBJECTS}{object}"), entry.as_ref().map(encode)));
        self.0.commit_changes(rows.chain([(PROGRESS.to_owned(), Some(encode(progress)))]))
    }

    fn load_json_row<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, StoreError> {
        let row = self.0.get(name)?.map(|row| serde_json::from_slice(&row)).transpose();
        row.map_err(|_| StoreError::Inconsistent { what: "state of a SIEM stream" })
    }
}

impl ObjectDeliveryState {
    /// The record numbers (slots) that may hold a value at the target.
    pub(crate) fn occupied_slots(&self) -> BTreeSet<u64> {
        match &self.placement {
            Some(placement) if self.inputs.is_some() => placement.decode_slots().into_values().collect(),
            _ => (0..self.slots).collect(),
        }
    }

    /// Whether an expiry, refresh or rescore time has been reached.
    pub(crate) fn is_due(&self, now: u64) -> bool {
        [self.expires, self.refresh, self.rescore].into_iter().flatten().any(|time| time <= now)
    }
}

impl StreamProgress {
    /// Returns the next record revision. It is based on the clock, so that it keeps increasing after a backup is restored.
    pub(crate) fn allocate_revision(&mut self, now: u64) -> u64 {
        self.revision = self.revision.saturating_add(1).max(now.saturating_mul(1_000));
        self.revision
    }

    pub(crate) fn update_totals(&mut self, before: &ObjectDeliveryState, after: &ObjectDeliveryState) {
        self.indicators = self.indicators.saturating_sub(before.indicators) + after.indicators;
        self.rejected = self.rejected.saturating_sub(before.rejected) + after.rejected;
    }
}

impl PurgeSchedule {
    pub(crate) fn record_replacement(&mut self, now: u64) {
        self.replaced = now;
        self.due.get_or_insert((now + PURGE_DELAY_S).max(self.purged + PURGE_INTERVAL_S));
    }

    pub(crate) fn is_due(&self, now: u64) -> bool {
        self.due.is_some_and(|due| due <= now)
    }

    /// Records a purge of replaced documents, and schedules another if the last replacement was too recent to be covered.
    pub(crate) fn record_purge(&mut self, now: u64) {
        self.purged = now;
        self.due = (now < self.replaced + PURGE_DELAY_S).then_some(now + PURGE_INTERVAL_S);
    }
}

fn encode(row: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(row).unwrap_or_default()
}

/// Maps a value's position among the object's visible values to its record number (slot) at the target.
pub(crate) type SlotsByPosition = BTreeMap<usize, u64>;

/// The run-length encoded form of [`SlotsByPosition`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SlotPlacement {
    pub(crate) version: u64,
    /// Digest of the target, the version, the policy's verdict and the number of values.
    pub(crate) view: u64,
    /// First position, first slot and length of each run of consecutive values in consecutive slots.
    runs: Vec<(usize, u64, usize)>,
}

impl SlotPlacement {
    pub(crate) fn new(version: u64, view: u64, slots: &SlotsByPosition) -> Self {
        let mut runs: Vec<(usize, u64, usize)> = Vec::new();
        for (&position, &slot) in slots {
            match runs.last_mut() {
                Some((start, first, length)) if (*start + *length, *first + *length as u64) == (position, slot) => {
                    *length += 1;
                }
                _ => runs.push((position, slot, 1)),
            }
        }
        Self { version, view, runs }
    }

    pub(crate) fn decode_slots(&self) -> SlotsByPosition {
        self.runs.iter().flat_map(|&(start, first, length)| (start..start + length).zip(first..)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_slots_are_one_run() {
        let slots = SlotsByPosition::from([(0, 0), (1, 1), (2, 3), (3, 4), (5, 5), (6, 2)]);
        let placement = SlotPlacement::new(1, 2, &slots);
        assert_eq!(placement.runs, [(0, 0, 2), (2, 3, 2), (5, 5, 1), (6, 2, 1)]);
        assert_eq!(placement.decode_slots(), slots);
    }
}
