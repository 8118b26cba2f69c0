//! Polls collections of other TAXII 2.1 servers and publishes their objects under policy.
//!
//! The position is a time at the other server, stored after each batch whose objects are. A poll that is interrupted therefore repeats a
//! little and misses nothing, and objects that this hub has already are not published again.

mod config;
mod remote;

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use cresset_gateway::accounts::{Account, Organisation};
use cresset_gateway::storage::KeyValues;
use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::catalog::ownership::source_organisation;
use cresset_provenance::StoreError;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::task::block_in_place;

use crate::write::{Envelope, Receipt, Writer};
use remote::{RemoteCollection, quote};

pub use config::SourceConfig;

/// Pages of one poll, against a server that never ends; the next poll continues.
const PAGES_MAX: usize = 10_000;
/// Rejected objects that are named, the latest ones.
const REJECTIONS_MAX: usize = 20;
/// Objects and bytes of a batch, unless one page has more.
const BATCH_OBJECTS_MAX: usize = 10_000;
const BATCH_BYTES_MAX: usize = 16 << 20;
/// How long polls fail before the pages that did arrive are published without the rest.
const INCOMPLETE_WAIT_S: u64 = 3_600;

/// Pages that become one document, so that a report on one restricts its contents on another.
#[derive(Default)]
struct Batch {
    pages: Vec<Vec<u8>>,
    objects: usize,
    bytes: usize,
    /// The position after them.
    taken: Option<Timestamp>,
}

/// `GET /v1/taxii`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SourceList {
    /// Every configured collection.
    pub sources: Vec<SourceStatus>,
}

/// A collection that this hub polls.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SourceStatus {
    /// Its name in commands.
    pub name: String,
    /// Seconds between polls.
    pub every_s: u64,
    /// How far it has got.
    #[serde(flatten)]
    pub state: PollState,
}

/// The progress with one collection, since its URL was configured.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PollState {
    /// The URL of the collection.
    pub url: String,
    /// Everything that the server added up to this time is taken.
    pub added_after: Option<String>,
    /// When the last poll ended, in POSIX seconds.
    pub polled: Option<u64>,
    /// Why it ended early.
    pub error: Option<String>,
    /// Since when every poll has ended early, in POSIX seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failing_since: Option<u64>,
    /// Objects that were published, or wait for review or for the end of a hold window.
    pub added: usize,
    /// Objects that this hub had already.
    pub known: usize,
    /// Invalid objects.
    pub rejected: usize,
    /// The latest of them, each with the cause.
    pub rejections: Vec<String>,
}

impl PollState {
    fn count(&mut self, receipt: &Receipt) {
        self.added += receipt.added.len();
        self.known += receipt.known.len();
        self.rejected += receipt.failures.len();
        let named = receipt.failures.iter().map(|one| format!("{}: {}", one.id, one.message.as_deref().unwrap_or("")));
        self.rejections.extend(named.map(|line| quote(&line)));
        self.rejections.drain(..self.rejections.len().saturating_sub(REJECTIONS_MAX));
    }
}

/// Polls one collection.
pub struct Poller {
    config: SourceConfig,
    hub: HubInfo,
    writer: Arc<Writer>,
    /// Encrypted: the causes of rejections may quote objects.
    states: KeyValues,
    polling: tokio::sync::Mutex<()>,
}

impl Poller {
    pub(crate) fn new(config: SourceConfig, context: &GatewayContext, writer: Arc<Writer>) -> Self {
        let states = context.storage.key_values("taxii/source/").encrypted();
        Self { config, hub: context.hub.clone(), writer, states, polling: tokio::sync::Mutex::default() }
    }

    /// Its name in commands.
    pub fn name(&self) -> &str {
        &self.config.name
    }

    /// Its progress and last error.
    pub fn status(&self) -> Result<SourceStatus, StoreError> {
        let SourceConfig { name, url, every, .. } = &self.config;
        let stored = self.states.get(name)?.and_then(|row| serde_json::from_slice::<PollState>(&row).ok());
        // Another collection has times of its own.
        let state = stored.filter(|state| state.url == *url);
        let state = state.unwrap_or_else(|| PollState { url: url.clone(), ..PollState::default() });
        Ok(SourceStatus { name: name.clone(), every_s: *every, state })
    }

    /// Takes what the server has added since the last poll, or everything if `from_start`. A failure of the poll is in the status.
    pub async fn poll(&self, from_start: bool) -> Result<SourceStatus, StoreError> {
        let _polling = self.polling.lock().await;
        let mut state = self.status()?.state;
        state.added_after.take_if(|_| from_start);
        state.error = self.take_pages(&mut state).await.err();
        state.polled = Some(self.hub.now().0);
        if let Some(error) = &state.error {
            tracing::warn!(source = self.config.name, error, "a TAXII poll failed");
        }
        self.save(&state)?;
        self.status()
    }

