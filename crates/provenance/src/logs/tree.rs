//! Tiles of a log: appending leaf hashes, recomputing the frontier, serving nodes for proofs.
//!
//! A tile holds 256 hashes of one level; level L of tiles is level 8·L of the tree (C2SP tlog-tiles). Full tiles never
//! change; the one tile per level that is not full yet, the *edge*, is rewritten with every commit.

use std::ops::Range;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use cresset_protocol::ids::{NodeHash, TreeSize};
use cresset_protocol::limits::PACKAGE_LEAVES;
use cresset_protocol::log::merkle::{Frontier, NodeSource, node_hash};
use cresset_protocol::log::tile::{self, TILE_HEIGHT, TILE_LEVEL_MAX};

use crate::db::{Batch, Db};
use crate::error::{Result, StoreError};
use crate::schema::{Cf, Key, LogNumber};

const TILE_WIDTH: usize = tile::TILE_WIDTH as usize;

/// Leaves per stored bundle.
pub(crate) const BUNDLE_LEAVES: u64 = PACKAGE_LEAVES;

/// The right edge of a log's tiles: enough to append and to know the frontier.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct EdgeTiles {
    levels: Vec<Vec<NodeHash>>,
    size: u64,
}

impl EdgeTiles {
    pub(crate) fn load(db: &Db, log: LogNumber) -> Result<Self> {
        let mut edges = Self::default();
        let keys: Vec<Key> = (0..=TILE_LEVEL_MAX).map(|level| Key::from_log(log).append_byte(level)).collect();
        // Read all levels at once: on a replica, a commit could happen between two reads.
        for (level, bytes) in (0u8..).zip(db.get_many(Cf::Edge, &keys)?) {
            let Some(bytes) = bytes else { break };
            let hashes = parse_hashes(&bytes).filter(|hashes| hashes.len() < TILE_WIDTH);
            let hashes = hashes.ok_or(StoreError::Inconsistent { what: "edge" })?;
            edges.size += (hashes.len() as u64) << (u32::from(level) * u32::from(TILE_HEIGHT));
            edges.levels.push(hashes);
        }
        Ok(edges)
    }

    pub(crate) fn size(&self) -> TreeSize {
        TreeSize(self.size)
    }

    /// Appends leaf hashes and writes full tiles and edges into `batch`.
    pub(crate) fn append_and_put_tiles(
        &mut self,
        batch: &mut Batch<'_>,
        log: LogNumber,
        leaves: impl Iterator<Item = NodeHash>,
    ) {
        for leaf in leaves {
            self.push(leaf, &mut |level, number, hashes| put_tile(batch, log, level, number, hashes));
        }
        self.put_edge_rows(batch, log);
    }

    pub(crate) fn put_edge_rows(&self, batch: &mut Batch<'_>, log: LogNumber) {
        for (level, hashes) in (0u8..).zip(&self.levels) {
            batch.put(Cf::Edge, Key::from_log(log).append_byte(level), concat_hashes(hashes));
        }
    }

    /// The compact range over all leaves.
    pub(crate) fn compute_frontier(&self) -> Result<Frontier> {
        let mut hashes = Vec::new();
        for level in self.levels.iter().rev() {
            let mut rest = level.as_slice();
            while let Some((perfect, after)) =
                rest.len().checked_ilog2().and_then(|bits| rest.split_at_checked(1 << bits))
            {
                hashes.push(compute_subtree_root(perfect));
                rest = after;
            }
        }
        Frontier::from_parts(self.size(), hashes).map_err(|_| StoreError::Inconsistent { what: "edge" })
    }

