//! The requests and results of store checks, backups and restores, as JSON and as text.

use cresset_api::Table;
use cresset_api::output::{format_byte_size, format_warning_lines, pluralise_count};
use cresset_hub::text::escape_untrusted;
use cresset_provenance::fsck::{DamageKind, StorePart};
use serde::{Deserialize, Serialize};

/// The `part` of a finding about an attachment file, which a store repair cannot recover.
pub const ATTACHMENT_PART: &str = "attachment";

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
    #[serde(skip_serializing_if = "Option::is_none")]
    pub not_decrypted: Option<String>,
    /// The repair that preceded the check.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub repair: Option<RepairResponse>,
}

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
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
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

/// Renders the result of a store check or repair.
pub fn render_fsck(answer: &FsckResponse) -> String {
    let mut text = answer.repair.as_ref().map_or_default(render_repair);
    text.push_str(&format!(
        "Checked {} leaves, {} signed heads, {} openings, {} envelopes, {} objects.\n",
        answer.leaves, answer.heads, answer.openings, answer.envelopes, answer.objects
    ));
    if let Some(reason) = &answer.not_decrypted {
        text.push_str(&format!(
            "Payloads were not decrypted, so a wrong data key would go undetected: {}\n",
            escape_untrusted(reason)
        ));
    }

    if answer.findings.is_empty() {
        text.push_str("No damage found.\n");
        return text;
    }

    let mut table = Table::with_heading(0, &["log", "part", "leaves", "is", "remedy"]);
    for finding in &answer.findings {
        let log = finding.log.as_deref().unwrap_or("all");
        table.add_row([log, &finding.part, &format_leaf_range(finding), &finding.fault, &finding.remedy]);
    }
    text.push_str(&table.render());

    if answer.findings.iter().any(FsckFinding::concerns_undecryptable_objects) {
        text.push_str(&format!(
            "{} objects cannot be read. If their data keys are lost, a backup from before the loss recovers all of them: \
             move db/ and erase/ aside and run `cresset hub restore`. `--repair --discard-unreadable` discards those that cannot \
             be recovered.\n",
            answer.unreadable_objects
        ));
    }
    text + suggest_next_step(answer)
}

/// Says what to do about the damage. A repair cannot recover attachments, so it is not suggested for them alone.
fn suggest_next_step(answer: &FsckResponse) -> &'static str {
    match &answer.repair {
        None if answer.findings.iter().all(|finding| finding.part == ATTACHMENT_PART) => "",
        Some(_) => {
            "Start the node: it fetches the missing data from its peers, and does not serve that data until then.\n"
        }
        None => "Stop the node and run `cresset log fsck --repair`.\n",
    }
}

fn render_repair(repair: &RepairResponse) -> String {
    let mut text = format!(
        "Corrected {} bytes, dropped {} unreadable ranges, then found {} problems.\n",
        repair.corrected.len(),
        repair.dropped.len(),
        repair.found
    );
    if repair.discarded > 0 {
        text.push_str(&format!("Discarded {} unreadable objects and documents.\n", repair.discarded));
    }
    if let Some(path) = &repair.set_aside {
        text.push_str(&format!("The damaged database is in {}; delete it when all is well.\n", escape_untrusted(path)));
    }
    text
}

fn format_leaf_range(finding: &FsckFinding) -> String {
    match (finding.first, finding.end) {
        (Some(first), Some(end)) if end > first + 1 => format!("{first} to {}", end - 1),
        (Some(first), _) => first.to_string(),
        _ => String::new(),
    }
}

/// Renders the result of a backup.
pub fn render_backup_summary(answer: &BackupResponse) -> String {
    if answer.faulty {
        return format!(
            "The backup in {}/{} is written, but it is not good. Keep it and the earlier ones, correct the following, \
             and back up again.\n{}",
            escape_untrusted(&answer.directory),
            escape_untrusted(&answer.name),
            format_warning_lines(&answer.warnings)
        );
    }

    let pruning = answer.pruned.as_ref().map(|pruned| {
        format!("Deleted {}, and kept {}.\n", pluralise_count(pruned.deleted.len(), "old backup"), pruned.kept.len())
    });
    let pruning = pruning.unwrap_or_default();
    format!(
        "Backed up {} leaves of the own log and everything else: {} files, {}, of which {} are new, in {}/{}\n{pruning}\
         Keep the whole directory on another disk or machine. To restore it you also need the configuration and the \
         recovery file, and without escrow the token.\n{}",
        answer.signed_size,
        answer.files,
        format_byte_size(answer.bytes),
        format_byte_size(answer.new_bytes),
        escape_untrusted(&answer.directory),
        escape_untrusted(&answer.name),
        format_warning_lines(&answer.warnings)
    )
}

/// Renders the result of a restore, with the next steps.
pub fn render_restore(answer: &BackupResponse, fenced: bool, next_step: &str) -> String {
    let fence = if fenced {
        "The anti-rollback fence on this machine is newer than the backup, so the node knows that it was restored"
    } else {
        "There is no anti-rollback fence, so the node assumes that it was restored"
    };
    let rolled_back = answer.rolled_back.iter().map(|note| format!("  - {note}\n")).collect::<Vec<_>>().concat();
    format!(
        "Restored {} files with {} signed leaves of this hub's log from {}/{}\n{fence}: it signs nothing until a majority \
         of the hubs has reported the newest head of its log, and fetches from them what the backup lacks.\n\
         These are as old as the backup:\n{rolled_back}{}Next: {next_step}\n",
        answer.files,
        answer.signed_size,
        escape_untrusted(&answer.directory),
        escape_untrusted(&answer.name),
        format_warning_lines(&answer.warnings)
    )
}
