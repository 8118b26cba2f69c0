//! Keeps one target up to date.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_gateway::GatewayContext;
use cresset_hub::access::Principal;
use cresset_policy::Surface;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use parking_lot::Mutex;
use tokio::task::block_in_place;

use crate::config::SiemConfig;
use crate::error::SiemError;
use crate::ledger::{Entry, Ledger, Progress};
use crate::record::{Record, Stamp};
use crate::sink::Sink;
use crate::source::{Source, warnings_digest};
use crate::status::StreamStatus;
use crate::sweep::Sweep;

/// Changes that are handled at a time.
const FEED_PAGE: usize = 1_024;
/// Changes that are counted for the backlog at a time.
const COUNT_PAGE: usize = 16_384;
/// A batch is full at this many records. It always has whole objects.
const BATCH_RECORDS: usize = 5_000;
const POLL_PAUSE: Duration = Duration::from_secs(1);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(30);
/// How often the target is checked, so that wrong credentials and a deleted index show while there is nothing to send.
const CHECK_INTERVAL_S: u64 = 60;

/// The background work for one `[[siem]]` entry.
pub(crate) struct Stream {
    config: SiemConfig,
    context: GatewayContext,
    ledger: Ledger,
    status: Arc<Mutex<StreamStatus>>,
    sweep: Sweep,
    warnings_digest: u64,
    /// `None` at the start and after a failure, so that key files are read again.
    target: Option<Target>,
    backlog: u64,
    /// The position of the feed up to which the backlog is counted.
    counted: Option<String>,
}

struct Target {
    sink: Sink,
    /// Identifies its contents.
    id: String,
    checked: u64,
}

/// Records, and the entries of their objects before and after delivery.
#[derive(Default)]
struct Batch {
    records: Vec<Record>,
    entries: BTreeMap<ObjectUuid, (Entry, Option<Entry>)>,
}

impl Stream {
    pub(crate) fn new(config: SiemConfig, context: &GatewayContext, status: Arc<Mutex<StreamStatus>>) -> Self {
        Self {
            ledger: Ledger::new(&context.storage, &config.name),
            config,
            context: context.clone(),
            status,
            sweep: Sweep::new(),
            warnings_digest: warnings_digest(context.publisher.warning_lists()),
            target: None,
            backlog: 0,
            counted: None,
        }
    }

    /// Runs until it is dropped, which is safe at any point.
    pub(crate) async fn run(mut self) {
        let mut retry_pause = POLL_PAUSE;
        loop {
            match self.step().await {
                Ok(true) => tokio::task::yield_now().await,
                Ok(false) => {
                    retry_pause = POLL_PAUSE;
                    tokio::time::sleep(POLL_PAUSE).await;
                }
                Err(_) => {
                    let retry = Instant::now() + retry_pause;
                    retry_pause = (retry_pause * 2).min(RETRY_PAUSE_MAX);
                    while Instant::now() < retry {
                        tokio::time::sleep(POLL_PAUSE).await;
                        // The next attempt reports a failure of the database.
                        let _ = block_in_place(|| self.update_status());
                    }
                }
            }
        }
    }

    /// Delivers a page of changes and a page of a sweep, and returns whether there is more to do at once.
    pub(crate) async fn step(&mut self) -> Result<bool, SiemError> {
        let outcome = self.deliver().await;
        let outcome = block_in_place(|| self.update_status()).map_err(SiemError::from).and(outcome);
        let (error, mut status) = (outcome.as_ref().err().map(ToString::to_string), self.status.lock());
        match &error {
            None => status.last_success = Some(self.context.hub.now().0),
            Some(error) if status.error.as_ref() != Some(error) => {
                tracing::warn!(siem = self.config.name, error, "a SIEM stream fails; trying again");
            }
            Some(_) => {}
        }
        status.error = error;
        outcome
    }

    async fn deliver(&mut self) -> Result<bool, SiemError> {
        block_in_place(|| self.update_status())?;
        let target = self.connect().await?;
        let stored = block_in_place(|| self.ledger.progress())?;
        let mut progress = stored.clone();
        let changes = block_in_place(|| self.context.access.changed_objects(&progress.cursor, FEED_PAGE))?;
        let swept = block_in_place(|| self.sweep.page(&self.context.access, &self.ledger))?;
        let mut objects: BTreeSet<ObjectUuid> = changes.objects.iter().chain(&swept).copied().collect();
        let has_account = loop {
            let principal = self.principal(&mut progress);
            let has_account = principal.is_some();
            let permit = self.context.access.permit().await;
            let batch = block_in_place(|| self.compare(principal, &target.id, &mut objects))?;
            drop(permit);
            self.send(&target.sink, batch, &mut progress).await?;
            if objects.is_empty() {
                break has_account;
            }
        };
        progress.cursor = changes.cursor;
        if progress != stored {
            block_in_place(|| self.ledger.write(&progress, []))?;
        }
        self.sweep.advance(&swept);
        self.backlog = self.backlog.saturating_sub(changes.objects.len() as u64);
        if !changes.more {
            self.counted = None;
        }
        let now = self.context.hub.now().0;
        let more = changes.more || self.sweep.is_running();
        if !more && progress.purge.is_due(now) {
            target.sink.purge().await?;
            progress.purge.record_purge(now);
            block_in_place(|| self.ledger.write(&progress, []))?;
        }
        self.target = Some(target);
        if has_account || more { Ok(more) } else { Err(SiemError::Account(self.config.account.clone())) }
    }

