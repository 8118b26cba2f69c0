//! Polling with a deadline. Use it instead of fixed sleeps.

use std::time::{Duration, Instant};

use anyhow::{Error, Result};

const POLL_PAUSE_MIN: Duration = Duration::from_millis(50);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(250);

/// Polls `condition` until it returns a value. A timeout error includes `what` and the last error.
pub(crate) fn poll_until_some<T>(
    what: &str,
    deadline: Duration,
    mut condition: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    let start = Instant::now();
    let end = start + deadline;
    let mut last_error = None;

    loop {
        match condition() {
            Ok(Some(value)) => return Ok(value),
            Ok(None) => {}
            Err(error) => last_error = Some(error),
        }

        if Instant::now() >= end {
            return Err(timeout_error(what, deadline, last_error));
        }

        // Most conditions start a program. Backing off leaves the processor to the hubs, and lengthens a wait by a twentieth at most.
        std::thread::sleep((start.elapsed() / 20).clamp(POLL_PAUSE_MIN, POLL_PAUSE_MAX));
    }
}

/// The error of a wait that timed out, with the condition's last error as its cause.
fn timeout_error(what: &str, deadline: Duration, last_error: Option<Error>) -> Error {
    let message = format!("timed out after {} s waiting for {what}", deadline.as_secs());
    match last_error {
        Some(error) => error.context(message),
        None => Error::msg(message),
    }
}
