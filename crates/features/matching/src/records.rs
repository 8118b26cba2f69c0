//! The service's persistent records, stored encrypted. They refer to hubs and objects by id, and to secrets by number.
//!
//! The secrets are keys, blinding factors and queried values, each stored under its own key. Destroying that key makes
//! backups unreadable too.

use std::collections::BTreeSet;

use cresset_crypto::random_secret;
use cresset_gateway::storage::{DocumentQueue, GatewayStorage};
use cresset_hub::error::ServiceError;
use cresset_hub::tables::{Table, TableRows};
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_provenance::queues::QueueNumber;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

use crate::values::QueriedValue;

/// How long results, and the list of other hubs' queries, are kept.
pub(crate) const KEPT_S: u64 = 30 * SECONDS_PER_DAY;

/// A row's name and its new value. `None` deletes the row.
pub(crate) type RecordChange = (String, Option<Vec<u8>>);

pub(crate) trait Record: Serialize + DeserializeOwned {
    const PREFIX: &'static str;

    /// The row's unique name within its type.
    fn name(&self) -> String;
}

/// This hub's current offer (its published set of hashed values). There is only one, so its row name is empty.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct OfferRecord {
    pub(crate) id: String,
    pub(crate) at: u64,
    pub(crate) key: u64,
    /// `false` at first: the record is stored before the offer is sent, so that every sent offer has a key.
    pub(crate) is_sent: bool,
    pub(crate) recipients: BTreeSet<String>,
    pub(crate) per_day: u64,
    pub(crate) needs_approval: bool,
    /// When the newest source object was stored. `basis` is a digest of all source objects.
    pub(crate) newest: u64,
    pub(crate) basis: [u8; 32],
    pub(crate) size: usize,
    pub(crate) values: usize,
    pub(crate) held_back: usize,
    pub(crate) is_cut: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct SentQuery {
    pub(crate) id: String,
    pub(crate) at: u64,
    pub(crate) by: String,
    pub(crate) size: usize,
    /// The id under which the secret store keeps the [`QueryPlaintext`].
    pub(crate) question: u64,
    pub(crate) blinds: u64,
    pub(crate) holders: Vec<(String, HolderOutcome)>,
    pub(crate) reveals: Vec<RevealRecord>,
}

