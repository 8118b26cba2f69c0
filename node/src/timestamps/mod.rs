//! Periodically obtains a trusted time stamp for this hub's newest checkpoint (`protocol-spec/14-timestamps.md`).
//!
//! Nothing blocks on the authority. While it is unavailable the hub retries, and the auditor later sees a gap.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use cresset_control::connectors::TimestampStatus;
use cresset_control::export::bundle::{list_timestamp_paths, row_name};
use cresset_gateway::connector::{
    self, Connector, ConnectorFailure, ConnectorHandle, ConnectorSchedule, StepProgress, StepTrigger,
};
use cresset_gateway::outbound::{OutboundClient, OutboundError};
use cresset_gateway::{ConnectorDirection, HubFeature, HubInfo, TargetStatus, outbound_section};
use cresset_hub::log::LocalLog;
use cresset_hub::tables::Table;
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use cresset_protocol::ids::LogId;
use cresset_protocol::log::checkpoint::Checkpoint;
use cresset_provenance::{Store, StoreError};
use cresset_timestamp::{RESPONSE_BYTES_MAX, TimestampError, TimestampToken};
use futures::future::BoxFuture;
use serde::Deserialize;
use thiserror::Error;
use tokio_util::sync::CancellationToken;

/// Pause while there is no new checkpoint, unless the interval is shorter.
const RECHECK_SECONDS: u64 = 60;

outbound_section! {
    /// The `[timestamps]` section: the RFC 3161 time-stamp authority, and how often to use it.
    #[derive(Clone, Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    pub(crate) struct TimestampConfig {
        /// The authority's URL, HTTP or HTTPS.
        pub(crate) url: String,
        /// Seconds between time stamps.
        #[serde(default = "default_interval_s", deserialize_with = "cresset_hub::duration::deserialize")]
        every: u64,
    }
}

const fn default_interval_s() -> u64 {
    3_600
}

impl TimestampConfig {
    /// Validates the settings. Nothing is sent yet.
    pub(crate) fn build_client(&self) -> Result<AuthorityClient, OutboundError> {
        let remote = OutboundClient::new_allowing_plain_http(&self.url, &self.egress())?;
        Ok(AuthorityClient { remote, every: self.every.max(1) })
    }
}

pub(crate) struct AuthorityClient {
    remote: OutboundClient,
    every: u64,
}

/// The background connector that obtains time stamps for this hub's checkpoints.
#[derive(Clone)]
pub(crate) struct Timestamper {
    authority: Arc<AuthorityClient>,
    log: Arc<LocalLog>,
    store: Arc<Store>,
    status: Arc<TimestampStatus>,
    handle: ConnectorHandle,
    has_started: bool,
}

impl Timestamper {
    pub(crate) fn new(
        authority: AuthorityClient,
        log: Arc<LocalLog>,
        store: Arc<Store>,
        status: Arc<TimestampStatus>,
    ) -> Self {
        let schedule = ConnectorSchedule::from_interval_s(authority.every);
        let handle =
            ConnectorHandle::new(&HubInfo::new(&log), "timestamps", "authority", ConnectorDirection::Push, schedule);
        Self { authority: Arc::new(authority), log, store, status, handle, has_started: false }
    }

    /// Resumes from the `last` stored time stamp, so that a restart neither buys an extra one nor delays the next.
    /// Returns the time until the next is due.
    fn resume_schedule(&self, last: u64) -> Duration {
        self.status.last.store(last, Ordering::Relaxed);
        self.handle.set_last_success(Some(last));

        let interval_s = self.authority.every;
        let due = last.saturating_add(interval_s);
        Duration::from_secs(due.saturating_sub(self.log.now().0).min(interval_s))
    }
}

impl HubFeature for Timestamper {
    fn connector_statuses(&self) -> Vec<TargetStatus> {
        vec![self.handle.status()]
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            connector::run_connectors_until_stopped(vec![(self.handle.clone(), Self::clone(&self))], stop).await
        })
    }
}

