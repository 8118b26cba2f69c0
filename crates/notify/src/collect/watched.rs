//! Objects in the change feed that have a watched value.

use cresset_hub::access::{ObjectHandle, Reader};
use cresset_hub::error::ServiceError;

use super::feed::{FeedPage, forget};
use crate::channel::Channel;
use crate::config::Topic;
use crate::outbox::Item;
use crate::sources::Sources;

const POSITION: &str = "position/watch";
/// So that a bulk import makes few messages.
const OBJECTS_PER_NOTICE: usize = 100;
/// With this backlog the collector pauses. It loses nothing, because its position stays.
const BACKLOG_MAX: u64 = 10_000;

/// Handles one page of the feed; returns whether there are more.
pub(super) fn collect(channel: &Channel) -> Result<bool, ServiceError> {
    if !channel.config.wants(Topic::Watch) {
        return forget(channel, POSITION);
    }
    if channel.outbox.backlog() >= BACKLOG_MAX {
        return Ok(false);
    }
    let (sources, page) = (&channel.sources, FeedPage::read(channel, POSITION)?);
    let mut objects = Vec::new();
    if !page.stored.is_empty() {
        // The index spares opening the objects that cannot match.
        let terms = sources.terms.concat();
        let (mut candidates, reader) = (sources.access.candidates_each(&terms)?, sources.reader());
        candidates.retain(|ids| ids.as_ref().is_none_or(|ids| !ids.is_empty()));
        for handle in &page.stored {
            let (uuid, id) = (&handle.object.uuid, handle.object.uuid.hyphenated());
            let is_candidate = candidates.iter().any(|ids| ids.as_ref().is_none_or(|ids| ids.contains(uuid)));
            if is_candidate && !objects.contains(&id) && adds_watched_value(sources, &reader, handle)? {
                objects.push(id);
            }
        }
    }
    let items = objects.chunks(OBJECTS_PER_NOTICE).map(|objects| Item::Watched { objects: objects.to_vec() });
    page.commit(items.collect(), Vec::new())
}

/// Whether a version has a watched value that the one before lacks: an event that is edited daily is reported once.
fn adds_watched_value(sources: &Sources, reader: &Reader<'_>, handle: &ObjectHandle) -> Result<bool, ServiceError> {
    let watched_in = |handle: &ObjectHandle| -> Result<_, ServiceError> {
        Ok(reader.open_superseded(handle)?.map(|object| sources.watched_in(&object)).unwrap_or_default())
    };
    let found = watched_in(handle)?;
    if found.is_empty() {
        return Ok(false);
    }
    let versions = reader.versions(&handle.object.uuid)?;
    let previous = versions.iter().rfind(|other| other.object.version < handle.object.version && !other.is_withdrawn);
    Ok(!found.is_subset(&previous.map(watched_in).transpose()?.unwrap_or_default()))
}
