//! Fetches another provider's advisories, verifies them, and publishes them as this hub's contribution.
//!
//! What was dealt with is recorded file by file, after it is published. So a run resumes wherever the last one ended, and a file that
//! fails verification is tried again. The records hold digests and UUIDs only.

mod listing;
mod publish;
mod source;

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use cresset_gateway::outbound::OutboundError;
use cresset_gateway::storage::KeyValues;
use cresset_gateway::{GatewayContext, HubInfo, TargetStatus};
use cresset_hub::publish::Publisher;
use cresset_provenance::StoreError;
use data_encoding::HEXLOWER;
use futures::StreamExt;
use thiserror::Error;

use crate::config::SourceConfig;
use listing::Listed;
use publish::Batch;
use source::Source;

/// Files that are downloaded at a time.
const DOWNLOADS_MAX: usize = 2;
/// Longest pause after a run that stopped.
const RETRY_SECONDS: u64 = 60;
/// Failed files of a run that are logged one by one.
const LOGGED_MAX: usize = 100;

/// The fetcher for one provider.
pub(crate) struct Fetcher {
    config: SourceConfig,
    hub: HubInfo,
    publisher: Arc<Publisher>,
    state: KeyValues,
    status: parking_lot::Mutex<TargetStatus>,
}

/// What a run did, in files.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Report {
    pub(crate) published: usize,
    /// Dealt with before, or published by somebody else.
    pub(crate) skipped: usize,
    /// Not verified, or not accepted by the hub.
    pub(crate) failed: usize,
}

/// Why a file was not fetched, or a run stopped.
#[derive(Debug, Error)]
pub(crate) enum FetchError {
    #[error(transparent)]
    Outbound(#[from] OutboundError),
    #[error("{url} answers with status {status}")]
    Status { url: String, status: u16 },
    #[error("{0}")]
    Invalid(String),
    #[error("the hub cannot publish at the moment: {0}")]
    Paused(String),
    #[error(transparent)]
    Store(#[from] StoreError),
}

impl FetchError {
    /// Whether other files of the provider may be fine.
    fn is_of_one_file(&self) -> bool {
        match self {
            Self::Outbound(error) => !matches!(error, OutboundError::Connection(_) | OutboundError::Timeout),
            Self::Status { status, .. } => !matches!(status, 429 | 502..=504),
            Self::Invalid(_) => true,
            Self::Paused(_) | Self::Store(_) => false,
        }
    }
}

impl Fetcher {
    pub(crate) fn new(context: &GatewayContext, config: SourceConfig) -> Self {
        let state = context.storage.key_values(format!("csaf/source/{}/", config.name));
        let status = TargetStatus { kind: "csaf".to_owned(), name: config.name.clone(), ..TargetStatus::default() };
        Self { config, hub: context.hub.clone(), publisher: context.publisher.clone(), state, status: status.into() }
    }

    /// How the runs since the start went. Its backlog is the files that the last complete run could not take.
    pub(crate) fn status(&self) -> TargetStatus {
        self.status.lock().clone()
    }

    /// Fetches at the configured interval.
    pub(crate) async fn run(&self) {
        let provider = self.config.name.as_str();
        if self.config.every == 0 {
            return;
        }
        loop {
            let mut pause = self.config.every;
            // A hub that has just started cannot publish yet.
            if self.publisher.check_ready().is_err() {
                pause = 1;
            } else {
                match self.fetch().await {
                    Ok(Report { published, skipped, failed }) => {
                        tracing::info!(provider, published, skipped, failed, "fetched advisories");
                        let mut status = self.status.lock();
                        (status.backlog, status.last_success, status.error) =
                            (failed as u64, Some(self.hub.now().0), None);
                    }
                    Err(error) => {
                        tracing::warn!(provider, %error, "fetching advisories stopped, and will resume");
                        self.status.lock().error = Some(error.to_string());
                        pause = pause.min(RETRY_SECONDS);
                    }
                }
            }
            tokio::time::sleep(Duration::from_secs(pause)).await;
        }
    }

    /// One run.
    pub(crate) async fn fetch(&self) -> Result<Report, FetchError> {
        let source = Source::open(&self.config).await?;
        let (mut report, mut new) = (Report::default(), Vec::new());
        for file in listing::read(&source, self.config.since).await? {
            let (row, mark) = record_of(&file);
            if self.state.get(&row)? == Some(mark) { report.skipped += 1 } else { new.push(file) }
        }
        let (source, now) = (&source, self.hub.now().0);
        let downloads = new.into_iter().map(|file| async move { (source.verified(&file, now).await, file) });
        let mut downloads = futures::stream::iter(downloads).buffered(DOWNLOADS_MAX);
        let (mut batch, mut outcome) = (Batch::default(), Ok(()));
        while let Some((document, file)) = downloads.next().await {
            match document {
                Ok(document) => self.accept(file, document, &mut batch, &mut report).await?,
                Err(error) if error.is_of_one_file() => self.fail(&file, &error.to_string(), &mut report),
                Err(error) => {
                    outcome = Err(error);
                    break;
                }
            }
        }
        self.publish(batch, &mut report).await?;
        outcome.map(|()| report)
    }

    fn fail(&self, file: &Listed, reason: &str, report: &mut Report) {
        report.failed += 1;
        if report.failed <= LOGGED_MAX {
            tracing::warn!(provider = self.config.name, url = %file.url, reason, "an advisory was not taken");
        }
    }

    /// Records that a file needs no further look until the provider changes it.
    fn finish(&self, file: &Listed) -> Result<(), StoreError> {
        let (row, mark) = record_of(file);
        self.state.set(&row, &mark)
    }
}

/// The row of a file, and its value once the file is dealt with. Another release may accept what this one refuses.
fn record_of(file: &Listed) -> (String, Vec<u8>) {
    let mark = format!("{} {}", file.updated, env!("CARGO_PKG_VERSION"));
    let row = format!("file/{}", HEXLOWER.encode(digest(&SHA256, file.url.as_str().as_bytes()).as_ref()));
    (row, digest(&SHA256, mark.as_bytes()).as_ref().to_vec())
}
