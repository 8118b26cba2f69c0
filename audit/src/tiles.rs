//! Rebuilds a log's Merkle tree from its leaves, compares it with the stored tiles, and looks up hashes in those tiles.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use cresset_protocol::ids::{LeafIndex, LogId, NodeHash, TreeSize};
use cresset_protocol::log::bundle::LogPaths;
use cresset_protocol::log::leaf::LEAF_BYTES;
use cresset_protocol::log::merkle::{Frontier, MerkleError, NodeSource, node_hash, root_of, root_over};
use cresset_protocol::log::tile::{TILE_HEIGHT, TILE_LEVEL_MAX, TILE_WIDTH, TileId};
use thiserror::Error;

use crate::bundle::{Bundle, BundleReadError};

/// Builds the tree tile by tile. Memory: one row of at most 256 hashes for every tile level.
pub(crate) struct TreeBuilder<'a> {
    bundle: &'a Bundle<'a>,
    paths: LogPaths,
    rows: Vec<PartialTile>,
    /// The Merkle frontier (right-edge hashes) of all complete bottom-level tiles, built from the tiles' roots.
    complete: Frontier,
    /// The Merkle frontier of the leaves in the current, incomplete tile.
    open: Frontier,
}

#[derive(Default)]
struct PartialTile {
    tile: u64,
    hashes: Vec<NodeHash>,
}

impl<'a> TreeBuilder<'a> {
    pub(crate) fn new(bundle: &'a Bundle<'a>, paths: LogPaths) -> Self {
        let rows = (0..=TILE_LEVEL_MAX).map(|_| PartialTile::default()).collect();
        Self { bundle, paths, rows, complete: Frontier::new(), open: Frontier::new() }
    }

    pub(crate) fn size(&self) -> u64 {
        self.complete.size().0 * TILE_WIDTH + self.open.size().0
    }

    /// Appends the hash of a leaf. If that completes a tile, compares it with the stored tile.
    pub(crate) fn append_leaf_and_verify_tiles(&mut self, hash: NodeHash) -> Result<(), TreeReplayError> {
        self.open.append(hash);
        if let Some(row) = self.rows.first_mut() {
            row.hashes.push(hash);
        }
        if self.open.size().0 == TILE_WIDTH {
            // 256 leaves form a perfect subtree, so only its root needs to be kept.
            let root = self.open.root();
            self.open = Frontier::new();
            self.complete.append(root);
            self.verify_tile_and_propagate_root(0, root)?;
        }
        Ok(())
    }

    pub(crate) fn compute_root(&self) -> Result<NodeHash, TreeReplayError> {
        let hashes = [self.complete.hashes(), self.open.hashes()].concat();
        Ok(Frontier::from_parts(TreeSize(self.size()), hashes)?.root())
    }

    /// Compares the partial tiles at the end of the log.
    pub(crate) fn verify_partial_tiles(&self) -> Result<(), TreeReplayError> {
        for (level, row) in (0u8..).zip(&self.rows) {
            if !row.hashes.is_empty() {
                self.verify_stored_tile(level, row)?;
            }
        }
        Ok(())
    }

    /// Returns the hash of an earlier leaf, from the current tile or an already verified one.
    pub(crate) fn read_earlier_leaf_hash(&self, index: LeafIndex) -> Option<NodeHash> {
        let position = usize::try_from(index.0 % TILE_WIDTH).ok()?;
        let row = self.rows.first()?;
        if row.tile == index.0 / TILE_WIDTH {
            return row.hashes.get(position).copied();
        }
        let tile = TileId { level: 0, index: index.0 / TILE_WIDTH };
        read_tile(self.bundle, self.paths, tile, TILE_WIDTH)?.get(position).copied()
    }

    fn verify_tile_and_propagate_root(&mut self, level: u8, root: NodeHash) -> Result<(), TreeReplayError> {
        let Some(row) = self.rows.get_mut(usize::from(level)) else { return Ok(()) };
        let full = std::mem::take(row);
        row.tile = full.tile + 1;
        self.verify_stored_tile(level, &full)?;

        let Some(above) = self.rows.get_mut(usize::from(level) + 1) else { return Ok(()) };
        above.hashes.push(root);
        if above.hashes.len() as u64 == TILE_WIDTH {
            let root = root_over(&above.hashes);
            self.verify_tile_and_propagate_root(level + 1, root)?;
        }
        Ok(())
    }

    fn verify_stored_tile(&self, level: u8, row: &PartialTile) -> Result<(), TreeReplayError> {
        let tile = TileId { level, index: row.tile };
        let path = self.paths.tile(tile, row.hashes.len() as u64);
        let bytes = self.bundle.require(&path)?;
        let same = bytes.len() == row.hashes.len() * NodeHash::LEN
            && bytes.as_chunks().0.iter().zip(&row.hashes).all(|(found, hash)| *found == hash.0);
        if same { Ok(()) } else { Err(TreeReplayError::Tile(path)) }
    }
}

