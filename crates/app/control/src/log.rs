//! `cresset log` and `cresset audit evidence`: leaves, proofs, static tiles and fork evidence.

use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use clap::{Args, Subcommand};
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::output::pluralise_count;
use cresset_api::routes::require_absolute_path;
use cresset_api::{Call, CommandError, CommandResult, ExitCode, Operation, Output, Routes, Table, files};
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::log::anchoring::{AnchoringLevel, LogConfirmations};
use cresset_hub::publish::response::{LeafPosition, LeafState};
use cresset_hub::text::{escape_untrusted, format_utc_time};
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

/// Hash digits to show; enough to distinguish leaves. `--json` has the full hash.
const HASH_DIGITS: usize = 12;

/// Reads logs and builds proofs.
#[derive(Clone)]
pub struct LogQueryService {
    pub(super) store: Arc<Store>,
    pub(super) log: Arc<LocalLog>,
}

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
            origin: directory.log(&log).map_or_default(|known| known.origin.clone()),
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
            origin: self.store.logs.log(log).map_or_default(|log| log.origin),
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
        Ok(ProofResponse { proof: self.prove_leaf(&log, LeafIndex(query.index))? })
    }

    /// The C2SP tlog-proof of a leaf.
    pub(super) fn prove_leaf(&self, log: &LogId, index: LeafIndex) -> Result<String, ServiceError> {
        let store = &self.store;
        let tree = store.logs.tree(log)?;
        let head = store.logs.head(log)?.filter(|head| head.head.size.0 > index.0 && head.head.size <= tree.size());
        let head = head.ok_or_else(|| {
            ServiceError::not_found("a signed checkpoint that covers that leaf")
                .with_hint("`cresset log` shows how far the log is signed")
        })?;
        let path = prove_inclusion(&tree, index, head.head.size).map_err(ServiceError::integrity_error)?;
        let proof = ProofFile { leaf: store.logs.entry(log, index)?.leaf, index, path, note: head.note };
        proof.verify().map_err(ServiceError::integrity_error)?;
        Ok(proof.to_text())
    }

    /// Returns the record behind a leaf of this hub's log (its opening), and the leaf's inclusion proof.
    pub(super) fn load_opening_with_proof(&self, index: LeafIndex) -> Result<(Opening, String), ServiceError> {
        let proof = self.prove_leaf(&self.log.id, index)?;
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

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset log EE --limit 20",
    "cresset log fsck",
    "cresset log export-tiles /var/spool/cresset/tiles",
    "cresset log prove 42 -o entry.proof",
    "cresset audit evidence --out proofs/",
];

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct LogArguments {
    #[command(subcommand)]
    pub command: Option<LogCommand>,
    /// Country, domain or origin of the log [default: this hub's log].
    origin: Option<String>,
    /// Index of the first entry [default: show the newest entries].
    #[arg(long, value_name = "N")]
    from: Option<u64>,
    /// Show at most this many entries.
    #[arg(long, value_name = "N")]
    limit: Option<u64>,
}

#[derive(Debug, Subcommand)]
pub enum LogCommand {
    /// Check all stored data for damage.
    Fsck(FsckArguments),
    /// Export a log as static files for a web server.
    ///
    /// The layout is C2SP tlog-tiles, without an Ed25519 signature. Use one directory per log; running it again adds the new entries.
    ExportTiles(ExportTilesArguments),
    /// Write an inclusion proof for one log entry (C2SP tlog-proof, without an Ed25519 signature).
    Prove(ProveArguments),
}

pub fn show_log(client: &ControlClient, arguments: &LogArguments, output: Output) -> CommandResult {
    let query = LogQuery { origin: arguments.origin.clone(), from: arguments.from, limit: arguments.limit };
    output.print_success(&client.call(READ, &query)?, render_log)
}

#[derive(Debug, Args)]
pub struct FsckArguments {
    /// Repair damage; the hub must be stopped. It fetches missing data from other hubs at its next start. Data that only a backup has is listed.
    #[arg(long)]
    pub repair: bool,
    /// Discard objects and drafts that cannot be decrypted. Try restoring a backup first.
    #[arg(long, requires = "repair")]
    pub discard_unreadable: bool,
}

pub(crate) fn describe_log_witness_status(anchoring: &Anchoring) -> String {
    if anchoring.confirmed_by.is_empty() {
        return anchoring.level.to_string();
    }
    // Witnesses vouch for the log, not for the content, so the word "confirmed" would mislead.
    let level =
        if anchoring.level == AnchoringLevel::Confirmed { String::new() } else { format!("{}; ", anchoring.level) };
    let hubs = pluralise_count(anchoring.confirmed_by.len(), "hub");
    format!("{level}log entry witnessed by {hubs} ({})", anchoring.confirmed_by.join(" "))
}

