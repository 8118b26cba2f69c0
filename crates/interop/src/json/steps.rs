//! Path steps for the members of an array.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::codec::encode;
use cresset_protocol::object::cti::PathStep;
use cresset_protocol::object::marking::Marking;
use sha2::{Digest, Sha256};

/// Names the members of one array without showing gaps.
#[derive(Default)]
pub(crate) struct Steps {
    used: BTreeSet<PathStep>,
    plain: u32,
    /// The next ordinal of each class that is not the container's, by its first.
    of_class: BTreeMap<u32, u32>,
}

impl Steps {
    /// The member's own name where that is distinct, else an ordinal within its marking class. `outer` is the marking of the unit
    /// around the array, if the member is a unit.
    pub(crate) fn next(&mut self, named: Option<PathStep>, marking: &Marking, outer: Option<&Marking>) -> PathStep {
        let mut step = match named.filter(|step| !self.used.contains(step)) {
            Some(step) => step,
            None if outer.is_none_or(|outer| outer == marking) => {
                self.plain += 1;
                PathStep::Ordinal(self.plain - 1)
            }
            None => {
                let first = class_base(marking);
                let mut next = self.of_class.get(&first).copied().unwrap_or(first);
                while self.used.contains(&PathStep::Ordinal(next)) {
                    next = next.wrapping_add(1);
                }
                self.of_class.insert(first, next.wrapping_add(1));
                PathStep::Ordinal(next)
            }
        };
        while let (true, PathStep::Ordinal(ordinal)) = (self.used.contains(&step), &mut step) {
            *ordinal = ordinal.wrapping_add(1);
        }
        self.used.insert(step.clone());
        step
    }
}

/// First ordinal of a class that is not its container's: far apart, so that one class says nothing about another's size.
fn class_base(marking: &Marking) -> u32 {
    let digest: [u8; 32] = Sha256::digest(encode(marking)).into();
    let [a, b, c, d, ..] = digest;
    u32::from_be_bytes([a, b, c, d]) >> 1 | 1 << 31
}