impl Connector for Timestamper {
    /// One run of the periodic job that has an outside authority time-stamp the hub's log, as independent proof of
    /// when its entries existed. What is stamped is the newest checkpoint, the log's signed size and root hash. The
    /// result tells the scheduler when to run again: after the usual interval (`Idle`), after a given delay, or
    /// with back-off.
    async fn run_sync_step(&mut self, _: StepTrigger) -> Result<StepProgress, ConnectorFailure> {
        let interval_s = self.authority.every;
        let is_first_step = !self.has_started;
        self.has_started = true;

        // After a restart, continue the schedule from the last stored stamp, instead of asking again at once.
        if is_first_step && let Some(last) = find_last_stamp_time(&self.store, &self.log.id) {
            return Ok(StepProgress::Postponed(self.resume_schedule(last)));
        }

        // Request the stamp, and publish the outcome for the status report and metrics.
        let outcome = self.authority.timestamp_newest_checkpoint(&self.log, &self.store).await;
        self.status.failing.store(outcome.is_err(), Ordering::Relaxed);
        match outcome {
            Ok(Some(time)) => {
                self.status.last.store(time, Ordering::Relaxed);
                Ok(StepProgress::Idle)
            }

            // There was nothing new to stamp, so look again soon.
            Ok(None) => Ok(StepProgress::Postponed(Duration::from_secs(interval_s.min(RECHECK_SECONDS)))),

            // The authority answered with an HTTP error. Respect its `Retry-After` header.
            Err(error @ StampError::Status(_, retry_after)) => {
                Err(ConnectorFailure::new(&error).with_retry_after(retry_after))
            }
            Err(error) => Err(ConnectorFailure::new(&error)),
        }
    }
}

impl AuthorityClient {
    /// Asks the time-stamp authority to attest the current state of the hub's log, and stores its signed answer
    /// (the token) for auditors. That state is the newest checkpoint: the log's name, size and root hash. Returns
    /// the time that the authority stated, or `None` if there is no checkpoint or it has a token already.
    async fn timestamp_newest_checkpoint(&self, log: &LocalLog, store: &Store) -> Result<Option<u64>, StampError> {
        let Some(newest) = store.logs.head(&log.id)? else { return Ok(None) };
        let checkpoint = Checkpoint { origin: log.origin.clone(), size: newest.head.size, root: newest.head.root };

        let path = cresset_timestamp::response_path(&log.id, checkpoint.size);
        if Table::Timestamps.open(store).contains(row_name(&path))? {
            return Ok(None);
        }

        // Send an RFC 3161 request with a random nonce. The UUID serves only as a source of random bits.
        let (_, nonce) = uuid::Uuid::new_v4().as_u64_pair();
        let query = cresset_timestamp::encode_request(&checkpoint, nonce)?;
        let request = self.remote.build_post_request().header(CONTENT_TYPE, "application/timestamp-query").body(query);
        let response = self.remote.send(request, RESPONSE_BYTES_MAX).await?;
        if !response.status.is_success() {
            return Err(StampError::Status(response.status, connector::parse_retry_after(&response.headers)));
        }

        // The token must be for this checkpoint, and its nonce shows that it is not a replay of an earlier response.
        let token = TimestampToken::from_response(&response.body)?;
        token.check_covers_checkpoint(&checkpoint)?;
        if token.nonce != Some(nonce) {
            return Err(StampError::Nonce);
        }

        Table::Timestamps.open(store).set(row_name(&path), &response.body)?;
        Ok(Some(token.time.0))
    }
}

fn find_last_stamp_time(store: &Store, log: &LogId) -> Option<u64> {
    let paths = list_timestamp_paths(store, log, 0..=u64::MAX).ok()?;
    let response = Table::Timestamps.open(store).get(row_name(paths.last()?)).ok()??;
    Some(TimestampToken::from_response(&response).ok()?.time.0)
}

#[derive(Debug, Error)]
#[error("{}", self.problem())]
enum StampError {
    #[error(transparent)]
    Outbound(#[from] OutboundError),
    Status(StatusCode, Option<Duration>),
    #[error("unusable response: {0}")]
    Response(#[from] TimestampError),
    #[error("the response belongs to another request")]
    Nonce,
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl Diagnostic for StampError {
    fn problem(&self) -> Problem {
        match self {
            Self::Outbound(error) => error.problem(),
            Self::Status(status, _) => {
                Problem::hinted(format!("the time-stamp authority returned {status}"), "check `url` in [timestamps]")
            }
            Self::Store(error) => error.problem(),
            Self::Response(..) | Self::Nonce => Problem::new(self),
        }
    }
}

#[cfg(test)]
mod tests;
