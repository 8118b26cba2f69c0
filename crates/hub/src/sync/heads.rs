//! Exchanges log heads (the newest signed checkpoints) with peers: announces them on the writer's events, compares
//! them, and serves the peers' comparison requests.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cresset_network::{Head, PathRequest, RequestError};
use cresset_protocol::envelope::EnvelopeHeader;
use cresset_protocol::ids::HubId;
use cresset_protocol::log::evidence::LeafPath;
use cresset_protocol::log::heads::LogHead;
use cresset_protocol::log::merkle::root_of;
use cresset_protocol::sync::announcement::{Announcement, choose_inline};
use cresset_protocol::sync::comparison::{
    HeadRangeDigest, NOTES_PER_REQUEST_MAX, QUESTIONS_PER_COMPARISON_MAX, WantedNote,
};
use cresset_provenance::log_writer::FlushSigned;
use cresset_provenance::{StoreError, WriterEvent};
use thiserror::Error;
use tokio::sync::mpsc;

use super::Replicator;
use crate::log::relay::may_gossip;
use crate::log::status::LogStatus;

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
        let stored = stored.or_else(StoreError::empty_if_unknown_log)?;
        notes.extend(stored.map(|stored| Head { log: *log, note: stored.note }));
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

/// Handles the events of the log writer: announces what it has signed, and reports why it cannot sign.
///
/// The writer appends to this hub's log and signs it, but does no networking. It must never sign two different
/// histories, so it stops when in doubt. `sign_us` receives the time that signing took, for the metrics.
pub(crate) async fn handle_writer_events(
    sync: Arc<Replicator>,
    mut events: mpsc::Receiver<WriterEvent>,
    sign_us: Arc<AtomicU64>,
) {
    while let Some(event) = events.recv().await {
        match event {
            // A batch of entries has been signed: tell the peers.
            WriterEvent::FlushSigned(flush) => announce_newly_signed_leaves(&sync, flush, &sign_us).await,

            // Before it signs anything, the writer has its log compared with the peers' copies. Either that check
            // (the gate) passes, or a peer has more, and the recovery task is woken.
            WriterEvent::AskPeers => sync.log.state.heads_wanted.notify_one(),
            WriterEvent::GateOpened(opening) => {
                sync.log.state.set_status(LogStatus::Writer);
                // A recovery may have queued the deliveries of leaves that were signed before.
                sync.log.outbox.notify_one();
                tracing::info!(?opening, "the log may be signed");
            }
            WriterEvent::Restored { hub, head } => {
                tracing::warn!(%hub, size = head.size.0, "a peer holds more of this log: this disk was restored; pulling the log back");
                sync.log.state.peer_is_ahead.notify_one();
            }

            // These stop the log until somebody intervenes. The fence is a record of the last signed state, kept
            // apart from the database.
            WriterEvent::Diverged { hub, head } => {
                tracing::error!(%hub, size = head.size.0, "a peer holds another history of this log; nothing is signed");
                sync.log.state.set_status(LogStatus::Diverged { hub, size: head.size });
            }
            WriterEvent::Unaccounted { head } => {
                tracing::error!(
                    size = head.size.0,
                    "the anti-rollback fence records a checkpoint that neither the disk nor any peer has; nothing is signed until a hub supplies its entries, or two operators run `cresset hub gate open`"
                );
                sync.log.state.set_status(LogStatus::Unaccounted { size: head.size });
            }
            WriterEvent::Halted => {
                tracing::error!(
                    "another process changed the anti-rollback fence, or this log signed two histories; nothing is signed any more"
                )
            }

            // The token is the HSM with the signing keys. The key store already logs when it disconnects and
            // reconnects, and this event repeats twice a second in between, so keep it quiet.
            WriterEvent::TokenTrouble(error) if error.is_transient() => {
                tracing::debug!(%error, "the token did not sign")
            }
            WriterEvent::TokenTrouble(error) => tracing::error!(%error, "the token did not sign; trying again"),
            WriterEvent::NoKeys { at } => tracing::error!(
                time = at.0,
                "the roster lists log keys for this time that the token does not hold; nothing is signed"
            ),
            WriterEvent::StorageTrouble(error) => {
                tracing::error!(error = error.with_causes(), "the disk refused a write; trying again");
            }
        }
    }
}

/// Tells peers about newly signed leaves, and wakes the direct deliveries that waited for the signature.
async fn announce_newly_signed_leaves(sync: &Replicator, flush: FlushSigned, sign_us: &AtomicU64) {
    if flush.first.0 == 0
        && let Err(error) = sync.log.data_dir.mark_log_generation_signed(&sync.log.origin)
    {
        tracing::error!(%error, "cannot record that the log has its first signature");
    }
    sign_us.store(flush.sign_us, Ordering::Relaxed);

    if let Some(announcement) = cresset_tasks::block_in_place(|| build_announcement(sync, flush))
        && let Err(error) = sync.network.publish_announcement(announcement.to_bytes()).await
    {
        tracing::debug!(%error, "cannot gossip an announcement; peers will catch up when they compare heads");
    }
    sync.log.outbox.notify_one();
}

/// Builds the gossip message for newly signed entries. `None` if the roster no longer lists the signing keys.
fn build_announcement(sync: &Replicator, flush: FlushSigned) -> Option<Announcement> {
    let directory = sync.membership.snapshot().directory.clone();
    let is_known = directory.log(&sync.log.id)?.parse_note(&flush.note).is_ok();

    let may_deliver = sync.log.may_deliver();
    let inline = choose_inline(flush.first, &flush.entries, |_, entry| {
        if may_deliver { load_gossipable_envelope(sync, entry.header.as_ref()?) } else { None }
    });

    is_known.then_some(Announcement {
        log: sync.log.id,
        note: flush.note,
        first: flush.first,
        frontier: flush.before.hashes().to_vec(),
        entries: flush.entries,
        inline,
    })
}

/// The envelope with this encoded header, if it is stored and may travel in an announcement.
fn load_gossipable_envelope(sync: &Replicator, wire_header: &[u8]) -> Option<Vec<u8>> {
    let header = EnvelopeHeader::from_wire(wire_header, &sync.log.consortium, &sync.log.id).ok()?;
    if !may_gossip(&sync.log, header.terms().relay) {
        return None;
    }
    sync.store.envelopes.envelope(&header.digest()).ok().flatten()
}
