//! Concurrent clients that publish continuously and record the acknowledgements. One sends versions of a large object, the others
//! small objects.

use std::ops::ControlFlow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use super::editions::build_edition;
use crate::answers::{Log, PublishOutput};
use crate::control::{ControlConnection, HubErrorResponse};
use crate::fixture;
use crate::topology::HubSite;

/// Equal to the number of documents that a hub processes concurrently.
const CLIENTS: usize = 4;
/// Longest silence between a call and its response before the hub counts as hanging.
const ANSWER_DEADLINE: Duration = Duration::from_secs(30);
/// Back-off after an error, so as not to flood a hub that cannot write.
const REFUSED_PAUSE: Duration = Duration::from_millis(20);

/// The responses that the clients received.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ClientObservations {
    pub(crate) promises: Vec<AcknowledgedObject>,
    /// Signed heads as the hub showed them.
    pub(crate) heads: Vec<SeenHead>,
    /// Number of rejected publishes.
    pub(crate) refused: usize,
    /// The last error response.
    pub(crate) refusal: Option<HubErrorResponse>,
    /// Calls without a response.
    pub(crate) unanswered: usize,
}

impl ClientObservations {
    pub(crate) fn merge(&mut self, later: Self) {
        self.promises.extend(later.promises);
        self.heads.extend(later.heads);
        self.refused += later.refused;
        self.refusal = later.refusal.or(self.refusal.take());
        self.unanswered += later.unanswered;
    }
}

/// An acknowledged object, which must never be lost.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AcknowledgedObject {
    /// Test clock reading when the response arrived.
    pub(crate) moment: u64,
    pub(crate) uuid: String,
    pub(crate) version: u64,
    /// The observable in it.
    pub(crate) value: String,
    /// Whether it is a version of the large object, which later ones may replace.
    #[serde(default)]
    pub(crate) is_edition: bool,
    pub(crate) leaves: Vec<AcknowledgedLeaf>,
}

/// A leaf that a response names; without an index it is durable and not yet in the tree.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AcknowledgedLeaf {
    pub(crate) index: Option<u64>,
    pub(crate) hash: Option<String>,
}

/// A signed head that left the hub.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SeenHead {
    /// Test clock reading when the head was seen.
    pub(crate) moment: u64,
    /// The first three lines of the note: origin, size, root.
    pub(crate) head: String,
}

/// The test clock. Its unit depends on the test, such as the number of disk writes.
pub(crate) type Clock = Box<dyn Fn() -> u64 + Send + Sync>;

pub(crate) struct Clients {
    shared: Arc<SharedClientState>,
    tasks: Vec<JoinHandle<()>>,
}

struct SharedClientState {
    observations: Mutex<ClientObservations>,
    changed: Condvar,
    is_stopping: AtomicBool,
    clock: Clock,
}

impl Clients {
    /// Lets clients publish at a running hub. Objects are named after `name`, which must be new.
    pub(crate) fn start(runtime: &Handle, site: &HubSite, name: &str, clock: Clock) -> Self {
        let shared = Arc::new(SharedClientState {
            observations: Mutex::default(),
            changed: Condvar::new(),
            is_stopping: AtomicBool::new(false),
            clock,
        });
        let tasks = (0..CLIENTS)
            .map(|client| {
                let site = site.clone();
                let shared = shared.clone();
                let name = format!("{name} client {client}");
                // One client uses the normal lane, so its leaves are flushed by the urgent ones.
                let lane = if client == 0 { "normal" } else { "urgent" };
                runtime.spawn(async move { shared.publish_until_stopped(&site, &name, lane, client == 1).await })
            })
            .collect();
        Self { shared, tasks }
    }

    /// Waits until the predicate holds. Wakes without polling, so that the caller can time a fault precisely.
    pub(crate) fn wait_until(
        &self,
        what: &str,
        deadline: Duration,
        condition: impl Fn(&ClientObservations) -> bool,
    ) -> Result<()> {
        let end = Instant::now() + deadline;
        let mut state = self.shared.lock_observations();
        while !condition(&state) {
            let left = end.saturating_duration_since(Instant::now());
            if left.is_zero() {
                bail!("timed out after {} s waiting for {what}", deadline.as_secs());
            }
            if self.tasks.iter().all(JoinHandle::is_finished) {
                bail!("every client lost its connection before {what}");
            }
            let pause = left.min(Duration::from_millis(100));
            state = self.shared.changed.wait_timeout(state, pause).unwrap_or_else(PoisonError::into_inner).0;
        }
        Ok(())
    }

