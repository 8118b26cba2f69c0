//! The durable state of a stream. Nothing in it is derived from a value, so an erasure leaves nothing to remove here.

use std::collections::BTreeSet;

use cresset_gateway::storage::{KeyValues, Storage};
use cresset_hub::datasets::Dataset;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::placement::Placement;

const PROGRESS: &str = "progress";
const OBJECTS: &str = "object/";
/// A search engine keeps replaced documents for its replicas for up to a minute.
const PURGE_DELAY_S: u64 = 90;
/// Purging rewrites segments of the index.
const PURGE_INTERVAL_S: u64 = 3_600;

/// The rows of one stream.
#[derive(Clone)]
pub(crate) struct Ledger(KeyValues);

/// The state of a stream as a whole.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Progress {
    /// Every change up to this position of the feed is delivered.
    pub(crate) cursor: String,
    /// The last revision that may have been sent.
    pub(crate) revision: u64,
    /// Id of the account that the configured name last stood for.
    pub(crate) account: Option<String>,
    /// That name. While it is configured, no other account is used.
    pub(crate) account_setting: String,
    /// The sums of the entries.
    pub(crate) indicators: u64,
    pub(crate) rejected: u64,
    pub(crate) purge: PurgeSchedule,
}

/// What a target has of one object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Entry {
    /// Ids below this may hold a value. It is raised before sending, so that an interrupted delivery can be withdrawn too.
    pub(crate) slots: u64,
    /// Records that the target accepted, and rejected.
    pub(crate) indicators: u64,
    pub(crate) rejected: u64,
    /// Digest of all that the selection depends on; `None` until the delivery is complete.
    pub(crate) inputs: Option<u64>,
    /// The values that the target is known to have.
    pub(crate) placement: Option<Placement>,
    /// What version 0.2 stored in place of that: a digest of the version and the positions of the indicators that it sent in order.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) selection: Option<u64>,
    /// When the clock alone may next change the selection.
    pub(crate) expires: Option<u64>,
    /// From when an index gets all its records again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) refresh: Option<u64>,
    /// From when the scores are computed again.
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

impl Ledger {
    pub(crate) fn new(storage: &Storage, name: &str) -> Self {
        Self(storage.key_values(Dataset::SiemLedgers).below(&format!("{name}/")))
    }

    pub(crate) fn progress(&self) -> Result<Progress, StoreError> {
        Ok(self.read(PROGRESS)?.unwrap_or_default())
    }

    pub(crate) fn entry(&self, object: &ObjectUuid) -> Result<Option<Entry>, StoreError> {
        self.read(&format!("{OBJECTS}{object}"))
    }

    /// Up to `limit` objects with an entry, in order, starting at `from`.
    pub(crate) fn objects(&self, from: &ObjectUuid, limit: usize) -> Result<Vec<ObjectUuid>, StoreError> {
        let rows = self.0.range(OBJECTS, &from.to_string(), limit)?;
        Ok(rows.iter().filter_map(|(name, _)| ObjectUuid::from_hex(name).ok()).collect())
    }

    /// Writes the progress with entries, and removes those that are `None`: all or nothing.
    pub(crate) fn write(
        &self,
        progress: &Progress,
        entries: impl IntoIterator<Item = (ObjectUuid, Option<Entry>)>,
    ) -> Result<(), StoreError> {
        let rows =
            entries.into_iter().map(|(object, entry)| (format!("{OBJECTS}{object}"), entry.as_ref().map(encode)));
        self.0.apply(rows.chain([(PROGRESS.to_owned(), Some(encode(progress)))]))
    }

    fn read<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, StoreError> {
        let row = self.0.get(name)?.map(|row| serde_json::from_slice(&row)).transpose();
        row.map_err(|_| StoreError::Inconsistent { what: "state of a SIEM stream" })
    }
}

impl Entry {
    /// The slots that may hold a value.
    pub(crate) fn occupied(&self) -> BTreeSet<u64> {
        match self.placement.as_ref().filter(|_| self.inputs.is_some()) {
            Some(placement) => placement.slots().into_values().collect(),
            None => (0..self.slots).collect(),
        }
    }

    /// Whether time has passed after which the object must be read again.
    pub(crate) fn is_due(&self, now: u64) -> bool {
        [self.expires, self.refresh, self.rescore].into_iter().flatten().any(|time| time <= now)
    }
}

impl Progress {
    /// Revisions follow the clock, so that they also grow across the restore of a backup.
    pub(crate) fn next_revision(&mut self, now: u64) -> u64 {
        self.revision = self.revision.saturating_add(1).max(now.saturating_mul(1_000));
        self.revision
    }

    /// Keeps the sums when an entry is replaced.
    pub(crate) fn count(&mut self, before: &Entry, after: &Entry) {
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

    /// Another one follows if the last replacement was too recent for this one.
    pub(crate) fn record_purge(&mut self, now: u64) {
        self.purged = now;
        self.due = (now < self.replaced + PURGE_DELAY_S).then_some(now + PURGE_INTERVAL_S);
    }
}

fn encode(row: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(row).unwrap_or_default()
}
