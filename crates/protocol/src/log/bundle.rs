//! The audit bundle: names and contents of the files that a hub exports and `cresset-audit` replays offline.
//!
//! Each log uses the static layout of C2SP tlog-tiles, plus sidecar files for additional data. This module does no I/O.

use minicbor::{Decode, Encode};
use thiserror::Error;

use crate::codec::{self, CodecError};
use crate::diagnostic::ensure;
use crate::domain;
use crate::ids::{ConsortiumId, LeafIndex, LogId, PolicyDigest, RosterVersion, TreeSize, UnixSeconds};
use crate::limits::{BUNDLE_FILES_MAX, BUNDLE_MANIFEST_BYTES_MAX, ENTRY_BYTES_MAX};
use crate::log::checkpoint::Origin;
use crate::log::leaf::{LEAF_BYTES, Leaf, LeafError};
use crate::log::record::Opening;
use crate::log::tile::{TILE_WIDTH, TileId, number_path};

/// Path of the bundle's manifest, the one file that it does not list.
pub const MANIFEST_PATH: &str = "manifest.cbor";
pub const LAYOUT_VERSION: u16 = 1;

/// Path of a signed roster version.
pub fn roster_path(version: RosterVersion) -> String {
    format!("roster/{:08}.cbor", version.0)
}

/// Path of a conflicting roster with the same version, numbered from 1. It sorts after the first roster's path.
pub fn twin_path(version: RosterVersion, number: usize) -> String {
    format!("roster/{:08}.twin-{number}.cbor", version.0)
}

/// Path of the officers' suspensions that the exporting hub acted on: an array of them.
pub const SUSPENSIONS_PATH: &str = "officers/suspensions.cbor";
/// Maximum size of the suspensions file.
pub const SUSPENSIONS_BYTES_MAX: usize = 64 << 20;

/// Path of a policy bundle.
pub fn policy_path(digest: &PolicyDigest) -> String {
    format!("policy/{digest}.cbor")
}

/// Paths of one log, all below `logs/<log id>/`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogPaths(pub LogId);

impl LogPaths {
    /// Path of the newest signed checkpoint.
    pub fn checkpoint(&self) -> String {
        self.join_path("checkpoint")
    }

    /// Path of the earlier signed checkpoint of this size.
    pub fn checkpoint_at(&self, size: TreeSize) -> String {
        self.join_path(&format!("checkpoints/{:015}", size.0))
    }

    /// Path of a Merkle tree tile with `width` hashes.
    pub fn tile(&self, tile: TileId, width: u64) -> String {
        self.join_path(&tile.path(width))
    }

    /// Path of the file with leaves `[256 n, 256 n + width)`, each prefixed by a u16 length.
    pub fn leaves(&self, n: u64, width: u64) -> String {
        self.join_path(&format!("tile/entries/{}", number_path(n, width)))
    }

    /// Path of the [`Sidecar`] for the same range as [`Self::leaves`].
    pub fn sidecar(&self, n: u64, width: u64) -> String {
        self.join_path(&format!("beside/{}", number_path(n, width)))
    }

    /// Path of one leaf's encoded `AuditPart`.
    pub fn audit(&self, index: LeafIndex) -> String {
        self.join_path(&format!("audit/{:015}.cbor", index.0))
    }

    /// Path of a slot's encrypted backup of private records: header length (2 bytes), header in wire form, envelope.
    pub fn backup(&self, index: LeafIndex) -> String {
        self.join_path(&format!("backup/{:015}", index.0))
    }

    /// Path of another hub's observation of this log, or of evidence that it forked.
    pub fn evidence(&self, number: u64) -> String {
        self.join_path(&format!("evidence/{number:06}.cbor"))
    }

    fn join_path(&self, path: &str) -> String {
        format!("logs/{}/{path}", self.0)
    }
}

/// Splits a log of this size into groups of up to 256 leaves, and yields each group's index and leaf count.
pub fn leaf_bundles(size: TreeSize) -> impl Iterator<Item = (u64, u64)> {
    (0..size.0.div_ceil(TILE_WIDTH)).map(move |n| (n, (size.0 - n * TILE_WIDTH).min(TILE_WIDTH)))
}

