//! Direct delivery: envelopes that may not be announced are sent to each named hub until it acknowledges them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_network::{Delivery, DeliveryAck, DeliveryHead, RequestError, RequestRejection};
use cresset_protocol::envelope::{Addressing, EnvelopeHeader, header_digest_of_wire};
use cresset_protocol::ids::{HubId, LeafIndex, UnixSeconds};
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::merkle::{prove_inclusion, verify_inclusion};
use cresset_protocol::sync::directory::NoteVerifyError;
use cresset_provenance::StoreError;
use cresset_provenance::queues::deferred::DeferredRetry;
use cresset_provenance::queues::{Delivery as Queued, QueueNumber};
use cresset_tasks::{JoinSetExt, block_in_place};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use super::Replicator;
use crate::ingest::{self, ArrivalRoute, ENVELOPE_BYTES_MAX, IngestOutcome, ReceivedEnvelope, WaitCause};
use crate::jobs::{Job, Next};
use crate::log::openings;
use crate::log::outbox::{self, NEVER, find_leaf_binding_header};
use crate::supervisor::resume_worker_panic;

/// How often waiting deliveries are tried. Short, because the first attempt often precedes the recipient's mirror of the leaf.
const OUTBOX_PERIOD: Duration = Duration::from_secs(1);
/// The longest sleep while nothing waits for a connected hub.
const IDLE_PERIOD: Duration = Duration::from_secs(30);
/// After a start, deliveries wait until a third hub confirms who was suspended or removed meanwhile, but no longer than
/// this: in a crisis the recipient may be the only hub left.
const CONFIRMATION_WAIT_MAX: Duration = Duration::from_secs(600);
const DELIVERIES_PER_ROUND: usize = 64;
const OUTBOX_READ_MAX: usize = 4_096;
/// Milliseconds between the first tries of an urgent delivery, while its recipient does not have the leaf yet.
const URGENT_PAUSES_MS: [u64; 4] = [50, 100, 200, 400];
const BACKOFF_S_MAX: u64 = 300;

/// Empties the outbox for as long as the node runs.
///
/// The outbox is the stored queue of messages for single hubs. This loop sends nothing itself: it wakes a sender
/// task for each connected hub that has any. Without those, it sleeps until something is queued or a hub connects.
pub async fn run_outbox_loop(sync: Arc<Replicator>, job: Job<'_>) {
    let mut job = job.woken_by(&sync.log.outbox);
    let start = Instant::now();
    let mut connected = BTreeSet::new();
    let mut senders = BTreeMap::new();
    let mut tasks = JoinSet::new();
    let mut pause = OUTBOX_PERIOD;

    loop {
        job.wait(Next::NoticeOrAfter(pause)).await;
        pause = OUTBOX_PERIOD;
        resume_worker_panic(&mut tasks);
        job.record_success();
        let snapshot = sync.membership.snapshot();

        // Send nothing while deliveries are stopped, or before the start-up check (the gate) has found our log up
        // to date. A restored disk may still queue what was withdrawn since.
        if !sync.log.may_deliver() || !sync.log.is_gate_open() {
            continue;
        }

        // The check below needs a third hub. Waive it if there is none, or if we have waited long enough.
        let skip_confirmation = snapshot.active_hubs().len() <= 2 || start.elapsed() >= CONFIRMATION_WAIT_MAX;

        // A hub that has just connected gets its deliveries without further back-off.
        let addressees = block_in_place(|| list_connected_addressees(&sync));
        for hub in addressees.difference(&connected) {
            if let Err(error) = block_in_place(|| reset_backoff(&sync, hub)) {
                tracing::error!(%hub, %error, "the outbox cannot be written");
            }
        }
        connected = addressees;
        if connected.is_empty() {
            pause = IDLE_PERIOD;
        }

        for &hub in &connected {
            // Wait for a third hub to confirm the membership: the recipient may have been suspended while this hub was down.
            if !skip_confirmation && !sync.membership.is_confirmed_by_other_than(&hub) {
                continue;
            }

            // One task per hub, so that a stalled peer does not block the others.
            let wake = senders.entry(hub).or_insert_with(|| {
                let wake = Arc::new(Notify::new());
                tasks.spawn_boxed(run_sender_loop(sync.clone(), hub, wake.clone()));
                wake
            });
            wake.notify_one();
        }
    }
}

