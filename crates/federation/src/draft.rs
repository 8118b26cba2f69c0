//! Builds an outgoing transfer file: add items, close it, log its records, then write it.
//!
//! A draft holds its views in memory, at most 64 MiB or one object. The records can therefore precede the views, and a receiver
//! can reject a file from the wrong sender before reading any view.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::sync::Arc;

use cresset_crypto::{RandomnessError, random_bytes};
use cresset_protocol::codec;
use cresset_protocol::ids::{LogId, TreeSize, UnixSeconds};
use cresset_protocol::limits::{AUDIT_BYTES_MAX, OBJECT_BYTES_MAX, SHARE_BYTES_MAX};
use cresset_protocol::log::checkpoint::{NoteError, SignedCheckpoint};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::merkle::{NodeSource, ProveError, prove_explicit_consistency, prove_inclusion};
use cresset_protocol::log::record::Blinding;
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::suspension::SignedSuspension;
use cresset_protocol::object::publish_share::PublishShare;
use cresset_protocol::suite::Suite;
use thiserror::Error;

use crate::cipher::EncryptingWriter;
use crate::contents::{
    BlindWithdrawal, EarlierSizeProof, FileNumberRange, FileProofs, LogProof, Manifest, ObjectPreamble,
    manifest_digest, part_len, view_digest, write_part,
};
use crate::key::ReceiverKey;
use crate::limits::{
    FILE_BLIND_WITHDRAWALS_MAX, FILE_BYTES_CLOSED, FILE_ITEMS_MAX, FILE_LOGS_MAX, FILE_REPEATS_MAX,
    FILE_SUSPENSIONS_MAX, LOG_EARLIER_MAX, ORIGIN_SHARE_BYTES_MAX, RECORD_ITEMS_MAX,
};
use crate::origin::{LeafWithProof, LoggedLeaf};
use crate::partners::PartnerLinkKind;
use crate::record::{ObjectItem, RecordError, TransferAudit, TransferItem, TransferShare, Withdrawal};

/// Upper bound on an object's size beyond its view and shares: its item, a leaf and an inclusion path.
const OBJECT_OVERHEAD_BYTES: usize = 2 << 10;
/// Upper bound on an audit part's size beyond its items.
const AUDIT_OVERHEAD_BYTES: usize = 64;

/// An outgoing transfer file under construction. An empty file is sent as a sign of life.
#[derive(Default)]
pub struct TransferDraft {
    rosters: Vec<Arc<VerifiedRoster>>,
    items: Vec<TransferItem>,
    objects: Vec<DraftObject>,
    repeated: Vec<Withdrawal>,
    blind_withdrawals: Vec<BlindWithdrawal>,
    suspensions: Vec<SignedSuspension>,
    origin_logs: BTreeSet<LogId>,
    bytes: u64,
}

/// The metadata of an outgoing file.
#[derive(Clone, Copy, Debug)]
pub struct TransferHeader<'a> {
    /// The receiver's public key.
    pub to: &'a ReceiverKey,
    /// [`PartnerLinkKind::for_hub`] the sending hub.
    pub link: PartnerLinkKind,
    /// The roster in force at the sender.
    pub roster: &'a VerifiedRoster,
    /// The file's sequence number, starting at 1.
    pub number: u64,
    /// The creation time.
    pub time: UnixSeconds,
    /// In the last file of a resend: the earlier files that the receiver no longer needs.
    pub fills: Option<FileNumberRange>,
}

impl TransferDraft {
    /// Adds roster versions in the order of `RosterChain::iter`: the new ones, or the whole chain. Call it before any object is added.
    ///
    /// # Errors
    /// [`DraftError::Rosters`]; the draft is then unchanged.
    pub fn add_rosters(&mut self, rosters: impl IntoIterator<Item = Arc<VerifiedRoster>>) -> Result<(), DraftError> {
        let rosters: Vec<_> = rosters.into_iter().collect();
        let sizes = rosters.iter().map(|roster| part_len(&codec::encode(roster.signed())));
        let bytes = self.bytes + sizes.sum::<u64>();
        if bytes > OBJECT_BYTES_MAX {
            return Err(DraftError::Rosters(bytes));
        }
        self.rosters.extend(rosters);
        self.bytes = bytes;
        Ok(())
    }

