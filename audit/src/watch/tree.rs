//! A log's Merkle tree in one file, with the nodes in the order in which they are completed. It takes 64 bytes per leaf.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

use cresset_protocol::ids::{LogId, NodeHash, TreeSize};
use cresset_protocol::log::merkle::{Frontier, node_hash};

/// The file has no size of its own: the state says how many leaves count, and whatever a crash left after them is overwritten.
pub(super) struct StoredTree(File);

impl StoredTree {
    pub(super) fn open_or_create(directory: &Path, log: &LogId) -> io::Result<Self> {
        let path = directory.join(format!("{log}.tree"));
        File::options().read(true).write(true).create(true).truncate(false).open(path).map(Self)
    }

    pub(super) fn read_node(&self, level: u8, index: u64) -> io::Result<NodeHash> {
        let last_leaf = ((index + 1) << level) - 1;
        let mut hash = [0; NodeHash::LEN];
        self.0.read_exact_at(&mut hash, offset_of_leaf(last_leaf) + u64::from(level) * NodeHash::LEN as u64)?;
        Ok(NodeHash(hash))
    }

    pub(super) fn root_at(&self, size: u64) -> io::Result<NodeHash> {
        Ok(Frontier::from_parts(TreeSize(size), self.read_frontier(size)?).map_err(io::Error::other)?.root())
    }

    /// Writes leaf hashes after the first `size` leaves.
    pub(super) fn write_leaves(&self, size: u64, leaves: impl Iterator<Item = NodeHash>) -> io::Result<()> {
        let mut frontier = self.read_frontier(size)?;
        let mut bytes: Vec<u8> = Vec::new();
        for (index, mut hash) in (size..).zip(leaves) {
            bytes.extend(hash.0);
            let siblings = frontier.split_off(frontier.len() - index.trailing_ones() as usize);
            for left in siblings.iter().rev() {
                hash = node_hash(left, &hash);
                bytes.extend(hash.0);
            }
            frontier.push(hash);
        }
        self.0.write_all_at(&bytes, offset_of_leaf(size))
    }

    pub(super) fn sync(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn read_frontier(&self, size: u64) -> io::Result<Vec<NodeHash>> {
        frontier_nodes(size).map(|(level, index)| self.read_node(level, index)).collect()
    }
}

/// The level and index of each perfect subtree that the first `size` leaves consist of, from left to right.
pub(super) fn frontier_nodes(size: u64) -> impl Iterator<Item = (u8, u64)> {
    (0..64_u8).rev().filter(move |level| (size >> *level) & 1 == 1).map(move |level| (level, (size >> level) - 1))
}

fn offset_of_leaf(index: u64) -> u64 {
    (2 * index - u64::from(index.count_ones())) * NodeHash::LEN as u64
}

#[cfg(test)]
mod tests {
    use cresset_protocol::log::merkle::{leaf_hash, root_over};

    use super::*;

    #[test]
    fn every_root_is_right_after_an_abandoned_write() {
        let directory = tempfile::tempdir().unwrap();
        let tree = StoredTree::open_or_create(directory.path(), &LogId([1; 32])).unwrap();
        let leaves: Vec<NodeHash> = (0..70_u8).map(|number| leaf_hash(&[number])).collect();
        tree.write_leaves(0, leaves[..13].iter().copied()).unwrap();
        tree.write_leaves(13, leaves.iter().copied()).unwrap();
        tree.write_leaves(13, leaves[13..].iter().copied()).unwrap();
        for size in 0..=leaves.len() {
            assert_eq!(tree.root_at(size as u64).unwrap(), root_over(&leaves[..size]), "{size}");
        }
    }
}
