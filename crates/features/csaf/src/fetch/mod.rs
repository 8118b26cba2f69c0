//! Fetches another provider's advisories, verifies them, and publishes them as this hub's contribution.
//!
//! Each file is recorded as processed after it is published, so a run resumes where the last one ended and retries
//! files that failed verification. The records in the clear contain only digests and UUIDs.
//!
//! Verified advisories are published in batches that share one log signature. Those that the provider has removed are
//! withdrawn.
//!
//! A withdrawal is final, and a list can be cut short by accident. So an advisory counts as removed only if its own
//! list was read in full, no list has its name, and its file is gone too. If many vanish at once, an operator decides.

mod error;
mod listing;
mod locations;
mod report;
mod source;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::digest::{SHA256, digest};
use cresset_gateway::connector::{
    Connector, ConnectorFailure, ConnectorHandle, ConnectorSchedule, Downloader, KeyFile, StepProgress, StepTrigger,
    is_mass_loss,
};
use cresset_gateway::{ConnectorDirection, GatewayContext, HubInfo};
use cresset_hub::catalog::ownership::derive_source_organisation_id;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::order::PublishParameters;
use cresset_hub::publish::intake::IntakeOptions;
use cresset_hub::publish::response::PublishResponse;
use cresset_hub::publish::submit::ReleaseRequest;
use cresset_hub::publish::{OwnershipClaim, Publisher};
use cresset_hub::tables::{Table, TableRows};
use cresset_hub::withdrawal::{Class, LocalWithdrawalRequest, Withdrawals};
use cresset_interop::csaf::{Advisory, CSAF_MEDIA_TYPE, DOCUMENT_BYTES_MAX};
use cresset_interop::json;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, SECONDS_PER_DAY};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use futures::StreamExt;
use serde::{Deserialize, Serialize};
use url::Url;

use self::error::{FetchError, Result};
use self::listing::Inventory;
use self::locations::{ListedAdvisory, derive_file_row, extract_file_name, parse_csaf_tlp};
use self::source::{METADATA_BYTES_MAX, RemoteProvider};
use crate::config::SourceConfig;

pub(crate) use self::report::FetchSummary;