/// The connected hubs for which something waits. After an error, the hub's sender finds and reports it.
fn list_connected_addressees(sync: &Replicator) -> BTreeSet<HubId> {
    if matches!(sync.store.queues.delivery_count(1), Ok(0)) {
        return BTreeSet::new();
    }

    let hubs = sync.network.full_peers().into_iter().map(|peer| peer.hub);
    hubs.filter(|hub| !sync.store.queues.deliveries_to(hub, 1).is_ok_and(|queued| queued.is_empty())).collect()
}

/// Makes all deliveries to a reconnected hub due. It may have been upgraded, and now accept what it rejected before.
pub(crate) fn reset_backoff(sync: &Replicator, hub: &HubId) -> Result<(), StoreError> {
    for (number, delivery) in sync.store.queues.deliveries_to(hub, OUTBOX_READ_MAX)? {
        if !is_retry_due(delivery.next_try, sync.log.now()) {
            sync.store.queues.update_delivery(number, &Queued { next_try: UnixSeconds(0), ..delivery })?;
        }
    }
    Ok(())
}

/// Sends one hub what is due, whenever it is woken.
async fn run_sender_loop(sync: Arc<Replicator>, hub: HubId, wake: Arc<Notify>) {
    let mut job = Job::new(&sync.log.jobs, format!("direct deliveries/{hub}")).woken_by(&wake);
    loop {
        job.wait(Next::Notice).await;
        let due = block_in_place(|| load_due_deliveries(&sync, &hub));
        job.record(due.as_ref().map(drop));

        for (is_urgent, number, delivery) in due.unwrap_or_default() {
            let pauses: &[u64] = if is_urgent && delivery.attempts == 0 { &URGENT_PAUSES_MS } else { &[] };
            let mut pauses = pauses.iter();
            while let Some(pause) = attempt_delivery(&sync, number, delivery.clone(), pauses.next().copied()).await {
                tokio::time::sleep(Duration::from_millis(pause)).await;
            }
        }
    }
}

/// The deliveries of one round, each with whether it is urgent. Those come first.
pub(super) fn load_due_deliveries(
    sync: &Replicator,
    hub: &HubId,
) -> Result<Vec<(bool, QueueNumber, Queued)>, StoreError> {
    let mut queued = sync.store.queues.deliveries_to(hub, OUTBOX_READ_MAX)?;
    queued.retain(|(_, delivery)| is_retry_due(delivery.next_try, sync.log.now()));
    if queued.is_empty() {
        return Ok(Vec::new());
    }

    let urgent = find_urgent_leaves(sync, &queued)?;
    let mut due = Vec::new();
    for (number, delivery) in queued {
        due.push((delivery.index.is_some_and(|index| urgent.contains(&index)), number, delivery));
    }
    due.sort_by_key(|(is_urgent, ..)| !*is_urgent);
    due.truncate(DELIVERIES_PER_ROUND);
    Ok(due)
}

/// Finds the leaves of `queued` that are flagged as urgent.
fn find_urgent_leaves(sync: &Replicator, queued: &[(QueueNumber, Queued)]) -> Result<BTreeSet<LeafIndex>, StoreError> {
    // Urgency may be misread for entries of an earlier log generation, which affects only the delivery order.
    let size = sync.log.size()?;
    let indexes = queued.iter().filter_map(|(_, delivery)| delivery.index).filter(|index| index.0 < size.0);
    let indexes = Vec::from_iter(indexes.collect::<BTreeSet<_>>());
    let entries = indexes.iter().zip(sync.store.logs.entries_at(&sync.log.id, &indexes).unwrap_or_default());
    Ok(entries.filter(|(_, entry)| entry.leaf.flags.urgent).map(|(index, _)| *index).collect())
}