    /// Cuts a log's stored Merkle tree back to `size` leaves, as a repair or recovery needs, and returns its new
    /// edges.
    ///
    /// Every eighth level of the tree is stored, as full tiles of 256 hashes followed by one partial tile, the
    /// edge. With 600 leaves, the lowest level has two full tiles and an edge of 88 hashes, and the next an edge of
    /// two.
    pub(crate) fn truncate(&self, db: &Db, batch: &mut Batch<'_>, log: LogNumber, size: TreeSize) -> Result<Self> {
        let mut truncated = Self { levels: Vec::with_capacity(self.levels.len()), size: size.0 };
        for (level, edge) in (0u8..).zip(&self.levels) {
            // Each hash on this level covers 2^height leaves. Work out how many hashes remain, how many full tiles
            // there are now, and which tile the cut falls into.
            let height = u32::from(level) * u32::from(TILE_HEIGHT);
            let remaining_hashes = size.0 >> height;
            let full_tiles = self.size >> (height + u32::from(TILE_HEIGHT));
            let edge_tile = remaining_hashes >> TILE_HEIGHT;

            // The new edge is the start of a tile that was full, or else of the old edge.
            let mut hashes = if edge_tile < full_tiles {
                let bytes = db.get(Cf::Tile, tile_key(log, level, edge_tile))?;
                bytes.as_deref().and_then(parse_hashes).ok_or(StoreError::Inconsistent { what: "tile" })?
            } else {
                edge.clone()
            };
            hashes.truncate(remaining_hashes as usize % TILE_WIDTH);

            // Delete the full tiles from the new edge on, and store that edge.
            for tile in edge_tile..full_tiles {
                batch.delete(Cf::Tile, tile_key(log, level, tile));
            }
            batch.put(Cf::Edge, Key::from_log(log).append_byte(level), concat_hashes(&hashes));
            truncated.levels.push(hashes);
        }
        Ok(truncated)
    }

    /// The hashes in the partial (rightmost) tile of a level.
    fn level_hashes(&self, level: u8) -> &[NodeHash] {
        self.levels.get(usize::from(level)).map_or_default(Vec::as_slice)
    }

    /// Appends one leaf hash; `on_full_tile` gets every tile that it completes, with level and number.
    pub(crate) fn push(&mut self, leaf: NodeHash, on_full_tile: &mut dyn FnMut(u8, u64, &[NodeHash])) {
        self.size += 1;
        let mut carried = Some(leaf);
        let mut complete = self.size;
        for level in 0u8.. {
            let Some(hash) = carried.take() else { return };
            if self.levels.len() <= usize::from(level) {
                self.levels.push(Vec::new());
            }
            let Some(hashes) = self.levels.get_mut(usize::from(level)) else { return };
            hashes.push(hash);
            complete >>= TILE_HEIGHT;
            if hashes.len() == TILE_WIDTH {
                on_full_tile(level, complete - 1, hashes);
                carried = Some(compute_subtree_root(hashes));
                hashes.clear();
            }
        }
    }
}

/// A snapshot of one log's Merkle tree. Full tiles are loaded on demand and cached.
pub struct LogTree<'a> {
    db: &'a Db,
    log: LogNumber,
    edges: EdgeTiles,
    tiles: RefCell<BTreeMap<(u8, u64), Rc<ExpandedTile>>>,
    fault: RefCell<Option<StoreError>>,
}

impl<'a> LogTree<'a> {
    pub(crate) fn new(db: &'a Db, log: LogNumber, edges: EdgeTiles) -> Self {
        Self { db, log, edges, tiles: RefCell::default(), fault: RefCell::default() }
    }

    /// The number of leaves.
    pub fn size(&self) -> TreeSize {
        self.edges.size()
    }

    /// Takes the read error, if any, that made a node lookup return `None`.
    fn take_fault(&self) -> Option<StoreError> {
        self.fault.borrow_mut().take()
    }

    /// Frontier over the first `size` leaves.
    ///
    /// # Errors
    /// A tile that cannot be read, or a size beyond the tree.
    pub fn frontier_at(&self, size: TreeSize) -> Result<Frontier> {
        let absent = || self.take_fault().unwrap_or(StoreError::Inconsistent { what: "tile" });
        if size > self.size() {
            return Err(absent());
        }

        let mut hashes = Vec::new();
        let mut start = 0u64;
        for level in (0..48u8).rev().filter(|level| size.0 >> level & 1 == 1) {
            hashes.push(self.node(level, start >> level).ok_or_else(absent)?);
            start += 1 << level;
        }
        Frontier::from_parts(size, hashes).map_err(|_| StoreError::Inconsistent { what: "tile" })
    }

    /// The hashes of a tile, full or not, as the static layout serves it.
    pub fn tile(&self, level: u8, number: u64) -> Result<Option<Vec<NodeHash>>> {
        Ok(self.load_expanded_tile(level, number)?.map(|tile| tile.first().cloned().unwrap_or_default()))
    }

    /// The first `width` hashes of a tile, as its file has them.
    pub(crate) fn read_tile_bytes(&self, level: u8, number: u64, width: u64) -> Result<Vec<u8>> {
        let hashes = self.tile(level, number)?.unwrap_or_default();
        let hashes = usize::try_from(width).ok().and_then(|width| hashes.get(..width));
        hashes.map(concat_hashes).ok_or(StoreError::Inconsistent { what: "tile" })
    }

