//! Empties a channel's outbox, and keeps trying.

use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::ids::ObjectUuid;
use tokio::task::block_in_place;
use tokio::time::{Instant, timeout, timeout_at};

use crate::channel::Channel;
use crate::compose::compose;
use crate::notice::Notice;
use crate::outbox::{Entry, delivery_id};
use crate::transport::{Failure, Transport};

/// The pause after a failure doubles from the first to the second. A new item ends it.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// Between attempts at entries that the server rejected. It suits greylisting.
const DEFERRAL: Duration = Duration::from_secs(300);

/// Runs until it is dropped.
pub(crate) async fn run(channel: Arc<Channel>) {
    let (mut transport, mut pause, mut requeue_at) = (None, PAUSE_MIN, Instant::now());
    loop {
        let woken = channel.outbox.wake.notified();
        match drain(&channel, &mut transport, &mut requeue_at).await {
            Ok(()) => {
                pause = PAUSE_MIN;
                let _ = timeout_at(requeue_at, woken).await;
            }
            Err(failure) => {
                let error = failure.to_string();
                if channel.health.lock().outage.replace(error.clone()).is_none() {
                    tracing::warn!(channel = channel.config.name, error, "notifications wait; trying again");
                }
                // The next attempt reads password and certificates again, which the operator may have corrected.
                transport = None;
                let _ = timeout(pause, woken).await;
                pause = (pause * 2).min(PAUSE_MAX);
            }
        }
    }
}

/// Sends a test message to every recipient.
pub(crate) async fn test(channel: &Channel) -> Result<(), Failure> {
    let transport = block_in_place(|| Transport::open(&channel.config))?;
    let (notice, delivery) = (Notice::test(&channel.sources.hub.name(), &channel.config.name), delivery_id()?);
    for recipient in transport.recipients() {
        let sent = transport.send(&recipient, &delivery, &notice).await;
        sent.inspect_err(|failure| channel.health.lock().outage = Some(failure.to_string()))?;
    }
    block_in_place(|| channel.record_success())?;
    channel.outbox.wake.notify_one();
    Ok(())
}

/// Sends until the queue is empty or the server cannot be reached.
async fn drain(channel: &Channel, transport: &mut Option<Transport>, requeue_at: &mut Instant) -> Result<(), Failure> {
    let transport = match transport {
        Some(transport) => transport,
        None => transport.insert(block_in_place(|| Transport::open(&channel.config))?),
    };
    let outbox = &channel.outbox;
    if *requeue_at <= Instant::now() {
        block_in_place(|| outbox.requeue())?;
        *requeue_at = Instant::now() + DEFERRAL;
    }
    while let Some(mut entry) = block_in_place(|| outbox.first())? {
        match deliver(channel, transport, &mut entry).await {
            Ok(()) => block_in_place(|| outbox.remove(&entry))?,
            Err(Failure::Rejected(error)) => {
                tracing::warn!(channel = channel.config.name, error, "a notification is rejected; trying again later");
                block_in_place(|| outbox.defer(&entry))?;
                let mut health = channel.health.lock();
                (health.outage, health.rejection) = (None, Some(error));
            }
            Err(failure) => return Err(failure),
        }
        // Lets the task be stopped even if no entry needs the network.
        tokio::task::yield_now().await;
    }
    if outbox.backlog() == 0 {
        let mut health = channel.health.lock();
        (health.outage, health.rejection) = (None, None);
    }
    Ok(())
}

/// Sends an entry to the recipients that lack it.
async fn deliver(channel: &Channel, transport: &Transport, entry: &mut Entry) -> Result<(), Failure> {
    let Some(notice) = block_in_place(|| compose(&channel.config, &channel.sources, &entry.item))? else {
        return Ok(());
    };
    if channel.config.is_outside() {
        let releases = channel.sources.alerts.check_releases();
        releases.map_err(|reason| Failure::Unavailable(format!("the hub releases nothing now: {reason}")))?;
    }
    let mut outcome = Ok(());
    for recipient in transport.recipients() {
        if entry.accepted.contains(&recipient) {
            continue;
        }
        match transport.send(&recipient, &entry.delivery, &notice).await {
            Ok(()) => {
                entry.accepted.push(recipient);
                block_in_place(|| channel.outbox.update(entry).and_then(|()| channel.record_success()))?;
            }
            Err(failure @ Failure::Rejected(_)) => outcome = Err(failure),
            Err(failure) => {
                outcome = Err(failure);
                break;
            }
        }
    }
    // A notice without content has not delivered the warning.
    if channel.config.is_outside()
        && !notice.is_withheld
        && !entry.accepted.is_empty()
        && let Some(warning) = notice.id.as_deref().and_then(|id| ObjectUuid::parse_hyphenated(id).ok())
    {
        block_in_place(|| channel.sources.alerts.record_delivery(&warning, &channel.config.name))?;
    }
    outcome
}