/// Makes one delivery attempt. If the recipient is busy and `pause` is set, returns `pause` instead of postponing the delivery.
async fn attempt_delivery(sync: &Replicator, number: QueueNumber, queued: Queued, pause: Option<u64>) -> Option<u64> {
    let to = queued.to;
    let snapshot = sync.membership.snapshot();

    // Check again: a round can begin long after the task was woken.
    if !sync.log.may_deliver() || !snapshot.may_receive(&to) || !sync.log.is_gate_open() {
        return None;
    }

    let delivery = build_or_drop_delivery(sync, number, &queued)?;
    let outcome = sync.network.deliver(to, &delivery).await;
    drop(delivery);
    if pause.is_some() && matches!(outcome, Err(RequestError::Refused(RequestRejection::Busy))) {
        return pause;
    }

    if let Err(error) = record_delivery_outcome(sync, number, queued, outcome) {
        tracing::error!(%to, %error, "the outbox cannot be written");
    }
    None
}

/// Builds a queued delivery, if it can be sent now. One whose content was destroyed is dropped.
fn build_or_drop_delivery(sync: &Replicator, number: QueueNumber, queued: &Queued) -> Option<Delivery> {
    let to = queued.to;
    match block_in_place(|| build_delivery(sync, queued)) {
        Ok(Some(delivery)) => return Some(delivery),
        Ok(None) => {
            // Its checkpoint is not signed yet, or it was withdrawn and the recipient has nothing to get any more.
            if is_envelope_erased(sync, queued) && sync.store.queues.finish_delivery(&to, number).is_ok() {
                tracing::debug!(%to, "dropped a delivery whose content was destroyed");
            }
        }
        Err(error) => tracing::error!(%to, %error, "a delivery cannot be prepared"),
    }
    None
}

/// Finishes, parks or reschedules a delivery in the outbox, according to the recipient's response.
///
/// The outbox is the stored queue of messages that go directly to one hub, such as TLP:RED objects. `queued` is the
/// entry that was just tried, and `number` its key in the queue.
fn record_delivery_outcome(
    sync: &Replicator,
    number: QueueNumber,
    queued: Queued,
    outcome: Result<DeliveryAck, RequestError>,
) -> Result<(), StoreError> {
    let to = queued.to;
    match outcome {
        // The recipient has stored it, had it already, or will fetch it itself.
        Ok(DeliveryAck::Stored | DeliveryAck::Known | DeliveryAck::WillFetch) => {
            block_in_place(|| outbox::complete_delivery(&sync.log, number, &queued))
        }

        // Park the entry until the recipient reconnects: it may then have been upgraded, and accept it.
        Err(RequestError::Refused(refusal @ (RequestRejection::Invalid | RequestRejection::DoesNotVerify))) => {
            tracing::error!(%to, %refusal, "a delivery was permanently rejected; it stays in the outbox for inspection");
            let _ = sync.store.queues.update_delivery(number, &Queued { next_try: NEVER, ..queued });
            Ok(())
        }

        // Any other failure is retried, with a pause that doubles each time.
        Err(error) => {
            tracing::debug!(%to, %error, "a delivery failed; retrying later");
            let attempts = queued.attempts.saturating_add(1);
            let backoff_s = 1u64.checked_shl(attempts.saturating_sub(1)).unwrap_or(BACKOFF_S_MAX).min(BACKOFF_S_MAX);
            let next_try = UnixSeconds(sync.log.now().0 + backoff_s);
            sync.store.queues.update_delivery(number, &Queued { attempts, next_try, ..queued })
        }
    }
}

/// Whether the time of a retry has come, or is so distant that it was set while the clock was ahead.
fn is_retry_due(next_try: UnixSeconds, now: UnixSeconds) -> bool {
    next_try <= now || (next_try != NEVER && next_try.0 - now.0 > BACKOFF_S_MAX)
}

