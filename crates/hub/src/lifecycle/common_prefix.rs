//! Finds how much of the local log a peer agrees with.

use std::sync::Arc;

use cresset_network::PathRequest;
use cresset_protocol::ids::{HubId, LeafIndex, TreeSize};
use cresset_protocol::log::checkpoint::SignedCheckpoint;
use cresset_provenance::StoreError;
use thiserror::Error;

use super::LifecycleService;

/// The longest prefix of the first `size` leaves that a peer does not contradict. Leaves that the peer lacks count as agreed.
pub(crate) async fn find_common_log_prefix_size(
    lifecycle: &Arc<LifecycleService>,
    hub: HubId,
    head: &SignedCheckpoint,
    size: TreeSize,
) -> Result<TreeSize, CommonPrefixError> {
    let comparable = size.min(head.checkpoint.size);
    if is_prefix_of_peer_head(lifecycle, hub, head, comparable).await? {
        return Ok(size);
    }

    // Binary search: every prefix of a common prefix is common.
    let mut common = 0;
    let mut diverged = comparable.0;
    while diverged - common > 1 {
        let middle = common + (diverged - common) / 2;
        if is_prefix_of_peer_head(lifecycle, hub, head, TreeSize(middle)).await? {
            common = middle
        } else {
            diverged = middle
        }
    }
    Ok(TreeSize(common))
}

/// Whether the first `size` leaves here are a prefix of a peer's verified tree head, which is not smaller.
pub(super) async fn is_prefix_of_peer_head(
    lifecycle: &Arc<LifecycleService>,
    hub: HubId,
    head: &SignedCheckpoint,
    size: TreeSize,
) -> Result<bool, CommonPrefixError> {
    let checkpoint = &head.checkpoint;
    let local_frontier = lifecycle.store.logs.tree(&lifecycle.log.id)?.frontier_at(size)?;
    if size == TreeSize(0) || size == checkpoint.size {
        return Ok(size == TreeSize(0) || local_frontier.root() == checkpoint.root);
    }

    // The inclusion proof of leaf `size` contains the hashes of the peer's tree over all earlier leaves.
    let index = LeafIndex(size.0);
    let request = PathRequest { log: lifecycle.log.id, index, size: checkpoint.size, root: checkpoint.root };
    let path = lifecycle.network.request_path(hub, request).await.map_err(|_| CommonPrefixError::NoAnswer(hub))?;
    let peer_frontier = path.frontier_before(index, checkpoint).map_err(|_| CommonPrefixError::NoAnswer(hub))?;
    Ok(peer_frontier == local_frontier)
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
