//! Verifies one log of a bundle: first leaf, keys, Merkle tree and checkpoints. [`crate::records`] checks the records in it.

use std::collections::BTreeMap;
use std::iter::Peekable;
use std::thread;

use cresset_protocol::codec;
use cresset_protocol::ids::{LogId, NodeHash, UnixSeconds};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::log::bundle::{BundleError, BundledLog, LogPaths, Sidecar, decode_leaves, leaf_bundles};
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::log::manifest::{LogManifest, PreviousGeneration, log_id_of};
use cresset_protocol::log::merkle::leaf_hash;
use cresset_protocol::log::public::GenesisShare;
use cresset_protocol::log::tile::{TILE_WIDTH, TileId};
use cresset_protocol::membership::roster::{HubEntry, HubStatus, LogEntry};
use cresset_protocol::signing::LogKeys;
use thiserror::Error;

use crate::bundle::{Bundle, BundleReadError};
use crate::checkpoints::{CheckpointError, CheckpointVerifier};
use crate::context::{LogOwner, ReplayAccumulator, ReplayContext};
use crate::formatting::format_error;
use crate::membership::find_log_entry;
use crate::parallel::map_in_order;
use crate::records::inspect::{Inspection, LeafInspector};
use crate::records::{RecordChecker, RecordsReplay};
use crate::tiles::{TreeBuilder, TreeReplayError, split_encoded_leaves};
use crate::verdict::Verdict;

/// A file's leaves are inspected ahead until their audit parts have this size. The rest wait for their turn.
const INSPECTED_BYTES_MAX: usize = 2 << 20;

pub(crate) type ReplaysByLog = BTreeMap<LogId, LogReplay>;

/// A log that was replayed to its end.
pub(crate) struct LogReplay {
    pub(crate) listed: BundledLog,
    pub(crate) owner: Option<LogOwner>,
    pub(crate) keys: LogKeys,
    pub(crate) root: NodeHash,
    pub(crate) checkpoints: u64,
    /// Time stamp of the newest checkpoint.
    pub(crate) newest: UnixSeconds,
    /// Time stamp of the newest checkpoint in any replica of the log.
    pub(crate) newest_anywhere: UnixSeconds,
    /// For each other log, the largest size that this hub reports having seen, in any copy of this log.
    pub(crate) named_anywhere: BTreeMap<LogId, u64>,
    /// The previous log generation, which this log continues.
    pub(crate) prologue: Option<PreviousGeneration>,
    pub(crate) records: RecordsReplay,
}

/// Replays a log. Adds a finding and returns `None` if it cannot be replayed to its end.
pub(crate) fn replay_log<'a>(
    cx: &ReplayContext<'a>,
    bundle: &'a Bundle<'a>,
    listed: &BundledLog,
    accumulator: &mut ReplayAccumulator,
) -> Option<LogReplay> {
    match verify_log(cx, bundle, listed, accumulator) {
        Ok(replay) => Some(replay),
        Err(LogReplayError::Bundle(fault) | LogReplayError::Tree(TreeReplayError::Bundle(fault))) => {
            accumulator.findings.of_log(fault.verdict(), &listed.log, format_error(&fault));
            accumulator.findings.worsen_overall_verdict(fault.verdict());
            None
        }
        Err(fault) => {
            accumulator.findings.of_log(Verdict::Invalid, &listed.log, format_error(&fault));
            None
        }
    }
}