/// Builds a delivery from its leaf, envelope header, newest checkpoint and inclusion proof; `None` until the leaf is signed.
fn build_delivery(sync: &Replicator, queued: &Queued) -> Result<Option<Delivery>, StoreError> {
    let Some(index) = queued.index else { return Ok(None) };
    let Some((log, leaf, digest)) = find_leaf_binding_header(&sync.log, index, &queued.body) else { return Ok(None) };
    let Some(head) = sync.store.logs.head(&log)?.filter(|head| head.head.size.0 > index.0) else { return Ok(None) };
    let Some(envelope) = sync.store.envelopes.envelope(&digest)? else { return Ok(None) };

    let tree = sync.store.logs.tree(&log)?;
    let Ok(proof) = prove_inclusion(&tree, index, head.head.size) else { return Ok(None) };
    let header = queued.body.clone();
    let note = head.note;
    let head = DeliveryHead { log, index, leaf, header, note, proof, envelope_bytes: envelope.len() as u64 };
    Ok(Some(Delivery { head, envelope }))
}

fn is_envelope_erased(sync: &Replicator, queued: &Queued) -> bool {
    let leaf = queued.index.and_then(|index| find_leaf_binding_header(&sync.log, index, &queued.body));
    leaf.is_some_and(|(_, _, digest)| sync.store.envelopes.is_erased(&digest).unwrap_or(false))
}

/// Accepts a delivery if its leaf is under a verified checkpoint and binds its header.
pub fn verify_and_accept_delivery(
    sync: &Replicator,
    from: HubId,
    delivery: Delivery,
) -> Result<DeliveryAck, RequestRejection> {
    // A leaving hub has declared that it holds no data of other hubs.
    if sync.log.leaving.is_requested() {
        return Err(RequestRejection::NotAllowed);
    }

    let header = verify_delivery_and_report_checkpoint(sync, from, &delivery)?;
    check_against_mirror(sync, &delivery.head)?;

    // The sender keeps trying, so the envelope arrives once this hub is upgraded.
    let Some(header) = header else {
        let DeliveryHead { log, index, .. } = delivery.head;
        ingest::defer_until_upgrade(&sync.ingest, &log, index, DeferredRetry::Delivery, "unknown envelope header")
            .map_err(|_| RequestRejection::Failed)?;
        return Err(RequestRejection::Busy);
    };

    ingest_delivery(sync, delivery, header)
}

/// Verifies that the sender has logged and signed exactly this envelope. Returns its header, if this version can read it.
///
/// A delivery has an envelope (encrypted content), the entry (leaf) of the sender's log that commits to it, and a
/// Merkle proof from that leaf to a signed tree head (checkpoint).
fn verify_delivery_and_report_checkpoint(
    sync: &Replicator,
    from: HubId,
    delivery: &Delivery,
) -> Result<Option<EnvelopeHeader>, RequestRejection> {
    let head = &delivery.head;

    // A hub may deliver only from its own log.
    let snapshot = sync.membership.snapshot();
    let sender_log =
        snapshot.directory.log(&head.log).filter(|log| log.hub == from).ok_or(RequestRejection::NotAllowed)?;

    // Read the header, and find out whether the leaf refers to this envelope. That is enforced at the end.
    let kind = head.leaf.kind;
    if delivery.envelope.len() as u64 > ENVELOPE_BYTES_MAX || (kind != LeafKind::Private && kind.is_known()) {
        return Err(RequestRejection::Invalid);
    }

    // The leaf commits to the header, and the header to the body.
    let digest = header_digest_of_wire(&head.header, &sync.log.consortium, &head.log)
        .map_err(|_| RequestRejection::DoesNotVerify)?;
    // `None` for a header from a later version: its digest can be checked, the body cannot.
    let header = EnvelopeHeader::from_wire(&head.header, &sync.log.consortium, &head.log).ok();
    if header.as_ref().is_some_and(|header| !matches!(header.terms().addressing, Addressing::Direct { .. })) {
        return Err(RequestRejection::Invalid);
    }
    let leaf_binds_envelope = digest.0 == head.leaf.binding.0
        && header.as_ref().is_none_or(|header| header.check_body(&delivery.envelope).is_ok());

    // Verify the sender's signature on the checkpoint. A note is a checkpoint in its signed text form.
    let note = sender_log.parse_note(&head.note).map_err(|error| match error {
        // Our member list may not have the sender's new keys yet. `Busy` makes it try again later.
        NoteVerifyError::UnknownKeys => RequestRejection::Busy,
        _ => RequestRejection::DoesNotVerify,
    })?;
    let checkpoint =
        sender_log.verify_note(note, &cresset_crypto::Verifier).map_err(|_| RequestRejection::DoesNotVerify)?;

    // The sender may have shown this checkpoint to nobody else. Hand it to the replication task, which checks that
    // it does not contradict the log that others see.
    let _ = sync.seen_checkpoints.try_send((from, head.log, head.note.clone()));

    // Complete the chain of proof: from the envelope to the leaf, and from the leaf to the signed root.
    let tree = &checkpoint.checkpoint;
    if !leaf_binds_envelope
        || verify_inclusion(&head.leaf.hash(), head.index, tree.size, &head.proof, &tree.root).is_err()
    {
        return Err(RequestRejection::DoesNotVerify);
    }

    Ok(header)
}

