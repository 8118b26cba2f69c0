//! What the entries of the outbox stand for.

use cresset_protocol::envelope::header_digest_of_wire;
use cresset_protocol::ids::{HeaderDigest, LeafIndex, LogId, ObjectUuid, UnixSeconds};
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::object::publish_share::PublishShare;
use cresset_provenance::StoreError;
use cresset_provenance::queues::Delivery;

use super::LocalLog;

/// The next try of a permanently refused delivery. It stays visible, and is retried only when its recipient reconnects.
pub(crate) const NEVER: UnixSeconds = UnixSeconds(u64::MAX >> 1);

/// The leaf that binds a header: in the log that this hub writes, or in a generation before.
pub(crate) fn find_leaf(local: &LocalLog, index: LeafIndex, header: &[u8]) -> Option<(LogId, Leaf, HeaderDigest)> {
    let roster = local.membership.snapshot().roster.clone();
    roster.hub(&local.me)?.logs.iter().rev().find_map(|log| {
        let leaf = local.store.logs.entry(&log.id, index).ok()?.leaf;
        let digest = header_digest_of_wire(header, &local.consortium, &log.id).ok()?;
        (leaf.binding.0 == digest.0).then_some((log.id, leaf, digest))
    })
}

/// The object that a delivery carries; `None` for backups, contact cards and destroyed content.
pub(crate) fn object_of(local: &LocalLog, delivery: &Delivery) -> Result<Option<ObjectUuid>, StoreError> {
    let Some(index) = delivery.index else { return Ok(None) };
    let Some((log, _, digest)) = find_leaf(local, index, &delivery.body) else { return Ok(None) };
    if local.store.envelopes.is_erased(&digest)? {
        return Ok(None);
    }
    let opening = local.store.logs.opening(&log, index)?;
    Ok(opening.and_then(|opening| PublishShare::from_bytes(&opening.share).ok()).map(|share| share.uuid))
}
