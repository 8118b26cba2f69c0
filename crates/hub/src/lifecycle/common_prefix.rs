//! Finds how much of the local log a peer agrees with.

use std::sync::Arc;

use cresset_network::PathRequest;
use cresset_protocol::ids::{HubId, LeafIndex, TreeSize};
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_provenance::StoreError;
use thiserror::Error;

use super::LifecycleService;

/// The longest prefix of the first `size` leaves that a peer does not contradict. Leaves that the peer lacks count as agreed.
pub(crate) async fn common_with(
    lifecycle: &Arc<LifecycleService>,
    hub: HubId,
    head: &SignedCheckpoint,
    size: TreeSize,
) -> Result<TreeSize, CommonPrefixError> {
    let both_have = size.min(head.checkpoint.size);
    if agrees(lifecycle, hub, head, both_have).await? {
        return Ok(size);
    }
    // Binary search: every prefix of a common prefix is common.
    let mut common = 0;
    let mut other = both_have.0;
    while other - common > 1 {
        let middle = common + (other - common) / 2;
        if agrees(lifecycle, hub, head, TreeSize(middle)).await? { common = middle } else { other = middle }
    }
    Ok(TreeSize(common))
}

/// Whether the first `size` leaves here are a prefix of a peer's verified tree head, which is not smaller.
pub(super) async fn agrees(
    lifecycle: &Arc<LifecycleService>,
    hub: HubId,
    head: &SignedCheckpoint,
    size: TreeSize,
) -> Result<bool, CommonPrefixError> {
    let checkpoint = &head.checkpoint;
    let here = lifecycle.store.logs.tree(&lifecycle.log.id)?.frontier_at(size)?;
    if size == TreeSize(0) || size == checkpoint.size {
        return Ok(size == TreeSize(0) || here.root() == checkpoint.root);
    }
    // The inclusion proof of leaf `size` contains the hashes of the peer's tree over all earlier leaves.
    let index = LeafIndex(size.0);
    let request = PathRequest { log: lifecycle.log.id, index, size: checkpoint.size, root: checkpoint.root };
    let path = lifecycle.network.request_path(hub, request).await.map_err(|_| CommonPrefixError::NoAnswer(hub))?;
    let there = path.frontier_before(index, checkpoint).map_err(|_| CommonPrefixError::NoAnswer(hub))?;
    Ok(there == here)
}

/// Why the common prefix is unknown.
#[derive(Debug, Error)]
pub enum CommonPrefixError {
    /// The peer gives no proof.
    #[error("hub `{0}` did not prove how much of this log matches its copy")]
    NoAnswer(HubId),
    /// A database error.
    #[error(transparent)]
    Store(#[from] StoreError),
}
