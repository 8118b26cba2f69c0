//! Collects the events that a channel must report. Each collector is a separate task, so that none delays an alert.
//!
//! Some events have a state: ongoing problems, such as overdue alerts or disconnected hubs, and joint cases. Each is
//! reported once, even across restarts.

mod feed;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use cresset_gateway::work::WorkSource;
use cresset_hub::access::{AccountId, ObjectHandle};
use cresset_hub::error::ServiceError;
use cresset_hub::jobs::{Job, Next};
use cresset_protocol::ids::ObjectUuid;
use cresset_tasks::JoinSetExt;
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use self::feed::{FeedPage, PendingEmbargo, delete_topic_state};
use crate::channel::{Channel, ChannelSlot};
use crate::config::NotificationTopic;
use crate::outbox::{OutboxItem, StateRow, encode_state_row};

/// The change feed's polling interval. Alerts wake their collector at once; polling only keeps its backlog short.
const FEED_PERIOD: Duration = Duration::from_secs(1);
const ERROR_PAUSE: Duration = Duration::from_secs(10);

/// Runs the collectors of a channel until `stop` is cancelled, or until one panics, which stops the node.
pub(crate) async fn run_collectors(slot: &ChannelSlot, stop: &CancellationToken) {
    while run_collectors_until_channel_replaced(slot.current(), stop).await {}
}

/// Runs a channel's collectors until the hub stops, a collector panics, or a subscription change replaces the
/// channel. Returns whether it was replaced. All tasks have stopped by then, so old and new tasks never share
/// state.
async fn run_collectors_until_channel_replaced(channel: Arc<Channel>, stop: &CancellationToken) -> bool {
    let mut tasks = JoinSet::new();
    tasks.spawn_boxed(collect_alerts_and_requests_continuously(channel.clone()));
    tasks.spawn_boxed(poll_change_feed(channel.clone(), "watched", feed::enqueue_watch_notices));
    tasks.spawn_boxed(poll_change_feed(channel.clone(), "concerns", enqueue_digests_if_due));
    tasks.spawn_boxed(collect_all_clears(channel.clone()));
    tasks.spawn_boxed(poll_overdue_alerts(channel.clone()));
    tasks.spawn_boxed(poll_cases(channel.clone()));
    for topic in [NotificationTopic::Reviews, NotificationTopic::Expiry, NotificationTopic::Peers] {
        tasks.spawn_boxed(poll_conditions(channel.clone(), topic));
    }

    // `run_until_cancelled` gives `None` if its token was cancelled first.
    let until_replaced = channel.replaced.run_until_cancelled(wait_for_failure(&mut tasks));
    let was_replaced = matches!(stop.run_until_cancelled(until_replaced).await, Some(None));

    tasks.shutdown().await;
    was_replaced
}

/// Returns only when a task fails: the tasks of topics without a subscription end at once.
async fn wait_for_failure(tasks: &mut JoinSet<()>) {
    while let Some(result) = tasks.join_next().await {
        if let Err(error) = result {
            tracing::error!(%error, "a notification task failed");
            return;
        }
    }
    std::future::pending().await
}

/// Collects alerts, early warnings and requests as soon as they are stored.
async fn collect_alerts_and_requests_continuously(channel: Arc<Channel>) {
    let job = create_job(&channel, "arrivals").watching(channel.sources.alerts.subscribe());
    run_collector(&channel, job, Next::NoticeOrAfter(FEED_PERIOD), feed::enqueue_arrival_notices).await;
}

async fn collect_all_clears(channel: Arc<Channel>) {
    let job = create_job(&channel, "all-clears").watching(channel.sources.alerts.subscribe());
    run_collector(&channel, job, Next::NoticeOrAfter(channel.sources.state_period), feed::enqueue_all_clears).await;
}

/// Runs a collector that polls the change feed.
async fn poll_change_feed(channel: Arc<Channel>, topic: &str, collect: fn(&Channel) -> Result<bool, ServiceError>) {
    run_collector(&channel, create_job(&channel, topic), Next::After(FEED_PERIOD), collect).await;
}

async fn poll_overdue_alerts(channel: Arc<Channel>) {
    if channel.config.is_subscribed_to(NotificationTopic::Overdue) {
        // Each check scans all alerts, so coalesce bursts of changes.
        let job = create_job(&channel, "overdue").watching(channel.sources.alerts.subscribe()).gathering(FEED_PERIOD);
        let collect = |channel: &Channel| enqueue_newly_overdue_alerts(channel).map(|()| false);
        run_collector(&channel, job, Next::NoticeOrAfter(channel.sources.state_period), collect).await;
    }
}

/// Lists the cases again only after one of them has changed.
async fn poll_cases(channel: Arc<Channel>) {
    let job = create_job(&channel, "cases");
    if !channel.config.is_subscribed_to(NotificationTopic::Cases) {
        return run_collector(&channel, job, Next::Done, |channel| delete_topic_state(channel, REPORTED)).await;
    }

    let mut collected = None;
    let collect = |channel: &Channel| {
        let version = Some(channel.sources.cases.version()?);
        if collected != version {
            enqueue_case_notices(channel)?;
            collected = version;
        }
        Ok(false)
    };
    run_collector(&channel, job, Next::After(channel.sources.state_period), collect).await;
}

