//! Text output of store checks, backups and restores.

use cresset_api::Table;
use cresset_api::output::{format_byte_size, format_warning_lines, pluralise_count};
use cresset_hub::text::escape_untrusted;

use super::types::{ATTACHMENT_PART, BackupResponse, FsckFinding, FsckResponse, RepairResponse};

/// Renders the result of a store check or repair.
pub fn render_fsck(answer: &FsckResponse) -> String {
    let mut text = answer.repair.as_ref().map(render_repair).unwrap_or_default();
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
