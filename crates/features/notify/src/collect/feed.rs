//! A collector's durable position in the change feed.

use std::collections::BTreeSet;

use cresset_hub::access::{ChangePage, Feed, ObjectHandle};
use cresset_hub::error::ServiceError;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

use crate::channel::Channel;
use crate::outbox::{Item, Row, row};

/// Changes that are read at a time.
const PAGE: usize = 2_048;

/// An object to look at again when its embargo ends, which the feed does not report.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Embargo<T: Ord> {
    pub(super) ends: u64,
    /// The accounts or watched values that have had their notice, because the embargo is on other parts.
    pub(super) told: BTreeSet<T>,
}

/// The next part of the feed.
pub(super) struct FeedPage<'a> {
    channel: &'a Channel,
    name: &'static str,
    /// The position after it, if that is not the stored one.
    next: Option<String>,
    feed: Feed<'a, ChangePage>,
    pub(super) more: bool,
    /// The versions that were stored, hidden ones included.
    pub(super) stored: Vec<ObjectHandle>,
}

impl<'a> FeedPage<'a> {
    /// After the position of this name. A new one begins where the channel was opened, so that history is not reported.
    pub(super) fn read(channel: &'a Channel, name: &'static str) -> Result<Self, ServiceError> {
        let access = &channel.sources.access;
        let position = channel.outbox.state::<String>(name)?.map_or(Ok(None), |text| access.decode_cursor(&text))?;
        let mut feed = access.feed(position.unwrap_or(channel.opened_at), PAGE);
        let page = feed.next_page()?;
        let next = (position != Some(page.next)).then(|| access.encode_cursor(page.next)).transpose()?;
        Ok(Self { channel, name, next, feed, more: page.more, stored: page.into_stored().map(|(_, it)| it).collect() })
    }

    /// Goes on to the next page, if there is one. [`Self::commit`] then moves past both.
    pub(super) fn turn(&mut self) -> Result<bool, ServiceError> {
        let Some(page) = self.feed.next().transpose()? else { return Ok(false) };
        self.next = Some(self.channel.sources.access.encode_cursor(page.next)?);
        self.more = page.more;
        self.stored = page.into_stored().map(|(_, handle)| handle).collect();
        Ok(true)
    }

    /// Moves past the page in one write with what was found in it. Returns whether the feed has more.
    pub(super) fn commit(self, items: Vec<Item>, mut state: Vec<Row>) -> Result<bool, ServiceError> {
        if !items.is_empty() || !state.is_empty() {
            state.extend(self.next.map(|next| row(self.name, &next)));
            self.channel.outbox.push(items, state)?;
        } else if let Some(next) = self.next {
            self.channel.outbox.set_state(self.name, &next)?;
        }
        Ok(self.more)
    }
}

/// Drops state that is not in use: a later subscription must not report what came in between.
pub(super) fn forget(channel: &Channel, name: &str) -> Result<bool, ServiceError> {
    if channel.outbox.state::<IgnoredAny>(name)?.is_some() {
        channel.outbox.push(Vec::new(), vec![(name.to_owned(), None)])?;
    }
    Ok(false)
}
