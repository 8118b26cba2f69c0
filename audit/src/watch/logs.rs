//! Extends a watched log with a bundle's checkpoints, leaves and public records.

use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::ids::{NodeHash, TreeSize, UnixSeconds};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::evidence::EvidenceShare;
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::log::merkle::{Frontier, NodeSource};
use cresset_protocol::log::public::{PublicShare, ShareError};
use cresset_protocol::log::tile::TILE_WIDTH;

use super::error::{IntakeError, IntakeResult, ensure_valid, wrap_as_invalid_intake_error};
use super::leaves::LogReader;
use super::state::{FindingKind, Prerequisite, SizeAt, WatchedLog};
use super::tree::{StoredTree, frontier_nodes};
use crate::formatting::format_error;
use crate::membership::{find_log_entry, verify_fork_evidence};
use crate::tiles::ReplayedTree;

/// How long after its time stamp a checkpoint may still be with the token, and so be absent from an honest export.
const SIGNING_SECONDS_MAX: u64 = 300;
pub(super) const FORK: &str = "it has signed two different histories";

/// Findings as kind, subject and description.
pub(super) type NewFindings = Vec<(FindingKind, String, String)>;

/// Compares the bundle's newest checkpoint with what is known. `exported` is the bundle's time, if the log's hub signed it.
pub(super) fn verify_and_record_newest_checkpoint(
    reader: &LogReader<'_>,
    log: &mut WatchedLog,
    tree: &StoredTree,
    exported: Option<u64>,
    findings: &mut NewFindings,
) -> IntakeResult<()> {
    verify_and_report_evidence_files(reader, findings)?;

    let size = reader.listed.size.0;
    let Some(signed) = reader.verify_checkpoint(&reader.paths().checkpoint(), size)? else { return Ok(()) };
    record_signed_size(reader, log, signed.timestamp.0, exported);
    if let Some(time) = exported {
        record_exported_size(reader, log, time);
    }

    report_rollback(reader, log, findings);

    // Another root for a size that is already verified means that the hub signed two histories.
    if size <= log.verified.size && tree.root_at(size)? != signed.checkpoint.root {
        return Err(IntakeError::Fork);
    }
    Ok(())
}

/// Reports a later export with fewer leaves, which means that the hub has dropped leaves that it had signed.
fn report_rollback(reader: &LogReader<'_>, log: &WatchedLog, findings: &mut NewFindings) {
    if log.exported.size < log.largest.size && log.exported.time > log.largest.time {
        let message = format!("its hub exported {} leaves after it had signed {}", log.exported.size, log.largest.size);
        findings.push((FindingKind::Rollback, reader.entry.origin.clone(), message));
    }
}

/// Remembers the largest signed size, and a time by which the hub must have stored that checkpoint.
fn record_signed_size(reader: &LogReader<'_>, log: &mut WatchedLog, signed_at: u64, exported: Option<u64>) {
    let size = reader.listed.size.0;
    let reached_by = signed_at.saturating_add(SIGNING_SECONDS_MAX).min(exported.unwrap_or(u64::MAX));
    if size == log.largest.size {
        log.largest.time = log.largest.time.min(reached_by);
    } else if size > log.largest.size && may_signing_keys_extend_log(reader, log, signed_at) {
        log.largest = SizeAt { size, time: reached_by };
        log.newest = signed_at;
    }
}

/// Remembers the size in the hub's newest export. A log that a new generation replaced is rightly cut back, so it is skipped.
fn record_exported_size(reader: &LogReader<'_>, log: &mut WatchedLog, time: u64) {
    let is_current = reader.hub.current_log().is_some_and(|current| current.id == reader.listed.log);
    if is_current && time > log.exported.time {
        log.exported = SizeAt { size: reader.listed.size.0, time };
    }
}

