//! Opens and renders the events of a long result in batches, on all processors, while the caller works through the earlier ones.

use std::collections::VecDeque;
use std::num::NonZeroUsize;
use std::ops::ControlFlow;
use std::sync::LazyLock;
use std::thread::{Builder, Scope, ScopedJoinHandle, available_parallelism, scope};

use cresset_hub::access::{ObjectHandle, READERS_MAX};
use cresset_provenance::StoreError;

use super::converted::has_non_misp_format;
use super::{EventReader, EventView};
use crate::contributions::Result;

/// Size of the first batch, which runs on the calling thread because one event's attributes may already fill the page.
const FIRST_BATCH: usize = 8;
const BATCH_MAX: usize = 64;

/// Maximum batches rendered concurrently per request.
static THREADS: LazyLock<usize> =
    LazyLock::new(|| available_parallelism().map_or(1, NonZeroUsize::get).min(READERS_MAX));

/// Cuts a scan into growing batches, without reading far beyond what the caller needs.
struct HandleBatches<'h> {
    handles: &'h mut dyn Iterator<Item = Result<ObjectHandle, StoreError>>,
    taken: usize,
    /// How many handles may be taken. It doubles whenever the caller has used up all of them.
    limit: usize,
}

impl HandleBatches<'_> {
    /// Returns an empty batch when the handles are exhausted, or while pending batches may already suffice.
    fn next_batch(&mut self, pending_batches: usize) -> Result<Vec<ObjectHandle>, StoreError> {
        if pending_batches == 0 && self.taken >= self.limit {
            self.limit = 2 * self.taken;
        }

        let size = self.taken.clamp(FIRST_BATCH, BATCH_MAX).min(self.limit - self.taken);
        let batch = (&mut self.handles).take(size).collect::<Result<Vec<_>, _>>()?;
        self.taken += batch.len();
        Ok(batch)
    }
}

/// Handles, and the content of those that were read ahead.
#[derive(Default)]
struct RenderedBatch {
    handles: Vec<ObjectHandle>,
    events: Vec<Option<EventView>>,
}

/// A batch that is being rendered.
struct RunningBatch<'scope> {
    handles: Vec<ObjectHandle>,
    /// `None` if the thread could not be started.
    thread: Option<ScopedJoinHandle<'scope, Result<Vec<Option<EventView>>, StoreError>>>,
}

impl EventReader<'_> {
    /// Calls `visit` for each event in order, until it breaks. To speed up long results, worker threads meanwhile
    /// load the [content](Self::load_content) of the following events. `visit` gets `None` for content that was not
    /// loaded ahead, such as a large event's. `expected` is how many events the caller probably needs, and limits
    /// how far we read ahead.
    pub(super) fn visit_with_read_ahead(
        &self,
        handles: impl Iterator<Item = Result<ObjectHandle, StoreError>>,
        expected: usize,
        mut visit: impl FnMut(&ObjectHandle, Option<EventView>) -> Result<ControlFlow<()>>,
    ) -> Result<()> {
        let mut handles = handles.fuse();
        let mut batches = HandleBatches { handles: &mut handles, taken: 0, limit: expected.max(1) };

        // The first batch may already fill the page, so start no worker before it is visited.
        let first = batches.next_batch(0)?;
        let first = RenderedBatch { events: self.register_and_render_small_events(&first)?, handles: first };
        if first.handles.is_empty() || first.visit_each(&mut visit)?.is_break() {
            return Ok(());
        }

        // From then on, workers render the next batches while the current one is visited.
        scope(|scope| {
            let mut running = VecDeque::new();
            loop {
                // Wait for the oldest batch, which keeps the order. If none is running, as in the first round, it
                // is empty.
                let batch = self.join_batch(running.pop_front())?;

                // Start more work before visiting, so that the two overlap.
                self.start_workers(scope, &mut batches, &batch, &mut running)?;

                let is_exhausted = batch.handles.is_empty() && running.is_empty();
                if is_exhausted || batch.visit_each(&mut visit)?.is_break() {
                    return Ok(());
                }
            }
        })
    }

    /// Starts rendering further batches, until all threads are busy or no more are needed.
    fn start_workers<'scope>(
        &'scope self,
        scope: &'scope Scope<'scope, '_>,
        batches: &mut HandleBatches<'_>,
        current: &RenderedBatch,
        running: &mut VecDeque<RunningBatch<'scope>>,
    ) -> Result<(), StoreError> {
        while running.len() < *THREADS {
            let pending_batches = running.len() + usize::from(!current.handles.is_empty());
            let handles = batches.next_batch(pending_batches)?;
            if handles.is_empty() {
                break;
            }

            let copy = handles.clone();
            let thread = Builder::new().spawn_scoped(scope, move || self.register_and_render_small_events(&copy)).ok();
            running.push_back(RunningBatch { handles, thread });
        }
        Ok(())
    }

    /// Waits for a batch, or renders it here if it has no thread. Returns an empty one if none is running.
    fn join_batch(&self, batch: Option<RunningBatch<'_>>) -> Result<RenderedBatch, StoreError> {
        let Some(RunningBatch { handles, thread }) = batch else { return Ok(RenderedBatch::default()) };
        let events = match thread {
            Some(thread) => thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?,
            None => self.register_and_render_small_events(&handles)?,
        };
        Ok(RenderedBatch { handles, events })
    }

    /// The content of those events that [`cresset_hub::access::Reader::open_small_objects`] opens. Their numeric ids are registered together.
    fn register_and_render_small_events(&self, handles: &[ObjectHandle]) -> Result<Vec<Option<EventView>>, StoreError> {
        let native: Vec<ObjectHandle> = handles.iter().filter(|handle| !has_non_misp_format(handle)).cloned().collect();
        let opened = self.objects.open_small_objects(&native)?;
        let are_registered = self.events.ids.register_events(opened.iter().flatten().map(|it| it.view()));

        let mut opened = opened.into_iter();
        let mut render = |handle: &ObjectHandle| {
            let authorised = if has_non_misp_format(handle) { None } else { opened.next()? }?;
            if are_registered {
                self.render_authorised_view(authorised)
            } else {
                self.register_ids_and_render(authorised)
            }
        };
        handles.iter().map(|handle| self.complete_event(handle, render(handle))).collect()
    }
}

impl RenderedBatch {
    /// Visits each handle with its content, until `visit` breaks.
    fn visit_each(
        self,
        visit: &mut impl FnMut(&ObjectHandle, Option<EventView>) -> Result<ControlFlow<()>>,
    ) -> Result<ControlFlow<()>> {
        for (handle, event) in self.handles.iter().zip(self.events) {
            if visit(handle, event)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}