/// Renders a range of log entries.
fn render_log(answer: &LogEntriesResponse) -> String {
    let mut facts = Table::new(0);
    facts.add_row(["log", &answer.origin]);
    facts.add_row(["id", &answer.log_id]);
    facts.add_row(["size", &answer.size.to_string()]);
    facts.add_row(["root", &answer.root]);
    let mut leaves = Table::with_heading(0, &["index", "kind", "time", "lane", "leaf hash", "what"]);
    for entry in &answer.leaves {
        let lane = if entry.urgent { "urgent" } else { "" };
        let hash: String = entry.leaf_hash.chars().take(HASH_DIGITS).collect();
        let what = entry.summary.as_deref().unwrap_or_default();
        leaves.add_row([&entry.index.to_string(), &entry.kind, &format_utc_time(entry.time), lane, &hash, what]);
    }
    format!("{}\n{}", facts.render(), leaves.render())
}

/// Renders the list of forked logs.
fn render_evidence(answer: &EvidenceResponse) -> String {
    if answer.evidence.is_empty() {
        return "No log is known to have signed two histories.\n".to_owned();
    }
    let mut table = Table::with_heading(0, &["log", "checkpoints", "in common"]);
    for item in &answer.evidence {
        let [older, newer] = item.sizes;
        let common = item.common.map_or_else(|| "unknown".to_owned(), |common| format!("{common} leaves"));
        table.add_row([&item.origin, &format!("of {older} and {newer} leaves"), &common]);
    }
    table.render()
}

fn render_tile_export(answer: &TilesResponse) -> String {
    let TilesResponse { size, written, kept, .. } = answer;
    let origin = escape_untrusted(&answer.origin);
    let directory = escape_untrusted(&answer.directory);
    format!("Wrote {origin} with {size} leaves to {directory}: {written} files are new, {kept} existed already.\n")
}

#[derive(Debug, Args)]
pub struct EvidenceArguments {
    /// Write the proofs to this directory, for `cresset-audit evidence verify`.
    #[arg(long, short, value_name = "DIRECTORY")]
    out: Option<PathBuf>,
}

pub fn show_and_save_evidence(client: &ControlClient, arguments: &EvidenceArguments, output: Output) -> CommandResult {
    let answer = client.call(EVIDENCE, &())?;
    output.print(&answer, render_evidence);
    if let Some(directory) = &arguments.out {
        std::fs::create_dir_all(directory).map_err(|source| CommandError::file_error(directory, source))?;
        for item in &answer.evidence {
            let path = directory.join(build_evidence_file_name(item));
            let bytes = BASE64.decode(item.file.as_bytes()).unwrap_or_default();
            files::write(&path, &bytes)?;
            eprintln!("wrote {}", path.display());
        }
    }
    Ok(ExitCode::Ok)
}

/// A file name made of the origin and sizes, without characters that are special to file systems or shells.
fn build_evidence_file_name(item: &EvidenceItem) -> String {
    let [older, newer] = item.sizes;
    let plain = |character: char| character.is_ascii_alphanumeric() || ".-".contains(character);
    let origin: String = item.origin.chars().map(|one| if plain(one) { one } else { '-' }).collect();
    format!("{origin}-{older}-{newer}.cbor")
}

#[derive(Debug, Args)]
pub struct ExportTilesArguments {
    /// Where to write the files.
    pub(crate) directory: PathBuf,
    /// Country, domain or origin of the log [default: this hub's log].
    #[arg(long, value_name = "LOG")]
    pub(crate) log: Option<String>,
}

#[derive(Debug, Args)]
pub struct ProveArguments {
    /// Index of the log entry.
    index: u64,
    /// Country, domain or origin of the log [default: this hub's log].
    #[arg(long, value_name = "LOG")]
    log: Option<String>,
    /// Where to write the proof [default: standard output].
    #[arg(long, short, value_name = "FILE")]
    out: Option<PathBuf>,
}

pub fn run_export_tiles_command(
    client: &ControlClient,
    arguments: &ExportTilesArguments,
    output: Output,
) -> CommandResult {
    let directory = files::to_absolute_path(&arguments.directory)?;
    let request = TilesRequest { directory: directory.to_string_lossy().into_owned(), origin: arguments.log.clone() };
    output
        .print_success(&client.call(EXPORT_TILES, &request).map_err(ClientError::with_write_hint)?, render_tile_export)
}

pub fn write_proof(client: &ControlClient, arguments: &ProveArguments) -> CommandResult {
    let proof = client.call(PROVE, &ProofQuery { index: arguments.index, origin: arguments.log.clone() })?.proof;
    if let Some(file) = &arguments.out {
        files::write(file, proof.as_bytes())?;
    } else {
        cresset_cli::print_or_exit(proof.as_bytes());
    }
    Ok(ExitCode::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_name_stays_in_its_directory() {
        let item = EvidenceItem {
            origin: "at.hub.example/prov/1".into(),
            log_id: String::new(),
            common: None,
            sizes: [7, 9],
            file: String::new(),
        };
        assert_eq!(build_evidence_file_name(&item), "at.hub.example-prov-1-7-9.cbor");
    }
}
