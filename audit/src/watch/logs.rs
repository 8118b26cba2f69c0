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

use super::error::{IntakeError, IntakeResult, invalid, require};
use super::leaves::LogReader;
use super::state::{FindingKind, Prerequisite, SizeAt, WatchedLog};
use super::tree::{StoredTree, frontier_nodes};
use crate::membership::{judge, log_entry};
use crate::tiles::ReplayedTree;
use crate::words::{chain, duration, when};

/// How long after its time stamp a checkpoint may still be with the token, and so be absent from an honest export.
const SIGNING_SECONDS_MAX: u64 = 300;
pub(super) const FORK: &str = "it has signed two different histories";

/// Findings as kind, subject and description.
pub(super) type NewFindings = Vec<(FindingKind, String, String)>;

/// Compares the bundle's newest checkpoint with what is known. `exported` is the bundle's time, if the log's hub signed it.
pub(super) fn check_newest(
    reader: &LogReader<'_>,
    log: &mut WatchedLog,
    tree: &StoredTree,
    exported: Option<u64>,
    found: &mut NewFindings,
) -> IntakeResult<()> {
    let evidence = format!("logs/{}/evidence/", reader.listed.log);
    for path in reader.bundle.below(&evidence) {
        let share: EvidenceShare = codec::decode(&reader.bundle.require(path)?, SHARE_BYTES_MAX).map_err(invalid)?;
        found.push((FindingKind::Fork, convicted(reader, &share).map_err(IntakeError::Invalid)?, FORK.to_owned()));
    }
    let size = reader.listed.size.0;
    let Some(signed) = reader.checkpoint(&reader.paths().checkpoint(), size)? else { return Ok(()) };
    let reached = signed.timestamp.0.saturating_add(SIGNING_SECONDS_MAX).min(exported.unwrap_or(u64::MAX));
    if size == log.largest.size {
        log.largest.time = log.largest.time.min(reached);
    } else if size > log.largest.size && may_extend(reader, log, signed.timestamp.0) {
        log.largest = SizeAt { size, time: reached };
        log.newest = signed.timestamp.0;
    }
    // When a new generation replaces a log, the old one is rightly cut back.
    let is_current = reader.hub.current_log().is_some_and(|current| current.id == reader.listed.log);
    if let Some(time) = exported.filter(|time| is_current && *time > log.exported.time) {
        log.exported = SizeAt { size, time };
    }
    if log.exported.size < log.largest.size && log.exported.time > log.largest.time {
        let what = format!("its hub exported {} leaves after it had signed {}", log.exported.size, log.largest.size);
        found.push((FindingKind::Rollback, reader.entry.origin.clone(), what));
    }
    if size <= log.verified.size && tree.root_at(size)? != signed.checkpoint.root {
        return Err(IntakeError::Fork);
    }
    Ok(())
}

/// Verifies and stores the new leaves. After an error, `log` and `found` are unchanged.
pub(super) fn extend(
    reader: &LogReader<'_>,
    log: &mut WatchedLog,
    tree: &StoredTree,
    found: &mut NewFindings,
) -> IntakeResult<()> {
    let known = log.verified.size;
    let Some(end) = reader.end_after(known, Prerequisite::Leaves)? else { return Ok(()) };
    let signed = reader.checkpoint(&reader.paths().checkpoint_at(TreeSize(end)), end)?;
    let Some(signed) = signed.filter(|signed| may_extend(reader, log, signed.timestamp.0)) else { return Ok(()) };
    let mut next = log.clone();
    let mut findings = NewFindings::new();
    let mut size = known;
    for entries in reader.entries(known..end) {
        let entries = entries?;
        tree.write(size, entries.iter().map(|(_, entry)| entry.leaf.hash()))?;
        size += entries.len() as u64;
        for (index, mut entry) in entries {
            if !entry.leaf.kind.opening_is_public() {
                entry.opening = None;
            }
            entry.clone().check(&reader.bundle.manifest().consortium, &reader.listed.log).map_err(invalid)?;
            read_public(reader, &mut next, index, &entry, &mut findings);
        }
        // Heads of invented logs are never compared, so they would stay in the state for ever.
        next.heads.retain(|id, _| log_entry(reader.chain, id).is_some());
    }
    if tree.root_at(end)? != signed.checkpoint.root {
        // Without this check, a hub could make another look forked by exporting false leaves under a genuine checkpoint.
        require(
            root_in_bundle(reader, known, end)? == Some(signed.checkpoint.root),
            "the leaves do not match their checkpoint",
        )?;
        return Err(IntakeError::Fork);
    }
    tree.sync()?;
    next.verified = SizeAt { size: end, time: signed.timestamp.0 };
    *log = next;
    found.append(&mut findings);
    Ok(())
}

/// Superseded keys must not extend a log, because a thief of those keys can backdate a checkpoint.
fn may_extend(reader: &LogReader<'_>, log: &WatchedLog, time: u64) -> bool {
    log.verified.size == 0
        || LogKeyPeriod::may_extend(&reader.entry.keys, UnixSeconds(log.verified.time), UnixSeconds(time))
}

/// The root at `end` according to the bundle alone: its tiles for the start of the log, and its leaves from `known` on.
fn root_in_bundle(reader: &LogReader<'_>, known: u64, end: u64) -> IntakeResult<Option<NodeHash>> {
    let start = known - known % TILE_WIDTH;
    let tiles = ReplayedTree::new(reader.bundle, reader.listed.log, reader.listed.size);
    let hashes: Option<Vec<NodeHash>> = frontier_nodes(start).map(|(level, index)| tiles.node(level, index)).collect();
    let Some(hashes) = hashes else { return Ok(None) };
    let mut frontier = Frontier::from_parts(TreeSize(start), hashes).map_err(invalid)?;
    for entries in reader.entries(start..end) {
        entries?.iter().for_each(|(_, entry)| frontier.append(entry.leaf.hash()));
    }
    Ok(Some(frontier.root()))
}

fn read_public(reader: &LogReader<'_>, log: &mut WatchedLog, index: u64, entry: &Entry, found: &mut NewFindings) {
    const UNKNOWN: &str = "it has records of a later version; use a newer cresset-audit";
    let mut report = |kind: FindingKind, what: String| found.push((kind, reader.entry.origin.clone(), what));
    if let Some((from, until)) = log.silence.observe(&entry.leaf) {
        let what = format!("it logged nothing from {} until {} ({})", when(from), when(until), duration(until - from));
        report(FindingKind::PastSilence, what);
    }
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
        Ok(PublicShare::Evidence(share)) => match convicted(reader, &share) {
            Ok(origin) => found.push((FindingKind::Fork, origin, FORK.to_owned())),
            Err(why) => report(FindingKind::Invalid, format!("leaf {index}: {why}")),
        },
        Ok(_) => {}
        Err(ShareError::Codec(_, CodecError::UnknownContent)) => report(FindingKind::NotReplayed, UNKNOWN.to_owned()),
        Err(error) => report(FindingKind::Invalid, format!("leaf {index}: {}", chain(&error))),
    }
}

/// Verifies fork evidence, and returns the origin of the forked log.
fn convicted(reader: &LogReader<'_>, share: &EvidenceShare) -> Result<String, String> {
    judge(reader.chain, share).map_err(|why| format!("invalid fork evidence: {why}"))?;
    Ok(log_entry(reader.chain, &share.log).map_or_else(|| share.log.to_string(), |(_, log)| log.origin.clone()))
}