/// The part of a query that never leaves the querying hub.
#[derive(Serialize, Deserialize)]
pub(crate) struct QueryPlaintext {
    pub(crate) reason: String,
    pub(crate) values: Vec<QueriedValue>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum HolderOutcome {
    /// Local policy withheld the query from the hub, for this reason.
    NotAsked(String),
    Waiting,
    /// The answer refers to an offer that this hub does not have.
    OfferMissing,
    /// `matches` contains the positions of the matching values, in ascending order.
    Answered {
        offer_at: u64,
        matches: Vec<usize>,
    },
    /// The queried hub refused, for the named reason.
    Refused(String),
    Invalid,
}

/// A value that was revealed to one hub. `value` is its position in the query.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct RevealRecord {
    pub(crate) value: usize,
    pub(crate) hub: String,
    pub(crate) object: String,
    pub(crate) request: Option<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ReceivedQueryRecord {
    pub(crate) id: String,
    pub(crate) hub: String,
    pub(crate) at: u64,
    /// When the query expires.
    pub(crate) until: u64,
    pub(crate) size: usize,
    /// The reply's UUID. It is chosen in advance, so that after a crash the store shows whether the reply was sent.
    pub(crate) reply: [u8; 16],
    pub(crate) decision: QueryDecision,
    pub(crate) by: Option<String>,
    pub(crate) is_closed: bool,
    /// The reason why policy withheld the reply.
    pub(crate) withheld: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum QueryDecision {
    Open,
    Approved,
    /// The query is counted in a [`QuotaUsage`] and may be answered.
    Charged,
    /// This hub refuses the query, for the named reason.
    Refused(String),
}

#[derive(Serialize, Deserialize)]
pub(crate) struct QuotaUsage {
    /// Days since 1970.
    pub(crate) day: u64,
    pub(crate) hub: String,
    pub(crate) elements: u64,
    pub(crate) refusals: u64,
}

impl HolderOutcome {
    /// Whether a later message can still change the outcome.
    pub(crate) const fn can_still_change(&self) -> bool {
        matches!(self, Self::Waiting | Self::OfferMissing)
    }
}

impl ReceivedQueryRecord {
    pub(crate) fn awaits_approval(&self, now: u64) -> bool {
        self.decision == QueryDecision::Open && !self.is_closed && now < self.until
    }
}

impl Record for OfferRecord {
    const PREFIX: &'static str = "offer";

    fn name(&self) -> String {
        String::new()
    }
}

impl Record for SentQuery {
    const PREFIX: &'static str = "asked/";

    fn name(&self) -> String {
        self.id.clone()
    }
}

impl Record for ReceivedQueryRecord {
    const PREFIX: &'static str = "received/";

    fn name(&self) -> String {
        format!("{}/{}", self.hub, self.id)
    }
}

impl Record for QuotaUsage {
    const PREFIX: &'static str = "usage/";

    fn name(&self) -> String {
        format!("{}/{}", self.hub, self.day)
    }
}

/// The record store. Writes are durable when they return.
pub(crate) struct MatchRecordStore(TableRows);

impl MatchRecordStore {
    pub(crate) fn new(storage: &GatewayStorage) -> Self {
        Self(storage.open(Table::MatchingRecords))
    }

    pub(crate) fn get<R: Record>(&self, name: &str) -> Result<Option<R>, ServiceError> {
        self.0.get(format!("{}{name}", R::PREFIX))?.as_deref().map(decode).transpose()
    }

    pub(crate) fn load_with_prefix<R: Record>(&self, prefix: &str) -> Result<Vec<R>, ServiceError> {
        let rows = self.0.read_range(format!("{}{prefix}", R::PREFIX), "", usize::MAX)?;
        rows.iter().map(|(_, row)| decode(row)).collect()
    }

    pub(crate) fn put(&self, record: &impl Record) -> Result<(), ServiceError> {
        self.commit_changes(vec![to_write_change(record)?])
    }

    /// Applies the changes atomically.
    pub(crate) fn commit_changes(&self, changes: Vec<RecordChange>) -> Result<(), ServiceError> {
        if changes.is_empty() { Ok(()) } else { Ok(self.0.commit_changes(changes)?) }
    }
}

pub(crate) fn to_write_change<R: Record>(record: &R) -> Result<RecordChange, ServiceError> {
    let row = serde_json::to_vec(record).map_err(ServiceError::internal)?;
    Ok((to_delete_change(record).0, Some(row)))
}

pub(crate) fn to_delete_change<R: Record>(record: &R) -> RecordChange {
    (format!("{}{}", R::PREFIX, record.name()), None)
}

/// Discards the parser's error message, which could quote a queried value.
pub(crate) fn decode<T: DeserializeOwned>(row: &[u8]) -> Result<T, ServiceError> {
    serde_json::from_slice(row).map_err(|_| ServiceError::integrity_error("cannot read a private matching record"))
}

pub(crate) type Seed = Zeroizing<[u8; 32]>;

/// Secrets by number. Numbers are never reused.
pub(crate) struct MatchSecretStore(DocumentQueue);

pub(crate) fn new_seed() -> Result<Seed, ServiceError> {
    random_secret().map_err(ServiceError::internal)
}

impl MatchSecretStore {
    pub(crate) fn new(storage: &GatewayStorage) -> Self {
        Self(storage.queue(Table::MatchingSecrets))
    }

    /// Stores a secret that is destroyed at `until`, even if no record refers to it.
    pub(crate) fn put(&self, secret: &[u8], until: u64) -> Result<u64, ServiceError> {
        Ok(self.0.push(until.to_be_bytes().to_vec(), secret.to_vec())?.0)
    }

    /// Returns `None` if the secret was destroyed.
    pub(crate) fn get(&self, number: u64) -> Result<Option<Zeroizing<Vec<u8>>>, ServiceError> {
        Ok(self.0.read_document(QueueNumber(number))?.map(Zeroizing::new))
    }

    pub(crate) fn load_seed(&self, number: u64) -> Result<Option<Seed>, ServiceError> {
        Ok(self.get(number)?.and_then(|bytes| <[u8; 32]>::try_from(bytes.as_slice()).ok()).map(Zeroizing::new))
    }

    pub(crate) fn destroy(&self, numbers: &[u64]) -> Result<(), ServiceError> {
        self.destroy_where(|number, _| numbers.contains(&number))
    }

    pub(crate) fn destroy_expired(&self, now: u64) -> Result<(), ServiceError> {
        self.destroy_where(|_, until| until <= now)
    }

    /// Destroys the secrets that `is_due` selects. Skips other features' entries, which share the id sequence.
    fn destroy_where(&self, is_due: impl Fn(u64, u64) -> bool) -> Result<(), ServiceError> {
        let until = |entry: &[u8]| entry.try_into().map_or(0, u64::from_be_bytes);
        let due = self.0.load_entries()?.into_iter().filter(|(number, entry)| is_due(number.0, until(entry)));
        let due = Vec::from_iter(due.map(|(number, _)| number));
        if due.is_empty() { Ok(()) } else { Ok(self.0.remove(&due)?) }
    }

    #[cfg(test)]
    pub(crate) fn count(&self) -> usize {
        self.0.load_entries().unwrap().len()
    }
}
