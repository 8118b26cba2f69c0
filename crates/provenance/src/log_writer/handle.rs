//! The handle of the writer thread, which can be paused while the log is recovered from peers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{SyncSender, TrySendError, sync_channel};
use std::thread::JoinHandle;
use std::time::Instant;

use cresset_protocol::ids::HubId;
use cresset_protocol::limits::WRITER_OUTSTANDING_MAX;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::writer::PeerHeadReport;
use cresset_token::keystore::KeyStore;
use parking_lot::{Mutex, RwLock};

use super::executor::WriterLoop;
use super::signer::Signers;
use super::{
    AppendCallback, AppendRequest, AppendResponse, Lane, LogWriterConfig, NewLeaf, SigningFault, SigningHealth,
    SigningPeriod, WriterEvent, WriterEventHandler, WriterMessage, WriterStatus,
};
use crate::error::{Result, StoreError};
use crate::objects::NewObject;
use crate::own_log::{DurableAppend, PreparedLeaf, PublishKey};
use crate::store::Store;

/// The writer of this hub's log. Dropping it stops the thread after its current commands; pending leaves stay durable.
pub struct LogWriter {
    store: Arc<Store>,
    keys: Arc<dyn KeyStore>,
    config: Mutex<LogWriterConfig>,
    events: Arc<dyn Fn(WriterEvent) + Send + Sync>,
    status: Arc<Mutex<WriterStatus>>,
    health: Arc<SigningHealth>,
    /// `None` while it is paused.
    running: RwLock<Option<WriterThread>>,
    /// Leaves queued since the pause.
    queued: AtomicUsize,
    convicted: AtomicBool,
    /// Whether a CLOSE leaf was submitted, which nothing may follow. Set under the `running` lock, which every append holds.
    closed: Arc<AtomicBool>,
}

struct WriterThread {
    messages: SyncSender<WriterMessage>,
    thread: JoinHandle<()>,
}

/// Capacity of the thread's channel. When it is full, appends return `Busy` and other messages block.
const MESSAGES_MAX: usize = 4_096;

impl LogWriter {
    /// Loads the state of this hub's log, opens its anti-rollback fence, and starts the writer thread.
    ///
    /// # Errors
    /// [`StoreError::Locked`] if another writer holds the fence; [`StoreError::Inconsistent`] if head and tiles disagree.
    pub fn start(
        store: Arc<Store>,
        keys: Arc<dyn KeyStore>,
        config: LogWriterConfig,
        events: WriterEventHandler,
    ) -> Result<Self> {
        let writer = Self::paused(store, keys, config, events);
        writer.resume()?;
        Ok(writer)
    }

    /// A writer that only queues until [`LogWriter::resume`].
    pub fn paused(
        store: Arc<Store>,
        keys: Arc<dyn KeyStore>,
        config: LogWriterConfig,
        events: WriterEventHandler,
    ) -> Self {
        // Read errors are ignored here, because starting the thread reports them.
        let closed = store.logs.is_closed(&config.log).unwrap_or(false) || store.is_close_queued().unwrap_or(false);
        Self {
            closed: Arc::new(AtomicBool::new(closed)),
            store,
            keys,
            config: Mutex::new(config),
            events: Arc::from(events),
            status: Arc::default(),
            health: Arc::default(),
            running: RwLock::new(None),
            queued: AtomicUsize::new(0),
            convicted: AtomicBool::new(false),
        }
    }

    /// Stops the thread and releases the fence. Waiting and later appends go to the durable queue, and nothing is signed.
    pub fn pause(&self) {
        let running = self.running.write().take();
        if let Some(running) = running {
            running.stop_and_join(WriterMessage::Pause);
        }
        self.status.lock().gate_open = false;
    }

    /// Restarts the thread from the state on disk, and repeats the start-up check. Does nothing if the thread is running.
    ///
    /// # Errors
    /// As [`LogWriter::start`].
    pub fn resume(&self) -> Result<()> {
        // Block appends until the new thread has read the queue.
        let mut running = self.running.write();
        if running.is_none() {
            *running = Some(self.start_thread()?);
            self.queued.store(0, Ordering::Relaxed);
        }
        drop(running);
        if self.convicted.load(Ordering::Relaxed) {
            self.send_if_running(WriterMessage::Convicted);
        }
        Ok(())
    }