async fn poll_conditions(channel: Arc<Channel>, topic: NotificationTopic) {
    if channel.config.is_subscribed_to(topic) {
        let job = create_job(&channel, &format!("{topic:?}").to_lowercase());
        let collect = |channel: &Channel| enqueue_due_conditions(channel, topic).map(|()| false);
        run_collector(&channel, job, Next::After(channel.sources.state_period), collect).await;
    }
}

fn create_job(channel: &Channel, topic: &str) -> Job<'static> {
    channel.sources.hub.create_job(&format!("notify/{}/{topic}", channel.config.name))
}

/// Repeats `collect` at once while it returns true, and then as `idle` says. A failed step changes nothing, so it is safe to retry.
async fn run_collector(
    channel: &Channel,
    job: Job<'_>,
    idle: Next,
    mut collect: impl FnMut(&Channel) -> Result<bool, ServiceError>,
) {
    job.run(Next::After(ERROR_PAUSE), || {
        if channel.replaced.is_cancelled() {
            return Ok(Next::Done);
        }
        Ok(if collect(channel)? { Next::Now } else { idle })
    })
    .await;
}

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
fn enqueue_digests_if_due(channel: &Channel) -> Result<bool, ServiceError> {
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

/// State key of the alerts whose acknowledgement deadline has passed, each with that deadline.
const OVERDUE: &str = "state/overdue";

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct ConditionState {
    since: u64,
    is_reported: bool,
}

fn enqueue_newly_overdue_alerts(channel: &Channel) -> Result<(), ServiceError> {
    let mut escalations = channel.sources.alerts.list_escalations(&channel.sources.create_listing_reader_with_red())?;
    escalations.retain(|one| one.entry.alert.as_ref().is_none_or(|alert| channel.config.matches_alert(alert)));
    let current: BTreeSet<_> = escalations.into_iter().map(|one| (one.entry.acknowledge_by, one.entry.id)).collect();

    let before: Option<BTreeSet<(Option<u64>, String)>> = channel.outbox.load_state(OVERDUE)?;
    if before.as_ref() == Some(&current) {
        return Ok(());
    }

    // A new channel does not report deadlines that passed before it was opened.
    let new = current.iter().filter(|one| match &before {
        Some(before) => !before.contains(*one),
        None => one.0 >= Some(channel.opened_s),
    });
    let items = new.map(|(_, id)| OutboxItem::Overdue { id: id.clone() }).collect();
    channel.outbox.enqueue_with_state(items, vec![encode_state_row(OVERDUE, &current)])
}

/// Combines conditions that become due together, so that a network outage causes one mail and not one per peer.
fn enqueue_due_conditions(channel: &Channel, topic: NotificationTopic) -> Result<(), ServiceError> {
    let name = format!("state/{topic}");
    let now = channel.sources.hub.now().0;
    let before: BTreeMap<String, ConditionState> = channel.outbox.load_state(&name)?.unwrap_or_default();

    let mut after = BTreeMap::new();
    let mut keys = Vec::new();
    for condition in channel.sources.conditions.list_conditions(topic)? {
        let mut progress =
            before.get(&condition.key).copied().unwrap_or(ConditionState { since: now, is_reported: false });
        if !progress.is_reported && now.saturating_sub(progress.since) >= condition.after_s {
            progress.is_reported = true;
            keys.push(condition.key.clone());
        }
        after.insert(condition.key, progress);
    }

    if after == before {
        return Ok(());
    }
    let item = (!keys.is_empty()).then_some(OutboxItem::Conditions { topic, keys });
    channel.outbox.enqueue_with_state(item.into_iter().collect(), vec![encode_state_row(name, &after)])
}

/// State key of the last revision of each case that was dealt with.
const REPORTED: &str = "state/cases";

/// Reports each case whose revision has grown. Additions that arrive together cause one notice.
fn enqueue_case_notices(channel: &Channel) -> Result<(), ServiceError> {
    let items =
        channel.sources.cases.list_work(&channel.sources.create_listing_reader_with_red().for_internal_use())?;
    let before: Option<BTreeMap<String, u64>> = channel.outbox.load_state(REPORTED)?;

    let mut after = BTreeMap::new();
    let mut notices = Vec::new();
    for item in items {
        let reported = before.as_ref().and_then(|before| before.get(&item.id)).copied().unwrap_or_default();
        // A new subscription does not report what happened before it.
        let is_history = before.is_none() && item.since < channel.opened_s;
        if item.revision > reported && !is_history {
            notices.push(OutboxItem::Case { id: item.id.clone() });
        }
        after.insert(item.id, item.revision.max(reported));
    }

    if before.as_ref() == Some(&after) {
        return Ok(());
    }
    channel.outbox.enqueue_with_state(notices, vec![encode_state_row(REPORTED, &after)])
}
