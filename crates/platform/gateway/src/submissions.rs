//! Documents in any format that wait for an operator, from accounts that may contribute but not publish.
//!
//! MISP events, which their authors keep editing, have a separate queue. Both queues share one number sequence.

use std::collections::BTreeMap;
use std::ops::Not;
use std::sync::Arc;

use cresset_hub::access::{AccountId, Follower, RemovedVersion};
use cresset_hub::activity::WriteAction;
use cresset_hub::error::ServiceError;
use cresset_hub::order::PublishParameters;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishResponse;
use cresset_hub::publish::submit::{PublishMode, ReleaseRequest};
use cresset_hub::publish::{OwnershipClaim, PublishDocument, Publisher};
use cresset_hub::startup::HubServices;
use cresset_hub::subject::{
    GatewayData, SubjectDataItem, SubjectItemVisitor, SubjectValueMatcher, redact_queued_document,
};
use cresset_hub::tables::Table;
use cresset_protocol::codec;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::queues::QueueNumber;
use minicbor::{Decode, Encode};

use crate::accounts::Account;
use crate::hub_info::HubInfo;
use crate::storage::{DocumentQueue, GatewayStorage};

const PER_ORGANISATION_MAX: usize = 1_000;
const BYTES_PER_ORGANISATION_MAX: u64 = 128 << 20;
const ENTRIES_MAX: usize = 10_000;
const BYTES_MAX: u64 = 1 << 30;
const TITLE_CHARS_MAX: usize = 300;
const ENTRY_BYTES_MAX: usize = 1 << 16;

/// The metadata of a submitted document, which contains one object.
#[derive(Clone, Debug)]
pub struct NewSubmission {
    /// Its format.
    pub media_type: &'static str,
    pub object: ObjectUuid,
    pub version: ObjectVersion,
    /// The title shown in the operator's list.
    pub title: String,
}

/// A submitted document that awaits review.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Submission {
    /// Its format.
    #[n(0)]
    pub media_type: String,
    #[n(1)]
    pub object: ObjectUuid,
    #[n(2)]
    pub version: ObjectVersion,
    #[n(3)]
    pub title: String,
    /// The organisation that submitted it.
    #[n(4)]
    pub organisation: ObjectUuid,
    /// The account that submitted the document.
    #[n(5)]
    pub account: AccountId,
    /// Size of the document.
    #[n(6)]
    pub bytes: u64,
    /// When it was submitted.
    #[n(7)]
    pub since: UnixSeconds,
    /// Whether, when submitted, it would have replaced another owner's STIX object.
    #[cbor(n(8), skip_if = "Not::not")]
    is_contested: bool,
    /// See [`Account::source`]. Releases up to 0.5.0 did not record it.
    #[n(9)]
    pub source: Option<String>,
}

impl Submission {
    /// Whether both are the same organisation's submissions of one version of an object.
    fn has_same_submitter_and_version(&self, other: &Self) -> bool {
        self.object == other.object && self.version == other.version && self.organisation == other.organisation
    }

    fn to_ownership_claim(&self) -> OwnershipClaim<'_> {
        let Self { organisation, object, ref media_type, version, .. } = *self;
        OwnershipClaim { organisation, object, media_type, version: Some(version) }
    }
}

type SubmissionIndex = BTreeMap<QueueNumber, Submission>;

/// The submissions of a hub. It indexes them in memory, so a process must use only one. All calls but `publish` block.
pub struct SubmissionQueue {
    hub: HubInfo,
    publisher: Arc<Publisher>,
    stored: DocumentQueue,
    storage: GatewayStorage,
    index: parking_lot::Mutex<Option<SubmissionIndex>>,
    /// Operators decide one at a time, so that nothing is both refused and published.
    deciding: tokio::sync::Mutex<()>,
}

impl SubmissionQueue {
    /// The queue of a running hub.
    pub fn new(hub: &HubServices) -> Self {
        let storage = GatewayStorage::from_hub(hub);
        Self {
            hub: HubInfo::new(&hub.log),
            publisher: hub.publisher.clone(),
            stored: storage.queue(Table::Submissions),
            storage,
            index: parking_lot::Mutex::default(),
            deciding: tokio::sync::Mutex::default(),
        }
    }

