//! Compares two sequences of units in linear time, for patches on the wire and in the store.

use std::collections::HashMap;
use std::hash::Hash;
use std::ops::Range;

/// A part of the new sequence. Its range is never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// The items at these positions of the base.
    Copy(Range<usize>),
    /// The items at these positions of the new sequence, which the base lacks.
    Insert(Range<usize>),
}

/// The steps that, in order, give `new`. Items that have moved are copied too, but no position of the base twice.
pub fn diff<K: Hash + Eq>(base: impl IntoIterator<Item = K>, new: impl IntoIterator<Item = K>) -> Vec<Step> {
    let mut unused = UnusedPositions::new(Vec::from_iter(base));

    let mut steps = Vec::new();
    for (position, key) in new.into_iter().enumerate() {
        // Extend the last step where possible, so that a run of items takes one step.
        match (unused.take_first(&key), steps.last_mut()) {
            (Some(found), Some(Step::Copy(range))) if range.end == found => range.end += 1,
            (Some(found), _) => steps.push(Step::Copy(found..found + 1)),
            (None, Some(Step::Insert(range))) => range.end += 1,
            (None, _) => steps.push(Step::Insert(position..position + 1)),
        }
    }
    steps
}

/// The positions of the base that are not copied yet. Those of equal items form a linked list.
struct UnusedPositions<K> {
    /// The head of each item's list.
    first: HashMap<K, Option<usize>>,
    /// For each position, the next one with an equal item.
    next_equal: Vec<Option<usize>>,
}

impl<K: Hash + Eq> UnusedPositions<K> {
    fn new(base: Vec<K>) -> Self {
        let mut next_equal = vec![None; base.len()];
        let mut first = HashMap::with_capacity(base.len());
        for (position, (key, next)) in base.into_iter().zip(&mut next_equal).enumerate().rev() {
            *next = first.insert(key, Some(position)).flatten();
        }
        Self { first, next_equal }
    }

    fn take_first(&mut self, key: &K) -> Option<usize> {
        let first = self.first.get_mut(key)?;
        let position = (*first)?;
        *first = self.next_equal.get(position).copied().flatten();
        Some(position)
    }
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::proptest;

    use super::{Step, diff};

    #[test]
    fn an_insertion_a_removal_and_a_move_each_cost_a_few_steps() {
        let steps = |new: &str| diff("abcdef".chars(), new.chars());
        assert_eq!(steps("abcXYdef"), [Step::Copy(0..3), Step::Insert(3..5), Step::Copy(3..6)]);
        assert_eq!(steps("abef"), [Step::Copy(0..2), Step::Copy(4..6)]);
        assert_eq!(steps("defabc"), [Step::Copy(3..6), Step::Copy(0..3)]);
        assert_eq!(diff("aaa".chars(), "aaaa".chars()), [Step::Copy(0..3), Step::Insert(3..4)]);
    }

    proptest! {
        #[test]
        fn the_steps_give_the_new_sequence_and_copy_nothing_twice(base in vec(0u8..9, 0..30), new in vec(0u8..9, 0..30)) {
            let mut unused: Vec<Option<u8>> = base.iter().copied().map(Some).collect();
            let mut built: Vec<u8> = Vec::new();
            for step in diff(&base, &new) {
                match step {
                    Step::Copy(range) => built.extend(unused[range].iter_mut().map(|item| item.take().unwrap())),
                    Step::Insert(range) => built.extend(&new[range]),
                }
            }
            assert_eq!(built, new);
        }
    }
}