#[derive(Clone)]
pub(crate) struct CsafFetcher {
    config: SourceConfig,
    hub: HubInfo,
    publisher: Arc<Publisher>,
    withdrawals: Arc<Withdrawals>,
    state: TableRows,
    /// Where the provider has each published advisory, by UUID. Encrypted, because a URL may hold a key.
    locations: TableRows,
    /// The backlog counts the files that failed in the last complete run.
    pub(crate) handle: ConnectorHandle,
}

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

    /// Adds a downloaded security advisory to the batch that awaits publication, if it is a new revision and this
    /// provider may change it: one vendor must not overwrite another's advisory. May first publish the batch to
    /// make room. Other files are recorded in `report` as refused, deferred or skipped.
    async fn import_advisory_if_new(
        &self,
        file: ListedAdvisory,
        document: Vec<u8>,
        batch: &mut AdvisoryBatch,
        report: &mut FetchSummary,
    ) -> Result<()> {
        // Require exactly one document, because a second would bypass the ownership check.
        let (advisory, label) = match cresset_tasks::block_in_place(|| parse_metadata_and_tlp(&document)) {
            Ok(head) => head,
            Err(reason) => return Ok(self.record_refusal_and_mark_processed(&file, &reason, report)?),
        };

        // An advisory without a sharing label (TLP) inherits that of the provider's list in which we found it. If a
        // stricter list was unreadable, it may be on that one too, so leave it for a later run.
        if label.is_none() && file.is_label_in_doubt {
            report.record_failure(&file.url, "no TLP stated: deferred until the stricter TLP feeds can be read");
            return Ok(());
        }

        // Fingerprint the content and label, to notice if the provider later changes them silently.
        let revision = RevisionRecord::new(&advisory, &document, label.or(file.label));
        let uuid = advisory.uuid();

        // Make room by publishing what has been collected so far.
        if !batch.can_add(&uuid, file.label) {
            self.publish_batch(std::mem::take(batch), report).await?;
        }

        // Compare the advisory with the revision that the hub already has.
        let status = self.claim_revision_if_new(&advisory).map_err(|error| FetchError::Paused(error.message))?;
        if matches!(status, RevisionStatus::New | RevisionStatus::Current) {
            let location = Location { list: file.list.clone(), file: file.url.to_string(), next_check: 0 };
            self.locations.set_json(uuid.hyphenated(), &location)?;
        }
        match status {
            // Not seen before, and now reserved for this provider.
            RevisionStatus::New => batch.add(uuid, PendingAdvisory { file, document, revision }),

            // We have this revision, so the file should be unchanged.
            RevisionStatus::Current => self.skip_or_report_silent_change(&file, uuid, &revision, report)?,

            // A withdrawal is final for its version.
            RevisionStatus::Returned => {
                report.record_failure(&file.url, "it was removed and withdrawn, and returns with its next revision");
                self.mark_processed(&file)?;
            }

            // Outdated, withdrawn, or owned by somebody else.
            RevisionStatus::Other => self.skip_file(&file, report)?,
        }
        Ok(())
    }

    /// Handles an advisory that was downloaded again under a revision number that we have already published. An
    /// identical file is skipped. If the provider has silently edited it, that is reported as a failure: the edit
    /// cannot be published, because a version must be identical at every hub.
    fn skip_or_report_silent_change(
        &self,
        file: &ListedAdvisory,
        uuid: ObjectUuid,
        revision: &RevisionRecord,
        report: &mut FetchSummary,
    ) -> Result<(), StoreError> {
        let Some(published) = self.state.get(&revision.row)? else {
            // Older releases of this program stored nothing to compare with. Take this file as the reference.
            self.state.set(&revision.row, &revision.value)?;
            return self.skip_file(file, report);
        };

        // A record is one byte for the sharing label (TLP; higher is stricter), followed by the file's hash.
        let has_stricter_tlp = revision.value.first() > published.first();
        let has_same_content = revision.value.get(1..) == published.get(1..);

        if has_stricter_tlp {
            // Not marked as processed, so every run reports it until the operator withdraws it or the provider revises it.
            let remedy = format!("run `cresset withdraw {}`", uuid.hyphenated());
            report.record_failure(&file.url, &format!("its TLP became stricter without a new revision: {remedy}"));
            return Ok(());
        }
        if has_same_content {
            return self.skip_file(file, report);
        }

        // The content differs. Report that once, and do not download this file again until it changes.
        report.record_failure(&file.url, "it changed without a new revision, so the hub keeps the earlier content");
        self.mark_processed(file)
    }

    /// Claims a revision for this provider, unless it is known or has another owner. The document's publisher field is untrusted.
    fn claim_revision_if_new(&self, advisory: &Advisory) -> Result<RevisionStatus, ServiceError> {
        let object = advisory.uuid();
        let organisation = derive_source_organisation_id(&format!("csaf/{}", self.config.name));

        // Release 0.2.0 recorded ownership in the fetcher's state.
        if self.state.contains(format!("object/{}", object.hyphenated()))? {
            self.publisher.assign_to_organisation(&object, &organisation)?;
        }
        let claim =
            OwnershipClaim { organisation, object, media_type: CSAF_MEDIA_TYPE, version: Some(advisory.version) };

        if self.publisher.has_other_owner(&claim)? {
            return Ok(RevisionStatus::Other);
        }

        if let Some(newest) = self.publisher.list_known_versions(&object)?.pop() {
            // Never republish an advisory that the operator has withdrawn.
            let is_live = newest.is_live_local();
            let may_return = !is_live && self.state.contains(removal_row(&object, newest.version()))?;
            if newest.version() > advisory.version || !(is_live || may_return) {
                return Ok(RevisionStatus::Other);
            }
            if newest.version() == advisory.version {
                return Ok(if is_live { RevisionStatus::Current } else { RevisionStatus::Returned });
            }
        }

        self.publisher.claim_object(&claim).map(|()| RevisionStatus::New)
    }

    /// Publishes a batch. An invalid advisory fails the whole request, so a rejected batch is halved until it is
    /// isolated.
    async fn publish_batch(&self, batch: AdvisoryBatch, report: &mut FetchSummary) -> Result<()> {
        let mut parts = vec![batch.files.iter().collect::<Vec<_>>()];
        while let Some(mut part) = parts.pop().filter(|part| !part.is_empty()) {
            let Some(rejection) = self.publish_advisories_or_return_rejection(&part, batch.label, report).await? else {
                continue;
            };

            if let [(_, invalid)] = part.as_slice() {
                self.record_refusal_and_mark_processed(&invalid.file, &rejection.message, report)?;
            } else {
                let second_half = part.split_off(part.len() / 2);
                parts.extend([second_half, part]);
            }
        }

        Ok(())
    }

    /// Publishes advisories in one request, and records the results. Returns the rejection if one of them is invalid.
    async fn publish_advisories_or_return_rejection(
        &self,
        part: &[(&ObjectUuid, &PendingAdvisory)],
        label: Option<Tlp>,
        report: &mut FetchSummary,
    ) -> Result<Option<ServiceError>> {
        let documents: Vec<&[u8]> = part.iter().map(|(_, advisory)| advisory.document.as_slice()).collect();
        let response = match self.publish_documents(documents.join(&b'\n'), label).await {
            Ok(response) => response,
            Err(error) if error.kind == ErrorKind::Invalid => return Ok(Some(error)),
            // The fault is the hub's, so smaller parts would fail too.
            Err(error) => return Err(FetchError::Paused(error.message)),
        };

        for (uuid, advisory) in part {
            let object = response.objects.iter().find(|object| object.uuid == uuid.hyphenated());
            if let Some(reason) = object.and_then(|object| object.refused.as_ref()) {
                // The rejection may be temporary, so the file is retried in the next run.
                report.record_refusal(&advisory.file.url, reason);
                continue;
            }

            report.published += 1;
            self.state.set(&advisory.revision.row, &advisory.revision.value)?;
            self.mark_processed(&advisory.file)?;
        }
        Ok(None)
    }

    /// Publishes advisories. `label` applies to those that state no TLP.
    async fn publish_documents(&self, documents: Vec<u8>, label: Option<Tlp>) -> Result<PublishResponse, ServiceError> {
        let terms = self.publisher.resolve_parameters(&self.config.terms("csaf"));
        let terms = terms.map_err(|error| ServiceError::retryable_error(error.message))?;
        let parameters = PublishParameters { media_type: Some(CSAF_MEDIA_TYPE.to_owned()), ..terms };
        let options = IntakeOptions { label: label.or(self.config.label), ..IntakeOptions::default() };
        let (native, parameters) =
            self.publisher.normalise_document_and_pin_inputs(documents, options, None, parameters).await?;
        self.publisher.release_or_hold(ReleaseRequest::unattended(native, parameters)).await
    }

    fn record_refusal_and_mark_processed(
        &self,
        file: &ListedAdvisory,
        reason: &str,
        report: &mut FetchSummary,
    ) -> Result<(), StoreError> {
        report.record_refusal(&file.url, reason);
        self.mark_processed(file)
    }

    fn skip_file(&self, file: &ListedAdvisory, report: &mut FetchSummary) -> Result<(), StoreError> {
        report.skipped += 1;
        self.mark_processed(file)
    }

    /// Withdraws what the provider has removed, or reports it if that is too much.
    async fn withdraw_removed_advisories(
        &self,
        source: &RemoteProvider<'_>,
        inventory: &Inventory,
        report: &mut FetchSummary,
    ) -> Result<()> {
        let mut removed = Vec::new();
        let unlisted = cresset_tasks::block_in_place(|| self.find_unlisted_advisories(inventory))?;
        let are_many = unlisted.len() > EVERY_RUN_MAX;
        for advisory in unlisted {
            match source.download(&advisory.file, DOCUMENT_BYTES_MAX).await {
                // Object stores return 403 for a missing file. Access is not lost, because its list was readable.
                Err(FetchError::Status { status: 403 | 404 | 410, .. }) => removed.push(advisory),
                Err(error) if error.is_throttled() || error.is_outage() => return Err(error),
                _ if are_many => {
                    let next_check = self.hub.now().0 + SECONDS_PER_DAY;
                    let location = Location { list: advisory.list, file: advisory.file.into(), next_check };
                    cresset_tasks::block_in_place(|| self.locations.set_json(advisory.uuid.hyphenated(), &location))?;
                }
                _ => {}
            }
        }

        let needs_operator = is_mass_loss(removed.len(), inventory.file_names.len());
        for advisory in &removed {
            if needs_operator {
                let remedy = format!("if that is intended, run `cresset withdraw {}`", advisory.uuid.hyphenated());
                report.record_failure(&advisory.file, &format!("many advisories vanished at once: {remedy}"));
            } else {
                cresset_tasks::block_in_place(|| self.withdraw_advisory(advisory))?;
            }
        }
        Ok(())
    }

    fn find_unlisted_advisories(&self, inventory: &Inventory) -> Result<Vec<UnlistedAdvisory>> {
        let mut unlisted = Vec::new();
        for (name, row) in self.locations.read_range("", "", usize::MAX)? {
            let Ok(uuid) = ObjectUuid::parse_hyphenated(&name) else { continue };
            let Ok(Location { list, file, next_check }) = serde_json::from_slice(&row) else { continue };
            let Ok(file) = Url::parse(&file) else { continue };
            if !inventory.complete_lists.contains(&list) || inventory.file_names.contains(extract_file_name(&file)) {
                continue;
            }
            if self.hub.now().0 < next_check {
                continue;
            }

            // One on hold is found again once it is released. An operator's own revision is not the provider's to remove.
            let Some(newest) = self.publisher.list_known_versions(&uuid)?.pop() else { continue };
            if newest.is_live_local() && self.state.contains(revision_row(&uuid, newest.version()))? {
                unlisted.push(UnlistedAdvisory { uuid, version: newest.version(), file, list });
            }
            if unlisted.len() == CHECKS_MAX {
                break;
            }
        }
        Ok(unlisted)
    }

    /// Withdraws with the class `error`, so that recipients keep a hidden copy and a later revision can follow.
    fn withdraw_advisory(&self, advisory: &UnlistedAdvisory) -> Result<()> {
        let request = LocalWithdrawalRequest {
            uuid: advisory.uuid,
            class: Class::Error,
            reason: "removed by the provider".to_owned(),
            by: format!("connector {}", self.config.name),
        };
        self.withdrawals
            .withdraw_up_to(&request, advisory.version)
            .map_err(|error| FetchError::Paused(error.message))?;
        tracing::info!(provider = self.config.name, object = %advisory.uuid.hyphenated(), "withdrew a removed advisory");

        // The file is looked at again if it returns.
        let removal = (removal_row(&advisory.uuid, advisory.version), Some(Vec::new()));
        Ok(self.state.commit_changes([removal, (derive_file_row(&advisory.file), None)])?)
    }
}