/// Verifies one log of a hub's export. Its first entry is its manifest, which states the log's identity and keys, and
/// must agree with the export's own description of the log (`listed`) and with the consortium's member list.
fn verify_log<'a>(
    cx: &ReplayContext<'a>,
    bundle: &'a Bundle<'a>,
    listed: &BundledLog,
    accumulator: &mut ReplayAccumulator,
) -> Result<LogReplay, LogReplayError> {
    let manifest = read_log_manifest(bundle, listed)?;
    if manifest.consortium != cx.consortium {
        return Err(LogReplayError::Genesis("its manifest names another consortium"));
    }
    if manifest.origin != listed.origin || !manifest.is_coherent() {
        return Err(LogReplayError::Genesis("its manifest is inconsistent or does not match its origin"));
    }
    let (owner, entry) = verify_roster_listing(cx, &manifest, &listed.log, accumulator)?.unzip();

    let inspector = &LeafInspector {
        consortium: cx.consortium,
        chain: cx.chain.as_ref(),
        policies: &cx.policies,
        bundle,
        listed,
        owner: owner.as_ref().map(|owner| owner.hub),
        has_audit: bundle.has_audit_parts(&listed.log),
    };
    let verifier =
        &CheckpointVerifier { listed, entry: entry.as_ref(), first_keys: &manifest.keys, verified: &cx.verified_notes };
    let tree = TreeBuilder::new(bundle, LogPaths(listed.log));
    let mut replayer =
        LogReplayer { inspector, verifier, tree, checkpoints: 0, newest: None, ignored_checkpoint: None };

    let mut records = RecordChecker::new(cx, bundle, listed, owner.clone(), manifest.prologue.clone(), accumulator);
    replayer.replay_all_leaves(cx, &mut records)?;
    replayer.tree.verify_partial_tiles()?;
    let checkpoint = replayer.take_and_check_final_checkpoint(records.accumulator)?;
    let records = records.finish_checks_and_collect_results()?;

    Ok(LogReplay {
        listed: listed.clone(),
        owner,
        keys: verifier.keys_at(checkpoint.timestamp).unwrap_or(&manifest.keys).clone(),
        root: replayer.tree.compute_root()?,
        checkpoints: replayer.checkpoints,
        newest: checkpoint.timestamp,
        newest_anywhere: checkpoint.timestamp,
        named_anywhere: records.reported_sizes.clone(),
        prologue: manifest.prologue.clone(),
        records,
    })
}

/// A file of up to [`TILE_WIDTH`] leaves, with all that can be checked without earlier ones.
struct LeafFile {
    first_index: u64,
    leaves: Vec<(Leaf, NodeHash)>,
    sidecar: Sidecar,
    /// Those of the first leaves, and usually of all.
    inspections: Vec<Inspection>,
}

impl LeafFile {
    fn read(inspector: &LeafInspector<'_>, number: u64) -> Result<Self, LogReplayError> {
        let LeafInspector { bundle, listed, .. } = inspector;
        let paths = LogPaths(listed.log);
        let width = TileId { level: 0, index: number }.width_in(listed.size);

        // The file must hold exactly as many leaves as its name says.
        let bytes = bundle.require(&paths.leaves(number, width))?;
        let leaves = decode_leaves(&bytes)?;
        if leaves.len() as u64 != width {
            return Err(LogReplayError::Layout(BundleError::Count(leaves.len())));
        }

        // A leaf only commits to its record. The records themselves are in a companion (sidecar) file, if any.
        let sidecar = match bundle.read(&paths.sidecar(number, width))? {
            Some(bytes) => Sidecar::decode(&bytes)?,
            None => Sidecar { items: Vec::new() },
        };
        if sidecar.items.iter().any(|item| u64::from(item.position) >= width) {
            return Err(LogReplayError::Layout(BundleError::Sidecar));
        }

        let first_index = number * TILE_WIDTH;
        let mut inspections = Vec::with_capacity(leaves.len());
        let mut inspected_bytes = 0;
        for (position, leaf) in (0..=u8::MAX).zip(&leaves) {
            let inspection = inspector.inspect(first_index + u64::from(position), leaf, sidecar.get(position));
            inspected_bytes += inspection.audit_bytes();
            inspections.push(inspection);
            if inspected_bytes > INSPECTED_BYTES_MAX {
                break;
            }
        }

        let leaves = leaves.into_iter().zip(split_encoded_leaves(&bytes).map(leaf_hash)).collect();
        Ok(Self { first_index, leaves, sidecar, inspections })
    }
}

/// A hub's signed statement of its log's size and root hash.
struct CheckpointFile {
    bytes: Vec<u8>,
    /// See [`CheckpointVerifier::verify`].
    signed: Option<(SignedCheckpoint, UnixSeconds)>,
}

/// A checkpoint's path, and its file after the signatures were verified.
type ListedCheckpoint<'p> = (&'p str, Result<CheckpointFile, LogReplayError>);

struct LogReplayer<'a> {
    inspector: &'a LeafInspector<'a>,
    verifier: &'a CheckpointVerifier<'a>,
    tree: TreeBuilder<'a>,
    checkpoints: u64,
    newest: Option<(SignedCheckpoint, Vec<u8>)>,
    /// The last checkpoint that was ignored because it was signed with superseded keys.
    ignored_checkpoint: Option<Vec<u8>>,
}

