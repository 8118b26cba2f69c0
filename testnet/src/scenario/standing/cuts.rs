//! How long it took until a hub was out, at each of the others.

use std::time::Duration;

use anyhow::Result;

use crate::load::percentile;
use crate::story::Story;

/// How soon after the push 99 in 100 connections should be cut. It is printed, not asserted: machines differ.
const CUT_TARGET_MS: u64 = 10_000;

/// One time for each run and each other hub.
#[derive(Debug, Default)]
pub(super) struct Cuts(Vec<Duration>);

impl Cuts {
    pub(super) fn add(&mut self, took: Duration) {
        self.0.push(took);
    }

    /// Tells the distribution.
    pub(super) fn tell(mut self, story: &Story) -> Result<()> {
        let median = percentile(&mut self.0, 50)?;
        let p99 = percentile(&mut self.0, 99)?;
        let longest = self.0.iter().max().copied().unwrap_or_default().as_secs_f64() * 1_000.0;
        story.say(&format!(
            "From the push to the cut connection and refused streams, over {} pairs of a run and a hub: median {median:.0} ms, \
             99th percentile {p99:.0} ms (target: {CUT_TARGET_MS} ms), longest {longest:.0} ms.",
            self.0.len(),
        ));
        Ok(())
    }
}