/// The key and value that mark a file as processed. Includes our version, since another release may accept a rejected file.
fn build_processed_record(file: &ListedAdvisory) -> (String, Vec<u8>) {
    let label = file.label.map_or("", |label| label.label());
    let mark = format!("{} {label} {} {}", file.updated, file.list, env!("CARGO_PKG_VERSION"));
    (derive_file_row(&file.url), digest(&SHA256, mark.as_bytes()).as_ref().to_vec())
}

/// A batch is published when it reaches this many advisories or bytes.
const BATCH_FILES_MAX: usize = 64;
const BATCH_BYTES_MAX: usize = 4 << 20;

/// Advisories that await publishing, all from lists with the same TLP label.
#[derive(Default)]
struct AdvisoryBatch {
    files: BTreeMap<ObjectUuid, PendingAdvisory>,
    label: Option<Tlp>,
    bytes: usize,
}

impl AdvisoryBatch {
    /// Returns whether an advisory fits. A batch has one label, and at most one revision of each advisory.
    fn can_add(&self, uuid: &ObjectUuid, label: Option<Tlp>) -> bool {
        let is_full = self.files.len() >= BATCH_FILES_MAX || self.bytes >= BATCH_BYTES_MAX;
        !is_full && self.label == label && !self.files.contains_key(uuid)
    }

