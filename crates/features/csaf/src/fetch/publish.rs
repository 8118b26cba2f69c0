//! Publishes verified advisories in batches that share one log signature.

use std::collections::BTreeMap;

use aws_lc_rs::digest::{SHA256, digest};
use cresset_gateway::submissions::unattended_release;
use cresset_hub::catalog::ownership::source_organisation;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::order::PublishParameters;
use cresset_hub::publish::OwnershipClaim;
use cresset_hub::publish::intake::IntakeOptions;
use cresset_hub::publish::response::PublishResponse;
use cresset_interop::csaf::{Advisory, CSAF_MEDIA_TYPE};
use cresset_interop::json;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;

use super::CsafFetcher;
use super::error::{FetchError, Result};
use super::listing::tlp;
use super::locations::ListedAdvisory;
use super::report::FetchSummary;

/// A batch is published when it reaches this many advisories or bytes.
const BATCH_FILES_MAX: usize = 64;
const BATCH_BYTES_MAX: usize = 4 << 20;

/// Advisories that await publishing, all from lists with the same TLP label.
#[derive(Default)]
pub(super) struct AdvisoryBatch {
    files: BTreeMap<ObjectUuid, (ListedAdvisory, Vec<u8>, RevisionRecord)>,
    label: Option<Tlp>,
    bytes: usize,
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
        Self { row: format!("revision/{}/{}", advisory.uuid().hyphenated(), advisory.version), value }
    }
}

/// How a fetched advisory relates to the versions that the hub has.
enum RevisionStatus {
    /// A new advisory or revision, which is now claimed for this provider.
    New,
    /// The revision last fetched from this provider.
    Current,
    /// An older revision, a withdrawn advisory, or an advisory with another owner.
    Other,
}

impl CsafFetcher {
    /// Adds an advisory to the batch if it is new and this provider may change it.
    pub(super) async fn accept(
        &self,
        file: ListedAdvisory,
        document: Vec<u8>,
        batch: &mut AdvisoryBatch,
        report: &mut FetchSummary,
    ) -> Result<()> {
        // Require exactly one document, because a second would bypass the ownership check.
        let (advisory, label) = match cresset_tasks::block_in_place(|| read_head(&document)) {
            Ok(head) => head,
            Err(reason) => return Ok(self.refuse(&file, &reason, report)?),
        };
        if label.is_none() && file.is_label_in_doubt {
            report.fail(&file.url, "no TLP stated: deferred until the stricter TLP feeds can be read");
            return Ok(());
        }
        let revision = RevisionRecord::new(&advisory, &document, label.or(file.label));
        let uuid = advisory.uuid();
        let is_full = batch.files.len() >= BATCH_FILES_MAX || batch.bytes >= BATCH_BYTES_MAX;
        if is_full || batch.label != file.label || batch.files.contains_key(&uuid) {
            self.publish(std::mem::take(batch), report).await?;
        }
        match self.claim(&advisory).map_err(|error| FetchError::Paused(error.message))? {
            RevisionStatus::New => {
                (batch.label, batch.bytes) = (file.label, batch.bytes + document.len());
                batch.files.insert(uuid, (file, document, revision));
            }
            RevisionStatus::Current => self.compare(&file, uuid, &revision, report)?,
            RevisionStatus::Other => self.skip(&file, report)?,
        }
        Ok(())
    }

    /// Detects a file that changed without a new revision. It cannot be published: a version must be identical at every hub.
    fn compare(
        &self,
        file: &ListedAdvisory,
        uuid: ObjectUuid,
        revision: &RevisionRecord,
        report: &mut FetchSummary,
    ) -> Result<(), StoreError> {
        let Some(published) = self.state.get(&revision.row)? else {
            // Earlier releases recorded no digest.
            self.state.set(&revision.row, &revision.value)?;
            return self.skip(file, report);
        };
        if revision.value.first() > published.first() {
            // Not marked as processed, so every run reports it until the operator withdraws it or the provider revises it.
            let remedy = format!("run `cresset withdraw {}`", uuid.hyphenated());
            report.fail(&file.url, &format!("its TLP became stricter without a new revision: {remedy}"));
            Ok(())
        } else if revision.value.get(1..) == published.get(1..) {
            self.skip(file, report)
        } else {
            report.fail(&file.url, "it changed without a new revision, so the hub keeps the earlier content");
            self.finish(file)
        }
    }

