//! Collects the events that a channel must report. Each collector is a separate task, so that none delays an alert.

mod arrivals;
mod cases;
mod concerns;
mod feed;
mod states;
mod watched;

use std::sync::Arc;
use std::time::Duration;

use cresset_gateway::work::WorkSource;
use cresset_hub::error::ServiceError;
use cresset_tasks::{JoinSetExt, block_in_place};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::channel::Channel;
use crate::config::NotificationTopic;
use crate::slot::ChannelSlot;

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
    tasks.spawn_boxed(poll_change_feed(channel.clone(), watched::enqueue_watch_notices));
    tasks.spawn_boxed(poll_change_feed(channel.clone(), concerns::enqueue_digests_if_due));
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
    let mut changes = channel.sources.alerts.subscribe();
    loop {
        changes.mark_unchanged();
        if !run_collector_step(&channel, arrivals::enqueue_arrival_notices).await {
            // The watch cannot close, because its sender lives as long as the notification channel.
            let _ = timeout(FEED_PERIOD, changes.changed()).await;
        }
    }
}

/// Runs a collector that polls the change feed.
async fn poll_change_feed(channel: Arc<Channel>, collect: fn(&Channel) -> Result<bool, ServiceError>) {
    loop {
        if !run_collector_step(&channel, collect).await {
            sleep(FEED_PERIOD).await;
        }
    }
}

async fn poll_overdue_alerts(channel: Arc<Channel>) {
    let mut changes = channel.sources.alerts.subscribe();
    while channel.config.is_subscribed_to(NotificationTopic::Overdue) {
        changes.mark_unchanged();
        run_collector_step(&channel, |channel| states::enqueue_newly_overdue_alerts(channel).map(|()| false)).await;
        // Each check scans all alerts, so coalesce bursts of changes.
        sleep(FEED_PERIOD).await;
        let _ = timeout(channel.sources.state_period, changes.changed()).await;
    }
}

/// Lists the cases again only after one of them has changed.
async fn poll_cases(channel: Arc<Channel>) {
    if !channel.config.is_subscribed_to(NotificationTopic::Cases) {
        run_collector_step(&channel, |channel| feed::delete_topic_state(channel, cases::REPORTED)).await;
        return;
    }

    let collected = Mutex::new(None);
    let collect = |channel: &Channel| -> Result<bool, ServiceError> {
        let version = Some(channel.sources.cases.version()?);
        if *collected.lock() != version {
            cases::enqueue_case_notices(channel)?;
            *collected.lock() = version;
        }
        Ok(false)
    };
    loop {
        run_collector_step(&channel, &collect).await;
        sleep(channel.sources.state_period).await;
    }
}

async fn poll_conditions(channel: Arc<Channel>, topic: NotificationTopic) {
    while channel.config.is_subscribed_to(topic) {
        run_collector_step(&channel, |channel| states::enqueue_due_conditions(channel, topic).map(|()| false)).await;
        sleep(channel.sources.state_period).await;
    }
}

/// Runs one step and returns whether to continue immediately. A failed step changes nothing, so it is safe to retry.
async fn run_collector_step(channel: &Channel, collect: impl Fn(&Channel) -> Result<bool, ServiceError>) -> bool {
    if channel.replaced.is_cancelled() {
        return false;
    }
    match block_in_place(|| collect(channel)) {
        Ok(more) => {
            tokio::task::yield_now().await;
            more
        }
        Err(error) => {
            tracing::warn!(channel = channel.config.name, %error, "cannot collect notifications; trying again");
            sleep(ERROR_PAUSE).await;
            true
        }
    }
}
