//! Threads that hash and encrypt chunks at a lower priority, so that a transfer does not delay an alert.

use std::io;
use std::sync::LazyLock;

use cresset_hub::parallel::lower_priority;
use rayon::{ThreadPool, ThreadPoolBuilder};
use tokio::sync::oneshot;

const THREADS: usize = 4;

/// `None` if threads cannot be spawned, in which case jobs run on the calling thread.
static POOL: LazyLock<Option<ThreadPool>> = LazyLock::new(|| {
    let builder = ThreadPoolBuilder::new().num_threads(THREADS).thread_name(|number| format!("attachments-{number}"));
    // Without a handler, a panic would end the process.
    let builder = builder.panic_handler(|_| tracing::error!("work on an attachment failed unexpectedly"));
    builder.start_handler(|_| lower_priority()).build().ok()
});

/// A job on the worker pool. It runs to completion even if its result is never awaited.
pub(crate) struct ChunkJob<T>(oneshot::Receiver<T>);

impl<T: Send + 'static> ChunkJob<T> {
    pub(crate) fn start(work: impl FnOnce() -> T + Send + 'static) -> Self {
        let (sender, receiver) = oneshot::channel();
        let work = move || drop(sender.send(work()));
        match POOL.as_ref() {
            Some(pool) => pool.spawn(work),
            None => work(),
        }
        Self(receiver)
    }

    pub(crate) async fn await_result(self) -> io::Result<T> {
        self.0.await.map_err(io::Error::other)
    }
}
