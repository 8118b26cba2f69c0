//! Ends a stage of a run after repeated failures.

use super::{ConnectorError, Result};

const FAILURES_MAX: usize = 3;

/// Counts consecutive failures, so that one bad event is skipped but a server that is down is not sent thousands of requests.
#[derive(Debug, Default)]
pub(super) struct FailureCounter {
    consecutive: usize,
}

impl FailureCounter {
    pub(super) fn record_success(&mut self) {
        self.consecutive = 0;
    }

    /// Returns the error when the threshold is reached, or when the server asks for a pause.
    pub(super) fn record_failure_or_abort(&mut self, error: ConnectorError) -> Result<()> {
        self.consecutive += 1;
        if self.consecutive >= FAILURES_MAX || error.retry_after().is_some() { Err(error) } else { Ok(()) }
    }
}

/// Keeps the first error of a run's independent stages, so that a stage that keeps failing does not block the others.
#[derive(Debug, Default)]
pub(super) struct StageErrors {
    error: Option<ConnectorError>,
}

impl StageErrors {
    /// Returns the error immediately if the server asks for a pause; otherwise defers it to `finish`.
    pub(super) fn defer_error_unless_throttled(&mut self, outcome: Result<()>) -> Result<()> {
        match outcome {
            Err(error) if error.retry_after().is_some() => return Err(error),
            Err(error) if self.error.is_none() => self.error = Some(error),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn finish(self) -> Result<()> {
        self.error.map_or(Ok(()), Err)
    }
}
