//! Reading logs: leaves, proofs, static tiles and fork evidence.

pub mod commands;

use std::sync::Arc;

use axum::Router;
use cresset_api::routes::require_absolute_path;
use cresset_api::{Call, Operation, Routes};
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::log::anchoring::{AnchoringLevel, LogConfirmations};
use cresset_hub::publish::response::{LeafPosition, LeafState};
use cresset_protocol::codec;
use cresset_protocol::ids::{LeafIndex, LogId};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::events::ActionKind;
use cresset_protocol::log::evidence::EvidenceShare;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::merkle::{prove_inclusion, verify_inclusion};
use cresset_protocol::log::proof_file::ProofFile;
use cresset_protocol::log::record::Opening;
use cresset_provenance::Store;
use data_encoding::BASE64;
use serde::{Deserialize, Serialize};

const LOG_LEAVES_MAX: u64 = 1_000;

const LOG_LEAVES: u64 = 20;

/// Reads logs and builds proofs.
#[derive(Clone)]
pub struct LogQueryService {
    pub(super) store: Arc<Store>,
    pub(super) log: Arc<LocalLog>,
}

/// Request: `origin`, `from`, `limit`.
/// Response: a range of one log: size, root, note, leaves.
const READ: Operation<LogQuery, LogEntriesResponse> = Operation::get("/v1/log");

/// Response: logs that signed two histories, each with the proof as a file.
const EVIDENCE: Operation<(), EvidenceResponse> = Operation::get("/v1/evidence");

/// Request: `{"directory": "/absolute/path", "origin": "..."}`.
/// Response: a log is written there as C2SP tlog-tiles.
const EXPORT_TILES: Operation<TilesRequest, TilesResponse> =
    Operation::post("/v1/tiles").recorded_as(ActionKind::Export).naming("directory");

/// Request: `index`, `origin`.
/// Response: a C2SP tlog-proof file for one leaf.
const PROVE: Operation<ProofQuery, ProofResponse> = Operation::get("/v1/proof");

pub(crate) fn routes(logs: LogQueryService) -> Router {
    Routes::new(logs)
        .blocking(READ, |logs, _, LogQuery { origin, from, limit }| {
            logs.read_entries(&logs.resolve_log_or_own(origin.as_deref())?, from, limit.unwrap_or(LOG_LEAVES))
        })
        .blocking(EVIDENCE, list_fork_evidence)
        .blocking(EXPORT_TILES, export_tiles)
        .blocking(PROVE, |logs, _, query| logs.build_inclusion_proof(query))
        .finish()
}

fn list_fork_evidence(control: &LogQueryService, _: &Call, (): ()) -> Result<EvidenceResponse, ServiceError> {
    let directory = control.log.membership.snapshot().directory.clone();
    let mut evidence = Vec::new();
    for (log, _, bytes) in control.store.logs.all_evidence()? {
        let Ok(share) = codec::decode::<EvidenceShare>(&bytes, SHARE_BYTES_MAX) else { continue };
        let size = |note: &str| SignedCheckpoint::claims(note).map_or(0, |(checkpoint, _)| checkpoint.size.0);
        evidence.push(EvidenceItem {
            origin: directory.log(&log).map(|known| known.origin.clone()).unwrap_or_default(),
            log_id: log.to_string(),
            common: share.fork.as_ref().map(|fork| fork.index.0),
            sizes: [size(&share.older), size(&share.newer)],
            file: BASE64.encode(&bytes),
        });
    }
    Ok(EvidenceResponse { evidence })
}

/// Writes a log in the layout of C2SP tlog-tiles.
fn export_tiles(control: &LogQueryService, _: &Call, request: TilesRequest) -> Result<TilesResponse, ServiceError> {
    let directory = require_absolute_path(&request.directory)?;
    let log = control.resolve_log_or_own(request.origin.as_deref())?;
    let export = control.store.write_tiles(&log, &directory)?;
    Ok(TilesResponse {
        directory: request.directory,
        origin: control.store.logs.log(&log)?.origin,
        size: export.size.0,
        written: export.written,
        kept: export.kept,
    })
}

impl LogQueryService {
    /// Reads a page of a hub's append-only log for display: up to `limit` entries (leaves) starting at index
    /// `from`, or the last ones without `from`. Also returns the log's size, its root hash and its latest signed
    /// state. A range past the end is shortened, and is not an error.
    pub fn read_entries(&self, log: &LogId, from: Option<u64>, limit: u64) -> Result<LogEntriesResponse, ServiceError> {
        let record = self.store.logs.log(log)?;

        // The log is a Merkle tree. Its frontier, the right-hand edge, gives the size and the root.
        let frontier = self.store.logs.frontier(log)?;

        // Clamp the requested range to the page limit and to the end of the log.
        let size = frontier.size().0;
        let limit = limit.min(LOG_LEAVES_MAX);
        let from = from.unwrap_or_else(|| size.saturating_sub(limit)).min(size);
        let to = from.saturating_add(limit).min(size);

        let mut leaves = Vec::new();
        for (index, entry) in (from..).zip(self.store.logs.entries(log, from..to)?) {
            leaves.push(LeafResponse {
                index,
                kind: entry.leaf.kind.name().to_owned(),
                time: entry.leaf.time.0,
                urgent: entry.leaf.flags.urgent,
                leaf_hash: entry.leaf.hash().to_string(),
                summary: self.describe_leaf_record_kind(log, LeafIndex(index), entry.leaf.kind),
            });
        }

        // Add the latest signed checkpoint, and the root of the Merkle tree.
        let note = self.store.logs.head(log)?.map(|head| head.note);
        let root = frontier.root().to_string();
        Ok(LogEntriesResponse { origin: record.origin, log_id: log.to_string(), size, root, note, leaves })
    }

