//! Watches background tasks: one that ends is restarted or stops the node, and the log says which.

use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use cresset_tasks::JoinSetExt;
use futures::FutureExt;
use thiserror::Error;
use tokio::task::{AbortHandle, JoinHandle, JoinSet};
use tokio::time::Instant;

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

    /// Runs a loop that keeps its state in the store. It is started again whenever it returns or panics.
    pub fn spawn_restarting<F>(&mut self, name: &'static str, start: impl Fn() -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.spawn_boxed(restart_with_backoff(name, start, false));
    }

    /// Runs a job that returns when it is done. It is started again if it panics.
    pub fn spawn_job<F>(&mut self, name: &'static str, start: impl Fn() -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.tasks.spawn_boxed(restart_with_backoff(name, start, true));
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

/// Runs a task again whenever it ends, with a growing pause. With `may_return`, only a panic restarts it.
async fn restart_with_backoff<F: Future<Output = ()>>(
    name: &'static str,
    start: impl Fn() -> F,
    may_return: bool,
) -> Option<TaskEnded> {
    let mut pause = RESTART_PAUSE_MIN;
    loop {
        let began = Instant::now();
        let task = start();
        let panicked = AssertUnwindSafe(task).catch_unwind().await.is_err();
        if may_return && !panicked {
            return None;
        }

        // A task that ran for a while is not in a crash loop.
        if began.elapsed() > RESTART_PAUSE_MAX {
            pause = RESTART_PAUSE_MIN;
        }

        tracing::error!(task = name, panicked, pause_s = pause.as_secs(), "a background task ended; restarting it");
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

    #[tokio::test]
    async fn an_essential_task_that_returns_or_panics_is_reported() {
        let mut supervisor = Supervisor::default();
        supervisor.spawn_job("finishes", || async {});
        supervisor.spawn_essential("returns", async {});
        assert_eq!(supervisor.wait_for_failure().await, TaskEnded("returns"));
        supervisor.spawn_essential("panics", async { panic!("a bug") });
        assert_eq!(supervisor.wait_for_failure().await, TaskEnded("panics"));
    }

    #[tokio::test]
    async fn a_loop_is_restarted_and_a_job_runs_until_it_succeeds() {
        let mut supervisor = Supervisor::default();
        let (ran, mut runs) = mpsc::unbounded_channel();
        supervisor.spawn_restarting("loop", move || {
            ran.send(()).unwrap();
            async {}
        });
        let attempts = Arc::new(AtomicUsize::new(0));
        let (done, mut finished) = mpsc::unbounded_channel();
        supervisor.spawn_job("job", move || {
            let attempt = attempts.fetch_add(1, Ordering::SeqCst);
            let done = done.clone();
            async move {
                assert!(attempt > 0, "the first attempt fails");
                done.send(attempt).unwrap();
            }
        });
        assert_eq!((runs.recv().await, runs.recv().await), (Some(()), Some(())));
        assert_eq!((finished.recv().await, finished.recv().await), (Some(1), None));
        supervisor.shutdown().await;
        while runs.recv().await.is_some() {}
    }
}
