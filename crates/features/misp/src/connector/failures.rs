//! Ends a stage of a run when event after event fails.

use super::{ConnectorError, Result};

/// Consecutive failures that end a stage.
const FAILURES_MAX: usize = 3;

/// One failing event does not block the others, and a server that is down is not asked for each of thousands.
#[derive(Debug, Default)]
pub(super) struct FailureCounter {
    in_a_row: usize,
}

impl FailureCounter {
    pub(super) fn record_success(&mut self) {
        self.in_a_row = 0;
    }

    /// Returns the error when the threshold is reached, or when the server asks for a pause.
    pub(super) fn record_failure(&mut self, error: ConnectorError) -> Result<()> {
        self.in_a_row += 1;
        if self.in_a_row >= FAILURES_MAX || error.retry_after().is_some() { Err(error) } else { Ok(()) }
    }
}

/// The first error of a run whose stages do not depend on each other, so that events that always fail in one hold up no other.
#[derive(Debug, Default)]
pub(super) struct Stages {
    error: Option<ConnectorError>,
}

impl Stages {
    /// Returns the stage's error if the server asks for a pause, and keeps any other for the end.
    pub(super) fn record(&mut self, outcome: Result<()>) -> Result<()> {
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