/// Checks that a delivered leaf is the one in this hub's copy of the sender's log.
fn check_against_mirror(sync: &Replicator, head: &DeliveryHead) -> Result<(), RequestRejection> {
    // A leaf after a fork is not trusted, and the mirror may never reach it.
    if sync.store.logs.is_behind_fork(&head.log, head.index).map_err(|_| RequestRejection::Failed)? {
        return Err(RequestRejection::DoesNotVerify);
    }

    // The mirror must have the same leaf, or the sender could show this hub a history that nobody else sees.
    let mirrored = sync.store.logs.entry(&head.log, head.index).map_err(|_| RequestRejection::Busy)?;
    if mirrored.leaf != head.leaf {
        return Err(RequestRejection::DoesNotVerify);
    }
    Ok(())
}

/// Decrypts and stores (ingests) a verified message that another hub has sent directly, and turns the outcome into
/// the response for that hub. An acknowledgement tells it to stop sending the message.
fn ingest_delivery(
    sync: &Replicator,
    delivery: Delivery,
    header: EnvelopeHeader,
) -> Result<DeliveryAck, RequestRejection> {
    let DeliveryHead { log, index, leaf, .. } = delivery.head;

    // Copy a backup that this hub keeps for the sender now, because the next step consumes its bytes.
    let is_to_keep =
        openings::may_be_backup(&header) && openings::backup_hubs_for_log(&sync.log, &log).contains(&sync.me);
    let backup = is_to_keep.then(|| (header.digest(), openings::to_stored_bytes(&header, &delivery.envelope)));

    let body = delivery.envelope.into();
    let received = ReceivedEnvelope { log, index, leaf, header, body, arrival: ArrivalRoute::Delivered };
    if sync.log.disk.is_full() {
        if let Some(cause) = WaitCause::find(&sync.ingest, &log, index)
            && let Err(error) = ingest::apply_restrictions(&sync.ingest, received, cause)
        {
            tracing::warn!(%log, %index, %error, "cannot check a waiting version for restrictions");
        }

        // The sender keeps it, and tries again.
        return Err(RequestRejection::Busy);
    }

    match ingest::receive_envelope(&sync.ingest, received) {
        Ok(IngestOutcome::Known) => Ok(DeliveryAck::Known),
        // This hub cannot process it yet. Without an acknowledgement the sender tries again, so that it arrives
        // after an upgrade.
        Ok(IngestOutcome::Deferred) => Err(RequestRejection::Busy),

        // We cannot decrypt it, which is acceptable only for such a backup.
        Ok(IngestOutcome::NotForUs) => {
            let (digest, bytes) = backup.ok_or(RequestRejection::NotAllowed)?;
            if let Err(error) = sync.store.envelopes.keep_backup(&log, &digest, &bytes) {
                tracing::error!(%error, "cannot store another hub's backup of its private log records");
                return Err(RequestRejection::Failed);
            }
            Ok(DeliveryAck::Stored)
        }
        Ok(_) => {
            // Our copy of the sender's log may already withdraw this object, so wake the task that checks.
            sync.withdrawals.arrived.notify_one();
            Ok(DeliveryAck::Stored)
        }

        // The kind of refusal tells the sender whether another attempt could help.
        Err(error) => {
            tracing::warn!(%log, %index, %error, "cannot process a delivery");
            Err(if error.is_permanent() { RequestRejection::DoesNotVerify } else { RequestRejection::Failed })
        }
    }
}
