//! Keeps one `[[lake]]` up to date, and says how that is going.

use std::sync::Arc;
use std::time::Duration;

use cresset_gateway::storage::KeyValues;
use cresset_gateway::{GatewayContext, TargetStatus};
use cresset_hub::log::LocalLog;
use cresset_provenance::StoreError;
use cresset_provenance::catalog::Cursor;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::config::{Content, LakeConfig};
use crate::error::LakeError;
use crate::export::{Exporter, Memory, Origin, Summary};
use crate::static_log;

/// Changes that are counted at a time.
const COUNT_PAGE: usize = 1_024;
/// Longest pause after a failure, whatever `every` says.
const RETRY_PAUSE: Duration = Duration::from_secs(60);
/// Pause before an update that a new policy interrupted.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// How one lake is doing.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LakeStatus {
    /// Its name, backlog, last success and error. The backlog is in changes of objects, or in leaves.
    pub target: TargetStatus,
    /// What it holds.
    pub content: Content,
    /// Whose view it holds.
    pub account: Option<String>,
    /// Its directory or URL.
    pub location: String,
    /// The last successful update since the hub started.
    pub summary: Option<Summary>,
}

pub(crate) struct Job {
    pub(crate) config: LakeConfig,
    /// Those before it in the configuration.
    others: Vec<LakeConfig>,
    context: GatewayContext,
    log: Arc<LocalLog>,
    /// The position of the last success, for the backlog of a target that is away.
    positions: KeyValues,
    status: Mutex<LakeStatus>,
    progress: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    memory: Memory,
    /// How far the backlog was counted, and what it was.
    counted: Option<(Cursor, u64)>,
}

impl Job {
    pub(crate) fn new(
        context: &GatewayContext,
        log: &Arc<LocalLog>,
        config: &LakeConfig,
        others: &[LakeConfig],
    ) -> Self {
        let status = LakeStatus {
            target: TargetStatus { kind: "lake".to_owned(), name: config.name.clone(), ..TargetStatus::default() },
            content: config.content,
            account: config.account.clone(),
            location: config.location(),
            summary: None,
        };
        Self {
            config: config.clone(),
            others: others.to_vec(),
            context: context.clone(),
            log: log.clone(),
            positions: context.storage.key_values("lake/"),
            status: Mutex::new(status),
            progress: Mutex::default(),
        }
    }

    pub(crate) fn status(&self) -> LakeStatus {
        self.status.lock().clone()
    }

    pub(crate) async fn run(self: Arc<Self>, stop: CancellationToken) {
        let every = Duration::from_secs(self.config.every.max(1));
        while !stop.is_cancelled() {
            let (job, token) = (self.clone(), stop.clone());
            let result = tokio::task::spawn_blocking(move || job.update(&token)).await;
            let pause = match result {
                Ok(Ok(())) => every,
                Ok(Err(LakeError::Outdated)) => RESTART_PAUSE,
                Ok(Err(_)) => every.min(RETRY_PAUSE),
                Err(_) => {
                    self.record_failure(&LakeError::Interrupted);
                    RETRY_PAUSE
                }
            };
            stop.run_until_cancelled(tokio::time::sleep(pause)).await;
        }
    }

    /// One update. It blocks.
    pub(crate) fn update(&self, stop: &CancellationToken) -> Result<(), LakeError> {
        let result = match self.config.content {
            Content::Log => self.update_log(stop),
            Content::Tables | Content::Training => self.update_tables(stop),
        };
        let summary = result.inspect_err(|error| {
            if !stop.is_cancelled() && !matches!(error, LakeError::Outdated) {
                self.record_failure(error);
            }
        })?;
        let mut status = self.status.lock();
        if status.target.error.take().is_some() {
            tracing::info!(lake = self.config.name, "the lake is up to date again");
        }
        (status.target.backlog, status.target.last_success) = (0, Some(self.context.hub.now().0));
        status.summary = Some(summary);
        Ok(())
    }

    fn update_log(&self, stop: &CancellationToken) -> Result<Summary, LakeError> {
        let signed = self.log.store.head(&self.log.id)?.map_or(0, |head| head.head.size.0);
        self.status.lock().target.backlog = signed.saturating_sub(self.position()?.parse().unwrap_or(0));
        self.config.check(&self.others)?;
        let summary = static_log::update(&self.log, &self.config.open(stop)?, stop)?;
        self.set_position(&summary.rows.get(static_log::LEAVES).unwrap_or(&0).to_string())?;
        Ok(summary)
    }

    fn update_tables(&self, stop: &CancellationToken) -> Result<Summary, LakeError> {
        let (mut progress, access) = (self.progress.lock(), &self.context.access);
        let head = self.count_backlog(&mut progress, stop)?;
        self.config.check(&self.others)?;
        let exporter = Exporter {
            context: &self.context,
            store: &self.log.store,
            target: &self.config.open(stop)?,
            account: self.config.account.as_deref().unwrap_or_default(),
            content: self.config.content,
            origin: Origin::Configuration(&self.config.name),
            stop,
        };
        let summary = exporter.update(&mut progress.memory, head)?;
        progress.counted = Some((head, 0));
        self.set_position(&access.encode_cursor(head)?)?;
        Ok(summary)
    }

    /// Counts the changes since the last success, each once; returns the position after them.
    fn count_backlog(&self, progress: &mut Progress, stop: &CancellationToken) -> Result<Cursor, LakeError> {
        let access = &self.context.access;
        let (mut after, mut count) = match progress.counted {
            Some(counted) => counted,
            None => (access.decode_cursor(&self.position()?)?.unwrap_or(Cursor::START), 0),
        };
        while !stop.is_cancelled() {
            let page = access.feed(after, COUNT_PAGE)?;
            (after, count) = (page.next, count + page.items.len() as u64);
            (progress.counted, self.status.lock().target.backlog) = (Some((after, count)), count);
            if !page.more {
                return Ok(after);
            }
        }
        Err(LakeError::Interrupted)
    }

    fn position(&self) -> Result<String, StoreError> {
        Ok(self.positions.get(&self.config.name)?.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default())
    }

    fn set_position(&self, position: &str) -> Result<(), StoreError> {
        if self.position()? == position { Ok(()) } else { self.positions.set(&self.config.name, position.as_bytes()) }
    }

    fn record_failure(&self, error: &LakeError) {
        let (text, mut status) = (error.to_string(), self.status.lock());
        if status.target.error.as_ref() != Some(&text) {
            tracing::warn!(lake = self.config.name, error = text, "cannot update the lake; trying again");
        }
        status.target.error = Some(text);
    }
}
