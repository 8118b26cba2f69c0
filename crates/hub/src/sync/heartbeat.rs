//! Writes the periodic log entries: HEADS, which witnesses all other logs, and the time-slot leaf with this hub's receipts.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_crypto::random_bytes;
use cresset_protocol::codec;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::limits::{
    HEADS_PER_LEAF_MAX, SHARE_BYTES_MAX, SLOT_AUDIT_BYTES_MAX, SLOT_EVENTS_BYTES, SLOT_STATEMENTS_MAX,
};
use cresset_protocol::log::heads::{HeadsTable, LogHead};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::merkle::Frontier;
use cresset_protocol::log::public::{HeadsShare, PublicShare};
use cresset_protocol::log::record::Blinding;
use cresset_protocol::log::slot::{Slot, SlotAudit, SlotError};
use cresset_protocol::suite::Suite;
use cresset_protocol::sync::heartbeat::{DueLeaf, Heartbeat};
use cresset_provenance::log_writer::Lane;
use cresset_provenance::queues::QueueNumber;
use cresset_provenance::{AppendResponse, NewLeaf, StoreError};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::{Replicator, gate};
use crate::log::events::{WaitingEvents, collect_due_events};
use crate::log::is_durable;
use crate::log::openings::{self, LogBackupError};
use crate::log::records::build_blinded_record;
use crate::tables::Table;

const TICK: Duration = Duration::from_secs(1);
/// Random delay of heartbeat leaves. Two nodes with the same keys would otherwise sign the same size in the same
/// second, before either could learn of the other.
const SPREAD: Duration = Duration::from_secs(15);
/// The most heartbeat leaves that may wait for the writer.
const OVERDUE_MAX: usize = 16;
const ENTRIES_PER_READ: u64 = 1_024;
/// Bytes reserved for the seed, the events and the CBOR headers in a time slot's audit record.
const AUDIT_FRAMING_BYTES: usize = 256 + SLOT_EVENTS_BYTES;

/// Writes the heartbeat's leaves.
pub struct HeartbeatWriter {
    sync: Arc<Replicator>,
    logged_heads: Mutex<LoggedHeads>,
}

/// The tree heads recorded by the HEADS leaves in a prefix of the local log.
#[derive(Clone, Default)]
struct LoggedHeads {
    table: HeadsTable,
    /// The frontier of that prefix, to detect that a restore has replaced its leaves.
    frontier: Frontier,
}

impl LoggedHeads {
    /// Reads what the HEADS leaves in the next page of the log say, and returns whether there are more pages.
    fn ingest_next_heads_page(&mut self, sync: &Replicator) -> Result<bool, StoreError> {
        let size = sync.log.size()?;

        // The leaves read so far must still begin the local log.
        let read = self.frontier.size();
        if read > size || sync.store.logs.tree(&sync.log.id)?.frontier_at(read)? != self.frontier {
            *self = Self::default();
        }

        let at = self.frontier.size().0;
        let entries = sync.store.logs.entries(&sync.log.id, at..(at + ENTRIES_PER_READ).min(size.0))?;
        for entry in &entries {
            self.frontier.append(entry.leaf.hash());

            if entry.leaf.kind == LeafKind::Heads
                && let Some(opening) = &entry.opening
                && let Ok(PublicShare::Heads(share)) = PublicShare::decode(&entry.leaf, &sync.log.id, &opening.share)
            {
                for head in share.heads {
                    self.table.advance(head);
                }
            }
        }

        Ok(!entries.is_empty() && self.frontier.size() < size)
    }
}

impl HeartbeatWriter {
    /// Creates the writer. Earlier HEADS leaves are read on first use, because a damaged log may still have gaps at start-up.
    pub(crate) fn new(sync: Arc<Replicator>) -> Self {
        Self { sync, logged_heads: Mutex::default() }
    }