    /// Forgets the index, after another process has changed the queue.
    pub fn invalidate_index(&self) {
        *self.index.lock() = None;
    }

    /// Stores a document durably, in place of one that the organisation submitted for the same version.
    pub fn submit(&self, author: &Account, new: NewSubmission, document: Vec<u8>) -> Result<QueueNumber, ServiceError> {
        let mut submission = Submission {
            media_type: new.media_type.to_owned(),
            object: new.object,
            version: new.version,
            title: new.title.chars().take(TITLE_CHARS_MAX).collect(),
            organisation: author.organisation.uuid,
            account: author.id,
            bytes: document.len() as u64,
            since: self.hub.now(),
            is_contested: false,
            source: Some(author.source()),
        };
        submission.is_contested = self.would_replace_foreign_object(&submission, &document);

        let number = self.with_index(|index| self.insert_or_replace(index, submission, document))?;
        self.hub.activity().record_write(WriteAction::Saved, new.object);
        Ok(number)
    }

    /// Queues a submission within the quota, and removes the organisation's earlier ones for the same version.
    fn insert_or_replace(
        &self,
        index: &mut SubmissionIndex,
        submission: Submission,
        document: Vec<u8>,
    ) -> Result<QueueNumber, ServiceError> {
        // The submissions that this one replaces do not count against the quota.
        let replaced: Vec<_> = index
            .iter()
            .filter(|(_, entry)| submission.has_same_submitter_and_version(entry))
            .map(|(number, _)| *number)
            .collect();
        check_quota(index.values().filter(|entry| !submission.has_same_submitter_and_version(entry)), &submission)?;

        // Store the new document first, so that a failure cannot lose both.
        let number = self.stored.push(codec::encode(&submission), document)?;
        index.insert(number, submission);
        if !replaced.is_empty() {
            self.stored.remove(&replaced)?;
            index.retain(|number, _| !replaced.contains(number));
        }
        Ok(number)
    }

    /// Returns all pending submissions, oldest first.
    pub fn list_pending(&self) -> Result<Vec<(QueueNumber, Submission)>, ServiceError> {
        self.with_index(|index| Ok(index.iter().map(|(number, one)| (*number, one.clone())).collect()))
    }

    /// Returns the pending submission with this number, if any.
    pub fn get(&self, number: QueueNumber) -> Result<Option<Submission>, ServiceError> {
        self.with_index(|index| Ok(index.get(&number).cloned()))
    }

    /// The unfiltered document of a submission, for an operator.
    pub fn read_document(&self, number: QueueNumber) -> Result<Vec<u8>, ServiceError> {
        self.get_pending_or_not_found(number)?;
        self.stored.read_document(number)?.ok_or_else(|| ServiceError::not_found("the submission's document"))
    }

    /// Whether the submission would replace an object of another hub, the operator or another organisation. This quick check may
    /// miss STIX objects published since the submission, so publishing checks again.
    pub fn conflicts_with_other_owner(
        &self,
        number: QueueNumber,
        submission: &Submission,
    ) -> Result<bool, ServiceError> {
        if self.publisher.has_other_owner(&submission.to_ownership_claim())? {
            return Ok(true);
        }
        let document = if submission.is_contested { self.stored.read_document(number)? } else { None };
        Ok(document.is_some_and(|document| self.would_replace_foreign_object(submission, &document)))
    }

    /// Whether the document would replace another owner's STIX object. Parse errors are ignored, so they cannot break the list.
    fn would_replace_foreign_object(&self, submission: &Submission, document: &[u8]) -> bool {
        self.publisher.find_foreign_stix_id(&submission.to_ownership_claim(), document).is_ok_and(|id| id.is_some())
    }

