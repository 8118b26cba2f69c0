//! Seeded randomness: SplitMix64. The same seed gives the same run on every machine.

/// A deterministic, non-cryptographic random number generator.
#[derive(Clone, Debug)]
pub struct SeededRandom {
    state: u64,
}

impl SeededRandom {
    /// Starts from a seed.
    pub fn new(seed: u64) -> Self {
        Self { state: seed }
    }

    /// Derives an independent generator for one `part` of a seeded run.
    pub fn derive(seed: u64, part: u64) -> Self {
        let mut first = Self::new(seed);
        let mut second = Self::new(first.next() ^ part.wrapping_mul(0xd6e8_feb8_6659_fd93));
        Self { state: second.next() }
    }

    /// The next 64 bits.
    #[expect(
        clippy::should_implement_trait,
        reason = "the sequence never ends, so an `Option` would only be unwrapped"
    )]
    pub fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.state;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Uniform enough in `0..bound`; `bound` must not be 0.
    pub fn next_below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    /// Uniform enough in the range, which must not be empty.
    pub fn next_in_range(&mut self, range: std::ops::Range<u64>) -> u64 {
        range.start + self.next_below(range.end - range.start)
    }

    /// True with a probability of `per_mille` in 1,000.
    pub fn next_bool_per_mille(&mut self, per_mille: u64) -> bool {
        self.next_below(1_000) < per_mille
    }

    /// Returns a random element. The slice must not be empty.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.next_below(items.len() as u64) as usize]
    }

    pub fn next_32_bytes(&mut self) -> [u8; 32] {
        let mut out = [0; 32];
        for chunk in out.chunks_mut(8) {
            chunk.copy_from_slice(&self.next().to_be_bytes());
        }
        out
    }
}
