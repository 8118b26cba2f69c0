//! Ends a run when event after event fails.

use super::ConnectorError;

/// Consecutive failures that end a run.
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

    /// Returns the error when the threshold is reached.
    pub(super) fn record_failure(&mut self, error: ConnectorError) -> Result<(), ConnectorError> {
        self.in_a_row += 1;
        if self.in_a_row >= FAILURES_MAX { Err(error) } else { Ok(()) }
    }
}
