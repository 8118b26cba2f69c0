//! Polls collections of other TAXII 2.1 servers and publishes their objects under policy.
//!
//! The position is stored after each batch of objects. A poll that is interrupted therefore repeats a little and misses nothing, and
//! objects that this hub has already are not published again.
//!
//! Some servers order pages by insertion but report and filter by `created`. So while a server pages by `next`, the times of its pages
//! say nothing about the pages to come, and `added_after` moves only at the end.

mod remote;

use std::collections::HashSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use cresset_gateway::accounts::{Account, Organisation};
use cresset_gateway::connector::{
    Connector, ConnectorFailure, ConnectorHandle, ConnectorSchedule, StepProgress, StepTrigger,
};
use cresset_gateway::{ConnectorDirection, GatewayContext, HubInfo};
use cresset_hub::catalog::ownership::derive_source_organisation_id;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::Publisher;
use cresset_hub::tables::{Table, TableRows};
use cresset_protocol::diagnostic::Problem;
use cresset_provenance::StoreError;
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use self::remote::{PollError, PollErrorKind, RemoteCollection, RemotePage, sanitise_remote_text};
use crate::write::{AddObjectsResult, Envelope, TaxiiWriter};

pub use self::remote::SourceConfig;

/// Maximum pages per poll, in case a server never stops paging. The next poll continues from there.
const PAGES_MAX: usize = 10_000;
/// How many of the latest rejected objects the status lists.
const REJECTIONS_MAX: usize = 20;
/// After polls have failed for this long, the pages received so far are published without waiting for the rest.
const INCOMPLETE_WAIT_S: u64 = 3_600;
/// Maximum age of a `next` token, which may be an offset into a changing collection. Long enough to outlast a daily quota.
const NEXT_AGE_MAX_S: u64 = 25 * 3_600;
/// Pause while the hub cannot publish, as just after its start.
const NOT_READY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SourceList {
    /// Every configured collection.
    pub sources: Vec<SourceStatus>,
}

/// A collection that this hub polls.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SourceStatus {
    /// The source's name in commands.
    pub name: String,
    /// Seconds between polls.
    pub every_s: u64,
    /// The polling progress.
    #[serde(flatten)]
    pub state: PollState,
}

/// The progress with one collection, since its URL was configured.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PollState {
    /// The URL of the collection.
    pub url: String,
    /// Everything that the server added up to this time has been imported.
    pub added_after: Option<String>,
    /// Where to resume reading the objects added after `added_after`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resume: Option<PollResumePoint>,
    /// When the last poll ended, in POSIX seconds.
    pub polled: Option<u64>,
    /// The error that ended the last poll early.
    #[serde(with = "cresset_gateway::problem_text")]
    pub error: Option<Problem>,
    /// When the current series of failed polls began, in POSIX seconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failing_since: Option<u64>,
    /// Objects that were published, or wait for review or for the end of a hold window.
    pub added: usize,
    /// Objects that this hub had already.
    pub known: usize,
    /// Invalid objects.
    pub rejected: usize,
    /// The latest rejections with their causes, and warnings about times at which objects may be missing.
    pub rejections: Vec<String>,
}

impl PollState {
    fn record_result(&mut self, receipt: &AddObjectsResult) {
        self.added += receipt.added.len();
        self.known += receipt.known.len();
        self.rejected += receipt.failures.len();
        let named = receipt.failures.iter().map(|one| format!("{}: {}", one.id, one.message.as_deref().unwrap_or("")));
        self.record_rejections(named);
    }

    fn record_rejections(&mut self, lines: impl Iterator<Item = String>) {
        self.rejections.extend(lines.map(|line| sanitise_remote_text(&line)));
        self.rejections.drain(..self.rejections.len().saturating_sub(REJECTIONS_MAX));
    }
}

/// Polls one collection.
pub struct Poller {
    config: SourceConfig,
    hub: HubInfo,
    writer: Arc<TaxiiWriter>,
    /// Stored poll states. Encrypted, because rejection reasons may quote objects.
    states: TableRows,
    publisher: Arc<Publisher>,
    pub(crate) handle: ConnectorHandle,
    /// Pages read before the last poll failed. Needed to make progress if a server's rate limit is lower than one batch requires.
    interrupted: Mutex<Option<PollCursor>>,
}

pub(crate) struct ScheduledPoller(pub(crate) Arc<Poller>);

impl Connector for ScheduledPoller {
    async fn run_sync_step(&mut self, _: StepTrigger) -> Result<StepProgress, ConnectorFailure> {
        if self.0.publisher.check_ready().is_err() {
            return Ok(StepProgress::Postponed(NOT_READY_PAUSE));
        }
        self.0.poll_and_save_state(false).await?.map(|()| StepProgress::Idle)
    }
}