/// Verifies the fork evidence that the bundle stores beside the log, and reports each proven fork.
fn verify_and_report_evidence_files(reader: &LogReader<'_>, findings: &mut NewFindings) -> IntakeResult<()> {
    let prefix = format!("logs/{}/evidence/", reader.listed.log);
    for path in reader.bundle.below(&prefix) {
        let share: EvidenceShare =
            codec::decode(&reader.bundle.require(path)?, SHARE_BYTES_MAX).map_err(wrap_as_invalid_intake_error)?;
        let origin = verify_fork_and_name_log(reader, &share).map_err(IntakeError::Invalid)?;
        findings.push((FindingKind::Fork, origin, FORK.to_owned()));
    }
    Ok(())
}

/// Extends the auditor's copy of a hub's log with the new entries (leaves) in an export. Their hashes are stored in
/// the Merkle `tree`, whose root must then match a checkpoint, the hub's signed statement of the log's size and
/// root. Does nothing without new entries or a usable checkpoint. After an error, `log` and `findings` are
/// unchanged.
pub(super) fn verify_and_append_new_leaves(
    reader: &LogReader<'_>,
    log: &mut WatchedLog,
    tree: &StoredTree,
    findings: &mut NewFindings,
) -> IntakeResult<()> {
    // Only leaves under a valid signed checkpoint are added.
    let known_size = log.verified.size;
    let Some(end) = reader.find_end_of_new_leaves(known_size, Prerequisite::Leaves)? else { return Ok(()) };
    let path = reader.paths().checkpoint_at(TreeSize(end));
    let Some(signed) = reader.verify_checkpoint(&path, end)? else { return Ok(()) };

    // Keys that the log has already replaced must not extend it, since a thief could backdate a checkpoint.
    if !may_signing_keys_extend_log(reader, log, signed.timestamp.0) {
        return Ok(());
    }

    // The leaves are not authenticated until their root matches the checkpoint, so work on a copy of the state.
    let mut updated_log = log.clone();
    let mut pending_findings = NewFindings::new();
    let mut size = known_size;
    for entries in reader.read_entries(known_size..end) {
        let entries = entries?;
        tree.write_leaves(size, entries.iter().map(|(_, entry)| entry.leaf.hash()))?;
        size += entries.len() as u64;
        check_and_apply_public_entries(reader, &mut updated_log, entries, &mut pending_findings)?;
    }

    check_new_root(reader, tree, known_size, end, signed.checkpoint.root)?;

    // The leaves are authentic: make them durable, and adopt the new state.
    tree.sync()?;
    updated_log.verified = SizeAt { size: end, time: signed.timestamp.0 };
    *log = updated_log;
    findings.append(&mut pending_findings);
    Ok(())
}

/// Checks that the tree, grown from `known_size` to `end`, has the signed root. If not, tells a fork from false leaves.
fn check_new_root(
    reader: &LogReader<'_>,
    tree: &StoredTree,
    known_size: u64,
    end: u64,
    signed_root: NodeHash,
) -> IntakeResult<()> {
    if tree.root_at(end)? == signed_root {
        return Ok(());
    }

    // Without this check, a hub could make another look forked by exporting false leaves under a genuine checkpoint.
    let bundled_root = compute_root_from_bundle(reader, known_size, end)?;
    ensure_valid(bundled_root == Some(signed_root), "the leaves do not match their checkpoint")?;
    Err(IntakeError::Fork)
}

/// Checks the public part of each entry, and updates `log` with it.
fn check_and_apply_public_entries(
    reader: &LogReader<'_>,
    log: &mut WatchedLog,
    entries: Vec<(u64, Entry)>,
    findings: &mut NewFindings,
) -> IntakeResult<()> {
    let rosters = reader.chain.in_force();
    for (index, mut entry) in entries {
        // Private records are checked separately.
        if !entry.leaf.kind.opening_is_public() {
            entry.opening = None;
        }
        entry
            .clone()
            .check(&reader.bundle.manifest().consortium, &reader.listed.log)
            .map_err(wrap_as_invalid_intake_error)?;
        log.timeline.record_leaf(&entry.leaf);
        log.roster_spans.get_or_insert_default().record_leaf(&rosters, index, entry.leaf.time);
        apply_public_record(reader, log, index, &entry, findings);
    }

    // Heads of invented logs are never compared, so they would stay in the state for ever.
    log.heads.retain(|id, _| find_log_entry(reader.chain, id).is_some());
    Ok(())
}

