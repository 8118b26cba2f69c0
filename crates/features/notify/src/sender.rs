//! The connector that empties a channel's outbox.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cresset_gateway::connector::{self, Connector, StepProgress, StepTrigger};
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::ObjectUuid;
use cresset_tasks::block_in_place;
use futures::future::BoxFuture;
use futures::stream::{self, FuturesUnordered, StreamExt};
use tokio::time::{Instant, timeout};

use crate::channel::{Channel, ChannelSlot, DEFERRAL_S};
use crate::compose::compose_notice;
use crate::notice::Notice;
use crate::outbox::{OutboxEntry, OutboxItem, PassedWarning, encode_state_row, generate_delivery_id};
use crate::transport::DeliveryError::{Rejected, Unanswered, Unavailable};
use crate::transport::{DeliveryError, Transport};

/// How long an entry holds up the next. Entries thus keep their order, unless the server is slow.
const TURN: Duration = Duration::from_secs(5);
/// Maximum entries that wait for a slow server at once.
const DELIVERIES_MAX: usize = 16;
/// Maximum recipients of an entry that are served at once. Exchange Online allows three connections.
const SESSIONS_MAX: usize = 3;
/// A recipient gets no further copy after this many that the server took without an answer.
const UNANSWERED_COPIES_MAX: usize = 3;

pub(crate) struct OutboxSender {
    slot: Arc<ChannelSlot>,
    /// Reset after a failure, so that the next step rereads the password and certificates, which the operator may have fixed.
    transport: Option<Arc<Transport>>,
    /// The entries that are being sent, and their positions in the queue.
    deliveries: FuturesUnordered<BoxFuture<'static, (Result<(), DeliveryError>, OutboxEntry)>>,
    positions: BTreeSet<String>,
    /// The earliest time at which rejected entries are retried.
    requeue_at: Instant,
}

impl Connector for OutboxSender {
    async fn run_sync_step(&mut self, trigger: StepTrigger) -> Result<StepProgress, connector::ConnectorFailure> {
        self.send_next(trigger).await.map_err(DeliveryError::into_connector_failure)
    }
}

impl OutboxSender {
    pub(crate) fn new(slot: Arc<ChannelSlot>) -> Self {
        Self {
            slot,
            transport: None,
            deliveries: FuturesUnordered::new(),
            positions: BTreeSet::new(),
            requeue_at: Instant::now(),
        }
    }

    /// Begins one entry at a time, so that a new alert can overtake queued entries.
    async fn send_next(&mut self, trigger: StepTrigger) -> Result<StepProgress, DeliveryError> {
        let channel = self.slot.current();
        let outbox = &channel.outbox;

        // The transport is put back only on success. After a failure, the password and certificates are read again.
        let transport = match self.transport.take() {
            Some(transport) => transport,
            None => Arc::new(block_in_place(|| Transport::open(&channel.config))?),
        };

        // Do not requeue on a wake-up, because the old entries would delay the new one.
        if trigger == StepTrigger::Schedule && self.requeue_at <= Instant::now() {
            block_in_place(|| outbox.requeue_deferred())?;
            self.requeue_at = Instant::now() + Duration::from_secs(DEFERRAL_S);
        }

        if self.deliveries.len() < DELIVERIES_MAX
            && let Some(mut entry) = block_in_place(|| outbox.load_first(&self.positions))?
        {
            let channel = channel.clone();
            let transport = transport.clone();
            self.positions.insert(entry.position.clone());
            self.deliveries
                .push(Box::pin(async move { (deliver_entry(&channel, &transport, &mut entry).await, entry) }));
        }

        let progress = match timeout(TURN, self.deliveries.next()).await {
            Ok(Some((outcome, entry))) => {
                self.positions.remove(&entry.position);
                block_in_place(|| settle_entry(&channel, &entry, outcome))?;
                StepProgress::More
            }
            Ok(None) => StepProgress::Idle,
            Err(_) => StepProgress::Postponed(Duration::ZERO),
        };

        if outbox.backlog() == 0 {
            channel.clear_rejections();
        }
        self.transport = Some(transport);
        Ok(progress)
    }
}

/// Removes an entry that is done, and sets aside one that was rejected. After an outage, it stays in the queue.
fn settle_entry(
    channel: &Channel,
    entry: &OutboxEntry,
    outcome: Result<(), DeliveryError>,
) -> Result<(), DeliveryError> {
    match outcome {
        Ok(()) => {
            record_warning_outcome(channel, entry, None)?;
            channel.outbox.remove(&entry.position)?;
        }
        Err(Rejected(error) | Unanswered(error)) => {
            tracing::warn!(channel = channel.config.name, error, "a notification was not accepted; setting it aside");
            channel.outbox.defer(entry)?;
            channel.record_rejection(error);
        }
        outage => return outage,
    }
    Ok(())
}

