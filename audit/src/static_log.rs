//! Verifies a log that was exported as static files: its leaves and tiles must match a checkpoint that the hub signed.

use cresset_crypto::Verifier;
use cresset_protocol::ids::{NodeHash, UnixSeconds};
use cresset_protocol::log::bundle::{decode_leaves, leaf_bundles};
use cresset_protocol::log::checkpoint::{Checkpoint, SignedCheckpoint};
use cresset_protocol::log::leaf::LEAF_BYTES;
use cresset_protocol::log::merkle::{Frontier, root_over};
use cresset_protocol::log::tile::{TILE_WIDTH, TileId, number_path};
use cresset_protocol::membership::chain::RosterChain;
use serde::Serialize;

use crate::formatting::format_error;
use crate::source::BundleSource;

/// Maximum size of a checkpoint, tile or entry bundle.
const FILE_BYTES_MAX: usize = 64 << 10;

/// A verified static log. Confirmations by other hubs are not checked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct StaticLog {
    pub origin: String,
    /// The number of leaves that the checkpoint covers.
    pub size: u64,
    /// Hexadecimal root.
    pub root: String,
    /// When the checkpoint was signed, in POSIX seconds.
    pub time: u64,
}

/// Verifies files in the layout of C2SP tlog-tiles under a roster chain.
///
/// # Errors
/// Returns a message about the first file that is missing or invalid.
pub fn verify(source: &dyn BundleSource, chain: &RosterChain) -> Result<StaticLog, String> {
    let (checkpoint, time) = verify_checkpoint(source, chain)?;

    // Rebuild the tree from the leaves, and compare each bottom-level tile on the way.
    let mut tree = Frontier::new();
    let mut roots = Vec::new();
    for (index, width) in leaf_bundles(checkpoint.size) {
        let hashes = read_leaf_hashes(source, index, width)?;
        for hash in &hashes {
            tree.append(*hash);
        }
        roots.extend(verify_tile(source, TileId { level: 0, index }, &hashes)?);
    }
    if (tree.size(), tree.root()) != (checkpoint.size, checkpoint.root) {
        return Err("the leaves do not match the checkpoint".to_owned());
    }

    verify_upper_tiles(source, roots)?;

    let origin = checkpoint.origin.to_string();
    let root = checkpoint.root.to_string();
    Ok(StaticLog { origin, size: checkpoint.size.0, root, time: time.0 })
}

/// Reads one file of leaves, each with a two-byte length prefix, and hashes them.
fn read_leaf_hashes(source: &dyn BundleSource, index: u64, width: u64) -> Result<Vec<NodeHash>, String> {
    let path = |width| format!("tile/entries/{}", number_path(index, width));
    let bytes = read_tile(source, path, width, 2 + LEAF_BYTES)?;
    let leaves = decode_leaves(&bytes).map_err(format_error)?;
    Ok(leaves.iter().map(|leaf| leaf.hash()).collect())
}

/// Verifies the levels above the bottom one. The tiles of each hold the roots of the full tiles below.
fn verify_upper_tiles(source: &dyn BundleSource, mut roots: Vec<NodeHash>) -> Result<(), String> {
    let mut level = 0;
    while !roots.is_empty() {
        level += 1;
        let lower_roots = std::mem::take(&mut roots);
        for (index, hashes) in (0..).zip(lower_roots.chunks(TILE_WIDTH as usize)) {
            roots.extend(verify_tile(source, TileId { level, index }, hashes)?);
        }
    }
    Ok(())
}

/// Reads the checkpoint, and verifies it with the keys that the newest roster lists for its log and time.
fn verify_checkpoint(source: &dyn BundleSource, chain: &RosterChain) -> Result<(Checkpoint, UnixSeconds), String> {
    let bytes = source.read("checkpoint", FILE_BYTES_MAX).map_err(format_error)?;
    let note = String::from_utf8_lossy(&bytes);
    let invalid = |error| format!("invalid checkpoint: {}", format_error(error));
    let (claimed, time) = SignedCheckpoint::claims(&note).map_err(invalid)?;

    let rosters = chain.in_force();
    let mut logs = rosters.iter().rev().flat_map(|roster| &roster.body().hubs).flat_map(|hub| &hub.logs);
    let keys = logs.find(|log| log.origin == claimed.origin.as_str()).and_then(|log| log.keys_at(time));
    let keys = keys.ok_or_else(|| format!("no roster lists keys of {} for the checkpoint's time", claimed.origin))?;

    let signed = SignedCheckpoint::open(&note, &claimed.origin, keys, &Verifier).map_err(invalid)?;
    Ok((signed.checkpoint, time))
}

/// Compares a tile with the hashes that it must hold; returns its root if it is full.
fn verify_tile(source: &dyn BundleSource, tile: TileId, hashes: &[NodeHash]) -> Result<Option<NodeHash>, String> {
    let width = hashes.len() as u64;
    let found = read_tile(source, |width| tile.path(width), width, NodeHash::LEN)?;
    if !found.into_iter().eq(hashes.iter().flat_map(|hash| hash.0)) {
        return Err(format!("tile `{}` does not match the leaves", tile.path(width)));
    }
    Ok((width == TILE_WIDTH).then(|| root_over(hashes)))
}

/// Reads the first `width` items of a tile. Falls back to the full tile, which may have replaced the partial one during copying.
fn read_tile(
    source: &dyn BundleSource,
    path: impl Fn(u64) -> String,
    width: u64,
    item_bytes: usize,
) -> Result<Vec<u8>, String> {
    source.read(&path(width), FILE_BYTES_MAX).or_else(|error| {
        let mut full = source.read(&path(TILE_WIDTH), FILE_BYTES_MAX).map_err(|_| format_error(error))?;
        full.truncate(width as usize * item_bytes);
        Ok(full)
    })
}
