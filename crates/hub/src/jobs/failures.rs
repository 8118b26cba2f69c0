//! The jobs whose last step failed, for `status` and the metrics.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use cresset_protocol::diagnostic::Diagnostic;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::error::{ErrorKind, ServiceError};

/// A job that only has to wait, as for the start-up check, counts as failing after this time.
pub(super) const WAIT_S_MAX: u64 = 300;

/// The failures of a hub's jobs, by name. Clones share them.
#[derive(Clone, Default)]
pub struct JobFailures(Arc<Mutex<BTreeMap<String, Failure>>>);

struct Failure {
    since: Instant,
    error: ServiceError,
}

/// A background job whose last step failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailingJob {
    /// As in the service log.
    pub name: String,
    /// The kind of cause: `busy`, `disk_full`, `integrity` or `other`.
    pub reason: String,
    /// The last error, with its remedy.
    pub cause: String,
    /// Seconds since the first failure after the last success.
    pub failing_s: u64,
}

impl JobFailures {
    /// Lists the jobs that count as failing at `now`.
    pub fn list(&self, now: Instant) -> Vec<FailingJob> {
        let mut jobs = Vec::new();
        for (name, Failure { since, error }) in self.0.lock().iter() {
            let failing_s = now.duration_since(*since).as_secs();
            let reason = match error.kind {
                ErrorKind::Busy if failing_s < WAIT_S_MAX => continue,
                ErrorKind::Busy => "busy",
                ErrorKind::DiskFull => "disk_full",
                ErrorKind::Integrity => "integrity",
                _ => "other",
            };
            let cause = error.problem().one_line();
            jobs.push(FailingJob { name: name.clone(), reason: reason.to_owned(), cause, failing_s });
        }
        jobs
    }
}

/// One job's entry among the failures. It is removed when the job ends.
pub(super) struct JobHealth {
    failures: JobFailures,
    name: String,
}

impl JobHealth {
    pub(super) fn new(failures: &JobFailures, name: String) -> Self {
        Self { failures: failures.clone(), name }
    }

    pub(super) fn record_success(&self) {
        let ended = self.failures.0.lock().remove(&self.name);
        if ended.is_some() {
            tracing::info!(job = self.name, "a background job works again");
        }
    }

    pub(super) fn record_failure(&self, error: ServiceError) {
        let mut failures = self.failures.0.lock();
        let previous = failures.remove(&self.name);
        let since = previous.as_ref().map_or_else(Instant::now, |previous| previous.since);
        failures.insert(self.name.clone(), Failure { since, error: error.clone() });
        drop(failures);

        if previous.is_some_and(|previous| previous.error == error) {
            return;
        }
        let cause = error.problem().one_line();
        if error.kind == ErrorKind::Busy {
            tracing::info!(job = self.name, cause, "a background job is waiting");
        } else {
            tracing::warn!(job = self.name, cause, "a background job failed, and will be tried again");
        }
    }
}

impl Drop for JobHealth {
    fn drop(&mut self) {
        self.failures.0.lock().remove(&self.name);
    }
}
