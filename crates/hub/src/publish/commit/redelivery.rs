//! Delivers the direct views of a repeated publish again, because a recipient may have lost them in a restore and cannot fetch them.
//! A recipient that has a view acknowledges it and stores nothing.

use std::collections::BTreeSet;

use cresset_policy::DeliveryMode;
use cresset_protocol::envelope::{Addressing, EnvelopeHeader};
use cresset_protocol::ids::{HeaderDigest, HubId, LeafIndex, LogId, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::queues::Delivery;

use super::leaves::derive_publish_key;
use crate::log::outbox;
use crate::publish::{PlannedPublish, Publisher};

/// Queues the direct views of a plan that was executed before. Returns `false` if that takes a new release.
pub(in crate::publish) fn requeue_planned_views(
    service: &Publisher,
    planned: &PlannedPublish,
) -> Result<bool, StoreError> {
    for view in planned.plan.views.iter().filter(|view| view.carriage == DeliveryMode::Direct) {
        // A view without a leaf still waits for the log, and so for its first delivery.
        let Some((log, index)) = service.store.published_leaf(&derive_publish_key(&planned.parsed.object, view))?
        else {
            continue;
        };
        for hub in &view.hubs {
            if !requeue_delivery(service, &log, index, *hub)? {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// [`requeue_planned_views`] for the release of a local copy, and for those of its recipients that are in `hubs`.
pub(in crate::publish) fn requeue_stored_views(
    service: &Publisher,
    copy: &ObjectRecord,
    hubs: &BTreeSet<HubId>,
) -> Result<bool, StoreError> {
    for view in service.catalog.load_views_of_copy(copy)?.iter().filter(|view| view.is_direct) {
        for hub in view.hubs.intersection(hubs) {
            if !requeue_delivery(service, &view.leaf.log, view.leaf.index, *hub)? {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// Queues a directly delivered (TLP:RED) message for `recipient` once more, because a hub that has lost it in a
/// restore cannot fetch it. `log` and `index` name its log entry. Returns `true` if it is in the outbox now, and
/// `false` if the encrypted message (the envelope) cannot be used again.
fn requeue_delivery(service: &Publisher, log: &LogId, index: LeafIndex, recipient: HubId) -> Result<bool, StoreError> {
    // Held until the delivery is queued, so that concurrent repeats queue it once.
    let mut indexes = service.outbox_indexes.lock();
    let waiting = indexes.entry(recipient).or_default().refresh_and_list_object_deliveries(&service.log, &recipient)?;
    if waiting.iter().any(|(_, delivery)| delivery.index == Some(index)) {
        return Ok(true);
    }

    // Find the envelope that was sent the first time. The log entry holds its digest.
    let leaf = service.store.logs.entry(log, index)?.leaf;
    let digest = HeaderDigest(leaf.binding.0);
    let Some(header) = outbox::load_delivered_header(&service.log, &digest)? else { return Ok(false) };

    // It is useless if we no longer have it, or if the recipient has changed keys and may have destroyed the old
    // one.
    let now = service.log.now();
    if has_key_changed(service, &recipient, log, &header, leaf.time)
        || !service.store.envelopes.holds_envelope(&digest)?
    {
        return Ok(false);
    }

    // Queue it, and wake the sender.
    let delivery = Delivery { to: recipient, index: Some(index), body: header, attempts: 0, next_try: now };
    let number = service.store.queues.put_delivery(&delivery)?;
    indexes.entry(recipient).or_default().add_repeated_delivery(number);
    service.log.outbox.notify_one();
    Ok(true)
}

/// Whether a hub's present encryption key differs from the one to which an envelope of the time `sealed` was encrypted.
fn has_key_changed(service: &Publisher, hub: &HubId, log: &LogId, header: &[u8], sealed: UnixSeconds) -> bool {
    let Ok(header) = EnvelopeHeader::from_wire(header, &service.log.consortium, log) else { return true };
    let Addressing::Direct { stanzas } = &header.terms().addressing else { return true };

    // A later roster may list another key for that time, as after a leak. So ask the roster that the envelope names.
    let Some(earlier) = service.membership.roster_by_digest(&stanzas.roster_digest) else { return true };
    let present = service.membership.snapshot().roster.clone();
    earlier.encryption_key_at(hub, sealed) != present.encryption_key_at(hub, service.log.now())
}