    /// Whether the file has room for an object of this length. The first object may exceed the usual size limit of a file.
    pub fn has_room_for(&self, view_len: usize) -> bool {
        let max = if self.objects.is_empty() { OBJECT_BYTES_MAX } else { FILE_BYTES_CLOSED };
        // Reserve one of the file's log checkpoints for the sender's own log.
        self.has_room_for_item() && self.origin_logs.len() + 1 < FILE_LOGS_MAX && self.bytes + view_len as u64 <= max
    }

    /// Whether a withdrawal may be added.
    fn has_room_for_item(&self) -> bool {
        self.items.len() < FILE_ITEMS_MAX
    }

    /// Whether the file has no objects and no new withdrawals.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Adds an object to the transfer file. `view` is the content that the receiver may see, and `share` its metadata.
    /// `origin` is the PUBLISH record of the originating hub, or `None` for the sender's own object.
    ///
    /// `share` is sent without its parents and origin proof, so **its marking must be the strictest of this view**, not
    /// that of the unfiltered view.
    ///
    /// # Errors
    /// [`DraftError::Full`], or the object is too large or malformed. The draft is then unchanged.
    pub fn add_object(
        &mut self,
        mut share: PublishShare,
        view: Vec<u8>,
        origin: Option<LoggedLeaf>,
    ) -> Result<(), DraftError> {
        // Leave out the metadata about what the object was derived or imported from.
        share.parents = None;
        share.origin_proof = None;
        let share_bytes = share.to_bytes();

        // Check the size of each piece, and then the room that is left in the file.
        let origin_len = origin.as_ref().map_or(0, |origin| origin.opening.share.len());
        if view.len() as u64 > OBJECT_BYTES_MAX
            || share_bytes.len() > SHARE_BYTES_MAX
            || origin_len > ORIGIN_SHARE_BYTES_MAX
        {
            return Err(DraftError::Object);
        }
        if !self.has_room_for(view.len()) {
            return Err(DraftError::Full);
        }

        // The item is the file's entry for this object, which the sender records in its log. Its digest lets the
        // receiver verify both metadata and content.
        let digest = view_digest(&share_bytes, &view);
        let item = ObjectItem::new(&share, digest, origin.as_ref().map(LoggedLeaf::to_parent_ref));

        // Check that our metadata, and the original publisher's, describe this object. One mismatch would make the
        // receiver reject the whole file.
        check_share(&share_bytes, &item)?;
        if let Some(origin) = &origin {
            check_share(&origin.opening.share, &item)?;
        }

        // All checks have passed, so change the draft. Note the original publisher's log, from which the file will
        // need a proof.
        self.bytes += (view.len() + share_bytes.len() + origin_len + OBJECT_OVERHEAD_BYTES) as u64;
        self.origin_logs.extend(origin.as_ref().map(|origin| origin.log));
        self.items.push(TransferItem::Object(item));
        self.objects.push(DraftObject { share: share_bytes, view, origin });
        Ok(())
    }

    /// Adds a withdrawal that is sent for the first time, and is therefore listed in the file's log record.
    ///
    /// # Errors
    /// [`DraftError::Full`].
    pub fn add_withdrawal(&mut self, withdrawal: Withdrawal) -> Result<(), DraftError> {
        if !self.has_room_for_item() {
            return Err(DraftError::Full);
        }
        self.items.push(TransferItem::Withdrawal(withdrawal));
        Ok(())
    }

    /// Repeats up to [`FILE_REPEATS_MAX`] withdrawals of earlier files, without logging them again. Returns the number added.
    pub fn repeat_withdrawals(&mut self, withdrawals: impl IntoIterator<Item = Withdrawal>) -> usize {
        let before = self.repeated.len();
        self.repeated.extend(withdrawals.into_iter().take(FILE_REPEATS_MAX - before));
        self.repeated.len() - before
    }

