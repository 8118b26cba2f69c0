//! Deadlines for transfers: a slow client occupies memory that others wait for.

use std::time::Duration;

/// A grace period and a minimum rate.
#[derive(Clone, Copy, Debug)]
pub struct MinThroughput {
    /// Time allowed for any transfer, however small.
    pub grace: Duration,
    /// The minimum rate.
    pub bytes_per_s: u64,
}

impl MinThroughput {
    /// The time that a transfer of this size may take.
    pub fn allowed_time(self, bytes: usize) -> Duration {
        self.grace + Duration::from_secs(bytes as u64 / self.bytes_per_s)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_deadline_grows_with_the_size() {
        let throughput = MinThroughput { grace: Duration::from_secs(10), bytes_per_s: 1_000 };
        assert_eq!([0, 999, 5_000].map(|bytes| throughput.allowed_time(bytes).as_secs()), [10, 10, 15]);
    }
}
