//! Collects objects that contain a watched value from the change feed.

use std::collections::{BTreeMap, BTreeSet};

use cresset_hub::access::{ObjectHandle, Reader};
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::ObjectUuid;

use super::feed::{FeedPage, PendingEmbargo, forget};
use crate::channel::Channel;
use crate::config::NotificationTopic;
use crate::outbox::{OutboxItem, row};
use crate::sources::ChannelSources;

const POSITION: &str = "position/watch";
/// Objects that may show a watched value when their embargo ends.
const EMBARGOED: &str = "state/watch-embargoed";
/// Batching keeps the number of messages low during a bulk import.
const OBJECTS_PER_NOTICE: usize = 100;
/// The collector pauses at this backlog. It keeps its feed position, so nothing is lost.
const BACKLOG_MAX: u64 = 10_000;

/// Handles one page of the feed; returns whether there are more.
pub(super) fn collect(channel: &Channel) -> Result<bool, ServiceError> {
    if !channel.config.wants(NotificationTopic::Watch) {
        forget(channel, EMBARGOED)?;
        return forget(channel, POSITION);
    }
    if channel.outbox.backlog() >= BACKLOG_MAX {
        return Ok(false);
    }
    let sources = &channel.sources;
    let page = FeedPage::read(channel, POSITION)?;
    let before: BTreeMap<String, PendingEmbargo<usize>> = channel.outbox.state(EMBARGOED)?.unwrap_or_default();
    let mut embargoed = before.clone();
    let mut handles = Vec::new();
    if !page.stored.is_empty() {
        // Use the index to avoid opening objects that cannot match.
        let mut candidates = sources.access.candidates_each(&sources.terms.concat())?;
        candidates.retain(|ids| ids.as_ref().is_none_or(|ids| !ids.is_empty()));
        let is_candidate = |handle: &&ObjectHandle| {
            candidates.iter().any(|ids| ids.as_ref().is_none_or(|ids| ids.contains(&handle.object.uuid)))
        };
        handles.extend(page.stored.iter().filter(is_candidate).cloned());
    }
    let reader = sources.reader();
    let now = sources.hub.now().0;
    for (id, _) in before.iter().filter(|(_, embargo)| embargo.ends <= now) {
        match ObjectUuid::parse_hyphenated(id).map_or(Ok(None), |uuid| reader.current(&uuid))? {
            Some(handle) => handles.push(handle),
            None => drop(embargoed.remove(id)),
        }
    }
    let mut objects = Vec::new();
    for handle in &handles {
        let id = handle.object.uuid.hyphenated();
        if adds_watched_value(sources, &reader, handle, &mut embargoed)? && !objects.contains(&id) {
            objects.push(id);
        }
    }
    let items = objects.chunks(OBJECTS_PER_NOTICE).map(|objects| OutboxItem::Watched { objects: objects.to_vec() });
    page.commit(items.collect(), Vec::from_iter((embargoed != before).then(|| row(EMBARGOED, &embargoed))))
}

/// Whether this version adds a watched value to the object, so that an event that is edited daily is reported only once. Keeps the
/// object in `embargoed` while an embargo may hide further values.
fn adds_watched_value(
    sources: &ChannelSources,
    reader: &Reader<'_>,
    handle: &ObjectHandle,
    embargoed: &mut BTreeMap<String, PendingEmbargo<usize>>,
) -> Result<bool, ServiceError> {
    let watched_in = |handle: &ObjectHandle| -> Result<BTreeSet<usize>, ServiceError> {
        let object = reader.open_superseded(handle)?;
        Ok(object.iter().flat_map(|object| sources.watched_positions(object)).collect())
    };
    let uuid = &handle.object.uuid;
    // Check the embargo first, so that one that ends during the read is not missed.
    let ends = sources.access.live_version(uuid)?.and_then(|live| live.embargo_ends);
    let found = watched_in(handle)?;
    let earlier = match ends {
        Some(ends) => embargoed.insert(uuid.hyphenated(), PendingEmbargo { ends: ends.0, told: found.clone() }),
        None => embargoed.remove(&uuid.hyphenated()),
    };
    if found.is_empty() {
        return Ok(false);
    }
    if let Some(earlier) = earlier {
        return Ok(!found.is_subset(&earlier.told));
    }
    let versions = reader.versions(uuid)?;
    let previous = versions.iter().rfind(|other| other.object.version < handle.object.version && !other.is_withdrawn);
    Ok(!found.is_subset(&previous.map(watched_in).transpose()?.unwrap_or_default()))
}
