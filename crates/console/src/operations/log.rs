//! The provenance logs and the access log. Neither has content.

use cresset_hub::error::ServiceError;
use cresset_protocol::ids::UnixSeconds;

/// Reads logs. `origin` names one by its origin line or its hub; `None` is this hub's.
pub trait Logs: Send + Sync {
    /// A log's checkpoint, and its last `limit` leaves before an index or the end, the newest first.
    fn summary(&self, origin: Option<&str>, before: Option<u64>, limit: u64) -> Result<LogSummary, ServiceError>;

    /// The leaf at a decimal index or with a hexadecimal hash.
    fn leaf(&self, origin: Option<&str>, index_or_hash: &str) -> Result<Option<Leaf>, ServiceError>;

    /// The inclusion proof of a leaf (C2SP tlog-proof).
    fn proof(&self, origin: Option<&str>, index: u64) -> Result<String, ServiceError>;

    /// Up to `limit` entries of the access log before a number or the end, the newest first, with the number to continue before.
    fn accesses(&self, before: Option<u64>, limit: u64) -> Result<(Vec<AccessEntry>, Option<u64>), ServiceError>;
}

/// The state of one log, as this hub holds it.
#[derive(Clone, Debug)]
pub struct LogSummary {
    /// Its origin line.
    pub origin: String,
    /// Hexadecimal id of the consortium.
    pub consortium: String,
    /// Leaves held.
    pub size: u64,
    /// Hexadecimal root hash of those.
    pub root: String,
    /// The newest signed checkpoint.
    pub checkpoint: Option<String>,
    /// The leaves that were asked for.
    pub leaves: Vec<Leaf>,
}

/// One leaf.
#[derive(Clone, Debug)]
pub struct Leaf {
    /// Its index.
    pub index: u64,
    /// `PUBLISH`, `PRIVATE` and so on.
    pub kind: &'static str,
    /// By its writer's clock.
    pub time: UnixSeconds,
    /// Its hexadecimal hash.
    pub hash: String,
    /// `pending`, `signed`, `confirmed` or `held`.
    pub level: &'static str,
    /// Countries whose logs confirm it.
    pub confirmed_by: Vec<String>,
}

/// What one account did.
#[derive(Clone, Debug)]
pub struct AccessEntry {
    /// Its position in the access log.
    pub number: u64,
    /// When.
    pub at: UnixSeconds,
    /// The account's pseudonym.
    pub account: String,
    /// `read` or `published`.
    pub action: String,
    /// A digest of the object's UUID.
    pub object: String,
}
