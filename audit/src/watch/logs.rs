//! Extends a watched log with a bundle's checkpoints, leaves and records, and evaluates the release decisions of the
//! exporting hub's own log again.

use std::io;
use std::ops::Range;

use cresset_crypto::Verifier;
use cresset_policy::BundleSet;
use cresset_policy::history::HistoryRecord;
use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::ids::{LeafIndex, LogId, NodeHash, TreeSize, UnixSeconds};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::log::bundle::{BundledLog, LogPaths, Sidecar, decode_leaves};
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::evidence::EvidenceShare;
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::log::merkle::{Frontier, NodeSource};
use cresset_protocol::log::private::ReleaseShare;
use cresset_protocol::log::public::{ErasedExtent, PublicShare, ShareError};
use cresset_protocol::log::record::Opening;
use cresset_protocol::log::tile::{TILE_WIDTH, TileId, parse_number_path};
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::roster::{HubEntry, LogEntry};
use cresset_protocol::signing::LogKeys;

use super::state::{
    FindingKind, Prerequisite, PrivateProgress, SizeAt, StoredTree, WatchFinding, WatchedLog, frontier_nodes,
};
use crate::bundle::{Bundle, BundleReadError};
use crate::events::{LogTimeline, STALE_SECONDS};
use crate::formatting::{
    format_count, format_duration, format_error, format_jump, format_rfc3339, sanitise_for_terminal,
};
use crate::membership::{find_log_entry, verify_fork_evidence};
use crate::policy::{decode_audit_part, evaluate_release, find_release_fault};
use crate::records::decisions::find_grant_violation;
use crate::tiles::ReplayedTree;
use crate::verdict::{FINDINGS_MAX, Findings, Verdict};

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

    // A log that a new generation replaced is rightly cut back, so the size in its export does not count.
    let is_current = reader.hub.current_log().is_some_and(|current| current.id == reader.listed.log);
    if let Some(time) = exported
        && is_current
        && time > log.exported.time
    {
        log.exported = SizeAt { size, time };
    }

    // A later export with fewer leaves means that the hub has dropped leaves that it had signed.
    if log.exported.size < log.largest.size && log.exported.time > log.largest.time {
        let message = format!("its hub exported {} leaves after it had signed {}", log.exported.size, log.largest.size);
        findings.push((FindingKind::Rollback, reader.entry.origin.clone(), message));
    }

    // Another root for a size that is already verified means that the hub signed two histories.
    if size <= log.verified.size && tree.root_at(size)? != signed.checkpoint.root {
        return Err(IntakeError::Fork);
    }
    Ok(())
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

    if tree.root_at(end)? != signed.checkpoint.root {
        // Without this check, a hub could make another look forked by exporting false leaves under a genuine checkpoint.
        let bundled_root = compute_root_from_bundle(reader, known_size, end)?;
        ensure_valid(bundled_root == Some(signed.checkpoint.root), "the leaves do not match their checkpoint")?;
        return Err(IntakeError::Fork);
    }

    // The leaves are authentic: make them durable, and adopt the new state.
    tree.sync()?;
    updated_log.verified = SizeAt { size: end, time: signed.timestamp.0 };
    *log = updated_log;
    findings.append(&mut pending_findings);
    Ok(())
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
        Ok(PublicShare::Evidence(share)) => findings.push(match verify_fork_and_name_log(reader, &share) {
            Ok(origin) => (FindingKind::Fork, origin, FORK.to_owned()),
            Err(reason) => (FindingKind::Invalid, reader.entry.origin.clone(), format!("leaf {index}: {reason}")),
        }),
        Ok(_) => {}

        // Content from a newer version is not a fault of the hub. Any other decoding error is.
        Err(ShareError::Codec(_, CodecError::UnknownContent)) => report(FindingKind::NotReplayed, UNKNOWN.to_owned()),
        Err(error) => report(FindingKind::Invalid, format!("leaf {index}: {}", format_error(error))),
    }
}

/// Verifies fork evidence, and returns the origin of the forked log.
fn verify_fork_and_name_log(reader: &LogReader<'_>, share: &EvidenceShare) -> Result<String, String> {
    verify_fork_evidence(reader.chain, share).map_err(|reason| format!("invalid fork evidence: {reason}"))?;
    Ok(find_log_entry(reader.chain, &share.log).map_or_else(|| share.log.to_string(), |(_, log)| log.origin.clone()))
}

