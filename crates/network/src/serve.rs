//! The interface through which the node answers other hubs. It is called on a bounded number of blocking threads.

use std::sync::Arc;

use cresset_protocol::ids::LeafIndex;
use tokio::sync::Semaphore;

use super::messages::{
    Delivery, DeliveryAck, EntriesRequest, EnvelopeRange, LogRequest, LogResponse, Receipt, ReceiptsRequest,
    RequestRejection, RosterRequest, RosterResponse,
};
use super::peers::Peer;

/// Maximum concurrent calls into [`Serve`] across all peers. Bulk envelope reads have a separate pool of the same size.
const SERVE_CONCURRENT_MAX: usize = 8;

/// The serving side of a hub. May block; must not panic. Rate limits are applied before any call.
pub trait Serve: Send + Sync + 'static {
    /// Handles a request for heads, checkpoints or proofs.
    fn log(&self, peer: &Peer, request: LogRequest) -> LogResponse;

    /// Handles a roster request. Verifies pushed rosters and returns the resulting state.
    fn roster(&self, peer: &Peer, request: RosterRequest) -> RosterResponse;

    /// Returns the encoded batch of log entries (package) that starts at `at`, and the index after its last entry.
    ///
    /// # Errors
    /// A [`RequestRejection`] ends the stream.
    fn package(
        &self,
        peer: &Peer,
        request: &EntriesRequest,
        at: LeafIndex,
    ) -> Result<(Vec<u8>, LeafIndex), RequestRejection>;

    /// A range of an envelope. Decides from its header's relay byte whether this peer may have it.
    ///
    /// # Errors
    /// A [`RequestRejection`] rejects only this range.
    fn envelope(&self, peer: &Peer, range: &EnvelopeRange) -> Result<EnvelopeBytes, RequestRejection>;

    /// Stores a delivery durably.
    ///
    /// # Errors
    /// A [`RequestRejection`]; only `Busy` and `Failed` make the sender try again.
    fn deliver(&self, peer: &Peer, delivery: Delivery) -> Result<DeliveryAck, RequestRejection>;

    /// Reports what this hub did with its copies of objects that the peer has withdrawn, in request order.
    ///
    /// # Errors
    /// [`RequestRejection::NotAllowed`] if the peer did not publish the object. The default implementation always returns it.
    fn receipts(&self, _peer: &Peer, _request: &ReceiptsRequest) -> Result<Vec<Receipt>, RequestRejection> {
        Err(RequestRejection::NotAllowed)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnvelopeBytes {
    /// Size of the whole envelope.
    pub total: u64,
    /// The range asked for, shorter only at the end of the envelope.
    pub bytes: Vec<u8>,
}

#[derive(Clone)]
pub(crate) struct RequestServer {
    serve: Arc<dyn Serve>,
    slots: Arc<Semaphore>,
    bulk_slots: Arc<Semaphore>,
}

impl RequestServer {
    pub(crate) fn new(serve: Arc<dyn Serve>) -> Self {
        let new_pool = || Arc::new(Semaphore::new(SERVE_CONCURRENT_MAX));
        Self { serve, slots: new_pool(), bulk_slots: new_pool() }
    }

    /// A clone that uses the bulk pool, so that large reads do not delay other calls.
    pub(crate) fn to_bulk_server(&self) -> Self {
        Self { slots: self.bulk_slots.clone(), ..self.clone() }
    }

    /// Runs one call on a blocking thread, waiting for a free slot. A panic becomes [`RequestRejection::Failed`].
    pub(crate) async fn run_blocking<T, F>(&self, call: F) -> Result<T, RequestRejection>
    where
        T: Send + 'static,
        F: FnOnce(&dyn Serve) -> T + Send + 'static,
    {
        let slot = self.slots.clone().acquire_owned().await.map_err(|_| RequestRejection::Failed)?;
        let serve = self.serve.clone();
        let task = cresset_tasks::spawn_blocking(move || {
            let _slot = slot;
            call(&*serve)
        });
        let outcome = task.await.inspect_err(|_| tracing::error!("answering a peer failed unexpectedly"));
        outcome.map_err(|_| RequestRejection::Failed)
    }
}
