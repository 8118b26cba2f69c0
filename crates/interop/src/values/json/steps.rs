//! Path steps for the members of an array.

use std::collections::{BTreeMap, HashSet};

use cresset_protocol::codec::encode;
use cresset_protocol::object::cti::PathStep;
use cresset_protocol::object::marking::Marking;
use sha2::{Digest, Sha256};

/// Assigns path steps to the members of an array, so that withheld members leave no visible gaps.
#[derive(Default)]
pub(crate) struct PathStepAllocator {
    used: HashSet<PathStep>,
    next_ordinal: u32,
    /// The next ordinal for each marking other than the container's, keyed by that marking's first ordinal.
    next_ordinal_by_marking: BTreeMap<u32, u32>,
}

impl PathStepAllocator {
    /// Returns `named` if it is unused, otherwise the next ordinal for `marking`. If the member is a unit, `outer` is the marking
    /// of the unit that contains the array.
    pub(crate) fn allocate(&mut self, named: Option<PathStep>, marking: &Marking, outer: Option<&Marking>) -> PathStep {
        let mut step = match named {
            Some(step) if self.used.insert(step.clone()) => return step,
            _ if outer.is_none_or(|outer| outer == marking) => {
                self.next_ordinal += 1;
                PathStep::Ordinal(self.next_ordinal - 1)
            }
            // A member with another marking is numbered apart, so that withholding it leaves no gap.
            _ => PathStep::Ordinal(self.allocate_ordinal_for_marking(marking)),
        };

        while self.used.contains(&step)
            && let PathStep::Ordinal(ordinal) = &mut step
        {
            *ordinal = ordinal.wrapping_add(1);
        }

        self.used.insert(step.clone());
        step
    }

    fn allocate_ordinal_for_marking(&mut self, marking: &Marking) -> u32 {
        let first = first_ordinal_for_marking(marking);
        let mut ordinal = self.next_ordinal_by_marking.get(&first).copied().unwrap_or(first);
        while self.used.contains(&PathStep::Ordinal(ordinal)) {
            ordinal = ordinal.wrapping_add(1);
        }

        self.next_ordinal_by_marking.insert(first, ordinal.wrapping_add(1));
        ordinal
    }
}

/// The first ordinal for a marking. Ranges are far apart, so that one reveals nothing about the size of another.
fn first_ordinal_for_marking(marking: &Marking) -> u32 {
    let digest: [u8; 32] = Sha256::digest(encode(marking)).into();
    let [a, b, c, d, ..] = digest;
    u32::from_be_bytes([a, b, c, d]) >> 1 | 1 << 31
}