/// Encodes leaves as a tlog-tiles entry bundle: each with its length in two bytes, big-endian, in front.
pub fn encode_leaves(leaves: &[Leaf]) -> Vec<u8> {
    let mut out = Vec::with_capacity(leaves.len() * (2 + LEAF_BYTES));
    for leaf in leaves {
        out.extend_from_slice(&(LEAF_BYTES as u16).to_be_bytes());
        out.extend_from_slice(&leaf.to_bytes());
    }
    out
}

/// Decodes an entry bundle.
///
/// # Errors
/// A prefix other than 80, a truncated or malformed leaf, or more than 256 of them.
pub fn decode_leaves(bytes: &[u8]) -> Result<Vec<Leaf>, BundleError> {
    let mut leaves = Vec::with_capacity(bytes.len() / (2 + LEAF_BYTES));
    let mut rest = bytes;
    while !rest.is_empty() {
        let (len, after) = rest.split_first_chunk::<2>().ok_or(BundleError::Truncated)?;
        let len = usize::from(u16::from_be_bytes(*len));
        let (leaf, after) = after.split_at_checked(len).ok_or(BundleError::Truncated)?;
        leaves.push(Leaf::from_bytes(leaf)?);
        rest = after;
    }
    if leaves.len() as u64 > TILE_WIDTH { Err(BundleError::Count(leaves.len())) } else { Ok(leaves) }
}

/// The envelope headers and available openings for a group of 256 leaves.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Sidecar {
    /// The items, sorted by position.
    #[n(0)]
    pub items: Vec<SidecarItem>,
}

/// The envelope header and opening of one leaf.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct SidecarItem {
    /// Position of the leaf in its bundle of 256.
    #[n(0)]
    pub position: u8,
    /// Envelope header in wire form.
    #[cbor(n(1), with = "minicbor::bytes")]
    pub header: Option<Vec<u8>>,
    /// The leaf's record and blinding factor, if the record is public or the exporting hub has it.
    #[n(2)]
    pub opening: Option<Opening>,
}

impl Sidecar {
    /// Largest encoding: every leaf with header and opening.
    pub const BYTES_MAX: usize = TILE_WIDTH as usize * ENTRY_BYTES_MAX;

    /// Returns the canonical encoding.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes and checks the order.
    ///
    /// # Errors
    /// Not canonical, out of order, or an item without content.
    pub fn decode(bytes: &[u8]) -> Result<Self, BundleError> {
        let sidecar: Self = codec::decode(bytes, Self::BYTES_MAX)?;
        let ascending = sidecar.items.is_sorted_by(|a, b| a.position < b.position);
        let filled = sidecar.items.iter().all(|item| item.header.is_some() || item.opening.is_some());
        if ascending && filled { Ok(sidecar) } else { Err(BundleError::Sidecar) }
    }

    /// The item for the leaf at `position`.
    pub fn get(&self, position: u8) -> Option<&SidecarItem> {
        self.items.binary_search_by_key(&position, |item| item.position).ok().and_then(|at| self.items.get(at))
    }
}

/// The manifest: what the bundle is about, and a digest of every other file in it.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct BundleManifest {
    /// [`LAYOUT_VERSION`].
    #[n(0)]
    pub layout: u16,
    #[n(1)]
    pub consortium: ConsortiumId,
    /// When it was exported.
    #[n(2)]
    pub created: UnixSeconds,
    /// The logs, sorted by id. Only the exporting hub's own log comes with its private records.
    #[n(3)]
    pub logs: Vec<BundledLog>,
    /// Files in ascending path.
    #[n(4)]
    pub files: Vec<BundledFile>,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(array)]