    /// The target, checked recently. Any failure drops it.
    async fn connect(&mut self) -> Result<Target, SiemError> {
        let now = self.context.hub.now().0;
        if let Some(target) = self.target.take().filter(|target| now.abs_diff(target.checked) < CHECK_INTERVAL_S) {
            return Ok(target);
        }
        let sink = block_in_place(|| Sink::new(&self.config, self.context.hub.domain()))?;
        let id = sink.prepare(&self.config).await?;
        self.sweep.observe_target(&id);
        Ok(Target { sink, id, checked: now })
    }

    /// Names are not unique, and constituents choose some. So an account that is in use stays in use when another gets its name, and
    /// one that was removed is not replaced until the setting changes.
    fn principal(&self, progress: &mut Progress) -> Option<Principal> {
        let (accounts, wanted) = (self.context.accounts.snapshot(), &self.config.account);
        if progress.account_setting == *wanted {
            let pinned = accounts.all().find(|account| progress.account == Some(account.id.to_string()))?;
            return pinned.is_enabled().then(|| pinned.principal());
        }
        let named: Vec<_> =
            accounts.all().filter(|account| account.name == *wanted || account.id.to_string() == *wanted).collect();
        let in_use = named.iter().find(|account| progress.account == Some(account.id.to_string()));
        let account = in_use.or_else(|| named.first().filter(|_| named.len() == 1))?;
        (progress.account, progress.account_setting) = (Some(account.id.to_string()), wanted.clone());
        account.is_enabled().then(|| account.principal())
    }

    /// Takes objects until a batch is full. Each batch has a reader of its own, and so the policy of that moment.
    fn compare(
        &mut self,
        principal: Option<Principal>,
        target: &str,
        objects: &mut BTreeSet<ObjectUuid>,
    ) -> Result<Batch, StoreError> {
        let (GatewayContext { access, hub, publisher, .. }, request) = (&self.context, Arc::new(()));
        let reader = principal.map(|principal| access.reader(principal, Surface::IdsRules, Arc::downgrade(&request)));
        self.sweep.observe(reader.as_ref(), hub.now().0)?;
        let source = Source {
            reader: reader.as_ref(),
            hub,
            formats: access.formats(),
            warnings: publisher.warning_lists(),
            warnings_digest: self.warnings_digest,
            tlp: self.config.tlp,
            target,
        };
        let mut batch = Batch::default();
        while batch.records.len() < BATCH_RECORDS
            && let Some(object) = objects.pop_first()
        {
            let before = self.ledger.entry(&object)?;
            let (after, records) = source.compare(object, &before.unwrap_or_default())?;
            self.sweep.request_at(after.and_then(|entry| entry.expires));
            if after != before {
                batch.records.extend(records);
                batch.entries.insert(object, (before.unwrap_or_default(), after));
            }
        }
        Ok(batch)
    }

    /// Records what may reach the target, sends it, and records what did.
    async fn send(&self, sink: &Sink, batch: Batch, progress: &mut Progress) -> Result<(), SiemError> {
        let Batch { records, mut entries } = batch;
        if !records.is_empty() {
            let time = self.context.hub.now().0;
            let stamp = Stamp { time, revision: progress.next_revision(time) };
            let sent: BTreeSet<ObjectUuid> = records.iter().map(|record| record.object).collect();
            let touched = || entries.iter().filter(|(object, _)| sent.contains(object));
            let is_replacing = touched().any(|(_, (before, _))| before.slots > 0);
            let in_doubt = touched().map(|(object, (before, after))| {
                let slots = before.slots.max(after.map_or(0, |after| after.slots));
                (*object, Some(Entry { slots, inputs: None, selection: None, ..*before }))
            });
            block_in_place(|| self.ledger.write(progress, in_doubt))?;
            for record in sink.send(&records, stamp).await? {
                if let Some((_, Some(after))) = entries.get_mut(&record.object) {
                    (after.indicators, after.rejected) = (after.indicators.saturating_sub(1), after.rejected + 1);
                }
            }
            if is_replacing {
                progress.purge.record_replacement(self.context.hub.now().0);
            }
        }
        if !entries.is_empty() {
            entries.values().for_each(|(before, after)| progress.count(before, &after.unwrap_or_default()));
            block_in_place(|| {
                self.ledger.write(progress, entries.into_iter().map(|(object, (_, after))| (object, after)))
            })?;
        }
        Ok(())
    }

    /// Counts only the changes that are new since the last call, so that a long outage costs no more than a short one.
    fn update_status(&mut self) -> Result<(), StoreError> {
        let progress = self.ledger.progress()?;
        let (from, counted) = self.counted.as_ref().map_or((&progress.cursor, 0), |from| (from, self.backlog));
        let new = self.context.access.changed_objects(from, COUNT_PAGE)?;
        (self.counted, self.backlog) = (Some(new.cursor), counted + new.objects.len() as u64);
        let mut status = self.status.lock();
        (status.indicators, status.rejected) = (progress.indicators, progress.rejected);
        (status.backlog, status.comparing) = (self.backlog, self.sweep.is_pending());
        Ok(())
    }
}
