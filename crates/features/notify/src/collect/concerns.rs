//! Collects objects that newly match constituents' assets into one summary notification (digest) per constituent.

use std::collections::{BTreeMap, BTreeSet};

use cresset_hub::access::{AccountId, ObjectHandle};
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::ObjectUuid;

use super::feed::{FeedPage, PendingEmbargo, delete_topic_state};
use crate::channel::Channel;
use crate::config::NotificationTopic;
use crate::outbox::{OutboxItem, StateRow, encode_state_row};

const POSITION: &str = "position/concerns";
const LAST_ROUND: &str = "state/concerns";
/// State key of the objects under embargo, which are polled because the change feed does not report an embargo's end.
const EMBARGOED: &str = "state/embargoed";
/// State key of the position in the lists of exploited vulnerabilities.
const EXPLOITED: &str = "position/exploited";
const OBJECTS_PER_DIGEST: usize = 100;
/// Limits per round on (account, object) pairs and on feed pages. The rest goes into the next round.
const PAIRS_MAX: usize = 1_000_000;
const PAGES_MAX: usize = 64;
/// The collector pauses at this backlog. It keeps its feed position, so nothing is lost.
const BACKLOG_MAX: u64 = 200_000;

struct DigestRound<'a> {
    channel: &'a Channel,
    only_account: Option<AccountId>,
    /// The UUIDs of objects, and the CVE ids of exploited vulnerabilities.
    digests: BTreeMap<AccountId, BTreeSet<String>>,
    pairs: usize,
    embargoed: BTreeMap<String, PendingEmbargo<String>>,
}

/// Collects the changes since the last round, once the digest interval has passed. Returns whether more changes remain.
pub(super) fn enqueue_digests_if_due(channel: &Channel) -> Result<bool, ServiceError> {
    let config = &channel.config;
    let outbox = &channel.outbox;
    let now = channel.sources.hub.now().0;
    if !config.is_subscribed_to(NotificationTopic::Concerns) {
        delete_topic_state(channel, EXPLOITED)?;
        return delete_topic_state(channel, POSITION);
    }

    let is_early =
        outbox.load_state::<u64>(LAST_ROUND)?.is_some_and(|last| now.abs_diff(last) < config.digest_interval_s());
    if is_early || outbox.backlog() >= BACKLOG_MAX {
        return Ok(false);
    }
    build_and_enqueue_digests(channel, now)
}

/// Queues one summary (digest) for each account that has news. Returns whether more changes remain.
///
/// News is a report or a vulnerability that names one of the account's assets. An embargo hides content until a
/// set time, so such objects are remembered, and looked at again when it ends.
fn build_and_enqueue_digests(channel: &Channel, now: u64) -> Result<bool, ServiceError> {
    let embargoed_before: BTreeMap<String, PendingEmbargo<String>> =
        channel.outbox.load_state(EMBARGOED)?.unwrap_or_default();
    let only_account = match channel.config.account.as_deref() {
        Some(id) => {
            let unknown = || ServiceError::usage_error(format!("`account`: there is no account `{id}`"));
            Some(channel.sources.concerns.find_account(id).ok_or_else(unknown)?.id)
        }
        None => None,
    };
    let mut round =
        DigestRound { channel, only_account, digests: BTreeMap::new(), pairs: 0, embargoed: embargoed_before.clone() };

    // Gather the news: objects whose embargo has ended, newly stored objects (the feed), and vulnerabilities newly
    // known to be exploited.
    for (id, embargo) in embargoed_before.iter().filter(|(_, embargo)| embargo.ends <= now) {
        round.embargoed.remove(id);
        let Ok(uuid) = ObjectUuid::parse_hyphenated(id) else { continue };
        if let Some(live) = channel.sources.access.load_live_version(&uuid)? {
            round.add_version_to_account_digests(&live.handle, embargo.told.clone())?;
        }
    }

    let mut page = FeedPage::read(channel, POSITION)?;
    for number in 1.. {
        for handle in &page.stored {
            round.add_version_to_account_digests(handle, BTreeSet::new())?;
        }
        if number == PAGES_MAX || round.pairs >= PAIRS_MAX || !page.advance_to_next_page()? {
            break;
        }
    }

    let exploited_position = round.add_exploited_vulnerabilities()?;

    let mut items = Vec::new();
    for (account, objects) in &round.digests {
        for part in Vec::from_iter(objects.iter().cloned()).chunks(OBJECTS_PER_DIGEST) {
            items.push(OutboxItem::Digest { account: account.to_string(), objects: part.to_vec(), since: now });
        }
    }

    // The next interval starts only when the feed is exhausted, so a round that hit its limits continues at once.
    let mut state = Vec::from_iter(exploited_position);
    if !items.is_empty() && !page.has_more {
        state.push(encode_state_row(LAST_ROUND, &now));
    }
    if round.embargoed != embargoed_before {
        state.push(encode_state_row(EMBARGOED, &round.embargoed));
    }

    // Store the digests together with the new positions, so that a crash neither loses nor repeats any.
    page.enqueue_and_advance(items, state)
}

impl DigestRound<'_> {
    /// Adds the CVEs that were newly listed as exploited. Returns the position to store, if it has moved.
    fn add_exploited_vulnerabilities(&mut self) -> Result<Option<StateRow>, ServiceError> {
        let position = self.channel.outbox.load_state::<u64>(EXPLOITED)?;
        let news = self.channel.sources.concerns.find_newly_exploited(position)?;
        for (id, cves) in news.accounts {
            if self.only_account.is_none_or(|only| only == id) && self.has_delivery_address(&id) {
                self.digests.entry(id).or_default().extend(cves);
            }
        }

        if position == Some(news.position) {
            return Ok(None);
        }
        Ok(Some(encode_state_row(EXPLOITED, &news.position)))
    }

    fn has_delivery_address(&self, id: &AccountId) -> bool {
        self.only_account.is_some()
            || self.channel.sources.concerns.accounts().get(id).is_some_and(|account| account.email.is_some())
    }

    /// Adds a version to the digest of each concerned account that is not yet in `notified`.
    fn add_version_to_account_digests(
        &mut self,
        handle: &ObjectHandle,
        mut notified: BTreeSet<String>,
    ) -> Result<(), ServiceError> {
        let sources = &self.channel.sources;
        let uuid = handle.object.uuid;
        let concerned = sources.concerns.find_accounts_to_notify(handle, self.only_account)?;
        for id in concerned {
            if self.has_delivery_address(&id) && notified.insert(id.to_string()) {
                self.digests.entry(id).or_default().insert(uuid.hyphenated());
                self.pairs += 1;
            }
        }
        if let Some(end) = sources.access.load_live_version(&uuid)?.and_then(|live| live.embargo_ends) {
            self.embargoed.insert(uuid.hyphenated(), PendingEmbargo { ends: end.0, told: notified });
        }
        Ok(())
    }
}
