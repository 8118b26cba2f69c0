//! The heads of other logs that a HEADS leaf confirms, and the Merkle root over them, which is the leaf's binding X.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Bound;
use std::sync::OnceLock;

use minicbor::{Decode, Encode};

use crate::domain;
use crate::ids::{Binding, LogId, NodeHash, TreeSize};
use crate::log::merkle::{Frontier, leaf_hash};

/// Size and root of one log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(array)]
pub struct LogHead {
    #[n(0)]
    pub log: LogId,
    #[n(1)]
    pub size: TreeSize,
    #[n(2)]
    pub root: NodeHash,
}

/// The latest size and root of every other log that a hub has confirmed in its HEADS leaves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeadsTable {
    heads: BTreeMap<LogId, HeadsTableRow>,
    /// The round-robin cursor of [`HeadsTable::name_moved`], set if the last call reached its limit.
    cursor: Option<LogId>,
}

#[derive(Clone, Debug)]
struct HeadsTableRow {
    head: LogHead,
    /// The cached leaf hash. Computed lazily, because most heads are replaced before they are hashed.
    leaf: OnceLock<NodeHash>,
}

impl PartialEq for HeadsTableRow {
    fn eq(&self, other: &Self) -> bool {
        self.head == other.head
    }
}

impl Eq for HeadsTableRow {}

impl HeadsTable {
    /// Creates an empty table.
    pub fn new() -> Self {
        Self::default()
    }

    /// Stores `head` if it is larger than the known head of its log, and returns whether it did.
    pub fn advance(&mut self, head: LogHead) -> bool {
        match self.heads.entry(head.log) {
            Entry::Occupied(held) if held.get().head.size >= head.size => return false,
            entry => entry.insert_entry(HeadsTableRow { head, leaf: OnceLock::new() }),
        };
        true
    }

    /// Selects and stores up to `max` heads that have advanced, for the next HEADS leaf, and returns them sorted by log id. If
    /// there are more, the next call continues round-robin, so that no log stays unconfirmed in a busy network.
    pub fn name_moved(&mut self, heads: impl IntoIterator<Item = LogHead>, max: usize) -> Vec<LogHead> {
        let mut advanced = BTreeMap::new();
        for head in heads {
            if self.get(&head.log).is_none_or(|known| known.size < head.size) {
                advanced.insert(head.log, head);
            }
        }

        // The logs after the cursor did not fit last time, so they go first.
        let is_after_cursor = |head: &LogHead| self.cursor.is_none_or(|cursor| head.log > cursor);
        let (after_cursor, others): (Vec<LogHead>, Vec<LogHead>) =
            advanced.values().copied().partition(is_after_cursor);
        let mut chosen: Vec<LogHead> = after_cursor.into_iter().chain(others).take(max).collect();

        let is_truncated = chosen.len() < advanced.len();
        self.cursor = if is_truncated { chosen.last().map(|head| head.log) } else { None };

        chosen.sort_unstable_by_key(|head| head.log);
        for head in &chosen {
            self.advance(*head);
        }
        chosen
    }

    pub fn get(&self, log: &LogId) -> Option<LogHead> {
        self.heads.get(log).map(|row| row.head)
    }

    /// All heads in ascending log id.
    pub fn iter(&self) -> impl Iterator<Item = LogHead> + '_ {
        self.heads.values().map(|row| row.head)
    }

    /// The heads with a log id in `(after, through]`, ascending.
    pub fn between(&self, after: Option<LogId>, through: LogId) -> impl Iterator<Item = LogHead> + '_ {
        self.rows_between(after, through).map(|row| row.head)
    }

    /// The HEADS leaf's binding: the RFC 9162 root over SHA-256(0x00 || label || log id || size || root), sorted by log id.
    pub fn root(&self) -> Binding {
        Binding(compute_root(self.heads.values()).0)
    }

    /// Like [`Self::root`], but only over log ids in `(after, through]`.
    pub fn root_between(&self, after: Option<LogId>, through: LogId) -> NodeHash {
        compute_root(self.rows_between(after, through))
    }

    fn rows_between(&self, after: Option<LogId>, through: LogId) -> impl Iterator<Item = &HeadsTableRow> {
        let range = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Included(through));
        // `BTreeMap::range` panics on a reversed range.
        let rows = match after {
            Some(after) if after >= through => Default::default(),
            _ => self.heads.range(range),
        };
        rows.map(|(_, row)| row)
    }
}

impl FromIterator<LogHead> for HeadsTable {
    fn from_iter<I: IntoIterator<Item = LogHead>>(heads: I) -> Self {
        let mut table = Self::new();
        for head in heads {
            table.advance(head);
        }
        table
    }
}

fn compute_root<'a>(rows: impl Iterator<Item = &'a HeadsTableRow>) -> NodeHash {
    let mut frontier = Frontier::new();
    for row in rows {
        frontier.append(*row.leaf.get_or_init(|| hash_head(&row.head)));
    }
    frontier.root()
}

fn hash_head(head: &LogHead) -> NodeHash {
    leaf_hash(&domain::HEADS.message(&[&head.log.0, &head.size.0.to_be_bytes(), &head.root.0]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn head(log: u8, size: u64) -> LogHead {
        LogHead { log: LogId([log; 32]), size: TreeSize(size), root: NodeHash([size as u8; 32]) }
    }

    #[test]
    fn the_root_depends_on_the_heads_and_not_on_their_order() {
        let table: HeadsTable = [head(1, 5), head(2, 7)].into_iter().collect();
        let reversed: HeadsTable = [head(2, 7), head(1, 4), head(1, 5)].into_iter().collect();
        assert_eq!(table.root(), reversed.root());
        let other: HeadsTable = [head(1, 5), head(2, 8)].into_iter().collect();
        assert_ne!(table.root(), other.root());
    }

    /// Five logs that always move, with room for two: each is named in turn.
    #[test]
    fn no_log_waits_for_ever_in_a_busy_network() {
        let mut table = HeadsTable::new();
        let mut named = [0; 5];
        for size in 1..=10 {
            let heads = table.name_moved((0..5).map(|log| head(log, size)), 2);
            assert!(heads.len() == 2 && heads[0].log < heads[1].log, "{heads:?}");
            heads.iter().for_each(|head| named[usize::from(head.log.0[0])] += 1);
        }
        assert_eq!(named, [4; 5]);
        assert_eq!(table.name_moved([head(1, 1), head(2, 20)], 2), [head(2, 20)]);
    }

    #[test]
    fn heads_only_grow() {
        let mut table = HeadsTable::new();
        assert!(table.advance(head(1, 5)));
        assert!(!table.advance(head(1, 5)) && !table.advance(head(1, 4)));
        assert_eq!(table.get(&LogId([1; 32])), Some(head(1, 5)));
    }
}