/// Superseded keys must not extend a log, because a thief of those keys can backdate a checkpoint.
fn may_signing_keys_extend_log(reader: &LogReader<'_>, log: &WatchedLog, time: u64) -> bool {
    log.verified.size == 0
        || LogKeyPeriod::may_extend(&reader.entry.keys, UnixSeconds(log.verified.time), UnixSeconds(time))
}

/// The root at `end` according to the bundle alone: its tiles for the start of the log, and its leaves from `known` on.
fn compute_root_from_bundle(reader: &LogReader<'_>, known: u64, end: u64) -> IntakeResult<Option<NodeHash>> {
    let start = known - known % TILE_WIDTH;
    let tiles = ReplayedTree::new(reader.bundle, reader.listed.log, reader.listed.size);
    let hashes: Option<Vec<NodeHash>> = frontier_nodes(start).map(|(level, index)| tiles.node(level, index)).collect();
    let Some(hashes) = hashes else { return Ok(None) };
    let mut frontier = Frontier::from_parts(TreeSize(start), hashes).map_err(wrap_as_invalid_intake_error)?;
    for entries in reader.read_entries(start..end) {
        entries?.iter().for_each(|(_, entry)| frontier.append(entry.leaf.hash()));
    }
    Ok(Some(frontier.root()))
}

/// Updates what the auditor knows about a hub's `log` with the entry at `index`. Looks only at public records,
/// which every hub can read. Adds a finding if the entry is invalid, too new for this program, or proves a fork:
/// that some hub has signed two conflicting histories of its log.
fn apply_public_record(
    reader: &LogReader<'_>,
    log: &mut WatchedLog,
    index: u64,
    entry: &Entry,
    findings: &mut NewFindings,
) {
    const UNKNOWN: &str = "it has records of a later version; use a newer cresset-audit";
    let mut report = |kind: FindingKind, message: String| findings.push((kind, reader.entry.origin.clone(), message));

    // A CLOSE record must be the last entry of a log.
    if log.is_closed {
        report(FindingKind::Invalid, "leaves follow the CLOSE of the log".to_owned());
    }
    if !entry.leaf.kind.is_known() {
        return report(FindingKind::NotReplayed, UNKNOWN.to_owned());
    }

    let Some(opening) = &entry.opening else { return };
    match PublicShare::decode(&entry.leaf, &reader.listed.log, &opening.share) {
        Ok(PublicShare::Heads(share)) => log.heads.extend(share.heads.iter().map(|head| (head.log, *head))),
        Ok(PublicShare::Close(_)) => log.is_closed = true,
        Ok(PublicShare::Evidence(share)) => verify_and_report_evidence(reader, index, &share, findings),
        Ok(_) => {}

        // Content from a newer version is not a fault of the hub. Any other decoding error is.
        Err(ShareError::Codec(_, CodecError::UnknownContent)) => report(FindingKind::NotReplayed, UNKNOWN.to_owned()),
        Err(error) => report(FindingKind::Invalid, format!("leaf {index}: {}", format_error(&error))),
    }
}

/// Reports valid fork evidence against the accused log, and invalid evidence against the log that presents it.
fn verify_and_report_evidence(reader: &LogReader<'_>, index: u64, share: &EvidenceShare, findings: &mut NewFindings) {
    findings.push(match verify_fork_and_name_log(reader, share) {
        Ok(origin) => (FindingKind::Fork, origin, FORK.to_owned()),
        Err(reason) => (FindingKind::Invalid, reader.entry.origin.clone(), format!("leaf {index}: {reason}")),
    });
}

/// Verifies fork evidence, and returns the origin of the forked log.
fn verify_fork_and_name_log(reader: &LogReader<'_>, share: &EvidenceShare) -> Result<String, String> {
    verify_fork_evidence(reader.chain, share).map_err(|reason| format!("invalid fork evidence: {reason}"))?;
    Ok(find_log_entry(reader.chain, &share.log).map_or_else(|| share.log.to_string(), |(_, log)| log.origin.clone()))
}