    /// Appends leaves, which stay together and in order. Encrypts the objects in the caller's thread, then returns. `reply` is
    /// called exactly once, in the writer's thread, unless the writer stops first. After a CLOSE leaf, only a retry of it is
    /// accepted.
    pub fn append(&self, leaves: Vec<NewLeaf>, lane: Lane, reply: AppendCallback) {
        self.append_all(vec![AppendRequest { leaves, reply }], lane);
    }

    /// Submits several appends in order, each with its own response. Their data keys are written with one sync.
    pub fn append_all(&self, appends: Vec<AppendRequest>, lane: Lane) {
        let (leaves, mut replies): (Vec<_>, Vec<_>) =
            appends.into_iter().map(|append| (append.leaves, append.reply)).unzip();
        let prepared = match self.spool_and_encrypt_leaves(leaves) {
            Ok(prepared) => prepared,
            Err(error) => return refuse_all(replies, error),
        };

        self.prefetch_publish_keys(&prepared, &mut replies);

        if prepared.iter().any(|leaves| has_close_leaf(leaves)) {
            return self.close_and_dispatch_appends(prepared, replies, lane);
        }

        let running = self.running.read();
        self.dispatch_appends(running.as_ref(), prepared, replies, lane);
    }

    /// Marks the log as closed, and dispatches appends of which one has a CLOSE leaf.
    fn close_and_dispatch_appends(
        &self,
        appends: Vec<Vec<PreparedLeaf>>,
        mut replies: Vec<AppendCallback>,
        lane: Lane,
    ) {
        // Lock exclusively, so that a concurrent append either precedes the CLOSE leaf or is rejected.
        let running = self.running.write();
        let was_closed = self.closed.swap(true, Ordering::Relaxed);
        if !was_closed {
            replies = replies.into_iter().map(|reply| self.with_reopen_on_rejection(reply)).collect();
        }
        self.dispatch_appends(running.as_ref(), appends, replies, lane);
    }

    /// Prefetches the idempotency keys, which the writer thread looks up one by one, until the last append completes.
    fn prefetch_publish_keys(&self, appends: &[Vec<PreparedLeaf>], replies: &mut Vec<AppendCallback>) {
        let keys = appends.iter().flatten().filter_map(|leaf| leaf.publish_key);
        let prefetch = self.store.prefetch_publish_states(keys);

        if let Some(reply) = replies.pop() {
            replies.push(Box::new(move |response| {
                drop(prefetch);
                reply(response);
            }));
        }
    }

    /// Wraps `reply` to reopen the log if the CLOSE leaf is rejected, so that other leaves can still be appended.
    fn with_reopen_on_rejection(&self, reply: AppendCallback) -> AppendCallback {
        let closed = Arc::clone(&self.closed);
        Box::new(move |answer| {
            if matches!(answer, AppendResponse::Busy | AppendResponse::TooLarge | AppendResponse::Refused(_)) {
                closed.store(false, Ordering::Relaxed);
            }
            reply(answer);
        })
    }

    /// Sends appends to the writer thread, or queues them durably while it is paused. Refuses them once the log is
    /// closed.
    fn dispatch_appends(
        &self,
        running: Option<&WriterThread>,
        appends: Vec<Vec<PreparedLeaf>>,
        replies: Vec<AppendCallback>,
        lane: Lane,
    ) {
        let mut accepted = Vec::with_capacity(appends.len());
        for (leaves, reply) in appends.into_iter().zip(replies) {
            // CLOSE itself may be repeated: the first try may have found the writer busy.
            if self.closed.load(Ordering::Relaxed) && !has_close_leaf(&leaves) {
                reply(AppendResponse::Refused(Arc::new(StoreError::Closed)));
            } else if running.is_none() {
                reply(self.queue_durably(leaves, lane));
            } else {
                accepted.push((leaves, reply));
            }
        }

        if let Some(running) = running {
            running.send_or_refuse(accepted, lane);
        }
    }

