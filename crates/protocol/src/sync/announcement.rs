//! Gossip messages that announce new log entries, verifiable without local state (`protocol-spec/09-sync.md`, "Announcement").

use std::sync::Arc;

use minicbor::{Decode, Encode};
use thiserror::Error;

use crate::codec::{self, CodecError};
use crate::diagnostic::ensure;
use crate::envelope::EnvelopeHeader;
use crate::ids::{LeafIndex, LogId, NodeHash, TreeSize};
use crate::limits::{
    FLUSH_LEAVES_MAX, FRAME_BYTES_MAX, INLINE_ENVELOPE_BYTES_MAX, INLINE_TOTAL_BYTES_MAX, PROOF_HASHES_MAX,
};
use crate::log::checkpoint::SignedCheckpoint;
use crate::log::entry::{CheckedEntry, Entry, EntryError};
use crate::log::merkle::Frontier;
use crate::signing::SignatureVerifier;
use crate::sync::directory::{LogDirectory, NoteVerifyError};

/// A gossip message with a signed checkpoint and the entries added since the previous one.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Announcement {
    #[n(0)]
    pub log: LogId,
    /// The signed checkpoint, as canonical C2SP note text.
    #[n(1)]
    pub note: String,
    /// Index of the first entry.
    #[n(2)]
    pub first: LeafIndex,
    /// Frontier of the tree before the first entry, as in [`Frontier::hashes`].
    #[n(3)]
    pub frontier: Vec<NodeHash>,
    /// The entries, up to the checkpoint's size.
    #[n(4)]
    pub entries: Vec<Entry>,
    /// Envelopes of URGENT entries, ascending by index.
    #[n(5)]
    pub inline: Vec<InlineEnvelope>,
}

/// An envelope that is included in an announcement.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
pub struct InlineEnvelope {
    /// The leaf that it belongs to.
    #[n(0)]
    pub index: LeafIndex,
    #[cbor(n(1), with = "minicbor::bytes")]
    pub bytes: Vec<u8>,
}

/// An announcement that has been verified against the roster.
#[derive(Clone, Debug)]
pub struct VerifiedAnnouncement {
    pub log: LogId,
    /// The checkpoint, both signatures verified.
    pub checkpoint: Arc<SignedCheckpoint>,
    /// Frontier of the tree before the first entry.
    pub frontier: Frontier,
    /// Frontier after the last entry. It matches the checkpoint.
    pub after: Frontier,
    /// The entries, each checked against its leaf.
    pub entries: Vec<CheckedEntry>,
    /// Inline envelopes, each checked against its header where this version can read that.
    pub inline: Vec<InlineEnvelope>,
}

impl VerifiedAnnouncement {
    /// Whether an inline envelope has a header from a later version, so that its bytes could not be checked.
    pub(crate) fn has_unchecked_inline(&self) -> bool {
        self.inline.iter().any(|envelope| self.find_header(envelope.index).is_none())
    }

    fn find_header(&self, index: LeafIndex) -> Option<&EnvelopeHeader> {
        let offset = index.0.checked_sub(self.frontier.size().0)?;
        self.entries.get(usize::try_from(offset).ok()?)?.header()
    }
}

impl Announcement {
    /// Returns the canonical encoding.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Reads the unverified log id, so that rate limits can be applied before verification.
    pub fn peek_log(bytes: &[u8]) -> Option<LogId> {
        let mut decoder = minicbor::Decoder::new(bytes);
        decoder.map().ok().flatten()?;
        let first_key = decoder.u8().ok()?;
        if first_key != 0 {
            return None;
        }
        LogId::try_from(decoder.bytes().ok()?).ok()
    }

    /// Decodes and verifies a gossip message in which a hub announces new entries of its append-only log.
    ///
    /// The message carries a checkpoint, the log's signed size and Merkle root, and enough hashes to recompute that
    /// root. It can therefore be verified without a local copy of the log. `directory` supplies the log's keys.
    ///
    /// # Errors
    /// Use [`AnnouncementError::is_invalid_for_anybody`] to distinguish invalid messages from a roster mismatch.
    pub fn verify(
        bytes: &[u8],
        directory: &LogDirectory,
        verifier: &dyn SignatureVerifier,
    ) -> Result<VerifiedAnnouncement, AnnouncementError> {
        // Cheap checks first. The note is the checkpoint in text form, and is only parsed here.
        let message: Self = codec::decode(bytes, FRAME_BYTES_MAX)?;
        let known_log = directory.log(&message.log).ok_or(AnnouncementError::UnknownLog(message.log))?;
        message.check_counts()?;
        let note = known_log.parse_note(&message.note)?;

        // The frontier is a few subtree hashes that stand for all earlier entries. With the new ones appended, it must
        // give the checkpoint's size and root.
        let frontier = Frontier::from_parts(TreeSize(message.first.0), message.frontier)
            .map_err(|_| AnnouncementError::Frontier)?;
        let mut after = frontier.clone();
        let mut entries = Vec::with_capacity(message.entries.len());
        for entry in message.entries {
            let entry = entry.check(directory.consortium(), &message.log)?;
            after.append(entry.leaf_hash());
            entries.push(entry);
        }
        ensure(after.size() == note.checkpoint.size && after.root() == note.checkpoint.root, AnnouncementError::Root)?;

        // Urgent entries may bring their encrypted content along, which must match them.
        check_inline_envelopes(&message.inline, message.first, &entries)?;

        // The signatures come last, because they cost the most.
        let checkpoint = Arc::new(known_log.verify_note(note, verifier)?);
        Ok(VerifiedAnnouncement { log: message.log, checkpoint, frontier, after, entries, inline: message.inline })
    }