/// A log in a bundle, with what the roster says about it.
pub(super) struct LogReader<'a> {
    pub(super) bundle: &'a Bundle<'a>,
    pub(super) listed: &'a BundledLog,
    pub(super) chain: &'a RosterChain,
    pub(super) hub: &'a HubEntry,
    pub(super) entry: &'a LogEntry,
}

impl LogReader<'_> {
    pub(super) fn paths(&self) -> LogPaths {
        LogPaths(self.listed.log)
    }

    /// Verifies a checkpoint. `None` if it was signed with expired keys, as by a hub that missed a key change.
    fn verify_checkpoint(&self, path: &str, size: u64) -> IntakeResult<Option<SignedCheckpoint>> {
        let note = String::from_utf8(self.bundle.require(path)?).map_err(wrap_as_invalid_intake_error)?;
        let (_, time) = SignedCheckpoint::claims(&note).map_err(wrap_as_invalid_intake_error)?;
        let open = |keys: &LogKeys| SignedCheckpoint::open(&note, &self.listed.origin, keys, &Verifier).ok();
        let Some(signed) = self.entry.keys_at(time).and_then(open) else {
            let mut expired = self.entry.keys.iter().filter(|period| period.until.is_some_and(|until| until <= time));
            ensure_valid(
                expired.any(|period| open(&period.keys).is_some()),
                "a checkpoint's signatures do not verify",
            )?;
            return Ok(None);
        };
        ensure_valid(signed.checkpoint.size.0 == size, "a checkpoint has the wrong size")?;
        Ok(Some(signed))
    }

    /// The size of the bundle's last stored checkpoint, if it is after `position`. Fails if the bundle's leaves start later.
    fn find_end_of_new_leaves(
        &self,
        position: u64,
        prerequisite: fn(LogId, u64) -> Prerequisite,
    ) -> IntakeResult<Option<u64>> {
        let Some(end) = self.find_largest_checkpoint().filter(|end| *end > position) else { return Ok(None) };
        ensure_valid(end <= self.listed.size.0, "a checkpoint lies beyond the end of the log")?;

        // An incremental bundle omits old leaves. If that leaves a gap, wait for the bundle that fills it.
        let first_leaf = self.find_first_leaf().unwrap_or(end);
        if first_leaf > position {
            let message = format!(
                "an earlier bundle with leaves {position} to {} of {} is missing",
                first_leaf - 1,
                self.entry.origin
            );
            return Err(IntakeError::Waiting(prerequisite(self.listed.log, first_leaf), message));
        }

        Ok(Some(end))
    }

    /// Returns the largest tree size among the names of the bundle's checkpoint files.
    fn find_largest_checkpoint(&self) -> Option<u64> {
        let prefix = format!("logs/{}/checkpoints/", self.listed.log);
        self.bundle.below(&prefix).filter_map(|path| path.strip_prefix(&prefix)?.parse::<u64>().ok()).max()
    }

    /// Returns the index of the first leaf that the bundle contains.
    fn find_first_leaf(&self) -> Option<u64> {
        let prefix = format!("logs/{}/tile/entries/", self.listed.log);
        let tiles = self.bundle.below(&prefix).filter_map(|path| parse_number_path(path.strip_prefix(&prefix)?));
        tiles.map(|(number, _)| number.saturating_mul(TILE_WIDTH)).min()
    }

    /// The entries of `range` with their indexes, one file at a time. Nothing in them is verified yet.
    fn read_entries(&self, range: Range<u64>) -> impl Iterator<Item = IntakeResult<Vec<(u64, Entry)>>> {
        let numbers = range.start / TILE_WIDTH..range.end.div_ceil(TILE_WIDTH);
        numbers.map(move |number| self.read_tile_entries(number, &range))
    }

    fn read_tile_entries(&self, number: u64, range: &Range<u64>) -> IntakeResult<Vec<(u64, Entry)>> {
        let width = TileId { level: 0, index: number }.width_in(self.listed.size);
        let leaves = decode_leaves(&self.bundle.require(&self.paths().leaves(number, width))?)
            .map_err(wrap_as_invalid_intake_error)?;
        ensure_valid(leaves.len() as u64 == width, "a file has the wrong number of leaves")?;
        let sidecar = match self.bundle.read(&self.paths().sidecar(number, width))? {
            Some(bytes) => Sidecar::decode(&bytes).map_err(wrap_as_invalid_intake_error)?,
            None => Sidecar::default(),
        };

        let mut items = sidecar.items.into_iter().peekable();
        let entries = (0..=u8::MAX).zip(leaves).map(|(position, leaf)| {
            let item = items.next_if(|item| item.position == position);
            let (header, opening) = item.map_or((None, None), |item| (item.header, item.opening));
            (number * TILE_WIDTH + u64::from(position), Entry { leaf, header, opening })
        });
        Ok(entries.filter(|(index, _)| range.contains(index)).collect())
    }
}

