//! Column families, keys and the schema version (`protocol-spec/08-storage.md`).

use cresset_protocol::ids::{HubId, LeafIndex, ObjectUuid, ObjectVersion};

/// Version of the layout on disk.
pub const SCHEMA_VERSION: u32 = 9;
/// Bytes of a digest that the leaf indexes hold.
pub(crate) const DIGEST_PREFIX_BYTES: usize = 8;

macro_rules! column_families {
    ($($(#[$doc:meta])* $name:ident = $label:literal;)*) => {
        /// A column family. Opening a database creates those that it lacks.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Cf { $($(#[$doc])* $name),* }

        impl Cf {
            pub(crate) const ALL: &'static [Self] = &[$(Self::$name),*];

            pub(crate) const fn name(self) -> &'static str {
                match self { $(Self::$name => $label),* }
            }
        }
    };
}

column_families! {
    /// Schema version, identity of the data directory, counters.
    Meta = "meta";
    /// Log id -> local number, origin, manifest.
    Log = "log";
    /// (log, signed or pending) -> newest signed head, or the pending head.
    Head = "head";
    /// (log, bundle number) -> 256 log entries, without their commitment openings.
    Bundle = "bundle";
    /// (log, index) -> entry of the bundle that is not full yet.
    Tail = "tail";
    /// (log, level, tile number) -> 256 hashes.
    Tile = "tile";
    /// (log, level) -> hashes of the tile that is not full yet.
    Edge = "edge";
    /// (log, size) -> signed checkpoint.
    Checkpoint = "checkpoint";
    /// (log, leaf hash prefix, index) -> nothing. Keys are made by `crate::logs::leaf_index::hash_index_key`.
    LeafByHash = "leaf_index";
    /// (header digest prefix, log, index) -> nothing. Keys are made by `crate::logs::leaf_index::header_index_key`.
    LeafByHeader = "header_index";
    /// (log, bundle number) -> nothing. Marks a damaged bundle that must be fetched again.
    Gap = "gap";
    /// (log, index) -> commitment opening: the record that the leaf commits to.
    Opening = "opening";
    /// (log, index) -> the leaf's auditor-only data.
    Audit = "audit";
    /// Header digest -> envelope bytes.
    Envelope = "envelope";
    /// Header digest -> status of the envelope, and its source if it is derived from an object.
    EnvelopeMeta = "envelope_meta";
    /// (expiry, header digest) -> length; (0xff, expiry, header digest) -> digests of the derived envelopes of one batch.
    EnvelopeExpiry = "envelope_expiry";
    /// (uuid, version, log, index) -> object record.
    Object = "object";
    /// (uuid, version, log, index) -> payload encrypted at rest.
    Payload = "payload";
    /// (0 for an envelope, 1 for a payload or 2 for a document, its key) -> id and length of a value stored in pieces.
    Large = "large";
    /// Id -> empty marker; (id, number) -> piece of a large value.
    Piece = "piece";
    /// (0, uuid, id) -> rows that a chunked payload uses; (1, uuid, 0, id, number) -> its manifest and proof; (1, uuid, 1, chunk) -> chunk.
    Chunk = "chunk";
    /// (received, uuid, version, log, index) -> nothing.
    ObjectByTime = "object_by_time";
    /// (0, object key) -> title and summary, encrypted at rest; (1, object key) -> index terms.
    Summary = "summary";
    /// (term, uuid) -> nothing; (term, nil uuid, run) -> uuids.
    Index = "index";
    /// Number of the row's last change -> kind, time and object key of each change.
    Change = "change";
    /// (kind, time stored, data key id) -> extract of a version, encrypted at rest.
    Extract = "extract";
    /// (0, event, reporter, time, uuid) -> sighting; (1, uuid) -> the sighting's key; (2, event, uuid) -> marker until it is
    /// shared.
    Sighting = "sighting";
    /// Hub id -> its contacts, encrypted at rest.
    Contact = "contact";
    /// (log id, audience id) -> wrapped audience key.
    AudienceKey = "audience_key";
    /// Idempotency key -> state of the publish.
    PublishKey = "publish_key";
    /// Sequence -> leaves queued during the start-up check or while the token is slow.
    Intake = "intake";
    /// (log, index) -> leaf that awaits its envelope or opening; (log, 0xff, bundle number) -> bitmap of new leaves.
    Inbox = "inbox";
    /// (hub, sequence) -> delivery to retry.
    Outbox = "outbox";
    /// Name -> opaque progress mark.
    Cursor = "cursor";
    /// (hub, log) -> head of the log as that hub last reported it.
    Observation = "observation";
    /// (log id, size up to which the log is valid) -> fork evidence.
    Evidence = "evidence";
    /// (last sequence, 0) -> statements (receipts) that await the log's next time-slot leaf.
    Statement = "statement";
    /// Sequence -> item held for review.
    Review = "review";
    /// Sequence -> publish that is released at a set time.
    Hold = "hold";
    /// Sequence -> draft or submitted document of a local account.
    Contribution = "contribution";
    /// (queue, sequence) -> data key id and encrypted document of a review, hold or contribution entry.
    Document = "document";
    /// Plan digest -> who approved the plan.
    Approval = "approval";
    /// Policy digest -> bundle.
    Policy = "policy";
    /// Sequence -> entry of the local access log.
    Access = "access";
}

impl Cf {
    /// Families whose values are large: kept in blob files, outside compaction.
    pub(crate) const fn has_blob_files(self) -> bool {
        matches!(self, Self::Envelope | Self::Payload | Self::Piece | Self::Audit | Self::Document)
    }

    /// Whether a repair can recompute lost rows of this family, or identify them and report a remedy.
    pub(crate) const fn is_repairable(self) -> bool {
        matches!(
            self,
            Self::Bundle
                | Self::Tail
                | Self::Tile
                | Self::Edge
                | Self::Gap
                | Self::LeafByHash
                | Self::LeafByHeader
                | Self::ObjectByTime
                | Self::Summary
                | Self::Index
                | Self::Change
                | Self::Extract
                | Self::Envelope
                | Self::Payload
                | Self::Large
                | Self::Chunk
                | Self::Piece
        )
    }

    /// Families that queries read at random. Their index and filter blocks stay in memory: each is larger than a shard of the cache.
    pub(crate) const fn is_randomly_accessed(self) -> bool {
        matches!(self, Self::Object | Self::Payload | Self::Chunk | Self::Summary | Self::Index | Self::Extract)
    }

    /// Families that are looked up by the first bytes of their keys. Filters over those let a scan skip most files.
    pub(crate) const fn filtered_prefix_bytes(self) -> Option<usize> {
        match self {
            Self::Object => Some(ObjectUuid::LEN),
            Self::LeafByHeader => Some(DIGEST_PREFIX_BYTES),
            Self::Index => Some(size_of::<u64>()),
            _ => None,
        }
    }

    /// Families that are only read by seeking, which no filter helps.
    pub(crate) const fn is_only_scanned(self) -> bool {
        matches!(self, Self::Tail | Self::LeafByHash | Self::EnvelopeExpiry | Self::ObjectByTime | Self::Statement)
    }

    /// Families whose keys begin with the log's local number.
    pub(crate) const fn is_keyed_by_log(self) -> bool {
        matches!(
            self,
            Self::Head
                | Self::Bundle
                | Self::Tail
                | Self::Tile
                | Self::Edge
                | Self::Checkpoint
                | Self::LeafByHash
                | Self::Gap
                | Self::Opening
                | Self::Audit
                | Self::Inbox
        )
    }

    /// Families of hashes, which do not compress.
    pub(crate) const fn is_incompressible(self) -> bool {
        matches!(
            self,
            Self::Tile
                | Self::Edge
                | Self::LeafByHash
                | Self::LeafByHeader
                | Self::Envelope
                | Self::Payload
                | Self::Piece
                | Self::Chunk
                | Self::Document
                | Self::Summary
                | Self::Extract
                | Self::Index
        )
    }
}

/// Number of a log in this database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct LogNumber(pub(crate) u32);

/// Builds big-endian keys.
#[derive(Default)]
pub(crate) struct Key(Vec<u8>);

impl Key {
    pub(crate) fn from_log(log: LogNumber) -> Self {
        Self(log.0.to_be_bytes().to_vec())
    }

    pub(crate) fn from_number(number: u64) -> Self {
        Self(number.to_be_bytes().to_vec())
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Self {
        Self(bytes.to_vec())
    }

    pub(crate) fn append(mut self, bytes: &[u8]) -> Self {
        self.0.extend_from_slice(bytes);
        self
    }

    pub(crate) fn append_byte(self, byte: u8) -> Self {
        self.append(&[byte])
    }

    pub(crate) fn append_number(self, number: u64) -> Self {
        self.append(&number.to_be_bytes())
    }

    pub(crate) fn from_leaf(log: LogNumber, index: LeafIndex) -> Self {
        Self::from_log(log).append_number(index.0)
    }

    pub(crate) fn from_hub(hub: &HubId) -> Self {
        Self::from_bytes(hub.as_bytes())
    }

    pub(crate) fn from_object(uuid: &ObjectUuid, version: ObjectVersion, log: LogNumber, index: LeafIndex) -> Self {
        Self::from_bytes(uuid.as_bytes()).append_number(version.0).append(&log.0.to_be_bytes()).append_number(index.0)
    }
}

impl AsRef<[u8]> for Key {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// The big-endian number at the end of a key.
pub(crate) fn parse_trailing_number(key: &[u8]) -> Option<u64> {
    key.last_chunk::<8>().map(|bytes| u64::from_be_bytes(*bytes))
}

/// The smallest key above every key with this prefix, or `None` if the prefix is all ones.
pub(crate) fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != 0xff)?;
    let mut end = prefix.get(..=last)?.to_vec();
    if let Some(byte) = end.last_mut() {
        *byte += 1;
    }
    Some(end)
}

/// Longer than any key.
pub(crate) const KEY_BYTES_MAX: usize = 1 << 10;

/// A key above every key with this prefix, and below all other larger ones.
pub(crate) fn range_end(prefix: &[u8]) -> Vec<u8> {
    prefix_end(prefix).unwrap_or_else(|| vec![u8::MAX; KEY_BYTES_MAX])
}

/// Data keys in one file of `erase/`.
pub(crate) const SLOTS_PER_SEGMENT: u64 = 4_096;

/// First byte of the keys of those rows of [`Cf::Sighting`] that hold a sighting.
pub(crate) const SIGHTING_ROW: u8 = 0;

/// The event of a row that holds a sighting; `None` for the other rows of the family.
pub(crate) fn parse_sighted_event(key: &[u8]) -> Option<ObjectUuid> {
    key.strip_prefix(&[SIGHTING_ROW])?.first_chunk().copied().map(ObjectUuid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_end_is_above_its_prefix_only() {
        let check = |prefix: &[u8], end: Option<&[u8]>| assert_eq!(prefix_end(prefix).as_deref(), end);
        check(&[1, 2], Some(&[1, 3]));
        check(&[1, 0xff], Some(&[2]));
        check(&[0xff, 0xff], None);
        check(&[], None);
    }

    #[test]
    fn column_family_names_are_distinct() {
        let names: std::collections::BTreeSet<_> = Cf::ALL.iter().map(|cf| cf.name()).collect();
        assert_eq!(names.len(), Cf::ALL.len());
    }
}
