//! Checking the store, and backing it up.

use cresset_provenance::fsck::{DamageKind, StorePart};
use serde::{Deserialize, Serialize};

/// The progress of a store check. `GET /v1/fsck` returns it; `POST` starts a check, unless one is running.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct FsckState {
    /// Whether a check is running.
    pub running: bool,
    /// The part of the store that is being checked.
    pub part: String,
    /// Number of leaves, envelopes or objects checked in that part.
    pub done: u64,
    /// Total number of items in that part, if known in advance.
    pub total: Option<u64>,
    /// The result of the last check.
    pub report: Option<FsckResponse>,
    /// The error that aborted the last check.
    pub failure: Option<String>,
}

/// The result of a store check.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct FsckResponse {
    /// Number of log leaves whose hashes were checked.
    pub leaves: u64,
    /// Number of signed checkpoints checked against the Merkle tree.
    pub heads: u64,
    /// Number of commitment openings (the records behind log leaves) checked.
    pub openings: u64,
    /// Number of encrypted envelopes checked against their headers.
    pub envelopes: u64,
    /// Objects checked.
    pub objects: u64,
    /// The problems found; empty if the store is intact.
    pub findings: Vec<FsckFinding>,
    /// Objects that cannot be read, because their data key or their content is lost.
    #[serde(default)]
    pub unreadable_objects: u64,
    /// Why payloads were checked only for presence, and not decrypted.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub not_decrypted: Option<String>,
    /// The repair that preceded the check.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub repair: Option<RepairResponse>,
}

/// The `part` of a finding about an attachment file, which a store repair cannot recover.
pub const ATTACHMENT_PART: &str = "attachment";

/// A problem found in the store.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FsckFinding {
    /// Origin line (name) of the affected log.
    pub log: Option<String>,
    /// The affected part of the store, such as `leaves`, `tiles` or `envelopes`.
    pub part: String,
    /// Index of the first affected leaf.
    pub first: Option<u64>,
    /// Index after the last affected leaf.
    pub end: Option<u64>,
    /// `unreadable`, `missing` or `wrong`.
    pub fault: String,
    /// How to recover the data.
    pub remedy: String,
    /// Whether the data can be recovered only from a backup.
    pub backup_only: bool,
}

impl FsckFinding {
    /// Whether the finding concerns objects that are present but cannot be decrypted.
    pub fn concerns_undecryptable_objects(&self) -> bool {
        self.part == StorePart::Objects.to_string() && self.fault == DamageKind::Unreadable.to_string()
    }
}

/// What a repair did.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RepairResponse {
    /// Bytes that were corrected using their checksums, as `file:offset`.
    pub corrected: Vec<String>,
    /// Column families from which an unreadable range of rows was dropped.
    pub dropped: Vec<String>,
    /// Findings before the repair.
    pub found: usize,
    /// Path of the damaged database, if it was replaced by a copy.
    pub set_aside: Option<String>,
    /// Number of unreadable objects and documents that were discarded.
    #[serde(default)]
    pub discarded: u64,
}

/// `POST /v1/backup` writes a backup into a directory on the hub's machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupRequest {
    /// Absolute path. The backup is incremental if the directory has earlier ones.
    pub directory: String,
    /// If this backup is good, then delete those that are older than this many seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub keep_s: Option<u64>,
}

/// A backup, made or restored.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackupResponse {
    pub directory: String,
    /// Name of this backup's subdirectory.
    pub name: String,
    /// Number of files.
    pub files: u64,
    /// Total size in bytes.
    pub bytes: u64,
    /// Bytes that earlier backups did not have.
    pub new_bytes: u64,
    /// Size of this hub's log at its last signed checkpoint.
    pub signed_size: u64,
    /// Whether the new backup cannot be relied on. The warnings say why.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub faulty: bool,
    /// What the backup lacks, or what the restore did not bring back.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// After a restore: each kind of data that was rolled back, with the consequence.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rolled_back: Vec<String>,
    /// The result of `keep_s`. If that was given and this is absent, a warning says why.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pruned: Option<PrunedBackups>,
}

/// The backups of a directory after the old ones were deleted, by name.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PrunedBackups {
    pub deleted: Vec<String>,
    pub kept: Vec<String>,
}

/// Whether the store accepts writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskState {
    #[default]
    Works,
    /// What is wrong, and what to do.
    #[serde(untagged)]
    Faulty(String),
}