impl Poller {
    pub(crate) fn new(config: SourceConfig, context: &GatewayContext, writer: Arc<TaxiiWriter>) -> Self {
        context.publisher.register_connector(&format!("taxii/{}", config.name), config.terms("taxii").source);

        let schedule = ConnectorSchedule::from_interval_s(config.every);
        let poller = Self {
            handle: ConnectorHandle::new(&context.hub, "taxii", &config.name, ConnectorDirection::Pull, schedule),
            config,
            hub: context.hub.clone(),
            writer,
            states: context.storage.open(Table::TaxiiSources),
            publisher: context.publisher.clone(),
            interrupted: Mutex::default(),
        };
        // Ignore a read error here; the first poll will report it.
        if let Ok(SourceStatus { state, .. }) = poller.load_status() {
            let last_success = if state.error.is_none() { state.polled } else { None };
            poller.handle.set_last_success(last_success);
        }
        poller
    }

    /// The source's name in commands.
    pub fn name(&self) -> &str {
        &self.config.name
    }

    /// Its progress and last error.
    pub fn load_status(&self) -> Result<SourceStatus, StoreError> {
        let SourceConfig { name, url, every, .. } = &self.config;
        let stored = self.states.get_json::<PollState>(name)?;
        // Discard the stored position if the URL has changed.
        let state = stored.filter(|state| state.url == *url);
        let state = state.unwrap_or_else(|| PollState { url: url.clone(), ..PollState::default() });
        Ok(SourceStatus { name: name.clone(), every_s: *every, state })
    }

    /// Imports the objects added since the last poll, or all if `from_start`. A failed poll is reported in the returned status.
    pub async fn poll(&self, from_start: bool) -> Result<SourceStatus, StoreError> {
        let mut stored = Ok(());
        let work = async {
            self.poll_and_save_state(from_start).await.unwrap_or_else(|error| {
                let failure = ConnectorFailure::new(&error);
                stored = Err(error);
                Err(failure)
            })
        };
        // The failure is in the stored state too.
        let _ = self.handle.run_operator_command(work).await;
        stored.and_then(|()| self.load_status())
    }

    /// Polls once and saves the progress. The inner result is that of the poll; the outer error is one of the
    /// store.
    async fn poll_and_save_state(&self, from_start: bool) -> Result<Result<(), ConnectorFailure>, StoreError> {
        let mut state = self.load_status()?.state;
        let cursor = self.take_starting_cursor(&mut state, from_start);

        self.handle.set_item_problem(None);
        let outcome = self.import_pages(&mut state, cursor).await.map_err(|error| error.failure);
        state.error = outcome.as_ref().err().map(|failure| failure.problem.clone());
        state.polled = Some(self.hub.now().0);
        self.save_state(&state).map(|()| outcome)
    }

    /// Returns where a poll begins, and clears the positions in `state` that no longer apply.
    fn take_starting_cursor(&self, state: &mut PollState, from_start: bool) -> PollCursor {
        // Take the interrupted poll's cursor, so that a cancelled poll restarts from the stored position.
        let interrupted = self.interrupted.lock().take();
        if from_start {
            state.added_after = None;
            state.resume = None;
            return PollCursor::from_state(state);
        }

        let cursor = interrupted.unwrap_or_else(|| PollCursor::from_state(state));
        let is_token_expired =
            cursor.next.is_some() && self.hub.now().0.saturating_sub(cursor.received) > NEXT_AGE_MAX_S;
        if is_token_expired {
            state.resume = None;
            return PollCursor::from_state(state);
        }
        cursor
    }

    /// Fetches and publishes the pages from `cursor` on. After a failure, decides where the next poll continues.
    async fn import_pages(&self, state: &mut PollState, mut cursor: PollCursor) -> Result<(), PollError> {
        let is_resumed = cursor.next.is_some();
        let mut pages_received = 0;
        let mut outcome = self.fetch_pages_and_store_batches(state, &mut cursor, &mut pages_received).await;

        // The `next` token may have expired, so retry without it.
        let is_rejected = outcome.as_ref().is_err_and(|error| error.cause == PollErrorKind::Rejected);
        if is_resumed && pages_received == 0 && is_rejected {
            state.resume = None;
            cursor = PollCursor::from_state(state);
            outcome = self.fetch_pages_and_store_batches(state, &mut cursor, &mut pages_received).await;
        }

        let Err(error) = outcome else {
            state.failing_since = None;
            return self.publish_batch_and_save_position(state, &mut cursor).await;
        };
        self.recover_from_failed_poll(state, cursor, error.cause, pages_received).await?;
        Err(error)
    }