    fn load_expanded_tile(&self, level: u8, number: u64) -> Result<Option<Rc<ExpandedTile>>> {
        if let Some(tile) = self.tiles.borrow().get(&(level, number)) {
            return Ok(Some(Rc::clone(tile)));
        }

        let full_tiles = self.edges.size.checked_shr((u32::from(level) + 1) * u32::from(TILE_HEIGHT)).unwrap_or(0);
        let hashes = if number < full_tiles {
            read_full_tile(self.db, self.log, level, number)?.ok_or(StoreError::Inconsistent { what: "tile" })?
        } else {
            match self.edges.levels.get(usize::from(level)) {
                Some(hashes) if number == full_tiles && !hashes.is_empty() => hashes.clone(),
                _ => return Ok(None),
            }
        };

        let tile = Rc::new(compute_tile_levels(hashes));
        self.tiles.borrow_mut().insert((level, number), Rc::clone(&tile));
        Ok(Some(tile))
    }
}

impl NodeSource for LogTree<'_> {
    fn node(&self, level: u8, index: u64) -> Option<NodeHash> {
        let tile_level = level / TILE_HEIGHT;
        let inner = level % TILE_HEIGHT;
        let per_tile = TILE_WIDTH as u64 >> inner;
        match self.load_expanded_tile(tile_level, index / per_tile) {
            Ok(tile) => {
                let row = usize::try_from(index % per_tile).ok()?;
                tile?.get(usize::from(inner))?.get(row).copied()
            }
            Err(fault) => {
                *self.fault.borrow_mut() = Some(fault);
                None
            }
        }
    }
}

/// A tile's hashes and each level of inner nodes above them, so that a thousand proofs hash each tile once.
type ExpandedTile = Vec<Vec<NodeHash>>;

fn compute_tile_levels(hashes: Vec<NodeHash>) -> ExpandedTile {
    std::iter::successors(Some(hashes), |below| (below.len() > 1).then(|| hash_pairs(below))).collect()
}

/// Hashes adjacent pairs into their parent nodes, ignoring an odd last hash.
fn hash_pairs(hashes: &[NodeHash]) -> Vec<NodeHash> {
    let (pairs, _) = hashes.as_chunks::<2>();
    pairs.iter().map(|[left, right]| node_hash(left, right)).collect()
}

/// The Merkle root of `hashes`, whose length must be a power of two.
fn compute_subtree_root(hashes: &[NodeHash]) -> NodeHash {
    let mut row = hash_pairs(hashes);
    while row.len() > 1 {
        row = hash_pairs(&row);
    }
    row.first().or(hashes.first()).copied().unwrap_or(NodeHash([0; 32]))
}

pub(crate) fn put_tile(batch: &mut Batch<'_>, log: LogNumber, level: u8, number: u64, hashes: &[NodeHash]) {
    batch.put(Cf::Tile, tile_key(log, level, number), concat_hashes(hashes));
}

pub(crate) fn read_full_tile(db: &Db, log: LogNumber, level: u8, number: u64) -> Result<Option<Vec<NodeHash>>> {
    let bytes = db.get(Cf::Tile, tile_key(log, level, number))?;
    Ok(bytes.as_deref().and_then(parse_hashes).filter(|hashes| hashes.len() == TILE_WIDTH))
}

fn tile_key(log: LogNumber, level: u8, number: u64) -> Key {
    Key::from_log(log).append_byte(level).append_number(number)
}

fn parse_hashes(bytes: &[u8]) -> Option<Vec<NodeHash>> {
    let (hashes, rest) = bytes.as_chunks::<32>();
    rest.is_empty().then(|| hashes.iter().map(|hash| NodeHash(*hash)).collect())
}

fn concat_hashes(hashes: &[NodeHash]) -> Vec<u8> {
    hashes.iter().flat_map(|hash| hash.0).collect()
}

/// Reads the hashes of damaged leaves from the Merkle tiles, if they survive there.
pub(crate) fn read_hashes_from_tiles(db: &Db, number: LogNumber, range: &Range<u64>) -> Option<Vec<NodeHash>> {
    let hashes = if range.end - range.start == BUNDLE_LEAVES {
        read_full_tile(db, number, 0, range.start / BUNDLE_LEAVES).ok()??
    } else {
        EdgeTiles::load(db, number).ok()?.level_hashes(0).to_vec()
    };
    (hashes.len() as u64 == range.end - range.start).then_some(hashes)
}
