//! Has the hub destroy the outdated editions of feeds, except those that the growth limit compares with.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use cresset_hub::error::ServiceError;
use cresset_hub::jobs::Next;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_provenance::objects::ObjectRef;

use super::service::BlockLists;

/// The shortest time between two looks at the feeds.
const PAUSE: Duration = Duration::from_secs(2);

impl BlockLists {
    /// Prunes each feed after a start, and whenever it has a new edition. Runs until it is dropped.
    pub(crate) async fn prune_feeds(self: Arc<Self>) {
        let commits = self.context.access.subscribe_to_commits();
        let mut job = self.context.hub.create_job("feed pruning").watching(commits).gathering(PAUSE);
        job.wait(Next::After(PAUSE)).await;

        let mut done = HashSet::new();
        job.repeat(Next::Notice, || self.prune_changed_feeds(&done).map(|current| done = current)).await;
    }

    /// Prunes the feeds whose current edition is not in `done`, and returns all current editions.
    pub(crate) fn prune_changed_feeds(&self, done: &HashSet<ObjectRef>) -> Result<HashSet<ObjectRef>, ServiceError> {
        let feeds = self.context.withdrawals.list_current_feed_editions()?;
        for (edition, origin) in feeds.iter().filter(|(edition, _)| !done.contains(edition)) {
            if let Err(error) = self.prune_feed(&edition.uuid, origin) {
                tracing::warn!(feed = %edition.uuid.hyphenated(), %error, "old editions stay until the next one arrives");
            }
        }
        Ok(feeds.into_iter().map(|(edition, _)| edition).collect())
    }

    fn prune_feed(&self, feed: &ObjectUuid, origin: &HubId) -> Result<(), ServiceError> {
        let source = self.decisions.read()?.resolve_source_decisions(origin);
        self.context.withdrawals.prune_editions(feed, |stored| {
            let accepted =
                stored.iter().rposition(|time| time.0 <= source.accepted_until && !source.is_rejected(feed, time.0));
            // This one takes over once it is a day old.
            let next = stored.iter().position(|time| time.0 > source.accepted_until);
            accepted.into_iter().chain(next).collect()
        })
    }
}
