//! How much of this log a peer has in common with this disk.

use std::sync::Arc;

use cresset_network::PathRequest;
use cresset_protocol::ids::{HubId, LeafIndex, NodeHash, TreeSize};
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_provenance::StoreError;
use thiserror::Error;

use crate::parts::Parts;

/// How many of the first `size` leaves here a peer does not contradict. Leaves that it lacks do not count against it.
pub(crate) async fn common_with(
    parts: &Arc<Parts>,
    hub: HubId,
    head: &SignedCheckpoint,
    size: TreeSize,
) -> Result<TreeSize, SharedFault> {
    let both_have = size.min(head.checkpoint.size);
    if agrees(parts, hub, head, both_have).await? {
        return Ok(size);
    }
    // Prefixes of a common prefix are common: halve the range.
    let (mut common, mut other) = (0, both_have.0);
    while other - common > 1 {
        let middle = common + (other - common) / 2;
        if agrees(parts, hub, head, TreeSize(middle)).await? { common = middle } else { other = middle }
    }
    Ok(TreeSize(common))
}

/// Whether the first `size` leaves here are a prefix of a peer's verified head, which is not smaller.
pub(crate) async fn agrees(
    parts: &Arc<Parts>,
    hub: HubId,
    head: &SignedCheckpoint,
    size: TreeSize,
) -> Result<bool, SharedFault> {
    let checkpoint = &head.checkpoint;
    let here = parts.store.tree(&parts.log)?.frontier_at(size)?;
    if size == TreeSize(0) || size == checkpoint.size {
        return Ok(size == TreeSize(0) || here.root() == checkpoint.root);
    }
    // The path of the next leaf shows what stands before it.
    let index = LeafIndex(size.0);
    let request = PathRequest { log: parts.log, index, size: checkpoint.size, root: checkpoint.root };
    let path = parts.network.request_path(hub, request).await.map_err(|_| SharedFault::NoAnswer(hub))?;
    let there = path.frontier_before(index, checkpoint).map_err(|_| SharedFault::NoAnswer(hub))?;
    Ok(there == here)
}

/// Root over the first `size` leaves here.
pub(crate) fn root_at(parts: &Parts, size: TreeSize) -> Result<NodeHash, StoreError> {
    Ok(parts.store.tree(&parts.log)?.frontier_at(size)?.root())
}

/// Why it cannot be told.
#[derive(Debug, Error)]
pub(crate) enum SharedFault {
    /// The peer gives no proof.
    #[error("hub `{0}` does not say how much of this log it shares")]
    NoAnswer(HubId),
    /// The database.
    #[error(transparent)]
    Store(#[from] StoreError),
}
