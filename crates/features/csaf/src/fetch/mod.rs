//! Fetches another provider's advisories, verifies them, and publishes them as this hub's contribution.
//!
//! What was dealt with is recorded file by file, after it is published. So a run resumes wherever the last one ended, and a file that
//! fails verification is tried again. The records hold digests and UUIDs only.

mod error;
mod listing;
mod locations;
mod publish;
mod report;
mod source;

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use cresset_gateway::connector::{Connector, Failure, Handle, Progress, Schedule, Trigger};
use cresset_gateway::storage::KeyValues;
use cresset_gateway::{Direction, GatewayContext, HubInfo};
use cresset_hub::datasets::Dataset;
use cresset_hub::publish::Publisher;
use cresset_provenance::StoreError;
use data_encoding::HEXLOWER;
use futures::StreamExt;

use crate::config::SourceConfig;
use error::FetchError;
use locations::Listed;
use publish::Batch;
pub(crate) use report::Report;
use source::{METADATA_BYTES_MAX, Source};

/// Files that are downloaded at a time.
const DOWNLOADS_MAX: usize = 2;
/// While files are unavailable, the metadata tells whether the provider is down. It is fetched at the first, then once for so many.
const OUTAGES_PER_CHECK: usize = 8;
/// Pause while the hub cannot publish, as just after its start.
const NOT_READY_PAUSE: Duration = Duration::from_secs(1);

/// The fetcher for one provider.
#[derive(Clone)]
pub(crate) struct Fetcher {
    config: SourceConfig,
    hub: HubInfo,
    publisher: Arc<Publisher>,
    state: KeyValues,
    /// Its backlog is the files that the last complete run could not take.
    pub(crate) handle: Handle,
}

impl Connector for Fetcher {
    async fn step(&mut self, _: Trigger) -> Result<Progress, Failure> {
        if self.publisher.check_ready().is_err() {
            return Ok(Progress::Postponed(NOT_READY_PAUSE));
        }
        let report = self.fetch().await.map_err(|error| Failure::new(&error).with_retry_after(error.retry_after()))?;
        let Report { published, skipped, failed, .. } = report;
        tracing::info!(provider = self.config.name, published, skipped, failed, "fetched advisories");
        self.handle.set_backlog(failed as u64);
        self.handle.set_problem(report.problem());
        Ok(Progress::Idle)
    }
}

impl Fetcher {
    pub(crate) fn new(context: &GatewayContext, config: SourceConfig) -> Self {
        let state = context.storage.key_values(Dataset::CsafSources).below(&format!("{}/", config.name));
        let handle = Handle::new(&context.hub, "csaf", &config.name, Direction::Pull, Schedule::every(config.every));
        Self { config, hub: context.hub.clone(), publisher: context.publisher.clone(), state, handle }
    }

    /// One run. It fails only if the provider itself is down or asks for a pause, and then keeps what it has taken.
    pub(crate) async fn fetch(&self) -> Result<Report, FetchError> {
        let source = Source::open(&self.config).await?;
        let mut report = Report::new(&self.config.name);
        let mut new = Vec::new();
        for file in listing::read(&source, self.config.since, &mut report).await? {
            let (row, mark) = record_of(&file);
            if self.state.get(&row)? == Some(mark) { report.skipped += 1 } else { new.push(file) }
        }
        let source = &source;
        let now = self.hub.now().0;
        let downloads = new.into_iter().map(|file| async move { (source.verified(&file, now).await, file) });
        let mut downloads = futures::stream::iter(downloads).buffered(DOWNLOADS_MAX);
        let mut batch = Batch::default();
        let mut outcome = Ok(());
        let mut outages = 0;
        while let Some((document, file)) = downloads.next().await {
            outages = if document.as_ref().is_err_and(FetchError::is_outage) { outages + 1 } else { 0 };
            match document {
                Ok(document) => self.accept(file, document, &mut batch, &mut report).await?,
                Err(error) if error.is_throttled() => outcome = Err(error),
                Err(error) => report.fail(&file.url, &error.to_string()),
            }
            if outcome.is_ok() && outages % OUTAGES_PER_CHECK == 1 {
                outcome = source.get(&source.url, METADATA_BYTES_MAX).await.map(drop);
            }
            if outcome.is_err() {
                break;
            }
        }
        self.publish(batch, &mut report).await?;
        outcome.map(|()| report)
    }

    /// Records that a file needs no further look until the provider changes it.
    fn finish(&self, file: &Listed) -> Result<(), StoreError> {
        let (row, mark) = record_of(file);
        self.state.set(&row, &mark)
    }
}

/// The row of a file, and its value once the file is dealt with. Another release may accept what this one refuses.
fn record_of(file: &Listed) -> (String, Vec<u8>) {
    let mark =
        format!("{} {} {}", file.updated, file.label.map_or("", |label| label.label()), env!("CARGO_PKG_VERSION"));
    let row = format!("file/{}", HEXLOWER.encode(digest(&SHA256, file.url.as_str().as_bytes()).as_ref()));
    (row, digest(&SHA256, mark.as_bytes()).as_ref().to_vec())
}
