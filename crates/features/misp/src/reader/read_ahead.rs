//! Opens and renders the events of a long result in batches, on all processors, while the caller works through the earlier ones.

use std::collections::VecDeque;
use std::num::NonZeroUsize;
use std::ops::ControlFlow;
use std::sync::LazyLock;
use std::thread::{Builder, available_parallelism, scope};

use cresset_hub::access::{ObjectHandle, READERS_MAX};
use cresset_provenance::StoreError;

use super::converted::is_converted;
use super::{EventReader, EventView};
use crate::contributions::Result;

/// Size of the first batch, which runs on the calling thread because one event's attributes may already fill the page.
const FIRST_BATCH: usize = 8;
const BATCH_MAX: usize = 64;

/// Maximum batches rendered concurrently per request.
static THREADS: LazyLock<usize> =
    LazyLock::new(|| available_parallelism().map_or(1, NonZeroUsize::get).min(READERS_MAX));

impl EventReader<'_> {
    /// Visits each handle in order, with its [content](Self::content) if that was read ahead. `expected` is how many of them the caller
    /// probably needs.
    pub(super) fn read_ahead(
        &self,
        handles: impl Iterator<Item = Result<ObjectHandle, StoreError>>,
        expected: usize,
        mut visit: impl FnMut(&ObjectHandle, Option<EventView>) -> Result<ControlFlow<()>>,
    ) -> Result<()> {
        let mut handles = handles.fuse();
        let mut taken = 0_usize;
        let mut end = expected.max(1);
        // Returns an empty batch when the handles are exhausted, or while pending batches may already suffice.
        let mut next_batch = |is_idle: bool| {
            if is_idle && taken >= end {
                end = 2 * taken;
            }
            let size = taken.clamp(FIRST_BATCH, BATCH_MAX).min(end - taken);
            let batch = handles.by_ref().take(size).collect::<Result<Vec<_>, _>>()?;
            taken += batch.len();
            Ok::<_, StoreError>(batch)
        };
        scope(|scope| {
            let mut running = VecDeque::new();
            let mut batch = next_batch(true)?;
            let mut events = self.render_small(&batch)?;
            let mut is_first = true;
            loop {
                while !is_first && running.len() < *THREADS {
                    let next = next_batch(running.is_empty() && batch.is_empty())?;
                    if next.is_empty() {
                        break;
                    }
                    let copy = next.clone();
                    running.push_back((next, Builder::new().spawn_scoped(scope, move || self.render_small(&copy))));
                }
                if batch.is_empty() && running.is_empty() {
                    return Ok(());
                }
                for (handle, event) in batch.iter().zip(events) {
                    if visit(handle, event)?.is_break() {
                        return Ok(());
                    }
                }
                is_first = false;
                (batch, events) = match running.pop_front() {
                    Some((next, Ok(thread))) => {
                        (next, thread.join().unwrap_or_else(|it| std::panic::resume_unwind(it))?)
                    }
                    Some((next, Err(_))) => self.render_small(&next).map(|events| (next, events))?,
                    None => (Vec::new(), Vec::new()),
                };
            }
        })
    }

    /// The content of those events that [`cresset_hub::access::Reader::open_small`] opens. Their numeric ids are registered together.
    fn render_small(&self, handles: &[ObjectHandle]) -> Result<Vec<Option<EventView>>, StoreError> {
        let native: Vec<ObjectHandle> = handles.iter().filter(|handle| !is_converted(handle)).cloned().collect();
        let opened = self.objects.open_small(&native)?;
        let are_registered = self.events.ids.register_events(opened.iter().flatten().map(|it| it.view()));
        let mut opened = opened.into_iter();
        let render = |handle: &ObjectHandle| {
            let authorised = if is_converted(handle) { None } else { opened.next()? }?;
            let event = if are_registered { self.render_unregistered(authorised) } else { self.render(authorised) }?;
            Some(event.with_local_tags(self.local_tags_of(&handle.object.uuid)))
        };
        Ok(handles.iter().map(render).collect())
    }
}