    /// Destroys the submissions that are copies of an erased version. Runs until it is dropped.
    pub async fn run_erased_copy_cleanup(self: Arc<Self>, follower: Follower) {
        let discard = |removals: &[RemovedVersion]| {
            let is_copy = |one: &Submission| {
                removals.iter().any(|gone| gone.is_erased && gone.uuid == one.object && gone.version >= one.version)
            };
            let copies: Vec<_> = self.list_pending()?.into_iter().filter(|(_, one)| is_copy(one)).collect();
            copies.iter().try_for_each(|(number, _)| self.remove(*number))?;
            if copies.is_empty() { Ok(()) } else { Ok(self.storage.expunge_deleted_and_replaced()?) }
        };
        follower.follow_removals(discard).await;
    }

    /// Publishes a submission, subject to policy, the two-person rule and the hold window. If it was stored or put on hold, removes
    /// it from the queue and returns its object's UUID.
    pub async fn publish(
        &self,
        operator: Option<u32>,
        number: QueueNumber,
        query: PublishQuery,
    ) -> Result<(PublishResponse, Option<ObjectUuid>), ServiceError> {
        // One decision at a time, so that two operators cannot publish the same document.
        let _deciding = self.deciding.lock().await;
        let submission = self.get_pending_or_not_found(number)?;
        let document = cresset_tasks::block_in_place(|| self.read_document(number))?;

        // Make the author's organisation the object's owner, unless this is only a preview. Fails if somebody else
        // publishes it.
        if !query.dry_run {
            cresset_tasks::block_in_place(|| self.claim_ownership(number, &submission, &document))?;
        }

        // Publish the document in the format in which it was submitted, whatever `query` says.
        let source = submission.source.clone();
        let query = PublishQuery { media_type: Some(submission.media_type.clone()), source, ..query };
        let response = self.publisher.publish(operator, document, query).await?;

        // It was merely stored. Keep the document queued, so that the operator can add a label or recipients.
        if !response.is_unsent() && response.objects.iter().all(|object| object.not_released.is_some()) {
            return Ok((response, None));
        }

        cresset_tasks::block_in_place(|| self.remove(number))?;
        Ok((response, Some(submission.object)))
    }

    fn claim_ownership(
        &self,
        number: QueueNumber,
        submission: &Submission,
        document: &[u8],
    ) -> Result<(), ServiceError> {
        let hint = format!("`cresset review contribution reject {}`", number.0);
        if let Some(id) = self.publisher.find_foreign_stix_id(&submission.to_ownership_claim(), document)? {
            return Err(ServiceError::usage_error(format!("somebody else publishes {id} already")).with_hint(hint));
        }
        self.publisher.claim_object(&submission.to_ownership_claim()).map_err(|error| error.with_hint(hint))
    }

    /// Rejects a submission and destroys its document.
    pub fn reject_and_destroy(&self, number: QueueNumber) -> Result<(), ServiceError> {
        let busy =
            |_| ServiceError::retryable_error("a contribution is being published").with_hint("try again in a moment");
        let _deciding = self.deciding.try_lock().map_err(busy)?;
        self.get_pending_or_not_found(number)?;
        self.remove(number)
    }

    fn get_pending_or_not_found(&self, number: QueueNumber) -> Result<Submission, ServiceError> {
        self.get(number)?
            .ok_or_else(|| ServiceError::not_found_with_message(format!("no pending contribution {}", number.0)))
    }

    fn remove(&self, number: QueueNumber) -> Result<(), ServiceError> {
        self.with_index(|index| {
            self.stored.remove(&[number])?;
            index.remove(&number);
            Ok(())
        })
    }

    fn with_index<T>(
        &self,
        work: impl FnOnce(&mut SubmissionIndex) -> Result<T, ServiceError>,
    ) -> Result<T, ServiceError> {
        match &mut *self.index.lock() {
            Some(index) => work(index),
            unloaded => work(unloaded.insert(self.load_index()?)),
        }
    }