struct DigestedManifest {
    #[cbor(n(0), with = "minicbor::bytes")]
    manifest: Vec<u8>,
    #[cbor(n(1), with = "minicbor::bytes")]
    digest: [u8; 32],
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct BundledLog {
    #[n(0)]
    pub log: LogId,
    #[n(1)]
    pub origin: Origin,
    /// Leaves in the bundle: the size of its newest checkpoint.
    #[n(2)]
    pub size: TreeSize,
    /// Whether it is the exporting hub's own.
    #[n(3)]
    pub own: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct BundledFile {
    /// Path with `/`, relative to the bundle.
    #[n(0)]
    pub path: String,
    /// Length in bytes.
    #[n(1)]
    pub bytes: u64,
    /// The digest of the file's content, from [`file_digest`].
    #[cbor(n(2), with = "minicbor::bytes")]
    pub digest: [u8; 32],
}

impl BundledFile {
    /// Describes a file.
    pub fn of(path: &str, content: &[u8]) -> Self {
        Self { path: path.to_owned(), bytes: content.len() as u64, digest: file_digest(content) }
    }

    /// Whether this is the content described.
    pub fn matches(&self, content: &[u8]) -> bool {
        self.bytes == content.len() as u64 && self.digest == file_digest(content)
    }
}

/// SHA-256(label || content).
pub fn file_digest(content: &[u8]) -> [u8; 32] {
    domain::BUNDLE.digest(&[content])
}

impl BundleManifest {
    /// Encodes as `[canonical manifest, its digest]`. The digest detects corruption of the manifest, but not forgery.
    pub fn to_bytes(&self) -> Vec<u8> {
        let manifest = codec::encode(self);
        let digest = file_digest(&manifest);
        codec::encode(&DigestedManifest { manifest, digest })
    }

    /// Decodes a manifest and checks its digest, sort order, paths and layout version.
    ///
    /// # Errors
    /// A [`BundleError`]; among others for a path that could lead out of the bundle.
    pub fn decode(bytes: &[u8]) -> Result<Self, BundleError> {
        let digested: DigestedManifest = codec::decode(bytes, BUNDLE_MANIFEST_BYTES_MAX)?;
        ensure(digested.digest == file_digest(&digested.manifest), BundleError::Seal)?;

        let manifest: Self = codec::decode(&digested.manifest, BUNDLE_MANIFEST_BYTES_MAX)?;
        ensure(manifest.layout == LAYOUT_VERSION, BundleError::Layout(manifest.layout))?;
        ensure(manifest.files.len() <= BUNDLE_FILES_MAX, BundleError::Count(manifest.files.len()))?;
        if let Some(file) = manifest.files.iter().find(|file| !is_safe_relative_path(&file.path)) {
            return Err(BundleError::Path(file.path.clone()));
        }

        let files_are_sorted = manifest.files.is_sorted_by(|a, b| a.path < b.path);
        let logs_are_sorted = manifest.logs.is_sorted_by(|a, b| a.log < b.log);
        if files_are_sorted && logs_are_sorted { Ok(manifest) } else { Err(BundleError::Order) }
    }

    /// Looks a file up.
    pub fn file(&self, path: &str) -> Option<&BundledFile> {
        self.files.binary_search_by(|file| file.path.as_str().cmp(path)).ok().and_then(|at| self.files.get(at))
    }
}

/// Whether `path` is relative and uses only safe names, which rules out directory traversal.
fn is_safe_relative_path(path: &str) -> bool {
    let plain = |part: &str| {
        !part.is_empty()
            && !part.starts_with('.')
            && part.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'.' || b == b'-')
    };
    path != MANIFEST_PATH && path.len() <= PATH_BYTES_MAX && path.split('/').all(plain)
}

const PATH_BYTES_MAX: usize = 160;

/// Why a file of a bundle is refused.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum BundleError {
    /// The encoding is not canonical or has the wrong structure.
    #[error("malformed bundle file")]
    Codec(#[from] CodecError),
    /// An entry bundle ends inside an entry.
    #[error("entry bundle is truncated")]
    Truncated,
    /// Not a leaf.
    #[error("malformed leaf in an entry bundle")]
    Leaf(#[from] LeafError),
    /// Too many leaves or files.
    #[error("{0} items are over the limit")]
    Count(usize),
    /// Positions out of order, or an item with nothing in it.
    #[error("sidecar items are out of order or empty")]
    Sidecar,
    /// A layout that this version does not know.
    #[error("unknown bundle layout {0}")]
    Layout(u16),
    /// A path is not relative or contains unsafe characters.
    #[error("invalid bundle path `{0}`")]
    Path(String),
    /// The manifest was altered after it was made.
    #[error("manifest does not match its digest")]
    Seal,
    /// Files or logs are unsorted or duplicated.
    #[error("manifest is out of order")]
    Order,
}

#[cfg(test)]
#[path = "bundle_tests.rs"]
mod tests;