    pub(super) fn load_leaf_position(&self, log: &LogId, index: LeafIndex) -> LeafPosition {
        let head = self.store.logs.head(log).ok().flatten().filter(|head| head.head.size.0 > index.0);
        LeafPosition {
            state: if head.is_some() { LeafState::Signed } else { LeafState::Pending },
            origin: self.store.logs.log(log).map(|log| log.origin).unwrap_or_default(),
            index: Some(index.0),
            size: head.map(|head| head.head.size.0),
            leaf_hash: self.store.logs.entry(log, index).ok().map(|entry| entry.leaf.hash().to_string()),
        }
    }

    /// Finds the other Member States that have witnessed a leaf, by recording a checkpoint that covers it in their own logs.
    pub(super) fn find_witnessing_states(&self, log: &LogId, index: LeafIndex) -> Result<Anchoring, ServiceError> {
        let log = LogConfirmations::load(&self.store, &self.log.membership.snapshot(), log)?;

        let confirmed_by = log.countries_confirming_leaf(index).map(|country| country.to_string()).collect();
        Ok(Anchoring { level: log.client_facing_anchoring_level(index), confirmed_by, of: log.others })
    }

    pub(super) fn has_valid_inclusion_proof(&self, log: &LogId, index: LeafIndex) -> Result<bool, ServiceError> {
        let Some(head) = self.store.logs.head(log)?.filter(|head| head.head.size.0 > index.0) else {
            return Ok(false);
        };
        let leaf = self.store.logs.entry(log, index)?.leaf.hash();
        let tree = self.store.logs.tree(log)?;
        let proof = prove_inclusion(&tree, index, head.head.size);
        Ok(proof.is_ok_and(|proof| verify_inclusion(&leaf, index, head.head.size, &proof, &head.head.root).is_ok()))
    }

    fn describe_leaf_record_kind(&self, log: &LogId, index: LeafIndex, kind: LeafKind) -> Option<String> {
        let opening = self.store.logs.opening(log, index).ok().flatten()?;
        let record = cresset_protocol::log::kinds::RecordKind::of_share(&opening.share)?;
        Some(if kind == LeafKind::Private { format!("{record:?}") } else { format!("{record:?}, opening held") })
    }

    pub fn resolve_log_or_own(&self, text: Option<&str>) -> Result<LogId, ServiceError> {
        let Some(text) = text else { return Ok(self.log.id) };
        let snapshot = self.log.membership.snapshot();
        if let Some((_, log)) = snapshot.roster.log_by_origin(text) {
            return Ok(log.id);
        }
        let hub = snapshot.roster.find(text).map_err(ServiceError::not_found_with_message)?;
        hub.current_log().map(|log| log.id).ok_or_else(|| ServiceError::not_found("the hub's log"))
    }

    /// Builds a leaf's inclusion proof against the newest signed checkpoint that covers it.
    pub fn build_inclusion_proof(&self, query: ProofQuery) -> Result<ProofResponse, ServiceError> {
        let log = self.resolve_log_or_own(query.origin.as_deref())?;
        let store = &self.store;
        let index = LeafIndex(query.index);
        let tree = store.logs.tree(&log)?;
        let head = store.logs.head(&log)?.filter(|head| head.head.size.0 > index.0 && head.head.size <= tree.size());
        let head = head.ok_or_else(|| {
            ServiceError::not_found("a signed checkpoint that covers that leaf")
                .with_hint("`cresset log` shows how far the log is signed")
        })?;
        let path = prove_inclusion(&tree, index, head.head.size).map_err(ServiceError::integrity_error)?;
        let proof = ProofFile { leaf: store.logs.entry(&log, index)?.leaf, index, path, note: head.note };
        proof.verify().map_err(ServiceError::integrity_error)?;
        Ok(ProofResponse { proof: proof.to_text() })
    }

    /// Returns the record behind a leaf of this hub's log (its opening), and the leaf's inclusion proof.
    pub(super) fn load_opening_with_proof(&self, index: LeafIndex) -> Result<(Opening, String), ServiceError> {
        let proof = self.build_inclusion_proof(ProofQuery { index: index.0, origin: None })?.proof;
        let opening = self.store.logs.entry(&self.log.id, index)?.opening;
        Ok((opening.ok_or_else(|| ServiceError::internal("the leaf's commitment opening is missing"))?, proof))
    }
}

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