    /// Writes the periodic leaves as they become due, until the node stops. `noteworthy` signals that another hub's
    /// log has new content to witness.
    ///
    /// These leaves (log entries) are of two kinds: one records how far the other hubs' logs have grown, and the
    /// other commits to this hub's receipts of a time slot.
    pub async fn run(self, mut noteworthy: mpsc::Receiver<()>) {
        // `heartbeat` is the schedule. It continues from the last time slot written before the restart.
        let last_slot = Table::LastSlot.open(&self.sync.store).get_number("").ok().flatten().map(UnixSeconds);
        let mut heartbeat = Heartbeat::resume(None, last_slot);
        let mut overdue = VecDeque::new();
        let mut next_write = None;
        let mut tick = tokio::time::interval(TICK);

        loop {
            // News only updates the schedule. Writing happens on a tick.
            tokio::select! {
                Some(()) = noteworthy.recv() => {
                    heartbeat.noteworthy_change(self.sync.log.now());
                    continue;
                }
                _ = tick.tick() => {}
            }

            // Collect what is due. While the log may not be written, as during the start-up check, it waits here
            // and not in the writer's queue.
            for due in heartbeat.tick(self.sync.log.now()) {
                if !overdue.contains(&due) {
                    overdue.push_back(due);
                }
            }
            overdue.truncate(OVERDUE_MAX);
            if overdue.is_empty() || !self.may_write() {
                continue;
            }

            // A second node may run with our keys by mistake. A random delay, chosen once for each write, makes it
            // unlikely that both sign before either can learn of the other.
            let now = Instant::now();
            let write_at = *next_write.get_or_insert_with(|| Instant::now() + random_fraction_of(SPREAD));
            if now < write_at {
                continue;
            }
            next_write = None;

            // Ask a peer for its copy of our log. An idle second node writes only these leaves, so this is where it
            // shows.
            gate::check_head_with_next_peer(&self.sync).await;
            self.write_overdue_leaves(&mut overdue).await;
        }
    }

    /// Whether the log has passed its start-up check, and the hub is not leaving.
    fn may_write(&self) -> bool {
        !self.sync.log.leaving.is_requested() && self.sync.log.is_gate_open()
    }

    /// Writes the due leaves in cancellable steps, because after an import either kind of leaf can take minutes of reading.
    async fn write_overdue_leaves(&self, overdue: &mut VecDeque<DueLeaf>) {
        while let Some(due) = overdue.front().copied() {
            let more = cresset_tasks::block_in_place(|| match due {
                DueLeaf::Heads => self.catch_up_or_write_heads(),
                DueLeaf::Slot { start } => self.write_slot_leaf(start),
            });
            match more {
                Ok(true) => tokio::task::yield_now().await,
                Ok(false) => drop(overdue.pop_front()),
                Err(error) => return tracing::warn!(?due, %error, "cannot write a heartbeat leaf yet"),
            }
        }
    }

    /// Appends a HEADS leaf: a log entry in which this hub witnesses the tree heads of the other logs that have
    /// grown since the last such entry. Returns `true`, without writing, if more of the earlier entries must be
    /// read first. The caller then calls again.
    ///
    /// A tree head is a log's size and root hash. Once others have recorded it, its owner cannot rewrite that
    /// history unnoticed.
    fn catch_up_or_write_heads(&self) -> Result<bool, HeartbeatError> {
        // Each HEADS leaf builds on the previous one, so wait until that has its place in the log.
        if self.sync.log.writer.status().heads_wait {
            return Err(HeartbeatError::FormerWaits);
        }

        // Bring the table of heads that we have already logged up to date, one page of our log for each call.
        let snapshot = self.sync.membership.snapshot();
        let mut logged = self.logged_heads.lock();
        if logged.ingest_next_heads_page(&self.sync)? {
            return Ok(true);
        }

        // Find the logs that have grown since. Work on a copy: the cached table must reflect only HEADS leaves that
        // are already in the log.
        let mut table = logged.table.clone();
        let moved = table.name_moved(self.collect_mirrored_heads()?, HEADS_PER_LEAF_MAX);
        let share = PublicShare::Heads(HeadsShare {
            kind: KindTag,
            suite: Suite::Hybrid2026,
            heads: moved,
            roster_version: snapshot.roster.version(),
            roster_digest: snapshot.roster.digest(),
        });

        // The leaf lists only those changes, but commits to the hash of the whole table. `false` means not urgent.
        let leaf = self.sync.log.leaf_maker(false).build_public_leaf(&share, table.root())?;
        match self.append_urgent_and_wait(leaf) {
            // The leaf is still queued, and a second one would add nothing.
            Err(HeartbeatError::NotWritten(_)) if self.sync.log.writer.status().heads_wait => Ok(false),
            Err(error) => Err(error),
            Ok(_) => Ok(false),
        }
    }