    /// Like [`LogWriter::append`], but blocks until the response arrives.
    pub fn append_and_wait(&self, leaves: Vec<NewLeaf>, lane: Lane) -> AppendResponse {
        let (sender, receiver) = sync_channel(1);
        self.append(leaves, lane, Box::new(move |answer| drop(sender.send(answer))));
        receiver.recv().unwrap_or(AppendResponse::Unavailable)
    }

    /// Signs the leaves appended so far, without waiting for the normal batching interval.
    pub fn flush_soon(&self) {
        self.send_if_running(WriterMessage::FlushSoon);
    }

    pub fn peer_head(&self, hub: HubId, view: PeerHeadReport) {
        self.send_if_running(WriterMessage::PeerHead { hub, view });
    }

    /// Reports that every connected peer was asked for its head, and has responded or timed out.
    pub fn peers_asked(&self) {
        self.send_if_running(WriterMessage::PeersAsked);
    }

    /// Reports the key periods and the number of active hubs of a new roster.
    pub fn roster_changed(&self, keys: Vec<SigningPeriod>, active_hubs: usize) {
        {
            let mut config = self.config.lock();
            config.keys = keys.clone();
            config.active_hubs = active_hubs;
        }
        self.send_if_running(WriterMessage::RosterChanged { keys, active_hubs });
    }

    /// Allows signing without the start-up rollback check. The caller has logged the approval of two local operators.
    pub fn override_gate(&self) {
        self.send_if_running(WriterMessage::Override);
    }

    /// Stops signing permanently, even across a pause, because a fork of this log was proven.
    pub fn convicted(&self) {
        self.convicted.store(true, Ordering::Relaxed);
        self.send_if_running(WriterMessage::Convicted);
    }

    /// Current state.
    pub fn status(&self) -> WriterStatus {
        *self.status.lock()
    }

    /// Why signing fails, from a failed attempt until the next checkpoint is signed and stored.
    pub fn signing_fault(&self) -> Option<SigningFault> {
        self.health.fault_at(Instant::now())
    }

    /// Drops the message if the writer is paused or stopped.
    fn send_if_running(&self, message: WriterMessage) {
        let running = self.running.read();
        let messages = running.as_ref().map(|running| running.messages.clone());
        // Not under the lock: a full channel may take long to empty.
        drop(running);
        let _ = messages.map(|messages| messages.send(message));
    }

    fn start_thread(&self) -> Result<WriterThread> {
        let config = self.config.lock().clone();
        let fence = self.store.open_fence(&config.fence_dir, &config.origin)?;
        let (messages, inbox) = sync_channel(MESSAGES_MAX);
        let signers = Signers::start(Arc::clone(&self.keys), &messages);
        let store = Arc::clone(&self.store);
        let events = Arc::clone(&self.events);
        let status = Arc::clone(&self.status);
        let executor = WriterLoop::new(store, fence, config, signers, events, status, Arc::clone(&self.health))?;
        let thread = std::thread::Builder::new()
            .name("log-writer".into())
            .spawn(move || executor.run(&inbox))
            .map_err(StoreError::from_io("log-writer"))?;
        Ok(WriterThread { messages, thread })
    }

    /// Queues an append durably while the writer is paused, as the thread does during the start-up check.
    fn queue_durably(&self, leaves: Vec<PreparedLeaf>, lane: Lane) -> AppendResponse {
        let keys: Vec<PublishKey> = leaves.iter().filter_map(|leaf| leaf.publish_key).collect();
        let count = leaves.len();
        if self.queued.fetch_add(count, Ordering::Relaxed) + count > WRITER_OUTSTANDING_MAX {
            self.queued.fetch_sub(count, Ordering::Relaxed);
            return AppendResponse::Busy;
        }

        let response = match self.store.find_earlier_publish(&keys) {
            Ok(None) => match self.store.enqueue_append(&DurableAppend { urgent: lane == Lane::Urgent, leaves }) {
                Ok(_) => return AppendResponse::Queued,
                Err(error) => AppendResponse::Refused(Arc::new(error)),
            },
            Ok(Some(state)) => AppendResponse::Repeated { first: state.index },
            Err(error) => AppendResponse::Refused(Arc::new(error)),
        };

        // Nothing was queued, so retries must not use up the room.
        self.queued.fetch_sub(count, Ordering::Relaxed);
        response
    }

