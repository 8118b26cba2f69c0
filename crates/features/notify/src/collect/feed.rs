//! A collector's durable position in the change feed.

use std::collections::BTreeSet;

use cresset_hub::access::{ChangePage, Feed, ObjectHandle};
use cresset_hub::error::ServiceError;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::channel::Channel;
use crate::outbox::{OutboxItem, StateRow, encode_state_row};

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
