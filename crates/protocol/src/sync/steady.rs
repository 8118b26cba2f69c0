//! Monotonic time derived from an adjustable wall clock.

use crate::ids::UnixSeconds;

/// A clock that advances with the wall clock but ignores backward jumps.
///
/// Otherwise, setting the wall clock back by an hour would stall all timers for an hour.
#[derive(Clone, Copy, Debug, Default)]
pub struct SteadyClock {
    wall: UnixSeconds,
    steady: UnixSeconds,
}

impl SteadyClock {
    /// The steady time when the wall clock shows `wall`. Never smaller than at the call before.
    pub fn read(&mut self, wall: UnixSeconds) -> UnixSeconds {
        let passed = wall.0.saturating_sub(self.wall.0);
        self.steady = UnixSeconds(self.steady.0.saturating_add(passed));
        self.wall = wall;
        self.steady
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_is_set_back_goes_on() {
        let mut clock = SteadyClock::default();
        let shown = [1_000, 1_010, 400, 400, 430, 2_000].map(|wall| clock.read(UnixSeconds(wall)).0);
        assert_eq!(shown, [1_000, 1_010, 1_010, 1_010, 1_040, 2_610]);
    }
}
