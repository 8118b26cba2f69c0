//! What this hub logs for its auditor: private records, each once, and the queue of its own events, such as restores
//! and blocks, which the next slot leaves take.
//!
//! An event leaves the queue only after its leaf is durable. A crash may therefore repeat it, and verifiers count it once.

use std::path::Path;
use std::sync::mpsc::channel;

use cresset_crypto::{RandomnessError, random_bytes};
use cresset_protocol::ids::{Binding, UnixSeconds};
use cresset_protocol::limits::SLOT_EVENTS_BYTES;
use cresset_protocol::log::events::{ActionKind, DatedEvent, EventBlock, HubEvent};
use cresset_protocol::{codec, domain};
use cresset_provenance::log_writer::{AppendRequest, Lane};
use cresset_provenance::own_log::PublishKey;
use cresset_provenance::{NewLeaf, Store, StoreError};
use parking_lot::Mutex;

use super::event_spool::write_event_file;
use super::records::{LeafMaker, build_blinded_record};
use super::{LocalLog, is_append_accepted};
use crate::error::ServiceError;
use crate::state::data_dir::DataDirError;
use crate::tables::Table;

/// Held while an event gets its number.
static NUMBERING: Mutex<()> = Mutex::new(());

impl LocalLog {
    /// Queues an event that has just happened, now or later: a full disk must not prevent an emergency action.
    pub fn log_event(&self, event: HubEvent) {
        let now = self.now();
        if let Err(error) = queue_event(&self.store, now, event.clone()) {
            tracing::warn!(?event, %error, "an event for the auditors waits until the database can write");
            self.spooled_events.push(DatedEvent::new(now, event));
        }
    }

    /// Logs each record privately, unless it was already logged under this topic. Blocks until the log writer responds.
    pub fn log_private_records_once(
        &self,
        topic: &str,
        shares: impl IntoIterator<Item = Vec<u8>>,
    ) -> Result<(), ServiceError> {
        // An urgent flag would tell every member that this hub reacted to something.
        let maker = self.leaf_maker(false);

        let mut leaves = Vec::new();
        for share in shares {
            let key = PublishKey(domain::LOG.digest(&[topic.as_bytes(), &share]));
            if self.store.publish_state(&key)?.is_some() {
                continue;
            }

            let leaf = build_private_leaf(&maker, share).map_err(ServiceError::internal)?;
            leaves.push(NewLeaf { publish_key: Some(key), ..leaf });
        }

        if leaves.is_empty() {
            return Ok(());
        }
        self.leaving.check_not_leaving()?;

        // Append each leaf in a request of its own. The writer must accept all of them.
        let count = leaves.len();
        let (sender, responses) = channel();
        let mut appends = Vec::new();
        for leaf in leaves {
            let sender = sender.clone();
            appends.push(AppendRequest {
                leaves: vec![leaf],
                reply: Box::new(move |response| drop(sender.send(response))),
            });
        }
        self.writer.append_all(appends, Lane::Urgent);

        // Without this sender, the wait also ends if the writer drops a request unanswered.
        drop(sender);
        let accepted = responses.iter().take(count).filter(is_append_accepted).count();
        if accepted != count {
            return Err(ServiceError::busy());
        }
        Ok(())
    }
}

/// Queues an event durably for the next slot leaf.
pub fn queue_event(store: &Store, at: UnixSeconds, event: HubEvent) -> Result<(), StoreError> {
    // An event that fits into no leaf would hold up all later ones.
    let encoded = codec::encode(&DatedEvent::new(at, event));
    if !EventBlock::default().try_push(&encoded) {
        return Err(StoreError::Inconsistent { what: "event" });
    }

    let _numbering = NUMBERING.lock();
    let last: Option<u64> = Table::SlotEvents.open(store).list_names("")?.last().and_then(|name| name.parse().ok());
    let number = last.map_or(0, |last| last.saturating_add(1));
    Table::SlotEvents.open(store).commit(format!("{number:020}"), Some(encoded))
}

/// Records the restore of the backup that was made at `backup`. It goes into a file, because a restore does not open the database.
pub fn record_restore(fence_dir: &Path, at: UnixSeconds, backup: UnixSeconds) -> Result<(), DataDirError> {
    write_event_file(fence_dir, &DatedEvent::new(at, HubEvent::Restore { backup }))
}

