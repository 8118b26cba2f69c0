//! Publishes verified advisories, many under one signature of the log.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_hub::catalog::ownership::source_organisation;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::order::PublishOrder;
use cresset_hub::publish::Claim;
use cresset_hub::publish::intake::Options;
use cresset_hub::publish::response::PublishAnswer;
use cresset_hub::publish::submit::{Request, Terms};
use cresset_interop::csaf::{Advisory, CSAF_MEDIA_TYPE};
use cresset_interop::json;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;

use super::listing::Listed;
use super::{FetchError, Fetcher, Report};

/// A batch is published when it has so many advisories or bytes.
const BATCH_FILES_MAX: usize = 64;
const BATCH_BYTES_MAX: usize = 4 << 20;

/// Advisories from lists with one label.
#[derive(Default)]
pub(super) struct Batch {
    files: BTreeMap<ObjectUuid, (Listed, Vec<u8>)>,
    label: Option<Tlp>,
    bytes: usize,
}

impl Fetcher {
    /// Adds an advisory to the batch if it is new and this provider may change it.
    pub(super) async fn accept(
        &self,
        file: Listed,
        document: Vec<u8>,
        batch: &mut Batch,
        report: &mut Report,
    ) -> Result<(), FetchError> {
        // Exactly one document: a second one would escape the question of who owns it.
        let head = tokio::task::block_in_place(|| {
            json::parse_large(&document).map_err(Into::into).and_then(|parsed| Advisory::read(&parsed))
        });
        let advisory = match head {
            Ok(advisory) => advisory,
            Err(error) => return Ok(self.refuse(&file, &error.to_string(), report)?),
        };
        let uuid = advisory.uuid();
        let is_full = batch.files.len() >= BATCH_FILES_MAX || batch.bytes >= BATCH_BYTES_MAX;
        if is_full || batch.label != file.label || batch.files.contains_key(&uuid) {
            self.publish(std::mem::take(batch), report).await?;
        }
        if !self.claim(&advisory).map_err(|error| FetchError::Paused(error.message))? {
            report.skipped += 1;
            return Ok(self.finish(&file)?);
        }
        (batch.label, batch.bytes) = (file.label, batch.bytes + document.len());
        batch.files.insert(uuid, (file, document));
        Ok(())
    }

    /// Claims a revision for this provider, unless it is known or somebody else's: anybody can write any publisher into a document.
    fn claim(&self, advisory: &Advisory) -> Result<bool, ServiceError> {
        let (object, organisation) = (advisory.uuid(), source_organisation(&format!("csaf/{}", self.config.name)));
        // Release 0.2.0 noted a provider's advisories in its own state.
        if self.state.get(&format!("object/{}", object.hyphenated()))?.is_some() {
            self.publisher.catalog.adopt(&object, &organisation)?;
        }
        let claim = Claim { organisation, object, media_type: CSAF_MEDIA_TYPE, version: Some(advisory.version) };
        // What the operator has withdrawn stays so.
        let newest = self.publisher.known_versions(&object)?.pop();
        let is_new = newest.is_none_or(|known| known.is_live_local() && known.version() < advisory.version);
        if !is_new || self.publisher.is_of_others(&claim)? {
            return Ok(false);
        }
        self.publisher.claim(&claim).map(|()| true)
    }

    pub(super) async fn publish(&self, batch: Batch, report: &mut Report) -> Result<(), FetchError> {
        let mut parts = vec![batch.files.iter().collect::<Vec<_>>()];
        while let Some(mut part) = parts.pop().filter(|part| !part.is_empty()) {
            let documents: Vec<&[u8]> = part.iter().map(|(_, (_, document))| document.as_slice()).collect();
            let documents = documents.join(&b'\n');
            match (self.release(documents, batch.label).await, part.as_slice()) {
                (Ok(answer), _) => {
                    for (uuid, (file, _)) in &part {
                        let object = answer.objects.iter().find(|object| object.uuid == uuid.hyphenated());
                        match object.and_then(|object| object.refused.as_ref()) {
                            // It may be for a passing reason, so it is tried again.
                            Some(reason) => self.fail(file, reason, report),
                            None => {
                                report.published += 1;
                                self.finish(file)?;
                            }
                        }
                    }
                }
                (Err(error), _) if error.kind != ErrorKind::Invalid => return Err(FetchError::Paused(error.message)),
                (Err(error), [(_, (file, _))]) => self.refuse(file, &error.message, report)?,
                // An invalid advisory fails alone.
                (Err(_), _) => {
                    let second = part.split_off(part.len() / 2);
                    parts.extend([second, part]);
                }
            }
        }
        Ok(())
    }

    /// What no other hub may get is stored at this one. There is no Unix user, so nothing can be approved.
    async fn release(&self, documents: Vec<u8>, label: Option<Tlp>) -> Result<PublishAnswer, ServiceError> {
        let order = PublishOrder { media_type: Some(CSAF_MEDIA_TYPE.to_owned()), ..PublishOrder::default() };
        let (native, order) =
            self.publisher.take_in(documents, Options { label, distribution: None }, None, order).await?;
        let (native, terms) = (Arc::new(native), Terms::Order(order));
        self.publisher.release(Request { native, terms, publisher: None, hold_s: None, keep_at_home: true }).await
    }

    fn refuse(&self, file: &Listed, reason: &str, report: &mut Report) -> Result<(), StoreError> {
        self.fail(file, reason, report);
        self.finish(file)
    }
}
