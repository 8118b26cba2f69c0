//! Collects alerts, early warnings, messages and objects with a watched value, from durable positions in the change
//! feed.

use std::collections::{BTreeMap, BTreeSet};

use cresset_alerts::AlertEntry;
use cresset_hub::access::{ChangePage, Feed, ObjectHandle, Reader};
use cresset_hub::error::ServiceError;
use cresset_interop::alert::{ALERT_MEDIA_TYPE, MESSAGE_MEDIA_TYPE};
use cresset_protocol::ids::ObjectUuid;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::channel::Channel;
use crate::config::{ChannelConfig, NotificationTopic};
use crate::outbox::{OutboxItem, PassedWarning, StateRow, encode_state_row};
use crate::sources::ChannelSources;

const PAGE: usize = 2_048;

/// An object to recheck when its embargo ends, because the change feed does not report that.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct PendingEmbargo<T: Ord> {
    pub(super) ends: u64,
    /// The accounts or watched values that were already reported for parts without an embargo.
    pub(super) told: BTreeSet<T>,
}

pub(super) struct FeedPage<'a> {
    channel: &'a Channel,
    name: &'static str,
    /// The position after this page, if it differs from the stored position.
    next: Option<String>,
    feed: Feed<'a, ChangePage>,
    pub(super) has_more: bool,
    /// The versions that were stored, or brought back by the start or end of a quarantine; hidden ones included.
    pub(super) stored: Vec<ObjectHandle>,
}

impl<'a> FeedPage<'a> {
    /// Reads the page after the stored position `name`. A new position starts where the channel was opened, to skip history.
    pub(super) fn read(channel: &'a Channel, name: &'static str) -> Result<Self, ServiceError> {
        let access = &channel.sources.access;
        let position = match channel.outbox.load_state::<String>(name)? {
            Some(text) => access.decode_cursor(&text)?,
            None => None,
        };

        let mut feed = access.changes_after(position.unwrap_or(channel.opened_at), PAGE).with_notices();
        let page = feed.next_page()?;
        let next = if position == Some(page.next) { None } else { Some(access.encode_cursor(page.next)?) };
        Ok(Self { channel, name, next, feed, has_more: page.more, stored: select_new_versions(channel, page)? })
    }

    /// Goes on to the next page, if there is one. [`Self::enqueue_and_advance`] then moves past both.
    pub(super) fn advance_to_next_page(&mut self) -> Result<bool, ServiceError> {
        let Some(page) = self.feed.next().transpose()? else { return Ok(false) };
        self.next = Some(self.channel.sources.access.encode_cursor(page.next)?);
        self.has_more = page.more;
        self.stored = select_new_versions(self.channel, page)?;
        Ok(true)
    }

    /// Atomically queues `items` and advances the position past this page. Returns whether the feed has more.
    pub(super) fn enqueue_and_advance(
        self,
        items: Vec<OutboxItem>,
        mut state: Vec<StateRow>,
    ) -> Result<bool, ServiceError> {
        if !items.is_empty() || !state.is_empty() {
            state.extend(self.next.map(|next| encode_state_row(self.name, &next)));
            self.channel.outbox.enqueue_with_state(items, state)?;
        } else if let Some(next) = self.next {
            self.channel.outbox.set_state(self.name, &next)?;
        }
        Ok(self.has_more)
    }
}

/// The stored versions of a page, without the history that this hub gets as a new member.
fn select_new_versions(channel: &Channel, page: ChangePage) -> Result<Vec<ObjectHandle>, ServiceError> {
    let mut handles = Vec::new();
    for (_, handle) in page.into_stored_versions() {
        if channel.sources.access.load_history_release_time(&handle)?.is_none() {
            handles.push(handle);
        }
    }
    Ok(handles)
}

/// Deletes an unsubscribed topic's state, so that resubscribing does not report the events in between.
pub(super) fn delete_topic_state(channel: &Channel, name: &str) -> Result<bool, ServiceError> {
    if channel.outbox.load_state::<IgnoredAny>(name)?.is_some() {
        channel.outbox.enqueue_with_state(Vec::new(), vec![(name.to_owned(), None)])?;
    }
    Ok(false)
}

