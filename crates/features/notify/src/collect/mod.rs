//! Collects the events that a channel must report. Each collector is a separate task, so that none delays an alert.

mod concerns;
mod feed;
mod states;

use std::sync::Arc;
use std::time::Duration;

use cresset_gateway::work::WorkSource;
use cresset_hub::error::ServiceError;
use cresset_hub::jobs::{Job, Next};
use cresset_tasks::JoinSetExt;
use tokio::task::JoinSet;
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
    tasks.spawn_boxed(poll_change_feed(channel.clone(), "watched", feed::enqueue_watch_notices));
    tasks.spawn_boxed(poll_change_feed(channel.clone(), "concerns", concerns::enqueue_digests_if_due));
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

/// Runs a collector that polls the change feed.
async fn poll_change_feed(channel: Arc<Channel>, topic: &str, collect: fn(&Channel) -> Result<bool, ServiceError>) {
    run_collector(&channel, create_job(&channel, topic), Next::After(FEED_PERIOD), collect).await;
}

async fn poll_overdue_alerts(channel: Arc<Channel>) {
    if channel.config.is_subscribed_to(NotificationTopic::Overdue) {
        // Each check scans all alerts, so coalesce bursts of changes.
        let job = create_job(&channel, "overdue").watching(channel.sources.alerts.subscribe()).gathering(FEED_PERIOD);
        let collect = |channel: &Channel| states::enqueue_newly_overdue_alerts(channel).map(|()| false);
        run_collector(&channel, job, Next::NoticeOrAfter(channel.sources.state_period), collect).await;
    }
}

/// Lists the cases again only after one of them has changed.
async fn poll_cases(channel: Arc<Channel>) {
    let job = create_job(&channel, "cases");
    if !channel.config.is_subscribed_to(NotificationTopic::Cases) {
        return run_collector(&channel, job, Next::Done, |channel| feed::delete_topic_state(channel, states::REPORTED))
            .await;
    }

    let mut collected = None;
    let collect = |channel: &Channel| {
        let version = Some(channel.sources.cases.version()?);
        if collected != version {
            states::enqueue_case_notices(channel)?;
            collected = version;
        }
        Ok(false)
    };
    run_collector(&channel, job, Next::After(channel.sources.state_period), collect).await;
}

async fn poll_conditions(channel: Arc<Channel>, topic: NotificationTopic) {
    if channel.config.is_subscribed_to(topic) {
        let job = create_job(&channel, &format!("{topic:?}").to_lowercase());
        let collect = |channel: &Channel| states::enqueue_due_conditions(channel, topic).map(|()| false);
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
