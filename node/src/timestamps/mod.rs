//! Has the own log's newest checkpoint time-stamped at intervals (`protocol-spec/14-timestamps.md`).
//!
//! Nothing waits for the authority. While it is away the hub retries, and the auditor later sees a gap.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use cresset_gateway::outbound::{OutboundError, Remote};
use cresset_gateway::outbound_section;
use cresset_hub::log::LocalLog;
use cresset_protocol::ids::{LogId, TreeSize};
use cresset_protocol::log::checkpoint::Checkpoint;
use cresset_provenance::export::UnfinishedBundle;
use cresset_provenance::{Store, StoreError};
use cresset_timestamp::{DIRECTORY, RESPONSE_BYTES_MAX, TimestampError, Token};
use serde::Deserialize;
use thiserror::Error;

/// Pause after a failure, unless the interval is shorter.
const RETRY_SECONDS: u64 = 60;

outbound_section! {
    /// `[timestamps]`
    #[derive(Clone, Debug, Deserialize)]
    #[serde(deny_unknown_fields)]
    pub(crate) struct TimestampConfig {
        /// The authority's URL, HTTP or HTTPS.
        url: String,
        /// Seconds between time stamps.
        #[serde(default = "hourly", deserialize_with = "cresset_hub::duration::deserialize")]
        every: u64,
    }
}

const fn hourly() -> u64 {
    3_600
}

impl TimestampConfig {
    /// Validates the settings. Nothing is sent yet.
    pub(crate) fn authority(&self) -> Result<Authority, OutboundError> {
        let egress = self.egress();
        Ok(Authority { remote: Remote::for_signed_responses(&self.url, &egress)?, every: self.every.max(1) })
    }
}

/// What the metrics show.
#[derive(Debug, Default)]
pub(crate) struct TimestampStatus {
    /// The authority's time in the newest token; 0 for none.
    pub(crate) last: AtomicU64,
    /// Whether the last request failed.
    pub(crate) failing: AtomicBool,
}

/// A client of one time-stamp authority.
pub(crate) struct Authority {
    remote: Remote,
    every: u64,
}

impl Authority {
    /// Runs until it is dropped.
    pub(crate) async fn run(self, log: Arc<LocalLog>, status: Arc<TimestampStatus>) {
        // A restart neither spends another token, which authorities charge for, nor postpones the next one.
        let last = newest_time(&log.store, &log.id).unwrap_or(0);
        status.last.store(last, Ordering::Relaxed);
        let mut pause = (last + self.every).saturating_sub(log.now().0).min(self.every);
        loop {
            tokio::time::sleep(Duration::from_secs(pause)).await;
            let outcome = self.stamp(&log).await;
            let was_failing = status.failing.swap(outcome.is_err(), Ordering::Relaxed);
            pause = self.every.min(RETRY_SECONDS);
            match outcome {
                Ok(Some(time)) => {
                    status.last.store(time, Ordering::Relaxed);
                    pause = self.every;
                    if was_failing {
                        tracing::info!("checkpoints are time-stamped again");
                    }
                }
                Err(error) if !was_failing => tracing::warn!(%error, "cannot get a time stamp; retrying"),
                Ok(None) | Err(_) => {}
            }
        }
    }

    /// Gets and stores a token for the newest checkpoint, unless it has one. Returns the authority's time.
    async fn stamp(&self, log: &LocalLog) -> Result<Option<u64>, StampError> {
        let Some(newest) = log.store.head(&log.id)? else { return Ok(None) };
        let checkpoint = Checkpoint { origin: log.origin.clone(), size: newest.head.size, root: newest.head.root };
        let name = cresset_timestamp::path(&log.id, checkpoint.size);
        if log.store.cursor(&name)?.is_some() {
            return Ok(None);
        }
        let (_, nonce) = uuid::Uuid::new_v4().as_u64_pair();
        let query = cresset_timestamp::request(&checkpoint, nonce)?;
        let request = self.remote.post().header(CONTENT_TYPE, "application/timestamp-query").body(query);
        let response = self.remote.send(request, RESPONSE_BYTES_MAX).await?;
        if !response.status.is_success() {
            return Err(StampError::Status(response.status));
        }
        let token = Token::from_response(&response.body)?;
        token.covers(&checkpoint)?;
        if token.nonce != Some(nonce) {
            return Err(StampError::Nonce);
        }
        log.store.set_cursor(&name, &response.body)?;
        Ok(Some(token.time.0))
    }
}

/// Adds the tokens over the bundle's leaves.
pub(crate) fn export(store: &Store, bundle: &mut UnfinishedBundle) -> Result<(), StoreError> {
    let logs: Vec<_> = bundle.logs().iter().map(|listed| (listed.log, listed.size)).collect();
    for (log, size) in logs {
        for path in paths(store, &log, size)? {
            if let Some(response) = store.cursor(&path)? {
                bundle.add_unlisted(&path, &response)?;
            }
        }
    }
    Ok(())
}

/// The bundle paths of a log's tokens up to a size, ascending. Each is stored as the cursor of that name.
fn paths(store: &Store, log: &LogId, size: TreeSize) -> Result<Vec<String>, StoreError> {
    let prefix = format!("{DIRECTORY}/{log}/");
    let paths = store.cursor_names(&prefix)?.into_iter().map(|name| format!("{prefix}{name}"));
    Ok(paths.filter(|path| cresset_timestamp::parse_path(path).is_some_and(|(_, stamped)| stamped <= size)).collect())
}

fn newest_time(store: &Store, log: &LogId) -> Option<u64> {
    let response = store.cursor(paths(store, log, TreeSize(u64::MAX)).ok()?.last()?).ok()??;
    Some(Token::from_response(&response).ok()?.time.0)
}

/// Why a checkpoint got no time stamp.
#[derive(Debug, Error)]
enum StampError {
    #[error(transparent)]
    Outbound(#[from] OutboundError),
    #[error("the authority answers {0}; check `url` in [timestamps]")]
    Status(StatusCode),
    #[error("unusable response: {0}")]
    Response(#[from] TimestampError),
    #[error("the response belongs to another request")]
    Nonce,
    #[error(transparent)]
    Store(#[from] StoreError),
}

#[cfg(test)]
mod tests;
