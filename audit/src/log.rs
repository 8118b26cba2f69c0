//! Verifies one log of a bundle: first leaf, keys, Merkle tree and checkpoints. [`crate::records`] checks the records in it.

use std::collections::BTreeMap;
use std::iter::Peekable;

use cresset_crypto::Verifier;
use cresset_protocol::codec;
use cresset_protocol::ids::{LogId, NodeHash, UnixSeconds};
use cresset_protocol::limits::SHARE_BYTES_MAX;
use cresset_protocol::log::bundle::{BundleError, BundledLog, LogPaths, Sidecar, decode_leaves, leaf_bundles};
use cresset_protocol::log::checkpoint::{NoteError, SignedCheckpoint};
use cresset_protocol::log::key_period::LogKeyPeriod;
use cresset_protocol::log::manifest::{LogManifest, PreviousGeneration, log_id_of};
use cresset_protocol::log::public::GenesisShare;
use cresset_protocol::log::tile::TILE_WIDTH;
use cresset_protocol::membership::roster::{HubEntry, HubStatus, LogEntry};
use cresset_protocol::signing::LogKeys;
use thiserror::Error;

use crate::bundle::{Bundle, BundleReadError};
use crate::context::{LogOwner, ReplayAccumulator, ReplayContext};
use crate::formatting::format_error;
use crate::membership::find_log_entry;
use crate::records::{RecordChecker, RecordsReplay};
use crate::tiles::{TreeBuilder, TreeReplayError, split_encoded_leaves};
use crate::verdict::Verdict;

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
    match LogReplayer::from_verified_manifest(cx, bundle, listed, accumulator)
        .and_then(|replay| replay.replay_all_leaves(accumulator))
    {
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

struct LogReplayer<'a, 'c> {
    cx: &'c ReplayContext<'a>,
    bundle: &'a Bundle<'a>,
    listed: BundledLog,
    paths: LogPaths,
    manifest: LogManifest,
    entry: Option<LogEntry>,
    owner: Option<LogOwner>,
    tree: TreeBuilder<'a>,
    checkpoints: u64,
    newest: Option<(SignedCheckpoint, Vec<u8>)>,
    /// The last checkpoint that was ignored because it was signed with superseded keys.
    ignored_checkpoint: Option<Vec<u8>>,
}

impl<'a, 'c> LogReplayer<'a, 'c> {
    /// Prepares to verify (replay) one log of a hub's export, entry by entry. A log's first entry is its manifest,
    /// which states the log's identity and keys. Fails if that is unreadable, or contradicts the export's own
    /// description of the log (`listed`) or the consortium's member list.
    fn from_verified_manifest(
        cx: &'c ReplayContext<'a>,
        bundle: &'a Bundle<'a>,
        listed: &BundledLog,
        accumulator: &mut ReplayAccumulator,
    ) -> Result<Self, LogReplayError> {
        let paths = LogPaths(listed.log);
        let manifest = read_log_manifest(bundle, listed)?;

        if manifest.consortium != cx.consortium {
            return Err(LogReplayError::Genesis("its manifest names another consortium"));
        }
        if manifest.origin != listed.origin || !manifest.is_coherent() {
            return Err(LogReplayError::Genesis("its manifest is inconsistent or does not match its origin"));
        }

        let (owner, entry) = verify_roster_listing(cx, &manifest, &listed.log, accumulator)?.unzip();

        // Begin with an empty Merkle tree and no verified signatures. Both grow as the entries are read.
        let tree = TreeBuilder::new(bundle, paths);
        let listed = listed.clone();
        Ok(Self {
            cx,
            bundle,
            listed,
            paths,
            manifest,
            entry,
            owner,
            tree,
            checkpoints: 0,
            newest: None,
            ignored_checkpoint: None,
        })
    }

    /// Replays every leaf: rebuilds the Merkle tree, verifies each checkpoint against it, and checks the leaf's
    /// record.
    fn replay_all_leaves(mut self, accumulator: &mut ReplayAccumulator) -> Result<LogReplay, LogReplayError> {
        let prefix = format!("logs/{}/checkpoints/", self.listed.log);
        let mut checkpoints = self.bundle.below(&prefix).map(str::to_owned).peekable();
        let prologue = self.manifest.prologue.clone();
        let mut records =
            RecordChecker::new(self.cx, self.bundle, &self.listed, self.owner.clone(), prologue, accumulator);

        // Leaves are stored in files of up to `TILE_WIDTH`.
        for (number, width) in leaf_bundles(self.listed.size) {
            self.replay_leaf_file(number, width, &mut checkpoints, &mut records)?;
            self.cx.progress.advance(width);
        }

        // Every checkpoint must have been used, and the last one must cover the whole log.
        if let Some(path) = checkpoints.next() {
            return Err(LogReplayError::StrayCheckpoint(path));
        }
        self.tree.verify_partial_tiles()?;
        let checkpoint = self.take_and_check_final_checkpoint(records.accumulator)?;
        let records = records.finish_checks_and_collect_results()?;

        let keys = self.keys_at(checkpoint.timestamp).unwrap_or(&self.manifest.keys).clone();
        Ok(LogReplay {
            listed: self.listed,
            owner: self.owner,
            keys,
            root: self.tree.compute_root()?,
            checkpoints: self.checkpoints,
            newest: checkpoint.timestamp,
            newest_anywhere: checkpoint.timestamp,
            named_anywhere: records.reported_sizes.clone(),
            prologue: self.manifest.prologue,
            records,
        })
    }

    /// Verifies the next file of a log: file `number`, which holds `width` entries (at most 256). Each entry is
    /// added to the Merkle tree that we rebuild, and its content is checked by `records`. `checkpoints` yields the
    /// paths of the hub's signatures over the tree, smallest tree first; those that this file reaches are consumed
    /// and verified.
    fn replay_leaf_file(
        &mut self,
        number: u64,
        width: u64,
        checkpoints: &mut Peekable<impl Iterator<Item = String>>,
        records: &mut RecordChecker<'_, '_>,
    ) -> Result<(), LogReplayError> {
        // The file must hold exactly as many log entries (leaves of the Merkle tree) as its name says.
        let bytes = self.bundle.require(&self.paths.leaves(number, width))?;
        let leaves = decode_leaves(&bytes)?;
        if leaves.len() as u64 != width {
            return Err(LogReplayError::Layout(BundleError::Count(leaves.len())));
        }

        // An entry only commits to its record. The records themselves are in a companion (sidecar) file, if any.
        let sidecar = self.read_sidecar(number, width)?;

        // Take each entry both decoded, for checking, and as raw bytes, for hashing.
        for (position, (leaf, raw)) in (0u8..=u8::MAX).zip(leaves.iter().zip(split_encoded_leaves(&bytes))) {
            self.tree.append_leaf_and_verify_tiles(raw)?;
            while let Some(path) = checkpoints.next_if(|path| parse_checkpoint_size(path) == Some(self.tree.size())) {
                self.verify_and_record_checkpoint(&path)?;
            }

            // `position` counts within this file, and `index` within the whole log.
            let index = number * TILE_WIDTH + u64::from(position);
            let item = sidecar.as_ref().and_then(|sidecar| sidecar.get(position));
            records.check_leaf(index, leaf, item, &self.tree)?;

            // A valid signature that ends at this entry vouches for everything so far.
            if self.newest.as_ref().is_some_and(|(signed, _)| signed.checkpoint.size.0 == index + 1) {
                records.mark_signed_up_to(index + 1);
            }
        }
        Ok(())
    }

    /// Reads the sidecar of a bundle of `width` leaves, if there is one.
    fn read_sidecar(&self, number: u64, width: u64) -> Result<Option<Sidecar>, LogReplayError> {
        let Some(bytes) = self.bundle.read(&self.paths.sidecar(number, width))? else { return Ok(None) };
        let sidecar = Sidecar::decode(&bytes)?;
        if sidecar.items.iter().any(|item| u64::from(item.position) >= width) {
            return Err(LogReplayError::Layout(BundleError::Sidecar));
        }
        Ok(Some(sidecar))
    }

    /// Returns the newest verified checkpoint. It must be the log's `checkpoint` file and cover all leaves, unless that
    /// file was signed with superseded keys: then the log is reported as incomplete.
    fn take_and_check_final_checkpoint(
        &mut self,
        accumulator: &mut ReplayAccumulator,
    ) -> Result<SignedCheckpoint, LogReplayError> {
        let final_note = self.bundle.require(&self.paths.checkpoint())?;
        let (checkpoint, note) = self.newest.take().ok_or(LogReplayError::NoCheckpoint)?;

        let covered = checkpoint.checkpoint.size;
        if self.ignored_checkpoint.as_ref() == Some(&final_note) {
            let message =
                format!("leaves from {covered} on are covered only by checkpoints signed with superseded keys");
            accumulator.findings.of_log(Verdict::Incomplete, &self.listed.log, message);
        } else if note != final_note || covered != self.listed.size {
            return Err(LogReplayError::NoCheckpoint);
        }
        Ok(checkpoint)
    }

    /// Verifies the checkpoint at `path`: a hub's signed statement of its log's size and root hash. It must be
    /// signed with both of the hub's keys that were valid at its time, and cover exactly the entries read so far.
    /// If so, it becomes the newest verified checkpoint. One made with replaced keys is set aside without an error.
    fn verify_and_record_checkpoint(&mut self, path: &str) -> Result<(), LogReplayError> {
        let bytes = self.bundle.require(path)?;
        let Some(signed) = self.verify_checkpoint_signatures(path, &bytes)? else {
            self.ignored_checkpoint = Some(bytes);
            return Ok(());
        };

        // What was signed must be the Merkle tree that we rebuilt from the log's entries.
        if signed.checkpoint.size.0 != self.tree.size() || signed.checkpoint.root != self.tree.compute_root()? {
            return Err(LogReplayError::Root(path.to_owned()));
        }

        self.checkpoints += 1;
        self.newest = Some((signed, bytes));
        Ok(())
    }

    /// Verifies a checkpoint's signatures. `None` if its keys are superseded: it then proves nothing, but is not a forgery.
    fn verify_checkpoint_signatures(
        &self,
        path: &str,
        bytes: &[u8],
    ) -> Result<Option<SignedCheckpoint>, LogReplayError> {
        let note_error = |source| LogReplayError::Checkpoint { path: path.to_owned(), source };
        let note = std::str::from_utf8(bytes).map_err(|_| note_error(NoteError::Checkpoint))?;

        // The time is not verified yet. It only selects the keys, whose signatures then cover it.
        let (_, time) = SignedCheckpoint::claims(note).map_err(note_error)?;
        let keys = self.keys_at(time).ok_or_else(|| LogReplayError::NoKeys { path: path.to_owned(), time })?;

        match SignedCheckpoint::open(note, &self.listed.origin, keys, &Verifier) {
            Ok(_) if self.extends_with_superseded_keys(time) => Ok(None),
            Ok(signed) => Ok(Some(signed)),
            Err(_) if self.is_signed_with_expired_keys(note, time) => Ok(None),
            Err(error) => Err(note_error(error)),
        }
    }

    /// Whether a checkpoint extends the log with superseded keys. Someone who stole the old keys could backdate checkpoints.
    fn extends_with_superseded_keys(&self, time: UnixSeconds) -> bool {
        let Some((newest, _)) = &self.newest else { return false };
        let Some(entry) = &self.entry else { return false };
        !LogKeyPeriod::may_extend(&entry.keys, newest.timestamp, time)
    }

    /// Whether a checkpoint was signed with expired keys, as by a hub that missed a key change. Such a checkpoint is ignored.
    fn is_signed_with_expired_keys(&self, note: &str, time: UnixSeconds) -> bool {
        let periods = self.entry.iter().flat_map(|entry| &entry.keys);
        let mut ended = periods.filter(|period| period.until.is_some_and(|until| until <= time));
        ended.any(|period| SignedCheckpoint::open(note, &self.listed.origin, &period.keys, &Verifier).is_ok())
    }

    fn keys_at(&self, time: UnixSeconds) -> Option<&LogKeys> {
        match &self.entry {
            Some(entry) => entry.keys_at(time),
            // No roster lists the log, so only the keys in its own manifest are available.
            None => Some(&self.manifest.keys),
        }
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
    #[error("checkpoint `{path}`")]
    Checkpoint { path: String, source: NoteError },
    #[error("checkpoint `{path}` is dated {time}, when no key of the log was valid")]
    NoKeys { path: String, time: UnixSeconds },
    #[error("checkpoint `{0}` does not match the root of the leaves")]
    Root(String),
    #[error("checkpoint `{0}` does not match any size of the log")]
    StrayCheckpoint(String),
    #[error("the newest checkpoint does not cover all leaves")]
    NoCheckpoint,
}
