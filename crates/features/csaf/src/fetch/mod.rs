//! Fetches another provider's advisories, verifies them, and publishes them as this hub's contribution.
//!
//! Each file is recorded as processed after it is published, so a run resumes where the last one ended and retries files that
//! failed verification. The records in the clear contain only digests and UUIDs.

mod error;
mod fetcher;
mod listing;
mod locations;
mod publish;
mod report;
mod source;

use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use cresset_gateway::connector::{
    Connector, ConnectorFailure, ConnectorHandle, ConnectorSchedule, Downloader, KeyFile, StepProgress, StepTrigger,
};
use cresset_gateway::{ConnectorDirection, GatewayContext};
use cresset_hub::tables::Table;
use cresset_provenance::StoreError;
use futures::StreamExt;

use crate::config::SourceConfig;
use error::FetchError;
pub(crate) use fetcher::CsafFetcher;
use locations::{ListedAdvisory, derive_file_row};
use publish::AdvisoryBatch;
pub(crate) use report::FetchSummary;
use source::{METADATA_BYTES_MAX, RemoteProvider};

const DOWNLOADS_MAX: usize = 2;
/// To check whether the provider is down, its metadata is fetched after the first unavailable file, then once per this many.
const OUTAGES_PER_CHECK: usize = 8;
/// Pause while the hub cannot publish, as just after its start.
const NOT_READY_PAUSE: Duration = Duration::from_secs(1);

impl Connector for CsafFetcher {
    async fn run_sync_step(&mut self, _: StepTrigger) -> Result<StepProgress, ConnectorFailure> {
        if self.publisher.check_ready().is_err() {
            return Ok(StepProgress::Postponed(NOT_READY_PAUSE));
        }
        let report = self
            .fetch_and_publish_advisories()
            .await
            .map_err(|error| ConnectorFailure::new(&error).with_retry_after(error.retry_after()))?;
        let FetchSummary { published, skipped, failed, .. } = report;
        tracing::info!(provider = self.config.name, published, skipped, failed, "fetched advisories");
        self.handle.set_backlog(failed as u64);
        self.handle.set_item_problem(report.summarise_faults());
        Ok(StepProgress::Idle)
    }
}

impl CsafFetcher {
    pub(crate) fn new(context: &GatewayContext, config: SourceConfig) -> Self {
        context.publisher.register_connector(&format!("csaf/{}", config.name), config.terms("csaf").source);

        let state = context.storage.open(Table::CsafSources).with_prefix(format!("{}/", config.name));
        let schedule = ConnectorSchedule::from_interval_s(config.every);
        let handle = ConnectorHandle::new(&context.hub, "csaf", &config.name, ConnectorDirection::Pull, schedule);
        Self {
            hub: context.hub.clone(),
            publisher: context.publisher.clone(),
            withdrawals: context.withdrawals.clone(),
            locations: context.storage.open(Table::CsafLocations).with_prefix(format!("{}/location/", config.name)),
            config,
            state,
            handle,
        }
    }

    /// Downloads a provider's new security advisories, verifies them and publishes them at this hub. Returns a
    /// summary of what became of the files. One bad file does not fail the run, but a provider that is down or
    /// throttles requests does. The advisories fetched until then are kept, so the next run need not start over.
    pub(crate) async fn fetch_and_publish_advisories(&self) -> Result<FetchSummary, FetchError> {
        let key_file = self.config.key_file.as_deref().map(|path| KeyFile { path, header: None });
        let downloader = Downloader::new(&self.handle, &self.config.url, self.config.egress(), key_file)
            .map_err(|problem| FetchError::Invalid(problem.message))?;

        match self.fetch_with(&downloader).await {
            Err(FetchError::Invalid(reason)) => Err(FetchError::Invalid(downloader.redactor().redact(&reason))),
            outcome => outcome,
        }
    }

    async fn fetch_with(&self, downloader: &Downloader) -> Result<FetchSummary, FetchError> {
        // Ask the provider what it offers, and leave out what earlier runs have dealt with.
        let source = RemoteProvider::fetch_metadata_and_keys(&self.config, downloader).await?;
        let mut report = FetchSummary::new(&self.config.name, downloader.redactor().clone());
        let (listed_files, inventory) = listing::list_advisories(&source, self.config.since, &mut report).await?;
        let mut new_files = Vec::new();
        for file in listed_files {
            let (row, mark) = build_processed_record(&file);
            if self.state.get(row)? == Some(mark) {
                report.skipped += 1;
            } else {
                new_files.push(file);
            }
        }

        // Download a few files at a time, and verify each against the provider's keys.
        let source = &source;
        let now = self.hub.now().0;
        let downloads =
            new_files.into_iter().map(|file| async move { (source.download_and_verify(&file, now).await, file) });
        let mut downloads = futures::stream::iter(downloads).buffered(DOWNLOADS_MAX);

        // Collect the verified files. A bad file is only reported, but an unavailable provider ends the run.
        let mut batch = AdvisoryBatch::default();
        let mut outages_in_a_row = 0;
        let outcome = loop {
            let Some((download, file)) = downloads.next().await else { break Ok(()) };
            match download {
                Ok(document) => {
                    outages_in_a_row = 0;
                    self.import_advisory_if_new(file, document, &mut batch, &mut report).await?;
                }
                Err(error) if error.is_throttled() => break Err(error),
                Err(error) => {
                    report.record_failure(&file.url, &error.to_string());

                    // Tell an unavailable file from a provider that is down, by asking for its metadata.
                    outages_in_a_row = if error.is_outage() { outages_in_a_row + 1 } else { 0 };
                    if outages_in_a_row % OUTAGES_PER_CHECK == 1
                        && let Err(unavailable) = source.download(&source.url, METADATA_BYTES_MAX).await
                    {
                        break Err(unavailable);
                    }
                }
            }
        };

        // Publish what was verified even if the run ended early.
        self.publish_batch(batch, &mut report).await?;
        outcome?;

        self.withdraw_removed_advisories(source, &inventory, &mut report).await?;
        Ok(report)
    }

    /// Marks a file as processed, so that it is skipped until the provider changes it.
    fn mark_processed(&self, file: &ListedAdvisory) -> Result<(), StoreError> {
        let (row, mark) = build_processed_record(file);
        self.state.set(row, &mark)
    }
}

/// The key and value that mark a file as processed. Includes our version, since another release may accept a rejected file.
fn build_processed_record(file: &ListedAdvisory) -> (String, Vec<u8>) {
    let label = file.label.map_or("", |label| label.label());
    let mark = format!("{} {label} {} {}", file.updated, file.list, env!("CARGO_PKG_VERSION"));
    (derive_file_row(&file.url), digest(&SHA256, mark.as_bytes()).as_ref().to_vec())
}