const ARRIVALS_POSITION: &str = "position/arrivals";
/// The state key of alerts that policy hid on arrival. They are polled, because a rule may reveal an alert once other hubs have
/// confirmed it, and the change feed does not report that.
const HIDDEN: &str = "hidden";
const HIDDEN_MAX: usize = 200;
const HIDDEN_AGE_MAX_S: u64 = 3_600;

/// Handles one page of the feed; returns whether there are more.
pub(super) fn enqueue_arrival_notices(channel: &Channel) -> Result<bool, ServiceError> {
    let config = &channel.config;
    let wants_alerts = config.is_subscribed_to(NotificationTopic::Alerts) || config.sends_early_warnings();
    if !wants_alerts && !config.is_subscribed_to(NotificationTopic::Requests) {
        return delete_topic_state(channel, ARRIVALS_POSITION);
    }

    let page = FeedPage::read(channel, ARRIVALS_POSITION)?;
    let of_type = |media_type| page.stored.iter().filter(move |handle| handle.media_type() == Some(media_type));
    let (mut items, state) =
        if wants_alerts { collect_alerts(channel, of_type(ALERT_MEDIA_TYPE))? } else { (vec![], vec![]) };
    if config.is_subscribed_to(NotificationTopic::Requests)
        && let Some(since) = of_type(MESSAGE_MEDIA_TYPE).map(|handle| handle.stored.0).min()
    {
        let ids = BTreeSet::from_iter(of_type(MESSAGE_MEDIA_TYPE).map(|handle| handle.object.uuid.hyphenated()));
        let mut entries = channel.sources.list_messages_since(since)?;
        entries.retain(|entry| !entry.own && ids.contains(&entry.id));
        items.extend(entries.into_iter().rev().map(|entry| OutboxItem::Message { id: entry.id, stored: entry.stored }));
    }
    page.enqueue_and_advance(items, state)
}

/// Selects the newly stored alerts that the channel must report. Returns their outbox items, and the state to store
/// with them.
///
/// A channel is a mail or webhook destination, and its outbox is the queue of notices to send. The state records
/// which versions were reported, and which alerts could not be read yet. Nothing is written here.
fn collect_alerts<'a>(
    channel: &Channel,
    stored: impl Iterator<Item = &'a ObjectHandle>,
) -> Result<(Vec<OutboxItem>, Vec<StateRow>), ServiceError> {
    let now = channel.sources.hub.now().0;

    // Alerts that policy hid on arrival are tried again for a while: a confirmation by other hubs may reveal them.
    let hidden_before: BTreeMap<String, u64> = channel.outbox.load_state(HIDDEN)?.unwrap_or_default();

    let mut items = Vec::new();
    let mut state = Vec::new();
    let mut hidden = BTreeMap::new();

    // Check each id once: first the recently hidden alerts, then the new ones.
    let retries = hidden_before.clone().into_iter().filter(|(_, since)| now.saturating_sub(*since) < HIDDEN_AGE_MAX_S);
    let arrivals = stored.map(|handle| (handle.object.uuid.hyphenated(), now));
    let mut seen = BTreeSet::new();

    for (id, since) in retries.chain(arrivals).filter(|(id, _)| seen.insert(id.clone())) {
        // An alert that cannot be read now is remembered for a retry.
        let Some(entry) = channel.sources.load_alert(&id)? else {
            if hidden.len() < HIDDEN_MAX {
                hidden.insert(id, since);
            }
            continue;
        };

        // Queue a notice, and record the version so that it is not reported twice.
        let reported_key = format!("reported/{id}");
        let must_report = match channel.outbox.load_state::<u64>(&reported_key)? {
            // Once an alert was reported, all its updates are, even at a lower severity.
            Some(version) => version != entry.version,
            None => channel_accepts_alert(&channel.config, &entry),
        };
        if must_report {
            state.push(encode_state_row(reported_key, &entry.version));
            items.push(OutboxItem::Alert { id, version: entry.version });
        }
    }

    // Rewrite the retry list only if it has changed.
    if hidden != hidden_before {
        state.push(encode_state_row(HIDDEN, &hidden));
    }
    Ok((items, state))
}