    /// The heads of the other logs whose mirrors end at a signed checkpoint.
    fn collect_mirrored_heads(&self) -> Result<Vec<LogHead>, StoreError> {
        let logs = &self.sync.store.logs;
        let mut heads = Vec::new();
        for record in logs.logs()?.into_iter().filter(|record| record.id != self.sync.log.id) {
            let size = logs.log_size(&record.id)?;
            let Some(stored) = logs.head(&record.id)? else { continue };

            // Stop witnessing a log once it has forked.
            if stored.head.size == size && matches!(logs.frozen_at(&record.id), Ok(None)) {
                heads.push(LogHead { log: record.id, size, root: stored.head.root });
            }
        }
        Ok(heads)
    }

    /// Writes the time-slot leaf, with this hub's statements about others' leaves, padding, and the commitment opening backup. If
    /// the openings do not fit in one backup, further leaves of the same slot follow.
    pub fn write_slot(&self, start: UnixSeconds) -> Result<(), HeartbeatError> {
        while self.write_slot_leaf(start)? {}
        Ok(())
    }

    /// Logs this hub's queued receipts in one leaf of the time slot that begins at `start`. Returns whether another
    /// leaf has to follow.
    fn write_slot_leaf(&self, start: UnixSeconds) -> Result<bool, HeartbeatError> {
        // Events that do not fit wait for the next slot: a further leaf would show other hubs that much has happened.
        collect_due_events(&self.sync.log);
        let events = WaitingEvents::load(&self.sync.store)?;

        let queued = take_statements_fitting_slot_leaf(self.sync.store.queues.statements(SLOT_STATEMENTS_MAX)?);
        let numbers = queued.iter().map(|(number, _)| *number).collect();

        // A full slot takes megabytes in each of its forms, so each form is consumed by the next.
        let statements =
            queued.into_iter().filter_map(|(_, bytes)| codec::decode(&bytes, SHARE_BYTES_MAX).ok()).collect();

        // The auditor gets all of the time slot's receipts. Other hubs get only those about their objects, with inclusion proofs.
        let audit = SlotAudit { seed: Blinding::new(random_bytes()?), statements };
        let audit_bytes = events.block.clone().into_audit_part(&audit);
        let share = Slot::build(start, &audit.seed, audit.statements)?.share(Suite::Hybrid2026);
        let record = build_blinded_record(codec::encode(&share), audit_bytes)?;

        // Encrypt the log's private records that have no backup yet, for the hubs that keep our backups. `covered`
        // is how far earlier backups reach. The lock allows one backup at a time.
        let backing_up = self.sync.log.state.backing_up.lock();
        let covered = openings::backed_up_size(&self.sync.log)?;
        let backup = openings::encrypt_next_backup(&self.sync.log, &record)?;

        // Attach the backup to a leaf that is not urgent (`false`). It counts as made only once that leaf is
        // appended.
        let leaf = self.sync.log.leaf_maker(false).build_direct_leaf(
            record,
            &backup.header,
            backup.body.clone(),
            &backup.keepers,
        );
        let response = self.append_urgent_and_wait(NewLeaf { statements: numbers, ..leaf })?;
        openings::mark_backed_up(&self.sync.log, &backup)?;
        drop(backing_up);

        // The local journal protects private records until they have a backup, so drop what earlier backups cover.
        if let AppendResponse::Signed { first, .. } = response
            && let Err(error) = openings::prune_backed_up_openings(&self.sync.log, covered, first)
        {
            tracing::warn!(%error, "backed-up openings stay in the journal until the next time slot");
        }

        // The slot is complete once the backup has caught up.
        if !backup.more {
            Table::LastSlot.open(&self.sync.store).set_number("", start.0)?;
        }
        events.dequeue(&self.sync.store)?;
        Ok(backup.more)
    }

