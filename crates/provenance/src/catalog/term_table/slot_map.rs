//! The slot of each unit of one version.

use std::ops::Range;

use minicbor::{Decode, Encode};

#[derive(Encode, Decode)]
pub(super) struct SlotMap {
    /// The number of the version's pairs, by which `fsck` notices a lost page.
    #[n(0)]
    pub(super) pairs: usize,
    /// First slot and length of each stretch of consecutive slots, in the order of the units.
    #[n(1)]
    pub(super) stretches: Vec<(u32, u32)>,
}

impl SlotMap {
    pub(super) fn new(pairs: usize, slots: &[u32]) -> Self {
        let stretches = slots.chunk_by(|slot, next| slot + 1 == *next);
        let stretches = stretches.filter_map(|slots| Some((*slots.first()?, slots.len() as u32))).collect();
        Self { pairs, stretches }
    }

    pub(super) fn ranges(&self) -> impl Iterator<Item = Range<u32>> {
        self.stretches.iter().map(|&(first, length)| first..first.saturating_add(length))
    }

    /// The ascending positions that have one of these sorted, distinct slots.
    pub(super) fn find_positions(&self, slots: &[u32]) -> Vec<usize> {
        let mut positions = Vec::new();
        let mut start = 0;
        for range in self.ranges() {
            let from = slots.iter().skip(slots.partition_point(|slot| *slot < range.start));
            let inside = from.take_while(|slot| **slot < range.end);
            positions.extend(inside.map(|slot| start + (slot - range.start) as usize));
            start += range.len();
        }
        positions
    }
}

/// Which slots any of these versions uses, indexed by slot.
pub(super) fn build_used_slot_mask(maps: &[SlotMap]) -> Vec<bool> {
    let ranges = || maps.iter().flat_map(SlotMap::ranges);
    let mut used = vec![false; ranges().map(|range| range.end as usize).max().unwrap_or(0)];
    for range in ranges() {
        used.get_mut(range.start as usize..range.end as usize).unwrap_or_default().fill(true);
    }
    used
}

/// The first of `count` consecutive free slots. Reusing slots keeps their numbers small, however many versions have passed.
pub(super) fn find_free_slot_range_start(used: &[bool], count: usize) -> u32 {
    let stretches = used.chunk_by(|slot, next| slot == next);
    let before = stretches.take_while(|slots| slots.first() == Some(&true) || slots.len() < count);
    before.map(|slots| slots.len() as u32).sum()
}