    /// Loads the index. Logs and skips damaged entries.
    fn load_index(&self) -> Result<SubmissionIndex, StoreError> {
        let decode = |(number, bytes): (QueueNumber, Vec<u8>)| {
            let log = |error: &_| tracing::error!(number = number.0, %error, "a submission cannot be read");
            Some((number, codec::decode(&bytes, ENTRY_BYTES_MAX).inspect_err(log).ok()?))
        };
        Ok(self.stored.load_entries()?.into_iter().filter_map(decode).collect())
    }
}

impl GatewayData for SubmissionQueue {
    fn tables(&self) -> &'static [Table] {
        &[Table::Submissions]
    }

    /// Shows `visit` each submission that contains a data subject's value, and erases the value if `visit` says so.
    fn search_and_erase_selected(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        for (number, submission) in self.list_pending()? {
            let document = self.stored.read_document(number)?.filter(|document| needle.is_in_document(document));
            let is_in_title = needle.is_in_text(&submission.title);
            if document.is_none() && !is_in_title {
                continue;
            }

            // If the title has the value, no part of the submission is kept.
            let rest = match document {
                Some(document) if !is_in_title => {
                    redact_queued_document(&self.publisher, Some(&submission.media_type), &document, needle)
                }
                _ => None,
            };
            let item = SubjectDataItem::new("contribution", number.0, Some(&submission.object));
            let must_erase = visit(item.with_rest_kept(rest.is_some()))?;
            if !must_erase {
                continue;
            }

            // The rest is queued under a new number, so that an operator publishes exactly what they reviewed.
            if let Some(rest) = rest {
                let redacted = Submission { bytes: rest.len() as u64, ..submission };
                self.with_index(|index| Ok(index.insert(self.stored.push(codec::encode(&redacted), rest)?, redacted)))?;
            }
            self.remove(number)?;
        }
        Ok(())
    }
}

/// Builds a publish request with no operator, and so no approvals. Content that no other hub may receive stays at this hub.
pub fn build_unattended_release_request(
    native: impl Into<PublishDocument>,
    order: PublishParameters,
) -> ReleaseRequest {
    let terms = PublishMode::Order(PublishParameters { keeps_readers: true, ..order });
    ReleaseRequest { native: native.into(), mode: terms, publisher: None, hold_s: None }
}

fn check_quota<'a>(others: impl Iterator<Item = &'a Submission>, new: &'a Submission) -> Result<(), ServiceError> {
    let all: Vec<&Submission> = others.chain([new]).collect();
    let own: Vec<&Submission> = all.iter().copied().filter(|one| one.organisation == new.organisation).collect();
    let bytes = |some: &[&Submission]| some.iter().map(|one| one.bytes).sum::<u64>();
    if own.len() > PER_ORGANISATION_MAX || bytes(&own) > BYTES_PER_ORGANISATION_MAX {
        return Err(ServiceError::retryable_error(
            "this organisation has 1000 contributions or 128 MiB awaiting review",
        ));
    }
    if all.len() > ENTRIES_MAX || bytes(&all) > BYTES_MAX {
        return Err(ServiceError::retryable_error(
            "this hub has no room for more contributions until an operator reviews some",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(organisation: u8, bytes: u64) -> Submission {
        Submission {
            media_type: String::new(),
            object: ObjectUuid([0; 16]),
            version: ObjectVersion(1),
            title: String::new(),
            organisation: ObjectUuid([organisation; 16]),
            account: AccountId::from_connector_name("a client"),
            bytes,
            since: UnixSeconds(1),
            is_contested: false,
            source: None,
        }
    }

    #[test]
    fn no_organisation_fills_the_queue() {
        for waiting in [vec![of(1, 1); PER_ORGANISATION_MAX], vec![of(1, BYTES_PER_ORGANISATION_MAX)]] {
            assert!(check_quota(waiting.iter(), &of(1, 1)).is_err());
            assert!(check_quota(waiting.iter(), &of(2, 1)).is_ok());
        }
        let waiting: Vec<_> = (1..=8).map(|organisation| of(organisation, BYTES_PER_ORGANISATION_MAX)).collect();
        assert!(check_quota(waiting.iter(), &of(9, 1)).is_err());
    }
}
