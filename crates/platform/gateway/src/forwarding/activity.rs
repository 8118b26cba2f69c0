//! Hands the activity records of a gateway process to the writer.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Bytes;
use cresset_hub::activity::ActivityLog;
use parking_lot::Mutex;

use super::writer::WriterClient;

const SEND_PERIOD: Duration = Duration::from_secs(1);

/// Empties the buffers of a gateway process. While the writer is away, they fill up and then count a gap.
#[derive(Default)]
pub struct ActivityForwarder {
    /// One for each view of the database. That of a replaced view stays until its requests have ended.
    logs: Mutex<Vec<Arc<ActivityLog>>>,
    writer: Mutex<Option<Arc<WriterClient>>>,
    /// The batch that the writer has not confirmed yet. If only the confirmation is lost, it is recorded twice.
    unconfirmed: Mutex<Option<Bytes>>,
}

impl ActivityForwarder {
    /// Adds the records of a newly opened view, and reaches the writer through that view from now on.
    pub fn attach(&self, log: Arc<ActivityLog>, writer: WriterClient) {
        self.logs.lock().push(log);
        *self.writer.lock() = Some(Arc::new(writer));
    }

    /// Sends the records once a second.
    pub async fn send_periodically(&self) -> Infallible {
        let mut was_sent = true;
        loop {
            tokio::time::sleep(SEND_PERIOD).await;
            let is_sent = self.send_pending().await;
            if was_sent && !is_sent {
                tracing::warn!("the writer does not take the activity records; they wait in memory");
            }
            was_sent = is_sent;
        }
    }

    /// Sends all records, and returns whether the writer has taken them. Cancel-safe.
    pub async fn send_pending(&self) -> bool {
        let writer = self.writer.lock().clone();
        let Some(writer) = writer else { return true };

        while let Some(batch) = self.next_batch() {
            if !writer.send_activity(batch).await {
                return false;
            }
            *self.unconfirmed.lock() = None;
        }
        true
    }

    fn next_batch(&self) -> Option<Bytes> {
        let mut unconfirmed = self.unconfirmed.lock();
        self.logs.lock().retain(|log| {
            if unconfirmed.is_some() {
                return true;
            }

            let is_in_use = Arc::strong_count(log) > 1;
            let records = log.take_batch_for_writer();
            if !records.is_empty() {
                *unconfirmed = minicbor::to_vec(&records).ok().map(Bytes::from);
            }
            is_in_use || !records.is_empty()
        });
        unconfirmed.clone()
    }
}