    /// After a poll of a TAXII server has failed halfway, decides what becomes of the pages received so far, and
    /// where the next poll continues. `cursor` holds those unpublished pages and the paging position. It is kept
    /// for the next poll if that is safe; otherwise that poll starts again from the last stored time.
    async fn recover_from_failed_poll(
        &self,
        state: &mut PollState,
        mut cursor: PollCursor,
        cause: PollErrorKind,
        pages_received: usize,
    ) -> Result<(), PollError> {
        // Note when the failures began. Being throttled is not an outage, however long it lasts.
        let now = self.hub.now().0;
        let failing_since = *state.failing_since.get_or_insert(now);
        let is_overdue = cause != PollErrorKind::Throttled && now >= failing_since.saturating_add(INCOMPLETE_WAIT_S);

        // A report on a missing page may put the received objects under a stricter sharing label (TLP). So publish
        // them without it only after a long wait.
        if is_overdue && pages_received > 0 {
            self.publish_batch_and_save_position(state, &mut cursor).await?;
        }

        // Keep the cursor, with its unpublished pages, only if it is safe to repeat the failed request.
        let can_resume = match cause {
            // The server has asked us to repeat the request later.
            PollErrorKind::Throttled => true,
            // After a long outage, a token may point to another place in a collection that has changed.
            PollErrorKind::Unavailable | PollErrorKind::Rejected => {
                cursor.would_retry_return_same_page() && (pages_received > 0 || !is_overdue)
            }
            PollErrorKind::PositionLost => false,
        };
        if can_resume {
            *self.interrupted.lock() = Some(cursor);
        } else {
            state.resume = None;
        }
        Ok(())
    }

    /// Downloads the new pages of another TAXII server's collection, until it has no more. Pages collect in
    /// `cursor` as a batch. Each full batch is published and the position saved; the last one is left to the
    /// caller. `pages_received` is counted in place, so that the caller knows it even after an error.
    async fn fetch_pages_and_store_batches(
        &self,
        state: &mut PollState,
        cursor: &mut PollCursor,
        pages_received: &mut usize,
    ) -> Result<(), PollError> {
        let remote = RemoteCollection::new(&self.config)?;
        while *pages_received < PAGES_MAX {
            let page = remote.fetch_page(cursor.after, cursor.next.as_deref()).await?;
            *pages_received += 1;

            // Store a full batch before advancing, so that the saved position is never ahead of the stored pages.
            if !cursor.batch.has_room_for(&page) {
                self.publish_batch_and_save_position(state, cursor).await?;
            }

            let has_more =
                cursor.add_page_and_advance(page).map_err(|fault| PollErrorKind::PositionLost.into_error(fault))?;
            if !has_more {
                return Ok(());
            }

            // Note when we reached this position, and warn if paging by time may have jumped over objects.
            cursor.received = self.hub.now().0;
            if let Some(time) = cursor.gap.take() {
                let warning = format!(
                    "objects added at {time:.6} may be missing: they fill a page, and the server sends no `next`"
                );
                self.handle.set_item_problem(Some(Problem::new(&warning)));
                state.record_rejections([warning].into_iter());
            }
        }

        // The limit guards against a server that never stops paging.
        Err(PollErrorKind::Unavailable.into_error(format!("the poll stopped after {PAGES_MAX} pages")))
    }

    /// Stores the batch's objects as one document, then saves the polling position.
    async fn publish_batch_and_save_position(
        &self,
        state: &mut PollState,
        cursor: &mut PollCursor,
    ) -> Result<(), PollError> {
        let pages = std::mem::take(&mut cursor.batch).pages;
        if pages.is_empty() {
            return Ok(());
        }

        let writer = self.writer.clone();

        // The account that publishes polled objects. Each source has its own, so that it cannot withdraw other
        // sources' objects.
        let name = format!("taxii/{}", self.config.name);
        let organisation =
            Organisation { public_body: true, ..Organisation::new(derive_source_organisation_id(&name), &name) };
        let account = Account { publishes: true, ..Account::for_connector(&name, organisation) };

        let terms = self.config.terms("taxii");
        let task = cresset_tasks::spawn_blocking(move || {
            writer.publish_or_submit_envelope(&account, &merge_pages(&pages)?, &terms)
        });
        let outcome = task.await.map_err(|_| PollErrorKind::PositionLost.into_error("the poll was interrupted"))?;
        let receipt =
            outcome.map_err(|error| PollErrorKind::PositionLost.into_error(sanitise_remote_text(&error.message)))?;

        state.record_result(&receipt);
        (state.added_after, state.resume) = cursor.position();
        self.save_state(state).map_err(|error| PollErrorKind::PositionLost.wrap_error(&error))
    }

    fn save_state(&self, state: &PollState) -> Result<(), StoreError> {
        self.states.set_json(&self.config.name, state)
    }
}

