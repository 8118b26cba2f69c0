//! Tracks which slot (record number) at a target contains which value of an object, without storing data derived from values.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// Maps a value's position among the object's visible values to its record number (slot) at the target.
pub(crate) type SlotsByPosition = BTreeMap<usize, u64>;

/// The run-length encoded form of [`SlotsByPosition`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SlotPlacement {
    pub(crate) version: u64,
    /// Digest of the target, the version, the policy's verdict and the number of values.
    pub(crate) view: u64,
    /// First position, first slot and length of each run of consecutive values in consecutive slots.
    runs: Vec<(usize, u64, usize)>,
}

impl SlotPlacement {
    pub(crate) fn new(version: u64, view: u64, slots: &SlotsByPosition) -> Self {
        let mut runs: Vec<(usize, u64, usize)> = Vec::new();
        for (&position, &slot) in slots {
            match runs.last_mut() {
                Some((start, first, length)) if (*start + *length, *first + *length as u64) == (position, slot) => {
                    *length += 1;
                }
                _ => runs.push((position, slot, 1)),
            }
        }
        Self { version, view, runs }
    }

    pub(crate) fn decode_slots(&self) -> SlotsByPosition {
        self.runs.iter().flat_map(|&(start, first, length)| (start..start + length).zip(first..)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_slots_are_one_run() {
        let slots = SlotsByPosition::from([(0, 0), (1, 1), (2, 3), (3, 4), (5, 5), (6, 2)]);
        let placement = SlotPlacement::new(1, 2, &slots);
        assert_eq!(placement.runs, [(0, 0, 2), (2, 3, 2), (5, 5, 1), (6, 2, 1)]);
        assert_eq!(placement.decode_slots(), slots);
    }
}
