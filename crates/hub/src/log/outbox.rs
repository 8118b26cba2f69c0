//! What the entries of the outbox stand for.

use cresset_protocol::envelope::header_digest_of_wire;
use cresset_protocol::ids::{HeaderDigest, HubId, LeafIndex, LogId, ObjectUuid, UnixSeconds};
use cresset_protocol::log::leaf::Leaf;
use cresset_provenance::StoreError;
use cresset_provenance::queues::{Delivery, QueueNumber};

use super::LocalLog;
use super::records::load_publish_share;
use crate::tables::Table;

/// The next try of a permanently refused delivery. It stays visible, and is retried only when its recipient reconnects.
pub(crate) const NEVER: UnixSeconds = UnixSeconds(u64::MAX >> 1);

const ENTRIES_PER_PAGE: usize = 64;

/// Which entries for one hub carry objects. An absent hub that keeps our backups gains 144 others a day, which are read only once.
#[derive(Default)]
pub(crate) struct OutboxIndex {
    /// The first number that has not been examined. Numbers ascend with the log.
    next: u64,
    with_object: Vec<u64>,
}

impl OutboxIndex {
    /// Adds a repeated delivery of an object, whose number does not ascend with the log.
    pub(crate) fn add_repeated_delivery(&mut self, number: QueueNumber) {
        if number.0 < self.next {
            self.with_object.push(number.0);
        }
    }

    /// Lists the objects that wait in the outbox because `hub` has not acknowledged them. The outbox holds other
    /// messages too, so this index remembers how far it has read and which entries carry an object. Later calls
    /// then skip the rest.
    pub(crate) fn refresh_and_list_object_deliveries(
        &mut self,
        local: &LocalLog,
        hub: &HubId,
    ) -> Result<Vec<(ObjectUuid, Delivery)>, StoreError> {
        let queues = &local.store.queues;
        let mut found = ObjectDeliveries::default();

        // Of the entries that were examined before, only those with an object are read again.
        for &known in &self.with_object {
            // An acknowledged entry is gone, and the read returns a later one.
            let mut entries = queues.deliveries_from(hub, QueueNumber(known), 1)?;
            entries.retain(|(number, _)| number.0 == known);
            found.add_entries(local, entries)?;
        }

        // Then read the new entries, page by page.
        let mut next = self.next;
        loop {
            let page = queues.deliveries_from(hub, QueueNumber(next), ENTRIES_PER_PAGE)?;
            let Some((last, _)) = page.last() else { break };
            next = last.0 + 1;
            found.add_entries(local, page)?;
        }

        // Update the index last, so that an error above leaves it as it was.
        *self = Self { next, with_object: found.numbers };
        Ok(found.objects)
    }
}

/// The outbox entries that deliver an object, and their numbers in the queue.
#[derive(Default)]
struct ObjectDeliveries {
    numbers: Vec<u64>,
    objects: Vec<(ObjectUuid, Delivery)>,
}

impl ObjectDeliveries {
    fn add_entries(&mut self, local: &LocalLog, entries: Vec<(QueueNumber, Delivery)>) -> Result<(), StoreError> {
        for (number, delivery) in entries {
            if let Some(object) = find_delivered_object(local, &delivery)? {
                self.numbers.push(number.0);
                self.objects.push((object, delivery));
            }
        }
        Ok(())
    }
}

/// Drops an acknowledged delivery. The header of a view is kept, so that the view can be delivered again.
pub(crate) fn complete_delivery(local: &LocalLog, number: QueueNumber, delivery: &Delivery) -> Result<(), StoreError> {
    if find_delivered_object(local, delivery)?.is_some()
        && let Some(index) = delivery.index
        && let Some((_, _, digest)) = find_leaf_binding_header(local, index, &delivery.body)
    {
        Table::DeliveredHeaders.open(&local.store).set(digest, &delivery.body)?;
    }
    local.store.queues.finish_delivery(&delivery.to, number)
}

/// The header of a direct view. `None` if a release up to 0.4.0 delivered it, or a restore lost it.
pub(crate) fn load_delivered_header(local: &LocalLog, digest: &HeaderDigest) -> Result<Option<Vec<u8>>, StoreError> {
    Table::DeliveredHeaders.open(&local.store).get(digest)
}

/// The leaf that binds a header: in the log that this hub writes, or in a generation before.
pub(crate) fn find_leaf_binding_header(
    local: &LocalLog,
    index: LeafIndex,
    header: &[u8],
) -> Option<(LogId, Leaf, HeaderDigest)> {
    let roster = local.membership.snapshot().roster.clone();
    roster.hub(&local.me)?.logs.iter().rev().find_map(|log| {
        let leaf = local.store.logs.entry(&log.id, index).ok()?.leaf;
        let digest = header_digest_of_wire(header, &local.consortium, &log.id).ok()?;
        (leaf.binding.0 == digest.0).then_some((log.id, leaf, digest))
    })
}

/// The object that a delivery carries; `None` for backups, contact cards and destroyed content.
fn find_delivered_object(local: &LocalLog, delivery: &Delivery) -> Result<Option<ObjectUuid>, StoreError> {
    let Some(index) = delivery.index else { return Ok(None) };
    let Some((log, _, digest)) = find_leaf_binding_header(local, index, &delivery.body) else { return Ok(None) };
    if local.store.envelopes.is_erased(&digest)? {
        return Ok(None);
    }
    Ok(load_publish_share(&local.store, &log, index)?.map(|share| share.uuid))
}
