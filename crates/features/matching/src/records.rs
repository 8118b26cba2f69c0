//! What the service remembers, in encrypted rows. Hubs and objects are named by the text of their ids, and secrets by their numbers.

use std::collections::BTreeSet;

use cresset_gateway::storage::{KeyValues, Storage};
use cresset_hub::datasets::Dataset;
use cresset_hub::error::ServiceError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::values::Value;

pub(crate) const DAY_S: u64 = 86_400;
/// How long results, and the list of other hubs' queries, are kept.
pub(crate) const KEPT_S: u64 = 30 * DAY_S;

/// A name with its new value; without one it is removed.
pub(crate) type Change = (String, Option<Vec<u8>>);

/// A kind of row.
pub(crate) trait Record: Serialize + DeserializeOwned {
    /// Begins the names of all rows of the kind.
    const PREFIX: &'static str;

    /// Tells it from the others.
    fn name(&self) -> String;
}

/// This hub's offer. There is one at most, under the empty name.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Offered {
    pub(crate) id: String,
    pub(crate) at: u64,
    pub(crate) key: u64,
    /// It is written before the offer goes out, so that no offer is without its key.
    pub(crate) is_sent: bool,
    pub(crate) recipients: BTreeSet<String>,
    pub(crate) per_day: u64,
    pub(crate) needs_approval: bool,
    /// When the newest of its objects was stored, and a digest of all of them.
    pub(crate) newest: u64,
    pub(crate) basis: [u8; 32],
    pub(crate) size: usize,
    pub(crate) values: usize,
    pub(crate) held_back: usize,
    pub(crate) is_cut: bool,
}

/// An own query.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Asked {
    pub(crate) id: String,
    pub(crate) at: u64,
    pub(crate) by: String,
    pub(crate) size: usize,
    /// The secret with its [`Question`].
    pub(crate) question: u64,
    pub(crate) blinds: u64,
    pub(crate) holders: Vec<(String, Outcome)>,
    pub(crate) reveals: Vec<Reveal>,
}

/// What must not leave the asker.
#[derive(Serialize, Deserialize)]
pub(crate) struct Question {
    pub(crate) reason: String,
    pub(crate) values: Vec<Value>,
}

/// What one hub has made of an own query.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    /// Own policy kept the query from it, for this reason.
    NotAsked(String),
    Waiting,
    /// Its answer names an offer that is not here.
    OfferMissing,
    /// With the positions of the values that it has, ascending.
    Answered {
        offer_at: u64,
        matches: Vec<usize>,
    },
    /// With the name of the cause.
    Refused(String),
    Invalid,
}

/// A value, by its position, that one hub was shown.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Reveal {
    pub(crate) value: usize,
    pub(crate) hub: String,
    pub(crate) object: String,
    pub(crate) request: Option<String>,
}

/// Another hub's query.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Received {
    pub(crate) id: String,
    pub(crate) hub: String,
    pub(crate) at: u64,
    /// When it can no longer be answered.
    pub(crate) until: u64,
    pub(crate) size: usize,
    /// The UUID of the one reply. It is chosen beforehand, so that after a crash the store says whether that went out.
    pub(crate) reply: [u8; 16],
    pub(crate) decision: Decision,
    pub(crate) by: Option<String>,
    pub(crate) is_closed: bool,
    /// Why policy lets no reply go.
    pub(crate) withheld: Option<String>,
}

/// How far another hub's query is.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Decision {
    Open,
    Approved,
    /// It is counted in a [`Usage`], and may be answered.
    Charged,
    /// With the name of the cause.
    Refused(String),
}

/// What one hub has cost this one on a day.
#[derive(Serialize, Deserialize)]
pub(crate) struct Usage {
    /// Days since 1970.
    pub(crate) day: u64,
    pub(crate) hub: String,
    pub(crate) elements: u64,
    pub(crate) refusals: u64,
}

impl Outcome {
    /// Whether a message can still change it.
    pub(crate) const fn is_open(&self) -> bool {
        matches!(self, Self::Waiting | Self::OfferMissing)
    }
}

impl Received {
    pub(crate) fn awaits_approval(&self, now: u64) -> bool {
        self.decision == Decision::Open && !self.is_closed && now < self.until
    }
}

impl Record for Offered {
    const PREFIX: &'static str = "offer";

    fn name(&self) -> String {
        String::new()
    }
}

impl Record for Asked {
    const PREFIX: &'static str = "asked/";

    fn name(&self) -> String {
        self.id.clone()
    }
}

impl Record for Received {
    const PREFIX: &'static str = "received/";

    fn name(&self) -> String {
        format!("{}/{}", self.hub, self.id)
    }
}

impl Record for Usage {
    const PREFIX: &'static str = "usage/";

    fn name(&self) -> String {
        format!("{}/{}", self.hub, self.day)
    }
}

/// The rows. Every write is durable when it returns.
pub(crate) struct Records(KeyValues);

impl Records {
    pub(crate) fn new(storage: &Storage) -> Self {
        Self(storage.key_values(Dataset::MatchingRecords).encrypted())
    }

    pub(crate) fn get<R: Record>(&self, name: &str) -> Result<Option<R>, ServiceError> {
        self.0.get(&format!("{}{name}", R::PREFIX))?.as_deref().map(decode).transpose()
    }

    /// Those whose names begin in a way.
    pub(crate) fn all<R: Record>(&self, beginning: &str) -> Result<Vec<R>, ServiceError> {
        let rows = self.0.range(&format!("{}{beginning}", R::PREFIX), "", usize::MAX)?;
        rows.iter().map(|(_, row)| decode(row)).collect()
    }

    pub(crate) fn put(&self, record: &impl Record) -> Result<(), ServiceError> {
        self.apply(vec![written(record)?])
    }

    /// All or none.
    pub(crate) fn apply(&self, changes: Vec<Change>) -> Result<(), ServiceError> {
        if changes.is_empty() { Ok(()) } else { Ok(self.0.apply(changes)?) }
    }
}

pub(crate) fn written<R: Record>(record: &R) -> Result<Change, ServiceError> {
    let row = serde_json::to_vec(record).map_err(ServiceError::internal)?;
    Ok((removed(record).0, Some(row)))
}

pub(crate) fn removed<R: Record>(record: &R) -> Change {
    (format!("{}{}", R::PREFIX, record.name()), None)
}

/// The parser's own message could quote a value.
pub(crate) fn decode<T: DeserializeOwned>(row: &[u8]) -> Result<T, ServiceError> {
    serde_json::from_slice(row).map_err(|_| ServiceError::integrity("a record of private matching cannot be read"))
}