    /// Sets the withdrawals that identify objects only by digest, keeping the first [`FILE_BLIND_WITHDRAWALS_MAX`].
    pub fn set_blind_withdrawals(&mut self, withdrawals: &[BlindWithdrawal]) {
        self.blind_withdrawals = withdrawals.iter().take(FILE_BLIND_WITHDRAWALS_MAX).copied().collect();
    }

    /// Sets the officers' suspension statements about the sender, keeping at most [`FILE_SUSPENSIONS_MAX`].
    pub fn set_suspensions(&mut self, suspensions: &[SignedSuspension]) {
        self.suspensions = suspensions.iter().take(FILE_SUSPENSIONS_MAX).cloned().collect();
    }

    /// Fixes the file's contents and creates its log records, at least one.
    ///
    /// # Errors
    /// [`DraftError::Randomness`].
    pub fn finalise_with_log_records(self, header: &TransferHeader<'_>) -> Result<ClosedTransfer, DraftError> {
        // A record has room for only so many items, so a file may need several.
        let mut audits = Vec::new();
        for items in split_into_batches(self.items) {
            audits.push(TransferAudit { seed: Blinding::new(random_bytes()?), items });
        }

        let manifest = Manifest {
            consortium: header.roster.consortium(),
            roster: header.roster.version(),
            rosters: self.rosters.iter().map(|roster| roster.digest()).collect(),
            records: audits,
            repeated: self.repeated,
            fills: header.fills,
            blind_withdrawals: none_if_empty(self.blind_withdrawals),
            suspensions: none_if_empty(self.suspensions),
        };
        let manifest_bytes = codec::encode(&manifest);
        let records = encode_records(header, &manifest.records, manifest_digest(&manifest_bytes))?;

        let Self { rosters, objects, origin_logs, .. } = self;
        Ok(ClosedTransfer { to: header.to.clone(), manifest: manifest_bytes, records, rosters, objects, origin_logs })
    }
}

/// Encodes a file's log records. Each commits to the whole manifest, and to the Merkle root of its own items.
fn encode_records(
    header: &TransferHeader<'_>,
    audits: &[TransferAudit],
    manifest: [u8; 32],
) -> Result<Vec<EncodedTransferRecord>, DraftError> {
    let mut records = Vec::new();
    for (part, audit) in (0..).zip(audits) {
        let share = TransferShare {
            kind: KindTag,
            suite: Suite::Hybrid2026,
            receiver: header.to.receiver,
            link: header.link,
            number: header.number,
            time: header.time,
            part,
            parts: audits.len() as u32,
            manifest,
            root: audit.compute_merkle_root()?,
        };
        records.push(EncodedTransferRecord { share: share.to_bytes(), audit: audit.to_bytes() });
    }
    Ok(records)
}

/// Checks that `encoded` is a valid share of the object version that `item` names.
fn check_share(encoded: &[u8], item: &ObjectItem) -> Result<(), DraftError> {
    match PublishShare::from_bytes(encoded) {
        Ok(share) if item.describes(&share) => Ok(()),
        _ => Err(DraftError::Share),
    }
}

fn none_if_empty<T>(list: Vec<T>) -> Option<Vec<T>> {
    if list.is_empty() { None } else { Some(list) }
}

/// Splits items into batches that fit a record's limits on count and size.
fn split_into_batches(items: Vec<TransferItem>) -> Vec<Vec<TransferItem>> {
    let mut finished = Vec::new();
    let mut current = Vec::new();
    let mut bytes = 0;

    for item in items {
        let len = codec::encode(&item).len();
        if current.len() == RECORD_ITEMS_MAX || bytes + len + AUDIT_OVERHEAD_BYTES > AUDIT_BYTES_MAX {
            finished.push(std::mem::take(&mut current));
            bytes = 0;
        }
        current.push(item);
        bytes += len;
    }

    finished.push(current);
    finished
}

