//! Checking the store, and backing it up.

use cresset_provenance::fsck::{Fault, Part};
use serde::{Deserialize, Serialize};

/// `GET /v1/fsck` tells how far a look through the store is; `POST` begins one, unless one is under way.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct FsckState {
    /// Whether one is under way.
    pub running: bool,
    /// What is being looked at.
    pub part: String,
    /// Leaves, envelopes or objects seen of it.
    pub done: u64,
    /// How many there are, where that is known beforehand.
    pub total: Option<u64>,
    /// What the last one found.
    pub report: Option<FsckAnswer>,
    /// Why the last one could not look at all.
    pub failure: Option<String>,
}

/// What a look through the store found.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct FsckAnswer {
    /// Leaves hashed.
    pub leaves: u64,
    /// Signed heads compared with the tree.
    pub heads: u64,
    /// Openings compared with their leaves.
    pub openings: u64,
    /// Envelopes compared with their headers.
    pub envelopes: u64,
    /// Objects looked at.
    pub objects: u64,
    /// What is wrong; empty if everything is as it was written.
    pub findings: Vec<FsckFinding>,
    /// Objects that cannot be read, because their data key or their content is lost.
    #[serde(default)]
    pub unreadable_objects: u64,
    /// Why payloads were looked for but not decrypted.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub not_decrypted: Option<String>,
    /// What a repair did before that.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub repair: Option<RepairAnswer>,
}

/// The `part` of a finding about the file of an attachment, which no repair of the store brings back.
pub const ATTACHMENT_PART: &str = "attachment";

/// One thing that is wrong.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FsckFinding {
    /// Origin of the log that it belongs to.
    pub log: Option<String>,
    /// What it is: `leaves`, `tiles`, `envelopes`...
    pub part: String,
    /// First leaf that it concerns.
    pub first: Option<u64>,
    /// End of the leaves that it concerns, exclusive.
    pub end: Option<u64>,
    /// `unreadable`, `missing` or `wrong`.
    pub fault: String,
    /// What brings it back.
    pub remedy: String,
    /// Whether only a backup has it.
    pub backup_only: bool,
}

impl FsckFinding {
    /// Whether it is about objects that are there and cannot be decrypted.
    pub fn is_lost_key(&self) -> bool {
        self.part == Part::Objects.to_string() && self.fault == Fault::Unreadable.to_string()
    }
}

/// What a repair did.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RepairAnswer {
    /// Wrong bytes that their checksums put right, as `file:offset`.
    pub corrected: Vec<String>,
    /// Families in which a stretch of rows was unreadable and dropped.
    pub dropped: Vec<String>,
    /// Findings before the repair.
    pub found: usize,
    /// The damaged database, if a copy took its place.
    pub set_aside: Option<String>,
    /// Unreadable objects and documents that were given up.
    #[serde(default)]
    pub discarded: u64,
}

/// `POST /v1/backup` writes a backup into a directory on the hub's machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupRequest {
    /// Absolute path. Earlier backups there are built upon.
    pub directory: String,
}

/// A backup, made or restored.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BackupAnswer {
    /// Where it is.
    pub directory: String,
    /// Its folder there.
    pub name: String,
    /// Its files.
    pub files: u64,
    /// Their length in bytes.
    pub bytes: u64,
    /// Bytes that earlier backups did not have.
    pub new_bytes: u64,
    /// Leaves of the own log under the last signed head.
    pub signed_size: u64,
    /// What the backup lacks, or what the restore did not bring back.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// After a restore: the data that is as old as the backup, each with what follows from that.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rolled_back: Vec<String>,
}

/// Whether the store takes writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskState {
    #[default]
    Works,
    /// What is wrong, and what to do.
    #[serde(untagged)]
    Faulty(String),
}