    /// Checks that there is at least one entry, and that entries and frontier are within their limits.
    fn check_counts(&self) -> Result<(), AnnouncementError> {
        let is_over_limit = self.entries.len() > FLUSH_LEAVES_MAX || self.frontier.len() > PROOF_HASHES_MAX;
        ensure(!self.entries.is_empty() && !is_over_limit, AnnouncementError::Count)
    }
}

/// Chooses the envelopes (encrypted contents) to send along with an announcement of log entries, which saves peers
/// a fetch. Only urgent entries, such as alerts, qualify, in index order and up to the size limits.
///
/// `first` is the log index of the first entry. `envelope` returns an entry's bytes, or `None` if they must not be
/// relayed by gossip.
pub fn choose_inline(
    first: LeafIndex,
    entries: &[Entry],
    mut envelope: impl FnMut(LeafIndex, &Entry) -> Option<Vec<u8>>,
) -> Vec<InlineEnvelope> {
    let mut inline = Vec::new();
    let mut total_bytes = 0;

    for (index, entry) in (first.0..).map(LeafIndex).zip(entries) {
        // An entry without a header has no envelope.
        if !entry.leaf.flags.urgent || entry.header.is_none() {
            continue;
        }

        // Skip an envelope that is too large by itself. Peers fetch it as usual.
        let Some(bytes) = envelope(index, entry).filter(|bytes| bytes.len() <= INLINE_ENVELOPE_BYTES_MAX) else {
            continue;
        };

        // Stop at the first one that no longer fits into the message.
        if total_bytes + bytes.len() > INLINE_TOTAL_BYTES_MAX {
            break;
        }
        total_bytes += bytes.len();
        inline.push(InlineEnvelope { index, bytes });
    }

    inline
}

fn check_inline_envelopes(
    inline: &[InlineEnvelope],
    first: LeafIndex,
    entries: &[CheckedEntry],
) -> Result<(), AnnouncementError> {
    let total: usize = inline.iter().map(|envelope| envelope.bytes.len()).sum();
    ensure(total <= INLINE_TOTAL_BYTES_MAX, AnnouncementError::Inline)?;
    ensure(inline.is_sorted_by(|a, b| a.index < b.index), AnnouncementError::Inline)?;

    for envelope in inline {
        let at = envelope.index.0.checked_sub(first.0).and_then(|at| usize::try_from(at).ok());
        let entry = at.and_then(|at| entries.get(at)).ok_or(AnnouncementError::Inline)?;

        let flags = entry.leaf().flags;
        let fits = envelope.bytes.len() <= INLINE_ENVELOPE_BYTES_MAX && flags.urgent && flags.header_follows;
        // A body with an unknown header format cannot be checked. It is ignored, without penalising the forwarder.
        let is_wrong = |header: &EnvelopeHeader| header.check_body(&envelope.bytes).is_err();
        ensure(fits && !entry.header().is_some_and(is_wrong), AnnouncementError::Inline)?;
    }
    Ok(())
}

/// Why an announcement is rejected.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum AnnouncementError {
    /// Not canonical, or not an announcement.
    #[error(transparent)]
    Codec(#[from] CodecError),
    /// The log is not in this node's roster.
    #[error("unknown log {0}")]
    UnknownLog(LogId),
    /// The signed checkpoint is invalid.
    #[error(transparent)]
    Note(#[from] NoteVerifyError),
    #[error("announcement has no entries, or too many entries or Merkle frontier hashes")]
    Count,
    /// The frontier does not fit the first index.
    #[error("the announcement's Merkle frontier does not match the index of its first entry")]
    Frontier,
    /// An entry does not fit its leaf.
    #[error(transparent)]
    Entry(#[from] EntryError),
    /// Frontier and leaves do not give the signed root.
    #[error("leaves do not hash to the signed root")]
    Root,
    /// An inline envelope is out of place, too large, or not the one that its header names.
    #[error("inline envelope is misplaced, too large or does not match its header")]
    Inline,
}

impl AnnouncementError {
    /// Whether the message is invalid under any roster, so that the sender is at fault. Otherwise the two rosters may just differ.
    pub fn is_invalid_for_anybody(&self) -> bool {
        !matches!(self, Self::UnknownLog(_) | Self::Note(NoteVerifyError::UnknownKeys))
    }
}
