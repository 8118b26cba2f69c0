//! `cresset log` and `cresset audit evidence`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::output::pluralise_count;
use cresset_api::{CommandError, CommandResult, ExitCode, Output, Table, files};
use cresset_hub::log::anchoring::AnchoringLevel;
use cresset_hub::text::{escape_untrusted, format_utc_time};
use data_encoding::BASE64;

use super::{
    Anchoring, EvidenceItem, EvidenceResponse, LogEntriesResponse, LogQuery, ProofQuery, TilesRequest, TilesResponse,
};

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
    output.print_success(&client.call(super::READ, &query)?, render_log)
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

/// Hash digits to show; enough to distinguish leaves. `--json` has the full hash.
const HASH_DIGITS: usize = 12;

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
    let answer = client.call(super::EVIDENCE, &())?;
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

pub fn export_tiles(client: &ControlClient, arguments: &ExportTilesArguments, output: Output) -> CommandResult {
    let directory = files::to_absolute_path(&arguments.directory)?;
    let request = TilesRequest { directory: directory.to_string_lossy().into_owned(), origin: arguments.log.clone() };
    output.print_success(
        &client.call(super::EXPORT_TILES, &request).map_err(ClientError::with_write_hint)?,
        render_tile_export,
    )
}

pub fn write_proof(client: &ControlClient, arguments: &ProveArguments) -> CommandResult {
    let proof = fetch_proof(client, arguments.log.as_deref(), arguments.index)?;
    if let Some(file) = &arguments.out {
        files::write(file, proof.as_bytes())?;
    } else {
        cresset_cli::print_or_exit(proof.as_bytes());
    }
    Ok(ExitCode::Ok)
}

pub(crate) fn fetch_proof(client: &ControlClient, log: Option<&str>, index: u64) -> Result<String, CommandError> {
    Ok(client.call(super::PROVE, &ProofQuery { index, origin: log.map(String::from) })?.proof)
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
