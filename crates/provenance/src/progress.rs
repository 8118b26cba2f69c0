//! Progress lines for long steps of a migration or repair.

use std::time::{Duration, Instant};

const PROGRESS_PERIOD: Duration = Duration::from_secs(5);

pub(crate) struct ProgressLogger {
    step: &'static str,
    rows: u64,
    logged: Instant,
}

impl ProgressLogger {
    pub(crate) fn new(step: &'static str) -> Self {
        Self { step, rows: 0, logged: Instant::now() }
    }

    pub(crate) fn count_row_and_log_periodically(&mut self) {
        self.rows += 1;
        if self.logged.elapsed() >= PROGRESS_PERIOD {
            tracing::info!(rows = self.rows, "database: {}", self.step);
            self.logged = Instant::now();
        }
    }
}
