//! A channel's queue of pending notifications, and its collectors' state. Neither contains object content.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicI64, Ordering};

use cresset_alerts::AlertEntry;
use cresset_gateway::connector::ConnectorHandle;
use cresset_hub::error::ServiceError;
use cresset_hub::tables::TableRows;
use cresset_provenance::StoreError;
use data_encoding::HEXLOWER;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::config::NotificationTopic;

const QUEUE: &str = "queue/";
/// Entries that the server rejected, stored separately so that they do not block the queue.
const DEFERRED: &str = "deferred/";

/// What to report. Identifiers are hyphenated UUIDs, but a case has the id of its work item.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum OutboxItem {
    Alert { id: String, version: u64 },
    Overdue { id: String },
    Message { id: String, stored: u64 },
    Case { id: String },
    Watched { objects: Vec<String> },
    Digest { account: String, objects: Vec<String>, since: u64 },
    Warning(PassedWarning),
    Conditions { topic: NotificationTopic, keys: Vec<String> },
}

/// One version of a warning, passed on to one account. A copy is kept as a state row, so that staff see who was told.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PassedWarning {
    pub(crate) alert: String,
    pub(crate) version: u64,
    pub(crate) account: String,
    /// When it was queued.
    pub(crate) since: u64,
    /// When a server accepted the notice.
    pub(crate) accepted: Option<u64>,
    /// Whether that notice lacked the content, because of the channel's ceiling.
    pub(crate) is_withheld: bool,
    /// An early warning can end without a new version.
    #[serde(default)]
    pub(crate) is_all_clear: bool,
}

impl PassedWarning {
    pub(crate) fn new(entry: &AlertEntry, account: String, since: u64) -> Self {
        Self {
            alert: entry.id.clone(),
            version: entry.version,
            account,
            since,
            accepted: None,
            is_withheld: false,
            is_all_clear: entry.cleared,
        }
    }

    pub(crate) fn row_name(&self) -> String {
        let version = if self.is_all_clear { "end".to_owned() } else { self.version.to_string() };
        format!("passed/{}/{version}/{}", self.alert, self.account)
    }

    pub(crate) fn into_item_and_row(self) -> (OutboxItem, StateRow) {
        let row = encode_state_row(self.row_name(), &self);
        (OutboxItem::Warning(self), row)
    }