    /// Adds an advisory, whose label becomes that of the batch.
    fn add(&mut self, uuid: ObjectUuid, advisory: PendingAdvisory) {
        self.label = advisory.file.label;
        self.bytes += advisory.document.len();
        self.files.insert(uuid, advisory);
    }
}

/// A verified advisory in a batch.
struct PendingAdvisory {
    file: ListedAdvisory,
    document: Vec<u8>,
    revision: RevisionRecord,
}

/// The stored fingerprint of a published revision, used to detect changes to its file.
struct RevisionRecord {
    row: String,
    /// The rank of the revision's TLP, followed by the file's SHA-256.
    value: Vec<u8>,
}

impl RevisionRecord {
    fn new(advisory: &Advisory, document: &[u8], label: Option<Tlp>) -> Self {
        // An unlabelled advisory stays at this hub, so it ranks strictest.
        let mut value = vec![label.map_or(u8::MAX, |label| label as u8)];
        value.extend_from_slice(digest(&SHA256, document).as_ref());
        Self { row: revision_row(&advisory.uuid(), advisory.version), value }
    }
}

/// How a fetched advisory relates to the versions that the hub has.
enum RevisionStatus {
    /// A new advisory or revision, which is now claimed for this provider.
    New,
    /// The revision last fetched from this provider.
    Current,
    /// The revision that was withdrawn because the provider had removed it.
    Returned,
    /// An older revision, a withdrawn advisory, or an advisory with another owner.
    Other,
}