fn channel_accepts_alert(config: &ChannelConfig, entry: &AlertEntry) -> bool {
    match config.sends_early_warnings() {
        // An all-clear repeats the warning, and needs no approval. So it goes only where the warning went.
        true => entry.own && entry.early_warning && (entry.version == 1 || !entry.cleared),
        // A TLP:RED alert passes the filter, because its severity and sectors are not readable here.
        false => entry.alert.as_ref().is_none_or(|alert| config.matches_alert(alert)),
    }
}

const ALL_CLEARS_POSITION: &str = "position/all-clears";

/// Queues each all-clear in one page of the feed for the accounts that were told. Returns whether there are more pages.
pub(super) fn enqueue_all_clears(channel: &Channel) -> Result<bool, ServiceError> {
    if !channel.config.is_subscribed_to(NotificationTopic::Concerns) {
        return delete_topic_state(channel, ALL_CLEARS_POSITION);
    }

    let page = FeedPage::read(channel, ALL_CLEARS_POSITION)?;
    let alerts = page.stored.iter().filter(|handle| handle.media_type() == Some(ALERT_MEDIA_TYPE));

    let mut notices = BTreeMap::new();
    for id in BTreeSet::from_iter(alerts.map(|handle| handle.object.uuid)) {
        for entry in channel.sources.alerts.list_ended_with(&id)? {
            for account in channel.outbox.list_told_accounts(&entry.id)? {
                let notice = PassedWarning::new(&entry, account, channel.sources.hub.now().0);
                if channel.outbox.load_state::<IgnoredAny>(&notice.row_name())?.is_none() {
                    notices.insert(notice.row_name(), notice);
                }
            }
        }
    }

    let (items, rows) = notices.into_values().map(PassedWarning::into_item_and_row).unzip();
    page.enqueue_and_advance(items, rows)
}

const WATCH_POSITION: &str = "position/watch";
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
        return delete_topic_state(channel, WATCH_POSITION);
    }

    // Pause while the outbox is full. The feed position stays, so nothing is lost.
    if channel.outbox.backlog() >= BACKLOG_MAX {
        return Ok(false);
    }

    // Check the newly stored objects, and those whose embargo has ended. This also updates `embargoed`.
    let sources = &channel.sources;
    let page = FeedPage::read(channel, WATCH_POSITION)?;
    let embargoed_before: BTreeMap<String, PendingEmbargo<usize>> =
        channel.outbox.load_state(EMBARGOED)?.unwrap_or_default();
    let mut embargoed = embargoed_before.clone();
    let mut handles = select_possible_watch_list_matches(sources, &page.stored)?;
    let reader = sources.reader_without_red();
    handles.extend(resolve_or_drop_ended_embargoes(&reader, &mut embargoed, sources.hub.now().0)?);

    let mut objects = Vec::new();
    for handle in &handles {
        let id = handle.object.uuid.hyphenated();
        if detect_or_defer_watched_value(sources, &reader, handle, &mut embargoed)? && !objects.contains(&id) {
            objects.push(id);
        }
    }
    drop(reader);

    // Store the notices together with the new feed position and the pending embargoes.
    let items = objects.chunks(OBJECTS_PER_NOTICE).map(|chunk| OutboxItem::Watched { objects: chunk.to_vec() });
    let mut state = Vec::new();
    if embargoed != embargoed_before {
        state.push(encode_state_row(EMBARGOED, &embargoed));
    }
    page.enqueue_and_advance(items.collect(), state)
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

    // Report only values that the version before it lacks.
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
    Ok(object.map_or_default(|object| sources.find_watched_positions(&object)))
}
