//! The size of a torture run, and the source of its random choices.

use std::path::Path;

use cresset_sim::SeededRandom;

#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan<'a> {
    pub(crate) directory: &'a Path,
    pub(crate) rounds: usize,
    pub(crate) seed: u64,
}

/// An independent random generator for each round, so that a run can resume at any round.
pub(super) fn random_for_round(seed: u64, round: usize) -> SeededRandom {
    let mut of_seed = SeededRandom::new(seed);
    SeededRandom::new(of_seed.next() ^ (round as u64).wrapping_mul(0xd6e8_feb8_6659_fd93))
}
