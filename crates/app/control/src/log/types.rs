//! Reading logs: leaves, proofs, static tiles and fork evidence.

use cresset_hub::log::anchoring::AnchoringLevel;
use serde::{Deserialize, Serialize};

/// Whether a log leaf is signed, and which other Member States have witnessed it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Anchoring {
    pub level: AnchoringLevel,
    /// Other Member States that have confirmed the leaf.
    pub confirmed_by: Vec<String>,
    /// Other Member States with an active hub.
    pub of: usize,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LogQuery {
    /// Country, domain or origin of the log; this hub's own if absent.
    pub origin: Option<String>,
    /// First index; the tail if absent.
    pub from: Option<u64>,
    /// Maximum number of leaves.
    pub limit: Option<u64>,
}

/// A range of entries from one log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LogEntriesResponse {
    /// Origin line.
    pub origin: String,
    /// Hexadecimal log id.
    pub log_id: String,
    /// Number of leaves stored here.
    pub size: u64,
    /// The Merkle root at `size` leaves, in hexadecimal.
    pub root: String,
    /// The newest signed checkpoint.
    pub note: Option<String>,
    /// The leaves asked for.
    pub leaves: Vec<LeafResponse>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LeafResponse {
    pub index: u64,
    /// The leaf kind, such as `PUBLISH` or `PRIVATE`.
    pub kind: String,
    /// POSIX seconds, by the clock of the hub that writes the log.
    pub time: u64,
    /// Whether the leaf was sent with urgent priority.
    pub urgent: bool,
    /// Hexadecimal leaf hash.
    pub leaf_hash: String,
    /// A summary of the record that the leaf commits to, if this hub has it. Never contains a payload.
    pub summary: Option<String>,
}

/// Logs that signed two histories.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EvidenceResponse {
    /// The fork proofs, sorted by log and size.
    pub evidence: Vec<EvidenceItem>,
}

/// Proof that a log has forked.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EvidenceItem {
    /// Origin of the log.
    pub origin: String,
    /// Hexadecimal log id.
    pub log_id: String,
    /// Number of leaves that both histories share; absent if the fork point is not proven.
    pub common: Option<u64>,
    /// Sizes of the two checkpoints, the smaller first.
    pub sizes: [u64; 2],
    /// The evidence file in base64, for `cresset-audit evidence verify`.
    pub file: String,
}

/// `POST /v1/tiles` writes a log as static files into a directory on the hub's machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TilesRequest {
    /// Absolute path. An earlier export there is continued.
    pub directory: String,
    /// Country, domain or origin of the log; this hub's own if absent.
    pub origin: Option<String>,
}

/// The result of a tile export.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TilesResponse {
    pub directory: String,
    /// Origin of the log.
    pub origin: String,
    /// Leaves under the exported checkpoint.
    pub size: u64,
    /// Files written now.
    pub written: u64,
    /// Files that existed already.
    pub kept: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ProofQuery {
    /// Index of the leaf.
    pub index: u64,
    /// Country, domain or origin of the log; this hub's own if absent.
    pub origin: Option<String>,
}

/// A proof file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ProofResponse {
    /// Its text (C2SP tlog-proof).
    pub proof: String,
}
