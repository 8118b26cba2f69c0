//! Asynchronous tasks. Those with the same output type share their compiled code.

use std::pin::Pin;

use tokio::task::{AbortHandle, JoinHandle, JoinSet};

use crate::context::bind_task_to_context;

type BoxedFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Starts a task. See [`tokio::spawn`].
#[track_caller]
pub fn spawn<T: Send + 'static>(task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn(bind_task_to_context::<BoxedFuture<T>>(Box::pin(task)))
}

/// Adds the equivalent of [`spawn`] to a [`JoinSet`].
pub trait JoinSetExt<T> {
    /// Starts a task in this set. See [`JoinSet::spawn`].
    fn spawn_boxed(&mut self, task: impl Future<Output = T> + Send + 'static) -> AbortHandle;
}

impl<T: Send + 'static> JoinSetExt<T> for JoinSet<T> {
    #[track_caller]
    fn spawn_boxed(&mut self, task: impl Future<Output = T> + Send + 'static) -> AbortHandle {
        self.spawn::<BoxedFuture<T>>(Box::pin(task))
    }
}
