//! Watches background tasks: one that ends is restarted or stops the node, and the log says which.

use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use cresset_tasks::JoinSetExt;
use futures::FutureExt;
use thiserror::Error;
use tokio::task::{AbortHandle, JoinHandle, JoinSet};
use tokio::time::Instant;

use crate::error::ServiceError;
use crate::jobs::Job;

const RESTART_PAUSE_MIN: Duration = Duration::from_secs(1);
const RESTART_PAUSE_MAX: Duration = Duration::from_secs(60);
const ABORT_POLL_PERIOD: Duration = Duration::from_millis(5);

/// A set of background tasks.
#[derive(Default)]
pub struct Supervisor {
    tasks: JoinSet<Option<TaskEnded>>,
    adopted: Vec<AbortHandle>,
}

/// A task that the node cannot run without has ended.
#[derive(Debug, PartialEq, Eq, Error)]
#[error(
    "the background task `{0}` ended unexpectedly\nhint: start the hub again; the log before this line has the cause"
)]
pub struct TaskEnded(&'static str);

impl Supervisor {
    /// Runs a task that owns state which cannot be rebuilt. If it returns or panics, [`Self::wait_for_failure`] reports it.
    pub fn spawn_essential(&mut self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn_boxed(async move {
            let panicked = AssertUnwindSafe(task).catch_unwind().await.is_err();
            tracing::error!(task = name, panicked, "a background task ended; the hub stops");
            Some(TaskEnded(name))
        });
    }

    /// [`Self::spawn_essential`] for a task that is already running.
    pub fn adopt_essential(&mut self, name: &'static str, task: JoinHandle<()>) {
        self.adopted.push(task.abort_handle());
        self.spawn_essential(name, async move { drop(task.await) });
    }

    /// Runs a job that keeps its state in the store. If it panics, it counts as failing and is started again.
    pub fn spawn_job<F>(&mut self, job: Job<'static>, start: impl Fn(Job<'static>) -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.spawn_boxed(restart_after_panics(job, start));
    }

    /// Waits until an essential task ends. Cancel-safe.
    pub async fn wait_for_failure(&mut self) -> TaskEnded {
        while let Some(joined) = self.tasks.join_next().await {
            match joined {
                Ok(None) => {}
                Ok(Some(ended)) => return ended,
                Err(_) => return TaskEnded("supervisor"),
            }
        }
        std::future::pending().await
    }

    /// Aborts every task and waits until they are gone.
    pub async fn shutdown(&mut self) {
        self.tasks.abort_all();
        // Abort before waiting: a task may hang on a lost database, and peers ignore the next writer while this one is connected.
        self.adopted.iter().for_each(AbortHandle::abort);
        self.tasks.shutdown().await;

        // The network task frees its ports only when it is dropped.
        for task in self.adopted.drain(..) {
            while !task.is_finished() {
                tokio::time::sleep(ABORT_POLL_PERIOD).await;
            }
        }
    }
}

impl Drop for Supervisor {
    fn drop(&mut self) {
        self.adopted.iter().for_each(AbortHandle::abort);
    }
}

/// Passes on the panic of one of a job's `workers`, so that all of them are started again.
pub(crate) fn resume_worker_panic(workers: &mut JoinSet<()>) {
    if let Some(Err(error)) = workers.try_join_next()
        && let Ok(panic) = error.try_into_panic()
    {
        std::panic::resume_unwind(panic);
    }
}

/// Runs a job until it returns, and starts it again after each panic, with a growing pause.
async fn restart_after_panics<F: Future<Output = ()>>(
    job: Job<'static>,
    start: impl Fn(Job<'static>) -> F,
) -> Option<TaskEnded> {
    let mut pause = RESTART_PAUSE_MIN;
    loop {
        let began = Instant::now();
        let task = start(job.to_restarted());
        if AssertUnwindSafe(task).catch_unwind().await.is_ok() {
            return None;
        }

        // A task that ran for a while is not in a crash loop.
        if began.elapsed() > RESTART_PAUSE_MAX {
            pause = RESTART_PAUSE_MIN;
        }

        job.record(
            Err(ServiceError::internal("it panicked").with_hint("report the panic in the service log as a bug")),
        );
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(RESTART_PAUSE_MAX);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::mpsc;

    use super::*;
    use crate::jobs::JobFailures;

    #[tokio::test]
    async fn an_essential_task_that_returns_or_panics_is_reported() {
        let mut supervisor = Supervisor::default();
        supervisor.spawn_job(Job::new(&JobFailures::default(), "finishes"), |_| async {});
        supervisor.spawn_essential("returns", async {});
        assert_eq!(supervisor.wait_for_failure().await, TaskEnded("returns"));
        supervisor.spawn_essential("panics", async { panic!("a bug") });
        assert_eq!(supervisor.wait_for_failure().await, TaskEnded("panics"));
    }

    #[tokio::test]
    async fn a_job_that_panics_is_restarted_and_listed_until_it_succeeds() {
        let mut supervisor = Supervisor::default();
        let failures = JobFailures::default();
        let attempts = Arc::new(AtomicUsize::new(0));
        let (done, mut finished) = mpsc::unbounded_channel();
        supervisor.spawn_job(Job::new(&failures, "sweep"), move |job| {
            let (attempts, failures, done) = (attempts.clone(), failures.clone(), done.clone());
            async move {
                assert!(attempts.fetch_add(1, Ordering::SeqCst) > 0, "the first attempt fails");
                let before = failures.list(std::time::Instant::now());
                job.record_success();
                done.send((before, failures.list(std::time::Instant::now()))).unwrap();
            }
        });

        let (before, after) = finished.recv().await.unwrap();
        assert!(before[0].name == "sweep" && before[0].cause.starts_with("it panicked"), "{before:?}");
        assert_eq!((after, finished.recv().await), (vec![], None));
    }
}