/// An error from building or writing a transfer file.
#[derive(Debug, Error)]
pub enum DraftError {
    /// The file is full; add the item to the next one.
    #[error("the file is full")]
    Full,
    /// The object exceeds the size limit of a file.
    #[error("the object, its marking or the proof of its origin is too large for a transfer")]
    Object,
    /// The share is malformed, or the origin's share describes a different object.
    #[error("the object's publication record is malformed or differs from the one that its origin logged")]
    Share,
    /// The rosters exceed the size limit of a file.
    #[error("the roster versions total {0} bytes, but the limit for a file is {OBJECT_BYTES_MAX}")]
    Rosters(u64),
    #[error("the logged records do not match this file")]
    Records,
    /// A log that the file refers to was not supplied.
    #[error("there is no checkpoint of log {0}")]
    Log(LogId),
    /// A signed checkpoint is malformed.
    #[error("a checkpoint cannot be read: {0}")]
    Note(#[from] NoteError),
    /// A checkpoint does not cover a leaf, or a node is missing.
    #[error("cannot build a proof: {0}")]
    Prove(#[from] ProveError),
    /// A record is over its limit.
    #[error(transparent)]
    Record(#[from] RecordError),
    /// The random generator failed.
    #[error(transparent)]
    Randomness(#[from] RandomnessError),
    /// Encryption or the writer failed.
    #[error("the file cannot be written: {0}")]
    Write(#[from] io::Error),
}

pub(crate) struct DraftObject {
    pub(crate) share: Vec<u8>,
    pub(crate) view: Vec<u8>,
    pub(crate) origin: Option<LoggedLeaf>,
}

/// A Transfer record, to be logged as a PRIVATE leaf with a random binding.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedTransferRecord {
    /// Bytes of a `TransferShare`.
    pub share: Vec<u8>,
    /// Bytes of a `TransferAudit`.
    pub audit: Vec<u8>,
}

/// The sender's copy of a log, from which proofs are built.
pub struct LogState<'a> {
    pub log: LogId,
    /// A checkpoint that covers every leaf of this log included in the file.
    pub note: String,
    /// Its tree.
    pub nodes: &'a dyn NodeSource,
    /// Sizes of its checkpoints in earlier files, oldest first. The last [`LOG_EARLIER_MAX`] get a consistency proof.
    pub earlier: &'a [TreeSize],
}

/// A file whose contents are fixed.
pub struct ClosedTransfer {
    to: ReceiverKey,
    pub(crate) manifest: Vec<u8>,
    pub(crate) records: Vec<EncodedTransferRecord>,
    pub(crate) rosters: Vec<Arc<VerifiedRoster>>,
    pub(crate) objects: Vec<DraftObject>,
    origin_logs: BTreeSet<LogId>,
}

impl ClosedTransfer {
    /// The records to log before the file is written.
    pub fn records(&self) -> &[EncodedTransferRecord] {
        &self.records
    }

    /// The logs of the objects' origins. Writing needs these and the sender's own.
    pub const fn origin_logs(&self) -> &BTreeSet<LogId> {
        &self.origin_logs
    }

    /// Writes the encrypted file. `records` are those of [`ClosedTransfer::records`] as they were logged, in that order.
    ///
    /// # Errors
    /// A record or log is missing, a checkpoint does not cover a leaf, or `out` fails.
    pub fn write_encrypted(
        &self,
        records: &[LoggedLeaf],
        logs: &[LogState<'_>],
        out: impl Write,
    ) -> Result<(), DraftError> {
        let (proofs, preambles) = self.encode_proofs_and_preambles(records, logs)?;

        // The header states the length, so measure the parts before writing them.
        let mut len = 0;
        self.for_each_part(&proofs, &preambles, |part| {
            len += part_len(part);
            Ok(())
        })?;

        let mut out = EncryptingWriter::start(out, &self.to, len)?;
        self.for_each_part(&proofs, &preambles, |part| write_part(&mut out, part))?;
        Ok(out.finish()?)
    }

    fn for_each_part(
        &self,
        proofs: &[u8],
        preambles: &[Vec<u8>],
        mut visit: impl FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        visit(&self.manifest)?;
        visit(proofs)?;
        for roster in &self.rosters {
            visit(&codec::encode(roster.signed()))?;
        }
        for (preamble, object) in preambles.iter().zip(&self.objects) {
            visit(preamble)?;
            visit(&object.view)?;
        }
        Ok(())
    }

    /// Encodes the evidence that makes a transfer file, which carries objects to another consortium, verifiable
    /// offline: Merkle proofs that its `records` are in the sender's append-only log. `logs` has our copies of the
    /// logs to prove from. Also returns each object's encoded `ObjectPreamble`, the metadata that precedes its
    /// content.
    fn encode_proofs_and_preambles(
        &self,
        records: &[LoggedLeaf],
        logs: &[LogState<'_>],
    ) -> Result<(Vec<u8>, Vec<Vec<u8>>), DraftError> {
        // The caller must have logged exactly this file's records.
        let logged_shares = records.iter().map(|logged| &logged.opening.share);
        let expected_shares = self.records.iter().map(|record| &record.share);
        if !logged_shares.eq(expected_shares) {
            return Err(DraftError::Records);
        }

        let trees = self.select_referenced_logs(records, logs)?;

        // Prove that each log has only grown since its earlier sizes, and that each record is in its log.
        let mut proofs = FileProofs { logs: Vec::new(), records: Vec::new() };
        for (state, size) in trees.values() {
            proofs.logs.push(build_log_proof(state, *size)?);
        }
        for record in records {
            proofs.records.push(prove_leaf(record, &trees)?);
        }

        Ok((codec::encode(&proofs), self.encode_preambles(&trees)?))
    }

    /// The sender's log and those of the objects' origins, each with the size in its checkpoint.
    fn select_referenced_logs<'s, 'a>(
        &self,
        records: &[LoggedLeaf],
        logs: &'s [LogState<'a>],
    ) -> Result<BTreeMap<LogId, (&'s LogState<'a>, TreeSize)>, DraftError> {
        let mut trees = BTreeMap::new();
        for state in logs {
            if self.origin_logs.contains(&state.log) || records.iter().any(|record| record.log == state.log) {
                let (checkpoint, _) = SignedCheckpoint::claims(&state.note)?;
                trees.insert(state.log, (state, checkpoint.size));
            }
        }
        Ok(trees)
    }

    /// Encodes each object's metadata. A forwarded object also carries the proof that its origin logged it.
    fn encode_preambles(&self, trees: &BTreeMap<LogId, (&LogState<'_>, TreeSize)>) -> Result<Vec<Vec<u8>>, DraftError> {
        let mut preambles = Vec::with_capacity(self.objects.len());
        for object in &self.objects {
            let origin = object.origin.as_ref().map(|leaf| prove_leaf(leaf, trees)).transpose()?;
            preambles.push(codec::encode(&ObjectPreamble { share: object.share.clone(), origin }));
        }

        Ok(preambles)
    }
}

/// Proves that a leaf is in its log. `trees` has each log with the size of its checkpoint.
fn prove_leaf(
    logged: &LoggedLeaf,
    trees: &BTreeMap<LogId, (&LogState<'_>, TreeSize)>,
) -> Result<LeafWithProof, DraftError> {
    let (state, size) = trees.get(&logged.log).ok_or(DraftError::Log(logged.log))?;
    let path = prove_inclusion(state.nodes, logged.index, *size)?;
    Ok(LeafWithProof { logged: logged.clone(), path })
}

fn build_log_proof(state: &LogState<'_>, current_size: TreeSize) -> Result<LogProof, ProveError> {
    let sizes = state.earlier.iter().rev().filter(|size| size.0 > 0 && **size < current_size).take(LOG_EARLIER_MAX);
    let mut earlier = Vec::new();
    for size in sizes {
        earlier.push(EarlierSizeProof {
            size: *size,
            hashes: prove_explicit_consistency(state.nodes, *size, current_size)?,
        });
    }
    Ok(LogProof { log: state.log, note: state.note.clone(), earlier })
}