    /// Does the slow part of several appends in the caller's thread: writes large envelopes to disk, and encrypts
    /// objects.
    fn spool_and_encrypt_leaves(&self, appends: Vec<Vec<NewLeaf>>) -> Result<Vec<Vec<PreparedLeaf>>> {
        let mut prepared_appends = Vec::with_capacity(appends.len());
        let mut objects = Vec::new();
        for leaves in appends {
            let mut prepared = Vec::with_capacity(leaves.len());
            for mut leaf in leaves {
                objects.push(leaf.object.take());
                prepared.push(self.convert_leaf_and_spool_envelope(leaf)?);
            }
            prepared_appends.push(prepared);
        }

        self.encrypt_and_attach_objects(&mut prepared_appends, objects)?;
        Ok(prepared_appends)
    }

    /// Converts a leaf without its object, and writes its envelope to disk if that is large.
    fn convert_leaf_and_spool_envelope(&self, leaf: NewLeaf) -> Result<PreparedLeaf> {
        let envelope = match leaf.envelope {
            Some(bytes) => Some(self.store.envelopes.spool_if_large(bytes)?),
            None => None,
        };

        Ok(PreparedLeaf {
            entry: leaf.entry,
            opening: leaf.opening,
            audit: leaf.audit,
            envelope,
            object: None,
            deliveries: leaf.deliveries,
            publish_key: leaf.publish_key,
            statements: leaf.statements.iter().map(|number| number.0).collect(),
        })
    }

    /// Encrypts all objects together, so that their keys share one disk sync. `objects` has one entry for each leaf.
    fn encrypt_and_attach_objects(
        &self,
        appends: &mut [Vec<PreparedLeaf>],
        objects: Vec<Option<NewObject>>,
    ) -> Result<()> {
        let pairs = appends.iter_mut().flatten().zip(objects);
        let (leaves, objects): (Vec<_>, Vec<_>) = pairs.filter_map(|(leaf, object)| Some((leaf, object?))).unzip();
        if objects.is_empty() {
            return Ok(());
        }

        for (leaf, encrypted) in leaves.into_iter().zip(self.store.objects.encrypt_objects_and_persist_keys(objects)?) {
            leaf.object = Some(encrypted);
        }
        Ok(())
    }
}

/// Answers every caller with the same error.
fn refuse_all(replies: Vec<AppendCallback>, error: StoreError) {
    let error = Arc::new(error);
    for reply in replies {
        reply(AppendResponse::Refused(Arc::clone(&error)));
    }
}

fn has_close_leaf(leaves: &[PreparedLeaf]) -> bool {
    leaves.iter().any(|leaf| leaf.entry.leaf.kind == LeafKind::Close)
}

impl WriterThread {
    /// Passes appends to the thread without waiting. If it is busy or gone, answers their callers at once.
    fn send_or_refuse(&self, appends: Vec<(Vec<PreparedLeaf>, AppendCallback)>, lane: Lane) {
        let (refused, response) = match self.messages.try_send(WriterMessage::Append { appends, lane }) {
            Err(TrySendError::Full(WriterMessage::Append { appends, .. })) => (appends, AppendResponse::Busy),
            Err(TrySendError::Disconnected(WriterMessage::Append { appends, .. })) => {
                (appends, AppendResponse::Unavailable)
            }
            _ => return,
        };

        for (_, reply) in refused {
            reply(response.clone());
        }
    }

    fn stop_and_join(self, message: WriterMessage) {
        let _ = self.messages.send(message);
        // A panic in the thread was reported there; there is nothing left to stop.
        let _ = self.thread.join();
    }
}

impl Drop for LogWriter {
    fn drop(&mut self) {
        let running = self.running.get_mut().take();
        if let Some(running) = running {
            running.stop_and_join(WriterMessage::Stop);
        }
    }
}