/// Sends a test message to every recipient, and records the outcome in the channel's health.
pub(crate) async fn test_channel(channel: &Channel) -> Result<(), connector::ConnectorFailure> {
    // Send outside the sender task, so that a test does not delay alerts.
    let outcome = send_test(channel).await.map_err(DeliveryError::into_connector_failure);
    channel.handle.run_operator_command(std::future::ready(outcome)).await?;
    channel.handle.wake();
    Ok(())
}

async fn send_test(channel: &Channel) -> Result<(), DeliveryError> {
    let transport = block_in_place(|| Transport::open(&channel.config))?;
    let notice = Notice::new_test_notice(&channel.sources.hub.name(), &channel.config.name);
    let delivery = generate_delivery_id()?;
    for recipient in transport.recipients() {
        transport.send(&recipient, &delivery, &notice).await?;
    }
    Ok(block_in_place(|| channel.record_success())?)
}

/// Composes the notice for a queued `entry`, and sends it to the recipients that have not yet accepted it.
///
/// Succeeds without sending if the notice has become obsolete. Of several failures, an outage is returned.
async fn deliver_entry(channel: &Channel, transport: &Transport, entry: &mut OutboxEntry) -> Result<(), DeliveryError> {
    let Some(notice) = block_in_place(|| compose_notice(&channel.config, &channel.sources, &entry.item))? else {
        return Ok(());
    };

    // What leaves the organisation must wait while the hub has stopped sharing, as in an emergency stop.
    check_may_send(channel, &entry.item)?;

    // A notice for one organisation has its own address, which replaces the channel's recipients.
    let mut recipients = match &notice.to {
        Some(address) => vec![address.clone()],
        None => transport.recipients(),
    };
    recipients.retain(|recipient| {
        let copies = entry.unanswered.iter().filter(|other| *other == recipient).count();
        copies < UNANSWERED_COPIES_MAX && !entry.accepted.contains(recipient)
    });

    let delivery = entry.delivery.clone();
    let send = |recipient: String| async { (transport.send(&recipient, &delivery, &notice).await, recipient) };
    let mut results = stream::iter(recipients).map(send).buffer_unordered(SESSIONS_MAX);

    let mut outcome = Ok(());
    while let Some((result, recipient)) = results.next().await {
        // Store each result at once, so that a retry knows who has the notice.
        block_in_place(|| {
            match result {
                Ok(()) => {
                    record_warning_outcome(channel, entry, Some(&notice))?;
                    entry.accepted.push(recipient);
                    channel.record_success()?;
                }
                Err(Unanswered(_)) => entry.unanswered.push(recipient),
                Err(_) => return Ok(()),
            }
            channel.outbox.update(entry)
        })?;

        if result.is_err() && matches!(outcome, Ok(()) | Err(Rejected(_) | Unanswered(_))) {
            outcome = result;
        }
    }

    // If this is an early warning for EU bodies, record it as delivered once any recipient has it.
    // That counts only if the notice included its content.
    if !entry.accepted.is_empty()
        && channel.config.sends_early_warnings()
        && !notice.is_withheld
        && let Some(warning) = notice.id.as_deref().and_then(|id| ObjectUuid::parse_hyphenated(id).ok())
    {
        block_in_place(|| channel.sources.alerts.record_delivery(&warning, &channel.config.name))?;
    }

    outcome
}

/// Records that a warning for a constituent was accepted as the notice `sent`, or else that it was dropped.
fn record_warning_outcome(channel: &Channel, entry: &OutboxEntry, sent: Option<&Notice>) -> Result<(), ServiceError> {
    let OutboxItem::Warning(passed) = &entry.item else { return Ok(()) };
    let row = match sent {
        Some(notice) => {
            let accepted = Some(channel.sources.hub.now().0);
            encode_state_row(
                passed.row_name(),
                &PassedWarning { accepted, is_withheld: notice.is_withheld, ..passed.clone() },
            )
        }
        None if entry.accepted.is_empty() => (passed.row_name(), None),
        // Another recipient has it already, which remains true.
        None => return Ok(()),
    };
    channel.outbox.enqueue_with_state(Vec::new(), vec![row])
}

/// Holds back what leaves the organisation while the hub may not release data.
fn check_may_send(channel: &Channel, item: &OutboxItem) -> Result<(), DeliveryError> {
    if channel.config.sends_early_warnings() {
        let releases = channel.sources.alerts.check_channel_delivery_allowed();
        releases.map_err(|reason| Unavailable(format!("the hub cannot release data at the moment: {reason}")))?;
    }

    // Hold digests back during an emergency stop. Its usual cause is a wrong marking, and a sent digest cannot be recalled.
    if matches!(item, OutboxItem::Digest { .. } | OutboxItem::Warning(_))
        && channel.sources.hub.membership().stopped.is_some()
    {
        return Err(Unavailable("releases are stopped; `cresset audit orders` shows who stopped them".to_owned()));
    }
    Ok(())
}
