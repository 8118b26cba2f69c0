//! Review cases for local objects, whose units are held until a person answers.

use std::collections::{BTreeMap, BTreeSet};

use cresset_interop::{Format, ParseError};
use cresset_policy::{Overrides, ReleasePlan};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::marking::{HeldReason, Marking};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::queues::{NewQueueEntry, Queue, QueueNumber};

use super::local_case::{DISTRIBUTION, LocalReviewCase, RuleQuestion};
use super::{CASES_MAX, ReviewQueue, ReviewQueueCase};
use crate::catalog::ownership::accepted_versions;
use crate::catalog::{source_name, title};
use crate::order::{PublishParameters, distribution_words};

const PREFETCHED: usize = 1_024;

/// Records that a version has been reviewed, since a feed may deliver it again.
pub fn settle(queue: &ReviewQueue, uuid: &ObjectUuid, version: ObjectVersion) -> Result<(), StoreError> {
    queue.store.cursors.set_cursor(&settled_key(uuid), &version.0.to_be_bytes())
}

/// Whether a reviewer has closed the case of this version or a later one.
pub(crate) fn is_settled(queue: &ReviewQueue, uuid: &ObjectUuid, version: ObjectVersion) -> Result<bool, StoreError> {
    Ok(queue.store.cursors.number(&settled_key(uuid))?.is_some_and(|upto| version.0 <= upto))
}

/// The open review case of an object, if any. The cursor is only a hint and may be stale.
fn open_case(queue: &ReviewQueue, uuid: &ObjectUuid) -> Result<Option<(QueueNumber, LocalReviewCase)>, StoreError> {
    let Some(number) = queue.store.cursors.number(&open_key(uuid))?.map(QueueNumber) else { return Ok(None) };
    let entry = queue.store.queues.entry(Queue::Review, number)?;
    Ok(match entry.map(|entry| ReviewQueueCase::from_bytes(&entry)) {
        Some(Ok(ReviewQueueCase::Own(case))) if case.uuid == *uuid => Some((number, case)),
        _ => None,
    })
}

pub(crate) fn open_number(queue: &ReviewQueue, uuid: &ObjectUuid) -> Result<Option<QueueNumber>, StoreError> {
    Ok(open_case(queue, uuid)?.map(|(number, _)| number))
}

fn settled_key(uuid: &ObjectUuid) -> String {
    format!("review-settled/{}", uuid.hyphenated())
}

fn open_key(uuid: &ObjectUuid) -> String {
    format!("review-open/{}", uuid.hyphenated())
}

/// Cases to close once a publish has succeeded.
#[must_use]
#[derive(Debug, Default)]
pub struct ResolvedCases(Vec<ResolvedCase>);

#[derive(Debug)]
struct ResolvedCase {
    uuid: ObjectUuid,
    number: QueueNumber,
    /// The review case's version, if a later version resolves it.
    version: Option<ObjectVersion>,
}

impl ResolvedCases {
    /// Closes the review cases, except those of refused objects.
    pub fn clear(self, queue: &ReviewQueue, refused: &BTreeSet<ObjectUuid>) -> Result<(), StoreError> {
        let mut numbers = Vec::new();
        for answered in self.0.into_iter().filter(|answered| !refused.contains(&answered.uuid)) {
            if let Some(version) = answered.version {
                settle(queue, &answered.uuid, version)?;
            }
            numbers.push(answered.number);
        }
        if numbers.is_empty() { Ok(()) } else { queue.store.queues.remove(Queue::Review, &numbers) }
    }
}