impl LogReplayer<'_> {
    /// Replays every leaf: rebuilds the Merkle tree, verifies each checkpoint against it, and checks the leaf's record.
    /// Other threads read and check ahead, but all state changes on this one, in the order of the log.
    fn replay_all_leaves(
        &mut self,
        cx: &ReplayContext<'_>,
        records: &mut RecordChecker<'_, '_>,
    ) -> Result<(), LogReplayError> {
        let Self { inspector, verifier, .. } = *self;
        let LeafInspector { bundle, listed, .. } = *inspector;
        let prefix = format!("logs/{}/checkpoints/", listed.log);
        let paths = Vec::from_iter(bundle.below(&prefix));
        let read_checkpoint = |path| {
            let bytes = bundle.require(path)?;
            Ok(CheckpointFile { signed: verifier.verify(path, &bytes)?, bytes })
        };

        thread::scope(|scope| {
            let checkpoints = map_in_order(scope, cx.threads, paths.iter(), |&path| (path, read_checkpoint(path)));
            let mut checkpoints = checkpoints.peekable();
            let numbers = 0..listed.size.0.div_ceil(TILE_WIDTH);
            for file in map_in_order(scope, cx.threads, numbers, |number| LeafFile::read(inspector, number)) {
                let file = file?;
                cx.progress.advance(file.leaves.len() as u64);
                self.replay_leaf_file(file, &mut checkpoints, records)?;
            }

            // Every checkpoint must have been used.
            checkpoints.next().map_or(Ok(()), |(path, _)| Err(LogReplayError::StrayCheckpoint(path.to_owned())))
        })
    }

    /// Adds a file's leaves to the Merkle tree, and has `records` check their content. `checkpoints` ascend by size;
    /// those that this file reaches are consumed.
    fn replay_leaf_file<'p>(
        &mut self,
        file: LeafFile,
        checkpoints: &mut Peekable<impl Iterator<Item = ListedCheckpoint<'p>>>,
        records: &mut RecordChecker<'_, '_>,
    ) -> Result<(), LogReplayError> {
        let mut inspections = file.inspections.into_iter();
        for (position, (leaf, hash)) in (0..=u8::MAX).zip(&file.leaves) {
            self.tree.append_leaf_and_verify_tiles(*hash)?;
            while let Some((path, checkpoint)) =
                checkpoints.next_if(|(path, _)| parse_checkpoint_size(path) == Some(self.tree.size()))
            {
                self.record_checkpoint(path, checkpoint?)?;
            }

            // `position` counts within this file, and `index` within the whole log.
            let index = file.first_index + u64::from(position);
            let item = file.sidecar.get(position);
            let inspection = inspections.next().unwrap_or_else(|| self.inspector.inspect(index, leaf, item));
            records.check_leaf(index, leaf, item, inspection, &self.tree)?;

            // A valid signature that ends at this entry vouches for everything so far.
            if self.newest.as_ref().is_some_and(|(signed, _)| signed.checkpoint.size.0 == index + 1) {
                records.mark_signed_up_to(index + 1);
            }
        }
        Ok(())
    }

    /// Makes a checkpoint the newest, if it covers exactly the leaves read so far. One that was made with superseded keys
    /// is set aside without an error.
    fn record_checkpoint(&mut self, path: &str, file: CheckpointFile) -> Result<(), LogReplayError> {
        let may_extend = |time| self.newest.as_ref().is_none_or(|(newest, _)| self.verifier.may_extend(newest, time));
        let Some((signed, _)) = file.signed.filter(|(_, time)| may_extend(*time)) else {
            self.ignored_checkpoint = Some(file.bytes);
            return Ok(());
        };

        // What was signed must be the Merkle tree that we rebuilt from the log's entries.
        if signed.checkpoint.size.0 != self.tree.size() || signed.checkpoint.root != self.tree.compute_root()? {
            return Err(LogReplayError::Root(path.to_owned()));
        }

        self.checkpoints += 1;
        self.newest = Some((signed, file.bytes));
        Ok(())
    }

    /// Returns the newest verified checkpoint. It must be the log's `checkpoint` file and cover all leaves, unless that
    /// file was signed with superseded keys: then the log is reported as incomplete.
    fn take_and_check_final_checkpoint(
        &mut self,
        accumulator: &mut ReplayAccumulator,
    ) -> Result<SignedCheckpoint, LogReplayError> {
        let LeafInspector { bundle, listed, .. } = self.inspector;
        let final_note = bundle.require(&LogPaths(listed.log).checkpoint())?;
        let (checkpoint, note) = self.newest.take().ok_or(LogReplayError::NoCheckpoint)?;

        let covered = checkpoint.checkpoint.size;
        if self.ignored_checkpoint.as_ref() == Some(&final_note) {
            let message =
                format!("leaves from {covered} on are covered only by checkpoints signed with superseded keys");
            accumulator.findings.of_log(Verdict::Incomplete, &listed.log, message);
        } else if note != final_note || covered != listed.size {
            return Err(LogReplayError::NoCheckpoint);
        }
        Ok(checkpoint)
    }
}