/// Queues what waits elsewhere for the next slot leaf. What fails is tried again before the leaf after it.
pub fn collect_due_events(log: &LocalLog) {
    if let Err(error) = log.spooled_events.drain(|dated| queue_event(&log.store, dated.at, dated.event)) {
        tracing::warn!(%error, "cannot log an event for the auditors yet");
    }

    log.activity.import_offline_actions();
    let now = log.confirmed_now();
    if let Err(error) = log.activity.seal(now, |event| queue_event(&log.store, now, event)) {
        tracing::warn!(%error, "cannot seal the activity record yet");
    }
}

/// The oldest queued events that fit into one slot leaf.
pub(crate) struct WaitingEvents {
    pub(crate) block: EventBlock,
    rows: Vec<(String, Vec<u8>)>,
    has_more: bool,
}

impl WaitingEvents {
    /// Reads them, and leaves them in the queue.
    pub(crate) fn load(store: &Store) -> Result<Self, StoreError> {
        let mut waiting = Self { block: EventBlock::default(), rows: Vec::new(), has_more: false };

        // No event is smaller than a byte, so this reads more than can fit.
        for (name, encoded) in Table::SlotEvents.open(store).read_range("", "", SLOT_EVENTS_BYTES)? {
            if !waiting.block.try_push(&encoded) {
                waiting.has_more = true;
                break;
            }
            waiting.rows.push((name, encoded));
        }
        Ok(waiting)
    }

    /// Whether an export should log them first. Exports alone are no reason, or each one would make the log grow.
    pub(crate) fn are_due_before_export(&self) -> bool {
        let is_due = |dated: DatedEvent| match dated.event {
            HubEvent::Activity { actions, .. } => actions.iter().any(|action| action.kind != ActionKind::Export),
            _ => true,
        };
        self.has_more || self.rows.iter().filter_map(|(_, encoded)| DatedEvent::from_bytes(encoded)).any(is_due)
    }

    /// Removes them from the queue, once their leaf is durable.
    pub(crate) fn dequeue(self, store: &Store) -> Result<(), StoreError> {
        let _numbering = NUMBERING.lock();
        let queue = Table::SlotEvents.open(store);
        for (name, encoded) in self.rows {
            // An export may have logged the same event meanwhile, and a new one may have taken its number.
            if queue.get(&name)? == Some(encoded) {
                queue.remove(name)?;
            }
        }
        Ok(())
    }
}

fn build_private_leaf(maker: &LeafMaker<'_>, share: Vec<u8>) -> Result<NewLeaf, RandomnessError> {
    Ok(maker.build_private_leaf(build_blinded_record(share, Vec::new())?, Binding(random_bytes()?)))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use cresset_protocol::ids::{HubId, LeafIndex};
    use cresset_protocol::log::events::{PeerOrder, has_event_block, read_events};

    use super::*;
    use crate::startup::fixture::{TestHub, until_signed};
    use crate::sync::heartbeat::HeartbeatWriter;

    #[tokio::test(flavor = "multi_thread")]
    async fn events_survive_a_restart_and_fill_slots_of_one_size() {
        let hub = TestHub::start(|_| ()).await;
        let blocks = (0..30).map(|number| HubEvent::PeerOrder { hub: HubId([number; 16]), order: PeerOrder::Block });
        let mut expected: BTreeSet<HubEvent> = blocks.collect();
        for event in &expected {
            hub.services.log.log_event(event.clone());
        }
        record_restore(hub.services.log.data_dir.fence_dir(), UnixSeconds(9), UnixSeconds(5)).unwrap();
        expected.insert(HubEvent::Restore { backup: UnixSeconds(5) });

        let hub = hub.restart().await;
        let log = &hub.services.log;
        for _ in 0..3 {
            HeartbeatWriter::new(hub.services.sync.clone()).write_slot(log.now()).unwrap();
        }
        until_signed(log).await;

        let parts = log.store.logs.audit_parts(&log.id, LeafIndex(0), 1_000).unwrap();
        let slots: Vec<Vec<u8>> =
            parts.into_iter().map(|(_, part)| part.audit).filter(|audit| has_event_block(audit)).collect();
        let logged: BTreeSet<HubEvent> =
            slots.iter().flat_map(|slot| read_events(slot)).map(|dated| dated.unwrap().event).collect();
        assert!(logged.is_superset(&expected), "{logged:?}");
        assert!(slots.len() >= 3 && slots.iter().all(|slot| slot.len() == slots[0].len()));

        collect_due_events(log);
        assert!(!WaitingEvents::load(&log.store).unwrap().are_due_before_export());
    }
}