fn parse_metadata_and_tlp(document: &[u8]) -> Result<(Advisory, Option<Tlp>), String> {
    let parsed = json::parse_large(document).map_err(|error| error.to_string())?;
    let advisory = Advisory::read(&parsed).map_err(|error| error.to_string())?;
    let label = ["document", "distribution", "tlp", "label"].into_iter().try_fold(&parsed, |value, key| value.get(key));
    let label = label.and_then(|label| parse_csaf_tlp(&label.text()?));
    Ok((advisory, label))
}

/// Maximum unlisted files that one run asks the provider for.
const CHECKS_MAX: usize = 1_000;
/// Beyond this many, a file that is still there is asked for only once a day.
const EVERY_RUN_MAX: usize = 100;

/// Where the provider last offered an advisory.
#[derive(Serialize, Deserialize)]
struct Location {
    list: String,
    file: String,
    /// The file is not asked for before this time, because it was still there although no list names it.
    next_check: u64,
}

/// A shared advisory that the provider no longer lists.
struct UnlistedAdvisory {
    uuid: ObjectUuid,
    version: ObjectVersion,
    file: Url,
    list: String,
}

/// The row of a revision that was fetched from this provider.
fn revision_row(uuid: &ObjectUuid, version: ObjectVersion) -> String {
    format!("revision/{}/{version}", uuid.hyphenated())
}

/// The row of a revision that this connector has withdrawn.
fn removal_row(uuid: &ObjectUuid, version: ObjectVersion) -> String {
    format!("removal/{}/{version}", uuid.hyphenated())
}
