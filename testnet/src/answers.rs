//! The parts of the commands' `--json` output that scenarios use.

use std::fmt;
use std::path::PathBuf;

use serde::Deserialize;

/// `cresset publish`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct PublishOutput {
    pub(crate) objects: Vec<PublishedObject>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct PublishedObject {
    pub(crate) uuid: String,
    pub(crate) version: u64,
    pub(crate) units: usize,
    pub(crate) hubs: Vec<HubRelease>,
    pub(crate) views: Vec<PublishedView>,
    pub(crate) release: Option<LeafPosition>,
}

impl PublishedObject {
    /// Every leaf that the response acknowledges.
    pub(crate) fn leaves(&self) -> impl Iterator<Item = &LeafPosition> {
        self.views.iter().map(|view| &view.leaf).chain(&self.release)
    }
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct HubRelease {
    pub(crate) country: String,
    pub(crate) released: Vec<Unit>,
    pub(crate) held: Vec<HeldUnit>,
    pub(crate) carrier: String,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Unit {
    pub(crate) label: String,
    pub(crate) tlp: String,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct HeldUnit {
    pub(crate) unit: Unit,
    pub(crate) rule: String,
    pub(crate) words: String,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct PublishedView {
    pub(crate) leaf: LeafPosition,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct LeafPosition {
    pub(crate) index: Option<u64>,
    pub(crate) leaf_hash: Option<String>,
}

/// `cresset status`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Status {
    pub(crate) origin: String,
    pub(crate) size: u64,
    pub(crate) signed_size: u64,
    pub(crate) gate: String,
    pub(crate) backed_up: u64,
    pub(crate) outbox: u64,
    pub(crate) peers: usize,
    pub(crate) objects: u64,
    pub(crate) lag: u64,
    pub(crate) envelopes_missing: u64,
}

/// `cresset peer list`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Peers {
    pub(crate) peers: Vec<Peer>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Peer {
    pub(crate) country: String,
    pub(crate) hub: String,
    pub(crate) standing: String,
    pub(crate) connection: String,
    pub(crate) log: String,
}

/// `cresset audit evidence`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Evidence {
    pub(crate) evidence: Vec<EvidenceItem>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct EvidenceItem {
    pub(crate) log_id: String,
    pub(crate) common: Option<u64>,
}

/// `cresset show`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct ShowOutput {
    pub(crate) summary: Summary,
    pub(crate) units: Vec<Unit>,
    pub(crate) anchoring: Anchoring,
    pub(crate) included: bool,
    pub(crate) native: serde_json::Value,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Summary {
    pub(crate) version: u64,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Anchoring {
    pub(crate) confirmed_by: Vec<String>,
}

/// `cresset list`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct ListOutput {
    pub(crate) objects: Vec<ListOutputEntry>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct ListOutputEntry {
    pub(crate) uuid: String,
    pub(crate) version: u64,
}

/// `cresset search`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct SearchCommandJson {
    pub(crate) values: Vec<FoundValue>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct FoundValue {
    pub(crate) objects: Vec<serde_json::Value>,
}

/// `cresset log`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Log {
    pub(crate) size: u64,
    pub(crate) root: String,
    pub(crate) note: Option<String>,
    pub(crate) leaves: Vec<Leaf>,
}

impl Log {
    /// Leaves under the newest signed head.
    pub(crate) fn signed_size(&self) -> Option<u64> {
        self.note.as_deref()?.lines().nth(1)?.parse().ok()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub(crate) struct Leaf {
    pub(crate) index: u64,
    pub(crate) kind: String,
    pub(crate) leaf_hash: String,
}

/// `cresset log fsck`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Fsck {
    pub(crate) findings: Vec<Finding>,
    /// Present after a repair.
    pub(crate) repair: Option<RepairOutput>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Finding {
    pub(crate) log: Option<String>,
    pub(crate) part: String,
    pub(crate) first: Option<u64>,
    pub(crate) fault: String,
    pub(crate) remedy: String,
    pub(crate) backup_only: bool,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let log = self.log.as_deref().unwrap_or("all");
        let first = self.first.unwrap_or_default();
        write!(f, "{} {} ({log} from {first}): {}", self.fault, self.part, self.remedy)
    }
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct RepairOutput {
    pub(crate) corrected: Vec<String>,
    pub(crate) dropped: Vec<String>,
    pub(crate) set_aside: Option<PathBuf>,
}

/// `cresset audit export`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct ExportOutput {
    pub(crate) files: u64,
    pub(crate) leaves: u64,
}

/// `cresset hub recover`.
#[derive(Clone, Debug, Deserialize)]
pub(crate) struct RecoverOutput {
    pub(crate) leaves: u64,
    pub(crate) openings: OpeningRecoveryCounts,
    pub(crate) envelopes: EnvelopeRecoveryCounts,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct OpeningRecoveryCounts {
    pub(crate) backups: u64,
    pub(crate) private: u64,
    pub(crate) held: u64,
    /// First and last leaf of each range.
    pub(crate) missing: Vec<(u64, u64)>,
}

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct EnvelopeRecoveryCounts {
    pub(crate) back: u64,
    pub(crate) missing: u64,
}
