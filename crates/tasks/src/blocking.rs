//! Work that blocks its thread.

#![allow(clippy::disallowed_methods, reason = "this module wraps them")]

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::task::{JoinError, JoinHandle};

use crate::context::bind_to_context;

type ErasedResult = Box<dyn Any + Send>;

/// Runs `work` on this thread, and lets the runtime move its other tasks away. See [`tokio::task::block_in_place`].
#[track_caller]
pub fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    let mut work = Some(work);
    let mut result = None;

    block_in_place_erased(&mut || {
        if let Some(work) = work.take() {
            result = Some(work());
        }
    });
    result.expect("Tokio returns only after the work has returned")
}

#[track_caller]
fn block_in_place_erased(work: &mut dyn FnMut()) {
    tokio::task::block_in_place(work);
}

/// Starts `work` on the blocking thread pool at once. See [`tokio::task::spawn_blocking`].
#[track_caller]
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> BlockingTask<T> {
    let handle = spawn_blocking_type_erased(Box::new(move || Box::new(work())));
    BlockingTask { handle, result: PhantomData }
}

#[track_caller]
fn spawn_blocking_type_erased(work: Box<dyn FnOnce() -> ErasedResult + Send>) -> JoinHandle<ErasedResult> {
    tokio::task::spawn_blocking(bind_to_context(work))
}

/// The result of [`spawn_blocking`], as a future. Dropping it does not stop the work.
#[derive(Debug)]
pub struct BlockingTask<T> {
    handle: JoinHandle<ErasedResult>,
    result: PhantomData<fn() -> T>,
}

impl<T> BlockingTask<T> {
    /// Whether the work has returned or panicked.
    pub fn is_finished(&self) -> bool {
        self.handle.is_finished()
    }
}

impl<T: 'static> Future for BlockingTask<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let erased = ready!(Pin::new(&mut self.handle).poll(context))?;
        let result = erased.downcast().expect("`spawn_blocking` boxed a value of this type");
        Poll::Ready(Ok(*result))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_task_returns_its_result_or_its_panic() {
        assert_eq!(spawn_blocking(|| "done").await.unwrap(), "done");

        let error = spawn_blocking(|| -> u8 { panic!("broken") }).await.unwrap_err();
        assert_eq!(error.into_panic().downcast_ref(), Some(&"broken"));
    }

    /// A write must finish even if its client disconnects.
    #[tokio::test]
    async fn a_task_runs_although_nobody_waits_for_it() {
        let (sender, receiver) = mpsc::channel();
        drop(spawn_blocking(move || sender.send("written")));
        assert_eq!(receiver.recv(), Ok("written"));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_while_the_only_worker_blocks() {
        let blocked = crate::spawn(async {
            let (sender, receiver) = mpsc::channel();
            crate::spawn(async move { sender.send("ran") });
            block_in_place(|| receiver.recv())
        });
        assert_eq!(blocked.await.unwrap(), Ok("ran"));
    }
}