/// Splits an already validated file of log entries into its encoded leaves.
pub(crate) fn split_encoded_leaves(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes.as_chunks::<{ 2 + LEAF_BYTES }>().0.iter().filter_map(|entry| entry.get(2..))
}

/// Reads the Merkle tree nodes of a replayed log from its tiles.
pub(crate) struct ReplayedTree<'a> {
    bundle: &'a Bundle<'a>,
    paths: LogPaths,
    size: TreeSize,
    /// An LRU cache, with the most recently used tile last.
    cache: RefCell<Vec<Rc<Tile>>>,
    /// All other hubs confirm the same few sizes.
    roots: RefCell<BTreeMap<TreeSize, NodeHash>>,
}

/// Cache capacity: one tile for every level, plus a few more.
const TILES_CACHED_MAX: usize = 16;
const ROOTS_CACHED_MAX: usize = 1 << 15;

impl<'a> ReplayedTree<'a> {
    pub(crate) fn new(bundle: &'a Bundle<'a>, log: LogId, size: TreeSize) -> Self {
        Self { bundle, paths: LogPaths(log), size, cache: RefCell::default(), roots: RefCell::default() }
    }

    /// Returns the root over the first `size` leaves, or `None` if the log is shorter.
    pub(crate) fn root_at(&self, size: TreeSize) -> Option<NodeHash> {
        if size > self.size {
            return None;
        }

        let mut roots = self.roots.borrow_mut();
        let root = roots.get(&size).copied().or_else(|| root_of(self, size).ok())?;
        if roots.len() < ROOTS_CACHED_MAX {
            roots.insert(size, root);
        }
        Some(root)
    }

    /// Returns the hash of a leaf, or `None` if the index is out of range.
    pub(crate) fn leaf_hash_at(&self, index: LeafIndex) -> Option<NodeHash> {
        self.node(0, index.0)
    }

    /// The lowest index of each of these leaf hashes that is in the log.
    pub(crate) fn find_leaf_indexes(&self, hashes: &BTreeSet<NodeHash>) -> BTreeMap<NodeHash, u64> {
        let mut found = BTreeMap::new();
        for number in 0..self.size.0.div_ceil(TILE_WIDTH) {
            let Some(tile) = self.load_tile(TileId { level: 0, index: number }) else { continue };
            for (position, hash) in (0u64..).zip(tile.hashes.iter().copied()) {
                if hashes.contains(&hash) {
                    found.entry(hash).or_insert(number * TILE_WIDTH + position);
                }
            }
        }
        found
    }

    fn load_tile(&self, id: TileId) -> Option<Rc<Tile>> {
        let mut cache = self.cache.borrow_mut();
        let tile = match cache.iter().rposition(|tile| tile.id == id) {
            Some(at) => cache.remove(at),
            None => {
                let width = Some(id.width_in(self.size)).filter(|width| *width > 0)?;
                Rc::new(Tile { id, hashes: read_tile(self.bundle, self.paths, id, width)?, above: OnceCell::new() })
            }
        };

        if cache.len() >= TILES_CACHED_MAX {
            cache.remove(0);
        }
        cache.push(tile.clone());
        Some(tile)
    }
}

impl NodeSource for ReplayedTree<'_> {
    fn node(&self, level: u8, index: u64) -> Option<NodeHash> {
        let height = level % TILE_HEIGHT;
        let per_tile = TILE_WIDTH >> height;
        let tile = self.load_tile(TileId { level: level / TILE_HEIGHT, index: index / per_tile })?;
        tile.hashes_at_height(height)?.get(usize::try_from(index % per_tile).ok()?).copied()
    }
}

/// A Merkle tile with its inner nodes cached, because checking each confirmation by another hub needs a root hash.
struct Tile {
    id: TileId,
    hashes: Vec<NodeHash>,
    above: OnceCell<Vec<Vec<NodeHash>>>,
}

impl Tile {
    fn hashes_at_height(&self, height: u8) -> Option<&Vec<NodeHash>> {
        let Some(above) = height.checked_sub(1) else { return Some(&self.hashes) };
        let parents = |row: &Vec<NodeHash>| {
            let parents: Vec<NodeHash> = row.as_chunks().0.iter().map(|[left, right]| node_hash(left, right)).collect();
            (!parents.is_empty()).then_some(parents)
        };
        self.above
            .get_or_init(|| std::iter::successors(parents(&self.hashes), parents).collect())
            .get(usize::from(above))
    }
}

fn read_tile(bundle: &Bundle<'_>, paths: LogPaths, tile: TileId, width: u64) -> Option<Vec<NodeHash>> {
    let bytes = bundle.require(&paths.tile(tile, width)).ok()?;
    Some(bytes.as_chunks().0.iter().copied().map(NodeHash).collect())
}

/// An error in rebuilding the Merkle tree or comparing its tiles.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum TreeReplayError {
    #[error(transparent)]
    Bundle(#[from] BundleReadError),
    #[error("the log's Merkle tree cannot be built")]
    Merkle(#[from] MerkleError),
    #[error("tile `{0}` does not match the leaves")]
    Tile(String),
}
