//! Polling with a deadline. Use it instead of fixed sleeps.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

const POLL_PAUSE: Duration = Duration::from_millis(50);

/// Polls `condition` until it returns a value. A timeout error includes `what` and the last error.
pub(crate) fn eventually<T>(
    what: &str,
    deadline: Duration,
    mut condition: impl FnMut() -> Result<Option<T>>,
) -> Result<T> {
    let end = Instant::now() + deadline;
    let mut last = None;
    loop {
        match condition() {
            Ok(Some(value)) => return Ok(value),
            Ok(None) => {}
            Err(error) => last = Some(error),
        }
        if Instant::now() >= end {
            match last {
                Some(error) => {
                    return Err(error.context(format!("timed out after {} s waiting for {what}", deadline.as_secs())));
                }
                None => bail!("timed out after {} s waiting for {what}", deadline.as_secs()),
            }
        }
        std::thread::sleep(POLL_PAUSE);
    }
}