/// Opens review cases for the objects of a document, and returns the cases that the document settles.
pub fn note(
    queue: &ReviewQueue,
    native: &[u8],
    plans: &[ReviewCandidate<'_>],
    order: &PublishParameters,
    publisher: Option<u32>,
) -> Result<ResolvedCases, OpenCaseError> {
    // Keyed by UUID, so that the later of two versions in one document wins.
    let mut new = BTreeMap::new();
    let mut settled = ResolvedCases::default();
    let mut _prefetch;
    for (position, planned) in plans.iter().enumerate() {
        if position.is_multiple_of(PREFETCHED) {
            let uuids = plans.iter().skip(position).take(PREFETCHED).map(|planned| &planned.plan.object);
            _prefetch = queue.store.prefetch_cursors(uuids.flat_map(|uuid| [settled_key(uuid), open_key(uuid)]));
        }
        let uuid = planned.plan.object;
        let version = planned.plan.version;
        if is_settled(queue, &uuid, version)? {
            continue;
        }
        let before = open_case(queue, &uuid)?;
        // Resubmitting a released file without its original options must not open a new case.
        let is_out = |record: &ObjectRecord| record.origin == queue.me && record.object.version >= version;
        if planned.plan.releases_nothing() && accepted_versions(&queue.store, &uuid)?.iter().any(is_out) {
            continue;
        }
        // Ask about the distribution only for operators' files. Accounts choose their own, and MISP servers have many such events.
        let distribution = planned.distribution.filter(|_| publisher.is_some() && !queue.drafts.may_have(&uuid));
        let case = case(queue, planned, order, distribution, before.as_ref().map(|(_, case)| case.since));
        if let Some((number, before)) = before {
            // A feed repeats objects every few minutes, sometimes older versions.
            if before.version > version || Some(&before) == case.as_ref() {
                continue;
            }
            let version = (before.version < version).then_some(before.version);
            settled.0.push(ResolvedCase { uuid, number, version });
        }
        new.extend(case.map(|case| (uuid, (case, planned))));
    }
    put(queue, native, new, settled.0.len())?;
    Ok(settled)
}

/// Stores new cases; `leaving` old ones are about to be closed.
fn put(
    queue: &ReviewQueue,
    native: &[u8],
    new: BTreeMap<ObjectUuid, (LocalReviewCase, &ReviewCandidate<'_>)>,
    leaving: usize,
) -> Result<(), OpenCaseError> {
    let Some(format) = new.values().next().map(|(_, planned)| planned.format) else { return Ok(()) };
    let max = CASES_MAX + leaving;
    if queue.store.queues.count(Queue::Review, max)? >= max {
        let objects = new.len();
        tracing::error!(objects, "the review queue is full: open questions are reported only in the publish response");
        return Ok(());
    }
    // Each case stores only its own object, although the document may contain several.
    let texts = format.split(native).map_err(OpenCaseError::Parse)?;
    let mut uuids = Vec::new();
    let mut entries = Vec::new();
    for (uuid, (case, ReviewCandidate { object, .. })) in new {
        let text = texts.get(&object.native_digest).ok_or(StoreError::Inconsistent { what: "document for review" })?;
        let document = queue.store.queues.new_document(Queue::Review, &[text])?;
        uuids.push(uuid);
        entries.push(NewQueueEntry { entry: ReviewQueueCase::Own(case).to_bytes(), document });
    }
    for (uuid, number) in uuids.iter().zip(queue.store.queues.enqueue(Queue::Review, entries)?) {
        queue.store.cursors.set_cursor(&open_key(uuid), &number.0.to_be_bytes())?;
    }
    Ok(())
}

fn case(
    queue: &ReviewQueue,
    planned: &ReviewCandidate<'_>,
    order: &PublishParameters,
    distribution: Option<u8>,
    since: Option<UnixSeconds>,
) -> Option<LocalReviewCase> {
    let mut questions = Vec::new();
    for open in planned.plan.unclear() {
        questions.push(RuleQuestion { rule: open.rule.id.clone(), words: open.rule.words.clone(), units: open.units });
    }
    if let Some(words) = distribution.map(distribution_words) {
        questions.push(RuleQuestion { rule: DISTRIBUTION.to_owned(), words, units: vec![0] });
    }
    let object = planned.object;
    // Classified content is never copied, not even into the review queue.
    let is_classified =
        |marking: &Marking| marking.held == Some(HeldReason::Classified) || !marking.classifications.is_empty();
    let is_open = !questions.is_empty() && !object.units.markings().any(is_classified);
    is_open.then(|| LocalReviewCase {
        uuid: object.uuid,
        version: object.version,
        title: title(planned.format.schema(), &object.units),
        source: source_name(planned.format.schema(), &object.units),
        questions,
        order: order.without_amendments(),
        since: since.unwrap_or_else(|| queue.log.now()),
        overrides: planned.overrides,
    })
}

/// An object with its release plan.
pub struct ReviewCandidate<'a> {
    /// The format of its document.
    pub format: &'a dyn Format,
    /// The object.
    pub object: &'a CtiObject,
    /// Who gets which of its units.
    pub plan: &'a ReleasePlan,
    /// What the operator overrode in its document.
    pub overrides: Option<Overrides>,
    /// The distribution level that keeps it at this hub, if one does.
    pub distribution: Option<u8>,
}

/// Why a review case could not be added to the queue.
#[derive(Debug, thiserror::Error)]
pub enum OpenCaseError {
    /// The document cannot be split into its objects.
    #[error(transparent)]
    Parse(ParseError),
    /// The store failed.
    #[error(transparent)]
    Store(#[from] StoreError),
}
