//! Requests and responses about the activity record. Times are POSIX seconds.

use std::collections::BTreeSet;

use cresset_hub::activity::GapCause;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ActivityQuery {
    /// The name or id of an account, or `uid:` and a Unix user id.
    pub account: String,
    /// The start of the period.
    pub since: Option<u64>,
    /// `next` of the previous response.
    pub after: Option<String>,
    /// Maximum number of objects.
    pub limit: Option<usize>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct SinceQuery {
    /// The start of the period.
    pub since: Option<u64>,
}

/// What one account or Unix user did.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ActivityReport {
    /// Its id.
    pub account: String,
    /// Its name, unless it was removed.
    pub name: Option<String>,
    /// The start of the period: a midnight, because only the first read of each day is recorded.
    pub since: u64,
    /// The time of the hub's oldest record. Nothing is known of the time before.
    pub record_begins: Option<u64>,
    /// Its credentials, by address.
    pub uses: Vec<CredentialUse>,
    /// What it read or wrote, by UUID.
    pub objects: Vec<ObjectActivity>,
    /// Continues `objects`.
    pub next: Option<String>,
    /// The long lists that it fetched.
    pub bulk_reads: Vec<BulkRead>,
    /// Its orders, and its calls of routes that can change something.
    pub changes: Vec<Change>,
    /// Periods of which records are missing, or may be.
    pub gaps: Vec<Gap>,
    /// Records that are left out, because `uses`, `bulk_reads` or `changes` is full.
    pub omitted: u64,
    /// Records that are damaged or deleted.
    pub unreadable: u64,
}

/// When and how often something happened.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Occurrences {
    /// The first time.
    pub first: u64,
    /// The last time.
    pub last: u64,
    /// How often.
    pub times: u64,
}

/// The requests with one credential from one address.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CredentialUse {
    /// `key` with the key's id, `token`, `certificate` or `console`.
    pub credential: String,
    /// The client's address.
    pub address: String,
    /// Whether the credential was no longer valid.
    pub refused: bool,
    /// When and how often.
    #[serde(flatten)]
    pub when: Occurrences,
}

/// What was done with one object.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ObjectActivity {
    pub uuid: String,
    /// Country and domain of the hub that published it; empty if that is unknown.
    pub origin: String,
    /// The strictest label that was read.
    pub tlp: Option<String>,
    /// The newest version that was read.
    pub version: Option<u64>,
    /// `read`, `downloaded`, `saved`, `stored`, `published` and `withdrew`.
    pub actions: BTreeSet<String>,
    /// The addresses from which that was done.
    pub addresses: BTreeSet<String>,
    /// Whether there are too many addresses to list them all.
    pub has_more_addresses: bool,
    /// The time of the first record.
    pub first: u64,
    /// The time of the last record.
    pub last: u64,
}

/// The responses of one route to one address, whose objects are not all named.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BulkRead {
    /// The method and the route's pattern.
    pub route: String,
    /// The client's address.
    pub address: String,
    /// The account's rights then.
    pub rights: String,
    /// The position of the change feed at the last response.
    pub feed_end: u64,
    /// The entries of the longest response.
    pub count: u64,
    /// When and how often.
    #[serde(flatten)]
    pub when: Occurrences,
}

/// An order, or the calls of one route.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Change {
    /// The order, or the method and the route's pattern.
    pub what: String,
    pub is_order: bool,
    /// When and how often.
    #[serde(flatten)]
    pub when: Occurrences,
}

/// A period of which records are missing, or may be.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Gap {
    /// Why.
    pub cause: GapCause,
    /// The period, and for an overflow the number of lost records.
    #[serde(flatten)]
    pub when: Occurrences,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Verification {
    /// Digests in the log that the stored records match.
    pub digests: u64,
    /// The records under those digests.
    pub records: u64,
    /// Digests whose records have expired.
    pub expired: u64,
    /// Records that are newer than the last digest in the log, and so are not checked.
    pub unsealed: u64,
    /// What does not match.
    pub findings: Vec<Finding>,
}

/// A part of the record that cannot be confirmed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Finding {
    /// What is wrong.
    pub kind: FindingKind,
    /// The origin line of the log.
    pub log: String,
    /// The index of the leaf.
    pub leaf: u64,
    /// When the leaf was written.
    pub at: u64,
}

cresset_hub::states! {
    /// Why a part of the record cannot be confirmed.
    FindingKind {
        /// Records were changed, added, removed or hidden from queries.
        Changed = "changed",
        /// All records are gone before their time.
        Deleted = "deleted",
        /// The hub later went on from an earlier state, as after a restore.
        RolledBack = "rolled-back",
        /// A digest cannot be read from the log.
        DigestMissing = "digest-missing",
    }
}
