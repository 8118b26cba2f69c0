//! Runs background jobs. A job is a step that says when it is due again; this module waits, retries and logs.
//!
//! A step that blocks goes to [`Job::run`] or [`Job::repeat`]. One that awaits is called in a loop, with
//! [`Job::finish_step`] or its two halves, because the future of an async closure cannot be required to be `Send`.
//!
//! A job stops when its future is dropped. A panic is left to the owner of the task, who restarts it or stops the hub.
//!
//! The jobs whose last step failed are listed for `status` and the metrics.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_protocol::diagnostic::Diagnostic;
use cresset_protocol::ids::UnixSeconds;
use futures::StreamExt;
use futures::stream::{self, BoxStream, SelectAll};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

use crate::error::{ErrorKind, ServiceError};

/// Keeps a job from spinning on a deadline that has passed.
const DEADLINE_PAUSE_MIN: Duration = Duration::from_millis(200);

/// A job that only has to wait, as for the start-up check, counts as failing after this time.
const WAIT_S_MAX: u64 = 300;

/// When a job's next step is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// At once, though other tasks get their turn first.
    Now,
    /// After this time. Notices wait meanwhile.
    After(Duration),
    /// On a notice. One that came during the step counts.
    Notice,
    /// On a notice, or after this time at the latest.
    NoticeOrAfter(Duration),
    /// Never: the job has finished.
    Done,
}

impl Next {
    /// On a notice, or at a deadline on the wall clock. That clock can jump, so the pause is at most `pause_max`.
    pub fn notice_or_deadline(deadline: Option<UnixSeconds>, now: UnixSeconds, pause_max: Duration) -> Self {
        let pause = deadline.map_or(pause_max, |deadline| Duration::from_secs(deadline.0.saturating_sub(now.0)));
        Self::NoticeOrAfter(pause.min(pause_max).max(DEADLINE_PAUSE_MIN))
    }
}

/// What ended a wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wake {
    /// The time was over.
    Time,
    /// A notice came.
    Notice,
}

/// A background job, with the sources of its notices.
pub struct Job<'a> {
    health: Arc<JobHealth>,
    signal: Option<&'a Notify>,
    changes: SelectAll<BoxStream<'static, ()>>,
    gather_pause: Option<Duration>,
}

impl<'a> Job<'a> {
    /// Creates a job that reports to `failures`. Its name appears in the metrics, which anybody may read.
    pub fn new(failures: &JobFailures, name: impl Into<String>) -> Self {
        Self::with_health(Arc::new(JobHealth::new(failures, name.into())))
    }

    fn with_health(health: Arc<JobHealth>) -> Self {
        Self { health, signal: None, changes: SelectAll::new(), gather_pause: None }
    }

    /// Returns the same job without its sources of notices, to be started again.
    pub(crate) fn to_restarted(&self) -> Job<'static> {
        Job::with_health(self.health.clone())
    }

    /// Takes each `notify_one` of `signal` as a notice.
    pub fn woken_by(self, signal: &'a Notify) -> Self {
        Self { signal: Some(signal), ..self }
    }

    /// Also takes each change of a value as a notice.
    pub fn watching<T: Send + Sync + 'static>(mut self, value: watch::Receiver<T>) -> Self {
        let changes = stream::unfold(value, |mut value| async move {
            value.changed().await.ok()?;
            Some(((), value))
        });
        self.changes.push(changes.boxed());
        self
    }

    /// Pauses after each notice, so that one step handles a burst.
    pub fn gathering(self, pause: Duration) -> Self {
        Self { gather_pause: Some(pause), ..self }
    }

    /// Runs `step`, which may block, until it is [done](Next::Done). After a failure it is due as `retry` says.
    pub async fn run(mut self, retry: Next, mut step: impl FnMut() -> Result<Next, ServiceError>) {
        loop {
            let outcome = cresset_tasks::block_in_place(&mut step);
            if outcome == Ok(Next::Done) {
                return self.record_success();
            }
            self.finish_step(outcome, retry).await;
        }
    }

    /// Like [`Self::run`], for a step that is due in the same way after a success and a failure.
    pub async fn repeat<E: Into<ServiceError>>(self, next: Next, mut step: impl FnMut() -> Result<(), E>) {
        self.run(next, move || step().map(|()| next).map_err(Into::into)).await;
    }

    /// Records a step's outcome, and waits as that says, or as `retry` says after a failure.
    pub async fn finish_step(&mut self, outcome: Result<Next, ServiceError>, retry: Next) {
        let next = *outcome.as_ref().unwrap_or(&retry);
        self.record(outcome.map(drop));
        self.wait(next).await;
    }

    /// Records how a step has ended. A failure is reported until a step succeeds, and logged when its cause changes.
    pub fn record(&self, outcome: Result<(), impl Into<ServiceError>>) {
        match outcome {
            Ok(()) => self.record_success(),
            Err(error) => self.health.record_failure(error.into()),
        }
    }

    /// Ends a failure, such as a panic before the job was restarted.
    pub fn record_success(&self) {
        self.health.record_success();
    }

    /// Waits until the next step is due.
    pub async fn wait(&mut self, next: Next) -> Wake {
        let mut wake = Wake::Time;
        match next {
            Next::Now => tokio::task::yield_now().await,
            Next::After(pause) => sleep(pause).await,
            Next::Notice => wake = self.wait_for_notice().await,
            Next::NoticeOrAfter(pause) => wake = timeout(pause, self.wait_for_notice()).await.unwrap_or(Wake::Time),
            Next::Done => pending().await,
        }

        if let (Wake::Notice, Some(pause)) = (wake, self.gather_pause) {
            sleep(pause).await;
        }
        wake
    }

    /// Both kinds of source keep a notice until it is taken, so this is cancel-safe.
    async fn wait_for_notice(&mut self) -> Wake {
        let signal = self.signal;
        let signalled = async {
            signal?.notified().await;
            Some(())
        };
        tokio::select! {
            Some(()) = signalled => Wake::Notice,
            Some(()) = self.changes.next() => Wake::Notice,
            else => pending().await,
        }
    }
}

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
struct JobHealth {
    failures: JobFailures,
    name: String,
}

impl JobHealth {
    fn new(failures: &JobFailures, name: String) -> Self {
        Self { failures: failures.clone(), name }
    }

    fn record_success(&self) {
        let ended = self.failures.0.lock().remove(&self.name);
        if ended.is_some() {
            tracing::info!(job = self.name, "a background job works again");
        }
    }

    fn record_failure(&self, error: ServiceError) {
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
