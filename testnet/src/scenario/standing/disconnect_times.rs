//! Measures how long each hub takes to disconnect a suspended or removed peer.

use std::time::Duration;

use anyhow::Result;

use crate::load::compute_percentile_ms;
use crate::story::StepReporter;

/// Target p99 time from importing the statement to the disconnect. Only printed, because machines differ.
const CUT_TARGET_MS: u64 = 10_000;

/// One time for each run and each other hub.
#[derive(Debug, Default)]
pub(super) struct DisconnectTimes(Vec<Duration>);

impl DisconnectTimes {
    pub(super) fn add(&mut self, took: Duration) {
        self.0.push(took);
    }

    pub(super) fn print_summary(mut self, story: &StepReporter) -> Result<()> {
        let median = compute_percentile_ms(&mut self.0, 50)?;
        let p99 = compute_percentile_ms(&mut self.0, 99)?;
        let longest = self.0.iter().max().copied().unwrap_or_default().as_secs_f64() * 1_000.0;
        story.print_text(&format!(
            "From the push to the cut connection and refused streams, over {} pairs of a run and a hub: median {median:.0} ms, \
             99th percentile {p99:.0} ms (target: {CUT_TARGET_MS} ms), longest {longest:.0} ms.",
            self.0.len(),
        ));
        Ok(())
    }
}
