//! Compares log heads (the newest checkpoints) with peers, and serves their comparison requests.

use cresset_network::{Head, PathRequest, RequestError};
use cresset_protocol::ids::HubId;
use cresset_protocol::log::evidence::LeafPath;
use cresset_protocol::log::heads::LogHead;
use cresset_protocol::log::merkle::root_of;
use cresset_protocol::sync::comparison::{
    HeadRangeDigest, NOTES_PER_REQUEST_MAX, QUESTIONS_PER_COMPARISON_MAX, WantedNote,
};
use cresset_provenance::StoreError;
use thiserror::Error;

use super::Replicator;

pub(super) async fn find_differing_peer_heads(sync: &Replicator, hub: HubId) -> Result<Vec<LogHead>, CompareError> {
    let table = cresset_tasks::block_in_place(|| sync.store.logs.heads())?;
    let mut news = Vec::new();
    let mut questions = vec![HeadRangeDigest::whole(&table)];
    for _ in 0..QUESTIONS_PER_COMPARISON_MAX {
        let Some(question) = questions.pop() else { break };
        let follow_up = sync.network.compare_heads(hub, question).await?.follow_up(&table);
        news.extend(follow_up.news);
        questions.extend(follow_up.questions);
    }
    Ok(news)
}

/// The requested signed checkpoints that this hub has.
pub(super) fn load_checkpoints(sync: &Replicator, wanted: &[WantedNote]) -> Result<Vec<Head>, StoreError> {
    let mut notes = Vec::new();
    for WantedNote { log, size } in wanted.iter().take(NOTES_PER_REQUEST_MAX) {
        let stored = match size {
            Some(size) => sync.store.logs.checkpoint(log, *size),
            None => sync.store.logs.head(log),
        };
        match stored {
            Ok(stored) => notes.extend(stored.map(|stored| Head { log: *log, note: stored.note })),
            Err(StoreError::UnknownLog { .. }) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(notes)
}

/// A leaf's inclusion path, if this hub has exactly the requested tree. Frozen logs are served too, so that forks can be proven.
pub(super) fn build_leaf_path(sync: &Replicator, request: &PathRequest) -> Option<LeafPath> {
    let tree = sync.store.logs.tree(&request.log).ok()?;
    if root_of(&tree, request.size).ok()? != request.root {
        return None;
    }
    LeafPath::of(&tree, request.index, request.size).ok()
}

#[derive(Debug, Error)]
pub(super) enum CompareError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Request(#[from] RequestError),
}
