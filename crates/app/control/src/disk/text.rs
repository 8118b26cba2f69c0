//! Answers about the disk in words.

use cresset_api::Table;
use cresset_api::output::{bytes, warnings};
use cresset_hub::text::clean;

use super::types::{ATTACHMENT_PART, BackupAnswer, FsckAnswer, FsckFinding, RepairAnswer};

/// A look through the store, or a repair of it.
pub fn fsck(answer: &FsckAnswer) -> String {
    let mut text = answer.repair.as_ref().map(repair).unwrap_or_default();
    text.push_str(&format!(
        "Looked at {} leaves, {} signed heads, {} openings, {} envelopes, {} objects.\n",
        answer.leaves, answer.heads, answer.openings, answer.envelopes, answer.objects
    ));
    if let Some(reason) = &answer.not_decrypted {
        text.push_str(&format!("Payloads were not decrypted, so a wrong data key would not show: {}\n", clean(reason)));
    }
    if answer.findings.is_empty() {
        text.push_str("Everything is as it was written.\n");
        return text;
    }
    let mut table = Table::headed(0, &["log", "part", "leaves", "is", "remedy"]);
    for finding in &answer.findings {
        let log = finding.log.as_deref().unwrap_or("all");
        table.row([log, &finding.part, &range(finding), &finding.fault, &finding.remedy]);
    }
    text.push_str(&table.render());
    if answer.findings.iter().any(FsckFinding::is_lost_key) {
        text.push_str(&format!(
            "{} objects cannot be read. If their data keys are lost, a backup from before the loss brings all of them back: move db/ \
             and erase/ aside and run `cresset restore`. `--repair --discard-unreadable` gives up those that nobody has.\n",
            answer.unreadable_objects
        ));
    }
    text.push_str(match &answer.repair {
        None if answer.findings.iter().all(|finding| finding.part == ATTACHMENT_PART) => "",
        Some(_) => "Start the node: what peers have comes back by itself, and is refused until then.\n",
        None => "Stop the node and run `cresset log fsck --repair`.\n",
    });
    text
}

fn repair(repair: &RepairAnswer) -> String {
    let mut text = format!(
        "Put {} wrong bytes right, dropped {} unreadable stretches, found {} things wrong after that.\n",
        repair.corrected.len(),
        repair.dropped.len(),
        repair.found
    );
    if repair.discarded > 0 {
        text.push_str(&format!("Gave up {} unreadable objects and documents.\n", repair.discarded));
    }
    if let Some(path) = &repair.set_aside {
        text.push_str(&format!("The damaged database is in {}; delete it when all is well.\n", clean(path)));
    }
    text
}

fn range(finding: &FsckFinding) -> String {
    match (finding.first, finding.end) {
        (Some(first), Some(end)) if end > first + 1 => format!("{first} to {}", end - 1),
        (Some(first), _) => first.to_string(),
        _ => String::new(),
    }
}

/// A backup that was made.
pub fn backup(answer: &BackupAnswer) -> String {
    format!(
        "Backed up {} leaves of the own log and everything else: {} files, {}, of which {} are new, in {}/{}\n\
         Keep the whole directory on another disk or machine. To restore it you also need the token and the configuration.\n{}",
        answer.signed_size,
        answer.files,
        bytes(answer.bytes),
        bytes(answer.new_bytes),
        clean(&answer.directory),
        clean(&answer.name),
        warnings(&answer.warnings)
    )
}

/// A backup that was restored, and what comes next.
pub fn restored(answer: &BackupAnswer, fenced: bool) -> String {
    let fence = if fenced {
        "The fence of this machine is newer than the backup, so that the node knows that it was restored"
    } else {
        "There is no fence, so that the node takes itself for restored"
    };
    let rolled_back = answer.rolled_back.iter().map(|note| format!("  - {note}\n")).collect::<Vec<_>>().concat();
    format!(
        "Restored {} files with {} signed leaves of the own log from {}/{}\n\
         {fence}: it signs nothing until a majority of the hubs has told it the newest head of its log, and takes back \
         from them what the backup lacks. Start it with `systemctl start cresset` while peers can be reached, and watch \
         `cresset status`. The guide docs/guides/recovery.md has the rest.\n\
         These are as old as the backup:\n{rolled_back}{}",
        answer.files,
        answer.signed_size,
        clean(&answer.directory),
        clean(&answer.name),
        warnings(&answer.warnings)
    )
}