    pub(crate) fn is_current(&self, entry: &AlertEntry) -> bool {
        self.is_all_clear == entry.cleared && (self.is_all_clear || self.version == entry.version)
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct OutboxEntry {
    /// The sort key in the queue.
    pub(crate) position: String,
    /// The delivery id. It is the same in every attempt, so that receivers can deduplicate.
    pub(crate) delivery: String,
    pub(crate) item: OutboxItem,
    pub(crate) accepted: Vec<String>,
    /// The recipient of each copy that was sent in full, and that the server neither accepted nor rejected.
    #[serde(default)]
    pub(crate) unanswered: Vec<String>,
}

/// A row of a collector's state, or its removal.
pub(crate) type StateRow = (String, Option<Vec<u8>>);

pub(crate) struct Outbox {
    rows: TableRows,
    /// The number of queued entries. Briefly negative if the sender removes an entry before its collector has counted it.
    backlog: AtomicI64,
    /// Woken for each new entry.
    sender: ConnectorHandle,
}

impl Outbox {
    pub(crate) fn open(rows: TableRows, sender: ConnectorHandle) -> Result<Self, StoreError> {
        let backlog = rows.list_names(QUEUE)?.len() + rows.list_names(DEFERRED)?.len();
        Ok(Self { rows, backlog: AtomicI64::new(backlog as i64), sender })
    }

    pub(crate) fn backlog(&self) -> u64 {
        u64::try_from(self.backlog.load(Ordering::Relaxed)).unwrap_or(0)
    }

    /// Reads a state row. An unreadable row also gives `None`, which resets its collector.
    pub(crate) fn load_state<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, StoreError> {
        self.rows.get_json(name)
    }

    /// The accounts to which any version of a warning was passed on.
    pub(crate) fn list_told_accounts(&self, alert: &str) -> Result<BTreeSet<String>, StoreError> {
        let names = self.rows.list_names(format!("passed/{alert}/"))?;
        Ok(names.iter().filter_map(|name| Some(name.rsplit_once('/')?.1.to_owned())).collect())
    }

    /// Writes a state row without waiting for the disk, so a crash may lose it.
    pub(crate) fn set_state(&self, name: &str, value: &impl Serialize) -> Result<(), ServiceError> {
        Ok(self.rows.set_json(name, value)?)
    }

    /// Atomically and durably queues items together with the collector's new state.
    pub(crate) fn enqueue_with_state(
        &self,
        items: Vec<OutboxItem>,
        mut state: Vec<StateRow>,
    ) -> Result<(), ServiceError> {
        let count = items.len();
        let now = jiff::Timestamp::now().as_nanosecond();
        for (number, item) in items.into_iter().enumerate() {
            let delivery = generate_delivery_id()?;
            // Give alerts priority, so that they never wait behind the watch list matches of a bulk import.
            let priority = u8::from(!matches!(
                item,
                OutboxItem::Alert { .. } | OutboxItem::Overdue { .. } | OutboxItem::Warning(_)
            ));
            let position = format!("{priority}-{now:020}-{number:06}-{delivery}");
            let entry = OutboxEntry { position, delivery, item, accepted: Vec::new(), unanswered: Vec::new() };
            state.push(encode_state_row(format!("{QUEUE}{}", entry.position), &entry));
        }

        self.rows.commit_changes(state)?;
        if count > 0 {
            self.backlog.fetch_add(count as i64, Ordering::Relaxed);
            self.sender.wake();
        }
        Ok(())
    }

    /// The first entry that is not at one of the positions in `skipped`. Drops entries that are unreadable.
    pub(crate) fn load_first(&self, skipped: &BTreeSet<String>) -> Result<Option<OutboxEntry>, ServiceError> {
        loop {
            let mut rows = self.rows.read_range(QUEUE, "", skipped.len() + 1)?.into_iter();
            let Some((position, bytes)) = rows.find(|(position, _)| !skipped.contains(position)) else {
                return Ok(None);
            };
            if let Ok(entry) = serde_json::from_slice(&bytes) {
                return Ok(Some(entry));
            }
            tracing::error!("dropping an unreadable queued notification");
            self.remove(&position)?;
        }
    }

    pub(crate) fn update(&self, entry: &OutboxEntry) -> Result<(), ServiceError> {
        self.set_state(&format!("{QUEUE}{}", entry.position), entry)
    }

    /// Sets an entry aside until [`Self::requeue_deferred`].
    pub(crate) fn defer(&self, entry: &OutboxEntry) -> Result<(), ServiceError> {
        let position = &entry.position;
        Ok(self.rows.commit_changes([
            (format!("{QUEUE}{position}"), None),
            encode_state_row(format!("{DEFERRED}{position}"), entry),
        ])?)
    }

    pub(crate) fn requeue_deferred(&self) -> Result<(), ServiceError> {
        let deferred = self.rows.read_range(DEFERRED, "", usize::MAX)?;
        if !deferred.is_empty() {
            let moved = |(at, entry)| [(format!("{DEFERRED}{at}"), None), (format!("{QUEUE}{at}"), Some(entry))];
            self.rows.commit_changes(deferred.into_iter().flat_map(moved))?;
        }
        Ok(())
    }

    pub(crate) fn remove(&self, position: &str) -> Result<(), ServiceError> {
        self.rows.commit(format!("{QUEUE}{position}"), None)?;
        self.backlog.fetch_sub(1, Ordering::Relaxed);
        Ok(())
    }
}

pub(crate) fn encode_state_row(name: impl Into<String>, value: &impl Serialize) -> StateRow {
    // Serialising strings, numbers and maps with string keys cannot fail.
    (name.into(), Some(serde_json::to_vec(value).unwrap_or_default()))
}

pub(crate) fn generate_delivery_id() -> Result<String, ServiceError> {
    let mut id = [0; 16];
    aws_lc_rs::rand::fill(&mut id)
        .map_err(|_| ServiceError::internal("the system's random number generator failed"))?;
    Ok(HEXLOWER.encode(&id))
}
