//! Collects objects that newly match constituents' assets into one summary notification (digest) per constituent.

use std::collections::{BTreeMap, BTreeSet};

use cresset_hub::access::{AccountId, ObjectHandle};
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::ObjectUuid;

use super::feed::{FeedPage, PendingEmbargo, forget};
use crate::channel::Channel;
use crate::config::NotificationTopic;
use crate::outbox::{OutboxItem, row};

const POSITION: &str = "position/concerns";
const LAST_ROUND: &str = "state/concerns";
/// State key of the objects under embargo, which are polled because the change feed does not report an embargo's end.
const EMBARGOED: &str = "state/embargoed";
const OBJECTS_PER_DIGEST: usize = 100;
/// Limits per round on (account, object) pairs and on feed pages. The rest goes into the next round.
const PAIRS_MAX: usize = 1_000_000;
const PAGES_MAX: usize = 64;
/// The collector pauses at this backlog. It keeps its feed position, so nothing is lost.
const BACKLOG_MAX: u64 = 200_000;

struct DigestRound<'a> {
    channel: &'a Channel,
    only: Option<AccountId>,
    digests: BTreeMap<AccountId, BTreeSet<ObjectUuid>>,
    pairs: usize,
    embargoed: BTreeMap<String, PendingEmbargo<String>>,
}

/// Collects the changes since the last round, once the digest interval has passed. Returns whether more changes remain.
pub(super) fn collect(channel: &Channel) -> Result<bool, ServiceError> {
    let config = &channel.config;
    let outbox = &channel.outbox;
    let now = channel.sources.hub.now().0;
    if !config.wants(NotificationTopic::Concerns) {
        return forget(channel, POSITION);
    }
    let is_early = outbox.state::<u64>(LAST_ROUND)?.is_some_and(|last| now.abs_diff(last) < config.digest_s());
    if is_early || outbox.backlog() >= BACKLOG_MAX {
        return Ok(false);
    }
    let unknown = |id: &str| ServiceError::usage(format!("`account`: there is no account `{id}`"));
    let only = config.account.as_deref().map(|id| channel.sources.concerns.account(id).ok_or_else(|| unknown(id)));
    let before: BTreeMap<String, PendingEmbargo<String>> = outbox.state(EMBARGOED)?.unwrap_or_default();
    let only = only.transpose()?.map(|account| account.id);
    let mut round = DigestRound { channel, only, digests: BTreeMap::new(), pairs: 0, embargoed: before.clone() };
    for (id, embargo) in before.iter().filter(|(_, embargo)| embargo.ends <= now) {
        round.embargoed.remove(id);
        let Ok(uuid) = ObjectUuid::parse_hyphenated(id) else { continue };
        if let Some(live) = channel.sources.access.live_version(&uuid)? {
            round.add(&live.handle, embargo.told.clone())?;
        }
    }
    let mut page = FeedPage::read(channel, POSITION)?;
    for number in 1.. {
        page.stored.iter().try_for_each(|handle| round.add(handle, BTreeSet::new()))?;
        if number == PAGES_MAX || round.pairs >= PAIRS_MAX || !page.turn()? {
            break;
        }
    }
    let mut items = Vec::new();
    let mut state = Vec::new();
    for (account, objects) in &round.digests {
        let objects: Vec<String> = objects.iter().map(ObjectUuid::hyphenated).collect();
        let digest =
            |part: &[String]| OutboxItem::Digest { account: account.to_string(), objects: part.to_vec(), since: now };
        items.extend(objects.chunks(OBJECTS_PER_DIGEST).map(digest));
    }
    state.extend((!items.is_empty() && !page.more).then(|| row(LAST_ROUND, &now)));
    state.extend((round.embargoed != before).then(|| row(EMBARGOED, &round.embargoed)));
    page.commit(items, state)
}

impl DigestRound<'_> {
    /// Adds a version to the digest of each concerned account that is not yet in `told`.
    fn add(&mut self, handle: &ObjectHandle, mut told: BTreeSet<String>) -> Result<(), ServiceError> {
        let sources = &self.channel.sources;
        let uuid = handle.object.uuid;
        let concerned = sources.concerns.accounts_to_notify(handle, self.only)?;
        let accounts = sources.concerns.accounts();
        for id in concerned {
            let has_address = self.only.is_some() || accounts.get(&id).is_some_and(|account| account.email.is_some());
            if has_address && told.insert(id.to_string()) {
                self.digests.entry(id).or_default().insert(uuid);
                self.pairs += 1;
            }
        }
        if let Some(end) = sources.access.live_version(&uuid)?.and_then(|live| live.embargo_ends) {
            self.embargoed.insert(uuid.hyphenated(), PendingEmbargo { ends: end.0, told });
        }
        Ok(())
    }
}