/// Parses the pages into one envelope, without the objects that they repeat.
fn merge_pages(pages: &[Vec<u8>]) -> Result<Envelope<'_>, ServiceError> {
    let mut merged = Envelope { more: false, next: None, objects: Vec::new() };
    let mut seen = HashSet::new();
    for page in pages {
        merged.objects.extend(Envelope::parse(page)?.objects.into_iter().filter(|raw| seen.insert(raw.get())));
    }
    Ok(merged)
}

/// Maximum objects and bytes per batch, unless a single page exceeds them.
const BATCH_OBJECTS_MAX: usize = 10_000;
const BATCH_BYTES_MAX: usize = 16 << 20;

/// Where a poll resumes after a restart.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PollResumePoint {
    /// The server's token for the first page that is not stored.
    next: String,
    /// The latest `date_added` of the preceding pages.
    latest: Option<String>,
    /// When the server gave the token, in POSIX seconds.
    #[serde(default)]
    received: u64,
}

/// Pages that are published as one document, so that a report's marking also restricts its objects on other pages.
#[derive(Default)]
struct PageBatch {
    pages: Vec<Vec<u8>>,
    objects: usize,
    bytes: usize,
}

impl PageBatch {
    fn has_room_for(&self, page: &RemotePage) -> bool {
        self.objects + page.objects <= BATCH_OBJECTS_MAX && self.bytes + page.body.len() <= BATCH_BYTES_MAX
    }
}

/// The request for the following page, and the pages that are not stored yet.
#[derive(Default)]
struct PollCursor {
    after: Option<Timestamp>,
    next: Option<String>,
    /// Whether `next` differs from page to page. Other servers use one token for a session that moves on with each request.
    next_is_position: bool,
    latest: Option<Timestamp>,
    /// When the last page arrived, in POSIX seconds.
    received: u64,
    /// A `date_added` that was skipped although the server may have more objects with that time.
    gap: Option<Timestamp>,
    /// The hash of the previous page.
    previous: Option<u64>,
    batch: PageBatch,
}

impl PollCursor {
    /// Continues at a position that [`Self::position`] gave.
    fn from_state(state: &PollState) -> Self {
        let resume = state.resume.as_ref();

        Self {
            after: state.added_after.as_ref().and_then(|time| time.parse().ok()),
            next: resume.map(|resume| resume.next.clone()),
            next_is_position: resume.is_some(),
            latest: resume.and_then(|resume| resume.latest.as_ref()?.parse().ok()),
            received: resume.map_or(0, |resume| resume.received),
            ..Self::default()
        }
    }

    /// The position to store once the batch is stored.
    fn position(&self) -> (Option<String>, Option<PollResumePoint>) {
        let text = |time: Timestamp| format!("{time:.6}");
        let next = if self.next_is_position { self.next.clone() } else { None };
        let resume = next.map(|next| PollResumePoint { next, latest: self.latest.map(text), received: self.received });
        (self.after.map(text), resume)
    }

    /// Whether repeating the request returns the same page.
    fn would_retry_return_same_page(&self) -> bool {
        self.next.is_none() || self.next_is_position
    }

    /// Adds a page from a TAXII server to the batch that awaits storing, and sets where the next request starts.
    /// Servers page either by an opaque token (`next`) or by time (`first` and `last` say when the page's objects
    /// were added). Returns whether there are more pages. Fails if the paging makes no progress, which would loop
    /// for ever.
    fn add_page_and_advance(&mut self, page: RemotePage) -> Result<bool, &'static str> {
        let RemotePage { body, objects, more, next, first, last } = page;

        // If the server reuses one `next` token for all pages, a loop can only be detected by repeated content.
        let page_hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(&body);
        if self.previous.replace(page_hash) == Some(page_hash) {
            return Err("the server sends the same page again and again");
        }

        self.batch.objects += objects;
        self.batch.bytes += body.len();
        self.batch.pages.push(body);
        self.latest = self.latest.max(last);

        if !more {
            // That was the last page. The next poll starts after the latest time seen.
            self.after = self.after.max(self.latest);
            self.next = None;
        } else if next.is_some() {
            // The server pages by token. One that never changes names a session, not a position from which we could
            // resume.
            self.next_is_position = self.next.is_some() && self.next != next;
            self.next = next;
        } else if last > self.after {
            // There is no token, so continue from the time at which this page ended.
            // The next page may have more objects with the last timestamp, so overlap by 1 µs unless that repeats this page.
            let overlap = last.and_then(|last| last.checked_sub(SignedDuration::from_micros(1)).ok());
            let progresses = first.is_some() && first < last && overlap > self.after;
            self.after = if progresses { overlap } else { last };
            self.next = None;

            // If the whole page has one timestamp, further objects with that time cannot be requested.
            self.gap = if first == last && objects > 1 { last } else { None };
        } else {
            return Err("the server has more objects, but sends neither `next` nor a later time");
        }

        Ok(more)
    }
}