    /// Uses the urgent lane, because a peer's report of this log's head goes stale.
    fn append_urgent_and_wait(&self, leaf: NewLeaf) -> Result<AppendResponse, HeartbeatError> {
        match self.sync.log.writer.append_and_wait(vec![leaf], Lane::Urgent) {
            // A queued leaf will be written after the current flush.
            answer if is_durable(&answer) => Ok(answer),
            answer => Err(HeartbeatError::NotWritten(format!("{answer:?}"))),
        }
    }
}

/// A random fraction of a duration; the whole if there is no randomness.
fn random_fraction_of(whole: Duration) -> Duration {
    whole * random_bytes::<1>().map_or(u32::from(u8::MAX), |[byte]| u32::from(byte)) / u32::from(u8::MAX)
}

/// The first queued receipts and other statements that fit into one time-slot leaf's audit record; the rest wait.
fn take_statements_fitting_slot_leaf(mut queued: Vec<(QueueNumber, Vec<u8>)>) -> Vec<(QueueNumber, Vec<u8>)> {
    let mut total = AUDIT_FRAMING_BYTES;
    queued.retain(|(_, bytes)| {
        total = total.saturating_add(bytes.len());
        total <= SLOT_AUDIT_BYTES_MAX
    });
    queued
}

/// Why a heartbeat leaf is not written.
#[derive(Debug, thiserror::Error)]
pub enum HeartbeatError {
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The random number generator failed.
    #[error(transparent)]
    Randomness(#[from] cresset_crypto::RandomnessError),
    #[error("the previous HEADS leaf is still queued")]
    FormerWaits,
    /// The writer did not accept the leaf.
    #[error("the log writer returned {0}")]
    NotWritten(String),
    /// The commitment opening backup cannot be made.
    #[error("cannot back up the log's private commitment openings")]
    Backup(#[from] LogBackupError),
    /// The slot cannot be built from the statements.
    #[error(transparent)]
    Slot(#[from] SlotError),
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::Binding;
    use futures::FutureExt;

    use super::*;
    use crate::startup::fixture::TestHub;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_long_log_is_read_in_steps_that_can_be_cancelled() {
        let hub = TestHub::start(|_| ()).await;
        let heartbeat = HeartbeatWriter::new(hub.services.sync.clone());
        let maker = hub.services.log.leaf_maker(false);
        let leaf = |_| {
            maker.build_private_leaf(
                build_blinded_record(vec![1], Vec::new()).unwrap(),
                Binding(random_bytes().unwrap()),
            )
        };
        let answer = hub.services.log.writer.append_and_wait((0..ENTRIES_PER_READ).map(leaf).collect(), Lane::Urgent);
        assert!(matches!(answer, AppendResponse::Signed { .. }), "{answer:?}");

        let mut overdue = VecDeque::from([DueLeaf::Heads]);
        assert!(heartbeat.write_overdue_leaves(&mut overdue).now_or_never().is_none());
        assert_eq!((heartbeat.logged_heads.lock().frontier.size().0, overdue.len()), (ENTRIES_PER_READ, 1));
        assert!(!heartbeat.logged_heads.lock().ingest_next_heads_page(&heartbeat.sync).unwrap());
    }
}