/// Why the watcher cannot use a bundle, or one log in it.
pub(super) enum IntakeError {
    /// The file is incomplete or damaged, which says nothing against its hub.
    Unreadable(String),
    Waiting(Prerequisite, String),
    /// The content matches the manifest, but does not verify.
    Invalid(String),
    /// The log has signed a history other than the stored one.
    Fork,
    /// The watcher's own directory failed.
    State(io::Error),
}

pub(super) type IntakeResult<T> = Result<T, IntakeError>;

pub(super) fn wrap_as_invalid_intake_error(error: impl std::error::Error) -> IntakeError {
    IntakeError::Invalid(format_error(error))
}

pub(super) fn ensure_valid(condition: bool, otherwise: &str) -> IntakeResult<()> {
    if condition { Ok(()) } else { Err(IntakeError::Invalid(otherwise.to_owned())) }
}

impl From<BundleReadError> for IntakeError {
    fn from(error: BundleReadError) -> Self {
        Self::Unreadable(format_error(error))
    }
}

impl From<io::Error> for IntakeError {
    fn from(error: io::Error) -> Self {
        Self::State(error)
    }
}

/// Reports how one bundle has changed the timeline of the log `origin`, which had the `reported` silences before.
pub(super) fn report_timeline_changes(
    origin: &str,
    now: u64,
    reported: &[(u64, u64)],
    timeline: &mut LogTimeline,
    stored: &mut Vec<WatchFinding>,
    findings: &mut NewFindings,
) {
    let unchanged = reported.iter().zip(&timeline.silences).take_while(|(old, new)| old == new).count();

    // The return of the hub's clock has shortened or disproved the others.
    for &(from, until) in reported.iter().skip(unchanged) {
        let messages = [describe_silence(from, until), describe_jump_ahead(from, until)];
        stored.retain(|finding| finding.subject != origin || !messages.contains(&finding.what));
    }

    let mut report = |kind: FindingKind, message: String| findings.push((kind, origin.to_owned(), message));

    for &(from, until) in timeline.silences.iter().skip(unchanged) {
        // A period that ends in the future has not passed.
        if until.saturating_sub(now) > STALE_SECONDS {
            report(FindingKind::ClockJump, describe_jump_ahead(from, until));
        } else {
            report(FindingKind::PastSilence, describe_silence(from, until));
        }
    }
    for (back_to, reached) in std::mem::take(&mut timeline.clock_jumps) {
        report(FindingKind::ClockJump, describe_jump_back(reached, back_to));
    }

    // A later jump may correct only the newest silences.
    let surplus = timeline.silences.len().saturating_sub(FINDINGS_MAX);
    timeline.silences.drain(..surplus);
}

fn describe_silence(from: u64, until: u64) -> String {
    let length = format_duration(until - from);
    format!("it logged nothing from {} until {} ({length})", format_rfc3339(from), format_rfc3339(until))
}

fn describe_jump_ahead(from: u64, until: u64) -> String {
    let length = format_jump(until - from);
    format!("its dates jump ahead from {} to {} ({length})", format_rfc3339(from), format_rfc3339(until))
}

fn describe_jump_back(reached: u64, back_to: u64) -> String {
    let length = format_jump(reached - back_to);
    format!("its dates reach {}, and then go back to {} ({length})", format_rfc3339(reached), format_rfc3339(back_to))
}