    pub(crate) async fn run(&self) {
        if self.config.every == 0 {
            return;
        }
        loop {
            if let Err(error) = self.poll(false).await {
                tracing::warn!(source = self.config.name, %error, "the state of a TAXII poll cannot be stored");
            }
            tokio::time::sleep(Duration::from_secs(self.config.every)).await;
        }
    }

    async fn take_pages(&self, state: &mut PollState) -> Result<(), String> {
        let mut batch = Batch::default();
        let fetched = self.fetch_pages(state, &mut batch).await;
        let now = self.hub.now().0;
        state.failing_since = fetched.is_err().then(|| state.failing_since.unwrap_or(now));
        // The missing pages may restrict these. A server that never gets to its end must not stop everything, though.
        if state.failing_since.is_some_and(|since| now < since.saturating_add(INCOMPLETE_WAIT_S)) {
            return fetched;
        }
        self.store(state, batch).await.and(fetched)
    }

    /// Stores each full batch, and leaves the last one to the caller.
    async fn fetch_pages(&self, state: &mut PollState, batch: &mut Batch) -> Result<(), String> {
        let (remote, hasher) = (RemoteCollection::new(&self.config)?, RandomState::new());
        let mut after: Option<Timestamp> = state.added_after.as_deref().and_then(|time| time.parse().ok());
        let (mut taken, mut latest, mut next, mut previous) = (after, after, None::<String>, None);
        for _ in 0..PAGES_MAX {
            let page = remote.page(after, next.as_deref()).await?;
            // Some servers use one `next` for all pages, so only the content shows a loop.
            if previous.replace(hasher.hash_one(&page.body)) == previous {
                return Err("the server sends the same page again and again".to_owned());
            }
            let envelope = block_in_place(|| Envelope::parse(&page.body)).map_err(|error| quote(&error.message))?;
            let (more, objects) = (envelope.more, envelope.objects.len());
            let following = envelope.next.filter(|next| !next.is_empty());
            if batch.objects + objects > BATCH_OBJECTS_MAX || batch.bytes + page.body.len() > BATCH_BYTES_MAX {
                self.store(state, std::mem::take(batch)).await?;
            }
            // Some servers give many objects one time, so the last time of a page is complete only at the end.
            let complete = [latest, page.first, page.last].into_iter().filter(|time| !more || *time < page.last);
            (taken, latest) = (taken.max(complete.max().flatten()), latest.max(page.last));
            (batch.objects, batch.bytes, batch.taken) = (batch.objects + objects, batch.bytes + page.body.len(), taken);
            batch.pages.push(page.body);
            match following {
                _ if !more => return Ok(()),
                Some(following) => next = Some(following),
                None if page.last > after => (after, next) = (page.last, None),
                None => return Err("the server has more objects, but sends neither `next` nor a later time".to_owned()),
            }
        }
        Err(format!("the poll stopped after {PAGES_MAX} pages"))
    }

    /// Stores the objects of a batch as one document, and then the position.
    async fn store(&self, state: &mut PollState, Batch { pages, taken, .. }: Batch) -> Result<(), String> {
        if pages.is_empty() {
            return Ok(());
        }
        let (writer, account, label) = (self.writer.clone(), self.account(), self.config.label);
        let work = move || {
            let (mut all, mut seen) = (Envelope { more: false, next: None, objects: Vec::new() }, HashSet::new());
            for page in &pages {
                all.objects.extend(Envelope::parse(page)?.objects.into_iter().filter(|raw| seen.insert(raw.get())));
            }
            writer.add(&account, &all, label)
        };
        let receipt = tokio::task::spawn_blocking(work).await.map_err(|_| "the poll was interrupted")?;
        state.count(&receipt.map_err(|error| quote(&error.message))?);
        state.added_after = taken.map(|time| format!("{time:.6}"));
        self.save(state).map_err(|error| error.to_string())
    }

    /// A system of the hub's own organisation. Each source owns its objects, so that one cannot withdraw another's.
    fn account(&self) -> Account {
        let name = format!("taxii/{}", self.config.name);
        let uuid = source_organisation(&name);
        let organisation = Organisation { uuid, name: name.clone(), sector: None, public_body: true };
        Account { publishes: true, ..Account::of_connector(&name, organisation) }
    }

    fn save(&self, state: &PollState) -> Result<(), StoreError> {
        self.states.set(&self.config.name, &serde_json::to_vec(state).unwrap_or_default())
    }
}