    /// Waits for the calls in flight, and returns the recorded responses.
    pub(crate) fn stop_and_collect_observations(self, runtime: &Handle) -> Result<ClientObservations> {
        self.shared.is_stopping.store(true, Ordering::SeqCst);
        for task in self.tasks {
            runtime.block_on(task).context("a client failed")?;
        }
        Ok(std::mem::take(&mut *self.shared.lock_observations()))
    }
}

impl SharedClientState {
    fn lock_observations(&self) -> MutexGuard<'_, ClientObservations> {
        self.observations.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Publishes until the clients are stopped or the hub stops responding, and records each response. With
    /// `is_edition`, it sends versions of one large object instead of small objects.
    async fn publish_until_stopped(&self, site: &HubSite, name: &str, lane: &str, is_edition: bool) {
        let Ok(mut client) = ControlConnection::connect(site).await else { return };
        let target = format!("/v1/publish?lane={lane}");

        for number in 0u32.. {
            if self.is_stopping.load(Ordering::SeqCst) {
                return;
            }

            let (uuid, event) = if is_edition {
                build_edition(name, number)
            } else {
                fixture::small(&format!("{name} object {number}"))
            };
            if self.publish_and_record(&mut client, &target, &uuid, &event, is_edition).await.is_break() {
                return self.record_no_response();
            }
            self.fetch_and_record_head(&mut client).await;
        }
    }

    /// Publishes one event, and records the acknowledgement or refusal. Breaks if there is neither.
    async fn publish_and_record(
        &self,
        client: &mut ControlConnection,
        target: &str,
        uuid: &str,
        event: &Value,
        is_edition: bool,
    ) -> ControlFlow<()> {
        let value = event.pointer("/Event/Attribute/0/value").and_then(|value| value.as_str()).unwrap_or_default();
        let request = client.post::<PublishOutput>(target, event.to_string().into_bytes());
        let Ok(response) = tokio::time::timeout(ANSWER_DEADLINE, request).await else { return ControlFlow::Break(()) };

        match response {
            Ok(published) => self.record_acknowledgement(uuid, value, is_edition, &published),
            Err(error) => {
                let Ok(refusal) = error.downcast::<HubErrorResponse>() else { return ControlFlow::Break(()) };
                self.record_refusal(refusal);
                tokio::time::sleep(REFUSED_PAUSE).await;
            }
        }
        ControlFlow::Continue(())
    }

    /// Records the log's signed head, if the hub answers. A head that a client has seen must never be contradicted.
    async fn fetch_and_record_head(&self, client: &mut ControlConnection) {
        if let Ok(Ok(log)) = tokio::time::timeout(ANSWER_DEADLINE, client.get::<Log>("/v1/log?limit=0")).await {
            self.record_head(log.note.as_deref());
        }
    }

    fn record_acknowledgement(&self, uuid: &str, value: &str, is_edition: bool, published: &PublishOutput) {
        let moment = (self.clock)();
        let objects = published.objects.iter().filter(|object| object.release.is_some());
        let promises = objects.map(|object| AcknowledgedObject {
            moment,
            uuid: uuid.to_owned(),
            version: object.version,
            value: value.to_owned(),
            is_edition,
            leaves: object
                .leaves()
                .map(|leaf| AcknowledgedLeaf { index: leaf.index, hash: leaf.leaf_hash.clone() })
                .collect(),
        });
        self.lock_observations().promises.extend(promises);
        self.changed.notify_all();
    }

    fn record_refusal(&self, refusal: HubErrorResponse) {
        let mut heard = self.lock_observations();
        heard.refused += 1;
        heard.refusal = Some(refusal);
        self.changed.notify_all();
    }

    fn record_no_response(&self) {
        self.lock_observations().unanswered += 1;
        self.changed.notify_all();
    }

    fn record_head(&self, note: Option<&str>) {
        let Some(head) = note.map(|note| note.lines().take(3).collect::<Vec<_>>().join("\n")) else { return };
        let moment = (self.clock)();
        let mut heard = self.lock_observations();
        if heard.heads.last().is_none_or(|last| last.head != head) {
            heard.heads.push(SeenHead { moment, head });
        }
    }
}
