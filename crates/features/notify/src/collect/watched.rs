//! Collects objects that contain a watched value from the change feed.

use std::collections::{BTreeMap, BTreeSet};

use cresset_hub::access::{ObjectHandle, Reader};
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::ObjectUuid;

use super::feed::{FeedPage, PendingEmbargo, delete_topic_state};
use crate::channel::Channel;
use crate::config::NotificationTopic;
use crate::outbox::{OutboxItem, encode_state_row};
use crate::sources::ChannelSources;

const POSITION: &str = "position/watch";
/// Objects that may show a watched value when their embargo ends.
const EMBARGOED: &str = "state/watch-embargoed";
/// Batching keeps the number of messages low during a bulk import.
const OBJECTS_PER_NOTICE: usize = 100;
/// The collector pauses at this backlog. It keeps its feed position, so nothing is lost.
const BACKLOG_MAX: u64 = 10_000;

/// Queues notices for the objects in one page of the change feed that contain a watched value. Returns whether
/// there are more pages.
///
/// A channel is a mail or webhook destination with a watch list of values. Objects under an embargo, which hides
/// content until a set time, are remembered for a later check.
pub(super) fn enqueue_watch_notices(channel: &Channel) -> Result<bool, ServiceError> {
    // If the channel has unsubscribed, forget its position, so that subscribing again does not report the gap.
    if !channel.config.is_subscribed_to(NotificationTopic::Watch) {
        delete_topic_state(channel, EMBARGOED)?;
        return delete_topic_state(channel, POSITION);
    }

    // Pause while the outbox is full. The feed position stays, so nothing is lost.
    if channel.outbox.backlog() >= BACKLOG_MAX {
        return Ok(false);
    }

    // Check the newly stored objects, and those whose embargo has ended. This also updates `embargoed`.
    let sources = &channel.sources;
    let page = FeedPage::read(channel, POSITION)?;
    let embargoed_before: BTreeMap<String, PendingEmbargo<usize>> =
        channel.outbox.load_state(EMBARGOED)?.unwrap_or_default();
    let mut embargoed = embargoed_before.clone();
    let objects = find_matches_and_track_embargoes(sources, &page.stored, &mut embargoed)?;

    // Store the notices together with the new feed position and the pending embargoes.
    let items = objects.chunks(OBJECTS_PER_NOTICE).map(|chunk| OutboxItem::Watched { objects: chunk.to_vec() });
    let mut state = Vec::new();
    if embargoed != embargoed_before {
        state.push(encode_state_row(EMBARGOED, &embargoed));
    }
    page.enqueue_and_advance(items.collect(), state)
}

/// Lists, each once, the objects that add a watched value: among `stored`, and among those whose embargo has ended.
fn find_matches_and_track_embargoes(
    sources: &ChannelSources,
    stored: &[ObjectHandle],
    embargoed: &mut BTreeMap<String, PendingEmbargo<usize>>,
) -> Result<Vec<String>, ServiceError> {
    let mut handles = select_possible_watch_list_matches(sources, stored)?;
    let reader = sources.reader_without_red();
    handles.extend(resolve_or_drop_ended_embargoes(&reader, embargoed, sources.hub.now().0)?);

    let mut objects = Vec::new();
    for handle in &handles {
        let id = handle.object.uuid.hyphenated();
        if detect_or_defer_watched_value(sources, &reader, handle, embargoed)? && !objects.contains(&id) {
            objects.push(id);
        }
    }
    Ok(objects)
}

/// Looks up the objects whose embargo has ended, which the feed does not report. Forgets those that are gone.
fn resolve_or_drop_ended_embargoes(
    reader: &Reader<'_>,
    embargoed: &mut BTreeMap<String, PendingEmbargo<usize>>,
    now: u64,
) -> Result<Vec<ObjectHandle>, ServiceError> {
    let ended = Vec::from_iter(embargoed.iter().filter(|(_, embargo)| embargo.ends <= now).map(|(id, _)| id.clone()));
    let mut handles = Vec::new();
    for id in ended {
        if let Ok(uuid) = ObjectUuid::parse_hyphenated(&id)
            && let Some(handle) = reader.current_handle(&uuid)?
        {
            handles.push(handle);
        } else {
            embargoed.remove(&id);
        }
    }
    Ok(handles)
}

/// Uses the index to leave out the objects that cannot match, so that they need not be opened.
fn select_possible_watch_list_matches(
    sources: &ChannelSources,
    stored: &[ObjectHandle],
) -> Result<Vec<ObjectHandle>, ServiceError> {
    if stored.is_empty() {
        return Ok(Vec::new());
    }

    // One set of objects for each term. `None` means that any object may match it.
    let mut candidates = sources.access.find_candidates_per_term(&sources.terms.concat())?;
    candidates.retain(|ids| ids.as_ref().is_none_or(|ids| !ids.is_empty()));
    let is_candidate = |handle: &&ObjectHandle| {
        candidates.iter().any(|ids| ids.as_ref().is_none_or(|ids| ids.contains(&handle.object.uuid)))
    };
    Ok(stored.iter().filter(is_candidate).cloned().collect())
}

/// Whether this version adds a watched value to the object, so that an event that is edited daily is reported only once. Keeps the
/// object in `embargoed` while an embargo may hide further values.
///
/// A watched value, such as a domain, is one that a user wants to hear of. An embargo hides content until a set
/// time.
fn detect_or_defer_watched_value(
    sources: &ChannelSources,
    reader: &Reader<'_>,
    handle: &ObjectHandle,
    embargoed: &mut BTreeMap<String, PendingEmbargo<usize>>,
) -> Result<bool, ServiceError> {
    let uuid = &handle.object.uuid;

    // Check the embargo first, so that one that ends during the read is not missed.
    let embargo_end = sources.access.load_live_version(uuid)?.and_then(|live| live.embargo_ends);
    let found = find_watched_positions_in_version(sources, reader, handle)?;

    // While an embargo lasts, record the values visible so far (`told`). Both arms return the previous record.
    let earlier_embargo = match embargo_end {
        Some(embargo_end) => {
            embargoed.insert(uuid.hyphenated(), PendingEmbargo { ends: embargo_end.0, told: found.clone() })
        }
        None => embargoed.remove(&uuid.hyphenated()),
    };
    if found.is_empty() {
        return Ok(false);
    }

    // If the last check was under an embargo, compare with what was visible then.
    if let Some(earlier_embargo) = earlier_embargo {
        return Ok(!found.is_subset(&earlier_embargo.told));
    }

    has_new_watched_values(sources, reader, handle, &found)
}

/// Whether the version before `handle` lacks any of the watched values in `found`. True if there is none.
fn has_new_watched_values(
    sources: &ChannelSources,
    reader: &Reader<'_>,
    handle: &ObjectHandle,
    found: &BTreeSet<usize>,
) -> Result<bool, ServiceError> {
    let versions = reader.list_version_handles(&handle.object.uuid)?;
    let previous = versions.iter().rfind(|other| other.object.version < handle.object.version && !other.is_withdrawn);
    let Some(previous) = previous else { return Ok(true) };
    Ok(!found.is_subset(&find_watched_positions_in_version(sources, reader, previous)?))
}

/// Returns the watch list positions of the values in the visible part of a version.
fn find_watched_positions_in_version(
    sources: &ChannelSources,
    reader: &Reader<'_>,
    handle: &ObjectHandle,
) -> Result<BTreeSet<usize>, ServiceError> {
    let object = reader.open_version_unlogged(handle)?;
    Ok(object.map(|object| sources.find_watched_positions(&object)).unwrap_or_default())
}