/// Continues the running audit of a hub with the private records, such as sharing decisions, in its latest export.
/// Starts where the previous export ended, and advances the position in `log`, so that each record is checked once.
/// `tree` is our own verified Merkle tree of the log. Faulty records are added to `findings`.
pub(super) fn check_private_records(
    reader: &LogReader<'_>,
    log: &mut WatchedLog,
    tree: &StoredTree,
    findings: &mut NewFindings,
) -> IntakeResult<()> {
    let progress = &mut log.private;
    let Some(end) = reader.find_end_of_new_leaves(progress.size, Prerequisite::PrivateRecords)? else { return Ok(()) };
    let policies = load_policies(reader)?;

    // Only leaves that are already verified and stored in `tree` can authenticate a record.
    for entries in reader.read_entries(progress.size..end.min(log.verified.size)) {
        for (index, entry) in entries? {
            // Level 0 of the tree holds the hashes of the log's entries (leaves).
            ensure_valid(entry.leaf.hash() == tree.read_node(0, index)?, "the leaves do not match their checkpoint")?;

            // An entry only commits to its record. Check the record if the export reveals it, or else note it as
            // missing.
            if let Some(opening) = &entry.opening {
                for (verdict, message) in check_record(reader, progress, &policies, index, &entry.leaf, opening)? {
                    let kind =
                        if verdict == Verdict::Invalid { FindingKind::Invalid } else { FindingKind::NotReplayed };
                    let message = format!("leaf {index}: {}", sanitise_for_terminal(&message));
                    findings.push((kind, reader.entry.origin.clone(), message));
                }
            } else {
                progress.unopened.insert(index);
            }
            progress.size = index + 1;
        }
    }

    // A later ERASE leaf may excuse a missing record, so report them only at the end of the log.
    if progress.size == reader.listed.size.0
        && let Some(&first) = progress.unopened.first()
    {
        let missing = format_count(std::mem::take(&mut progress.unopened).len() as u64, "private record");
        let message = format!("{missing} neither shown nor erased, the first at leaf {first}");
        findings.push((FindingKind::NotReplayed, reader.entry.origin.clone(), message));
    }
    Ok(())
}

fn load_policies(reader: &LogReader<'_>) -> IntakeResult<BundleSet> {
    let mut findings = Findings::default();
    let policies = crate::context::load_policies(std::slice::from_ref(reader.bundle), &mut findings);
    match findings.into_parts().0.pop() {
        Some(finding) => Err(IntakeError::Unreadable(finding.what)),
        None => Ok(policies),
    }
}

/// Checks one record against its leaf, and evaluates it again if it is a release decision.
///
/// Returns the faults of the record itself. An error means that the bundle misrepresents the record.
fn check_record(
    reader: &LogReader<'_>,
    progress: &mut PrivateProgress,
    policies: &BundleSet,
    index: u64,
    leaf: &Leaf,
    opening: &Opening,
) -> IntakeResult<Vec<(Verdict, String)>> {
    opening
        .check(&reader.bundle.manifest().consortium, &reader.listed.log, leaf)
        .map_err(wrap_as_invalid_intake_error)?;

    if leaf.kind.opening_is_public() {
        // Private records depend on changes of policy, and on erasures.
        match PublicShare::decode(leaf, &reader.listed.log, &opening.share) {
            Ok(PublicShare::Policy(share)) => progress.policy = Some(share.bundles),
            Ok(PublicShare::Erase(share))
                if share.target_log.is_none() && share.extent == ErasedExtent::PayloadAndOpening =>
            {
                progress.unopened.remove(&share.target.0);
            }
            _ => {}
        }
        return Ok(Vec::new());
    }
    if RecordKind::of_share(&opening.share) != Some(RecordKind::Release) {
        return Ok(Vec::new());
    }
    let share = match ReleaseShare::decode(&opening.share) {
        Ok(share) => share,
        Err(error) => return Ok(vec![(Verdict::Invalid, format_error(error))]),
    };

    // The inputs and results of the decision are in a table that only auditors get.
    let bytes = reader.bundle.read(&reader.paths().audit(LeafIndex(index)))?;
    let audit_part = bytes.map(|bytes| decode_audit_part(&bytes, opening)).transpose().map_err(IntakeError::Invalid)?;
    let table_bytes = audit_part.as_ref().map(|part| part.audit.as_slice());

    // The decision must name the policy that was in force, and that policy must give the logged results.
    let chain = Some(reader.chain);
    let policy_fault = find_release_fault(progress.policy.as_deref(), &share, chain, policies);
    let evaluation =
        evaluate_release(LeafIndex(index), leaf, share, table_bytes, Some(&reader.hub.id), chain, policies);

    // Giving older objects to a hub that joined later also needs a grant that allows it.
    let grant_fault = evaluation.table.as_ref().filter(|table| table.is_history()).and_then(|table| {
        let record = table_bytes.and_then(HistoryRecord::of_table);
        find_grant_violation(chain, &evaluation.open.share, table, record.as_ref())
    });

    let mut faults = evaluation.faults;
    faults
        .extend(grant_fault.into_iter().chain(policy_fault.map(str::to_owned)).map(|fault| (Verdict::Invalid, fault)));

    progress.releases += 1;
    Ok(faults)
}