    /// Claims a revision for this provider, unless it is known or has another owner. The document's publisher field is untrusted.
    fn claim(&self, advisory: &Advisory) -> Result<RevisionStatus, ServiceError> {
        let object = advisory.uuid();
        let organisation = source_organisation(&format!("csaf/{}", self.config.name));
        // Release 0.2.0 recorded ownership in the fetcher's state.
        if self.state.get(&format!("object/{}", object.hyphenated()))?.is_some() {
            self.publisher.adopt(&object, &organisation)?;
        }
        let claim =
            OwnershipClaim { organisation, object, media_type: CSAF_MEDIA_TYPE, version: Some(advisory.version) };
        // Never republish an advisory that the operator has withdrawn.
        let newest = self.publisher.known_versions(&object)?.pop();
        let is_known = newest.as_ref().is_some_and(|known| known.version() == advisory.version);
        let is_superseded = newest.is_some_and(|known| !known.is_live_local() || known.version() > advisory.version);
        if is_superseded || self.publisher.is_of_others(&claim)? {
            return Ok(RevisionStatus::Other);
        }
        if is_known {
            return Ok(RevisionStatus::Current);
        }
        self.publisher.claim(&claim).map(|()| RevisionStatus::New)
    }

    pub(super) async fn publish(&self, batch: AdvisoryBatch, report: &mut FetchSummary) -> Result<()> {
        let mut parts = vec![batch.files.iter().collect::<Vec<_>>()];
        while let Some(mut part) = parts.pop().filter(|part| !part.is_empty()) {
            let documents: Vec<&[u8]> = part.iter().map(|(_, (_, document, _))| document.as_slice()).collect();
            let documents = documents.join(&b'\n');
            match (self.release(documents, batch.label).await, part.as_slice()) {
                (Ok(answer), _) => {
                    for (uuid, (file, _, revision)) in &part {
                        let object = answer.objects.iter().find(|object| object.uuid == uuid.hyphenated());
                        match object.and_then(|object| object.refused.as_ref()) {
                            // The rejection may be temporary, so the file is retried in the next run.
                            Some(reason) => report.refuse(&file.url, reason),
                            None => {
                                report.published += 1;
                                self.state.set(&revision.row, &revision.value)?;
                                self.finish(file)?;
                            }
                        }
                    }
                }
                (Err(error), _) if error.kind != ErrorKind::Invalid => return Err(FetchError::Paused(error.message)),
                (Err(error), [(_, (file, ..))]) => self.refuse(file, &error.message, report)?,
                // Bisect the batch to isolate the invalid advisory.
                (Err(_), _) => {
                    let second = part.split_off(part.len() / 2);
                    parts.extend([second, part]);
                }
            }
        }
        Ok(())
    }

    /// Publishes advisories. `label` applies to those that state no TLP.
    async fn release(&self, documents: Vec<u8>, label: Option<Tlp>) -> Result<PublishResponse, ServiceError> {
        let order = PublishParameters { media_type: Some(CSAF_MEDIA_TYPE.to_owned()), ..PublishParameters::default() };
        let options = IntakeOptions { label, ..IntakeOptions::default() };
        let (native, order) = self.publisher.take_in(documents, options, None, order).await?;
        self.publisher.release(unattended_release(native, order)).await
    }

    fn refuse(&self, file: &ListedAdvisory, reason: &str, report: &mut FetchSummary) -> Result<(), StoreError> {
        report.refuse(&file.url, reason);
        self.finish(file)
    }

    fn skip(&self, file: &ListedAdvisory, report: &mut FetchSummary) -> Result<(), StoreError> {
        report.skipped += 1;
        self.finish(file)
    }
}

fn read_head(document: &[u8]) -> Result<(Advisory, Option<Tlp>), String> {
    let parsed = json::parse_large(document).map_err(|error| error.to_string())?;
    let advisory = Advisory::read(&parsed).map_err(|error| error.to_string())?;
    let label = ["document", "distribution", "tlp", "label"].into_iter().try_fold(&parsed, |value, key| value.get(key));
    let label = label.and_then(|label| tlp(&label.text()?));
    Ok((advisory, label))
}
