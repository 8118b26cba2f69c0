//! A value that follows a request into the tasks and threads that work for it.

use std::any::Any;
use std::sync::Arc;

type ErasedContext = Option<Arc<dyn Any + Send + Sync>>;

tokio::task_local! {
    static CONTEXT: ErasedContext;
}

/// Runs `task` with a context. Work that it starts by [`spawn`](crate::spawn) or
/// [`spawn_blocking`](crate::spawn_blocking) inherits the context.
pub fn with_context<F: Future>(context: Arc<dyn Any + Send + Sync>, task: F) -> impl Future<Output = F::Output> {
    CONTEXT.scope(Some(context), task)
}

/// The context of the running work, if it has one of this type.
pub fn current_context<T: Any + Send + Sync>() -> Option<Arc<T>> {
    clone_context()?.downcast().ok()
}

/// Binds `work` to the current context, so that it can run on another thread.
pub fn bind_to_context<T, W: FnOnce() -> T>(work: W) -> impl FnOnce() -> T {
    let context = clone_context();
    move || CONTEXT.sync_scope(context, work)
}

pub(crate) fn bind_task_to_context<F: Future>(task: F) -> impl Future<Output = F::Output> {
    CONTEXT.scope(clone_context(), task)
}

fn clone_context() -> ErasedContext {
    CONTEXT.try_with(Clone::clone).ok().flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_context_reaches_the_work_of_its_task_and_no_other() {
        let read_in_nested_work = || async {
            let task = crate::spawn(async { crate::spawn_blocking(current_context::<u32>).await });
            task.await.unwrap().unwrap()
        };

        assert_eq!(with_context(Arc::new(7_u32), read_in_nested_work()).await, Some(Arc::new(7)));
        assert_eq!(read_in_nested_work().await, None);
    }
}