/// Checks a log's manifest against the roster, and returns the log's owner and entry there. An unlisted log is
/// reported, but can still be replayed.
fn verify_roster_listing(
    cx: &ReplayContext<'_>,
    manifest: &LogManifest,
    log: &LogId,
    accumulator: &mut ReplayAccumulator,
) -> Result<Option<(LogOwner, LogEntry)>, LogReplayError> {
    let Some(chain) = &cx.chain else { return Ok(None) };
    let Some((hub, entry)) = find_log_entry(chain, log) else {
        accumulator.findings.of_log(Verdict::Unanchored, log, "no roster of the consortium lists this log");
        return Ok(None);
    };

    // Keys may be rotated later, so the manifest must match the first ones.
    let first_keys = entry.keys.first().map(|period| &period.keys);
    if entry.origin != manifest.origin.as_str() || hub.id != manifest.hub || first_keys != Some(&manifest.keys) {
        return Err(LogReplayError::Genesis("its manifest does not match the roster"));
    }

    let is_in_use =
        |hub: &HubEntry| hub.status == HubStatus::Active && hub.current_log().is_some_and(|current| current.id == *log);
    let active = chain.current().hub(&hub.id).is_some_and(is_in_use);
    let owner = LogOwner { hub: hub.id, domain: hub.domain.clone(), country: hub.country.to_string(), active };
    Ok(Some((owner, entry.clone())))
}

fn parse_checkpoint_size(path: &str) -> Option<u64> {
    path.rsplit('/').next()?.parse().ok()
}

/// Reads the log manifest from the first leaf's commitment opening, which is verified later with all other openings.
fn read_log_manifest(bundle: &Bundle<'_>, listed: &BundledLog) -> Result<LogManifest, LogReplayError> {
    let paths = LogPaths(listed.log);
    let Some((number, width)) = leaf_bundles(listed.size).next() else {
        return Err(LogReplayError::Genesis("it has no leaves"));
    };

    let sidecar = Sidecar::decode(&bundle.require(&paths.sidecar(number, width))?)?;
    let opening = sidecar.get(0).and_then(|item| item.opening.as_ref());
    let opening = opening.ok_or(LogReplayError::Genesis("the commitment opening of its first leaf is missing"))?;
    let share: GenesisShare = codec::decode(&opening.share, SHARE_BYTES_MAX)
        .map_err(|_| LogReplayError::Genesis("its first leaf is not a GENESIS"))?;

    if log_id_of(&share.manifest) != listed.log {
        return Err(LogReplayError::Genesis("its manifest belongs to another log"));
    }
    let manifest = LogManifest::decode(&share.manifest);
    Ok(manifest.map_err(|_| LogReplayError::Genesis("its manifest cannot be read"))?.into_value())
}

/// An error that stops the replay of a log.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
enum LogReplayError {
    #[error(transparent)]
    Bundle(#[from] BundleReadError),
    #[error(transparent)]
    Layout(#[from] BundleError),
    #[error(transparent)]
    Tree(#[from] TreeReplayError),
    #[error("invalid start of the log: {0}")]
    Genesis(&'static str),
    #[error(transparent)]
    Checkpoint(#[from] CheckpointError),
    #[error("checkpoint `{0}` does not match the root of the leaves")]
    Root(String),
    #[error("checkpoint `{0}` does not match any size of the log")]
    StrayCheckpoint(String),
    #[error("the newest checkpoint does not cover all leaves")]
    NoCheckpoint,
}
