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
use crate::catalog::ownership::load_accepted_versions;
use crate::catalog::{creator_organisation_name, extract_short_title};
use crate::order::{PublishParameters, describe_misp_distribution};
use crate::tables::Table;

const PREFETCHED: usize = 1_024;

/// Records that a version has been reviewed, since a feed may deliver it again.
pub fn mark_reviewed(queue: &ReviewQueue, uuid: &ObjectUuid, version: ObjectVersion) -> Result<(), StoreError> {
    Table::ReviewedVersions.open(&queue.store).set_number(uuid.hyphenated(), version.0)
}

/// Whether a reviewer has closed the case of this version or a later one.
pub(crate) fn is_reviewed(queue: &ReviewQueue, uuid: &ObjectUuid, version: ObjectVersion) -> Result<bool, StoreError> {
    Ok(Table::ReviewedVersions.open(&queue.store).get_number(uuid.hyphenated())?.is_some_and(|upto| version.0 <= upto))
}

/// The open review case of an object, if any. The cursor is only a hint and may be stale.
fn find_open_case(
    queue: &ReviewQueue,
    uuid: &ObjectUuid,
) -> Result<Option<(QueueNumber, LocalReviewCase)>, StoreError> {
    let Some(number) = Table::OpenReviews.open(&queue.store).get_number(uuid.hyphenated())?.map(QueueNumber) else {
        return Ok(None);
    };
    let entry = queue.store.queues.entry(Queue::Review, number)?;
    Ok(match entry.map(|entry| ReviewQueueCase::from_bytes(&entry)) {
        Some(Ok(ReviewQueueCase::Own(case))) if case.uuid == *uuid => Some((number, case)),
        _ => None,
    })
}

pub(crate) fn find_open_case_number(queue: &ReviewQueue, uuid: &ObjectUuid) -> Result<Option<QueueNumber>, StoreError> {
    Ok(find_open_case(queue, uuid)?.map(|(number, _)| number))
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
    pub fn close(self, queue: &ReviewQueue, refused: &BTreeSet<ObjectUuid>) -> Result<(), StoreError> {
        let mut numbers = Vec::new();
        for answered in self.0.into_iter().filter(|answered| !refused.contains(&answered.uuid)) {
            if let Some(version) = answered.version {
                mark_reviewed(queue, &answered.uuid, version)?;
            }
            numbers.push(answered.number);
        }
        if numbers.is_empty() { Ok(()) } else { queue.store.queues.remove(Queue::Review, &numbers) }
    }
}

/// Queues for human review each object of a document on which rules cannot decide, for example because a label is
/// unreadable. Returns the earlier review cases that the document resolves or replaces, for the caller to close.
/// `operator` is the user who publishes it, if a person does.
pub fn open_review_cases(
    queue: &ReviewQueue,
    native: &[u8],
    candidates: &[ReviewCandidate<'_>],
    parameters: &PublishParameters,
    operator: Option<u32>,
) -> Result<ResolvedCases, OpenCaseError> {
    // Keyed by UUID, so that the later of two versions in one document wins.
    let mut new_cases = BTreeMap::new();
    let mut resolved = ResolvedCases::default();

    let mut _prefetch;
    for batch in candidates.chunks(PREFETCHED) {
        // Read the database rows for this batch in one go. They stay cached while `_prefetch` holds them.
        let uuids = batch.iter().map(|candidate| &candidate.plan.object);
        let rows = uuids.flat_map(|uuid| {
            [Table::ReviewedVersions.key(uuid.hyphenated()), Table::OpenReviews.key(uuid.hyphenated())]
        });
        _prefetch = queue.store.prefetch_cursors(rows);

        for candidate in batch {
            if let Some(case) = build_case_and_resolve_previous(queue, candidate, parameters, operator, &mut resolved)?
            {
                new_cases.insert(candidate.plan.object, (case, candidate));
            }
        }
    }

    store_cases(queue, native, new_cases, resolved.0.len())?;
    Ok(resolved)
}

/// Decides whether an object being published needs a new review case: an entry in the queue of questions that only
/// a person can answer. Returns that case, if any. If the object's open case is now obsolete, it is added to
/// `resolved`. Nothing is written here.
fn build_case_and_resolve_previous(
    queue: &ReviewQueue,
    candidate: &ReviewCandidate<'_>,
    parameters: &PublishParameters,
    operator: Option<u32>,
    resolved: &mut ResolvedCases,
) -> Result<Option<LocalReviewCase>, StoreError> {
    let uuid = candidate.plan.object;
    let version = candidate.plan.version;

    // A reviewer has decided on this version already.
    if is_reviewed(queue, &uuid, version)? {
        return Ok(None);
    }
    let previous = find_open_case(queue, &uuid)?;

    // Resubmitting a released file without its original options must not open a new case.
    if candidate.plan.releases_nothing() && is_same_or_later_stored(queue, &uuid, version)? {
        return Ok(None);
    }

    // Collect its open questions. A case that replaces another keeps that one's age.
    let distribution = find_distribution_needing_review(queue, candidate, operator);
    let opened_at = previous.as_ref().map(|(_, case)| case.since);
    let case = build_case(queue, candidate, parameters, distribution, opened_at);
    let Some((number, previous)) = previous else { return Ok(case) };

    // Keep the open case if it is newer or identical: a feed repeats objects every few minutes, even older
    // versions.
    if previous.version > version || Some(&previous) == case.as_ref() {
        return Ok(None);
    }

    // Otherwise it is obsolete. Note its version if a later one replaces it.
    let superseded = if previous.version < version { Some(previous.version) } else { None };
    resolved.0.push(ResolvedCase { uuid, number, version: superseded });
    Ok(case)
}

/// Whether this hub has stored this or a later version of its own object.
fn is_same_or_later_stored(queue: &ReviewQueue, uuid: &ObjectUuid, version: ObjectVersion) -> Result<bool, StoreError> {
    let is_released = |record: &ObjectRecord| record.origin == queue.me && record.object.version >= version;
    Ok(load_accepted_versions(&queue.store, uuid)?.iter().any(is_released))
}

/// The MISP distribution to ask about. That is done only for operators' files: accounts choose their own, and MISP
/// servers have many such events.
fn find_distribution_needing_review(
    queue: &ReviewQueue,
    candidate: &ReviewCandidate<'_>,
    operator: Option<u32>,
) -> Option<u8> {
    let distribution = candidate.distribution?;
    let is_operators_file = operator.is_some() && !queue.drafts.may_have_draft(&candidate.plan.object);
    is_operators_file.then_some(distribution)
}

/// Adds cases to the queue for human review, each with the text of its object from the document `native`.
/// `closing_count` is how many old cases are about to be closed. A full queue is logged and takes none of them, but
/// does not fail the publish.
fn store_cases(
    queue: &ReviewQueue,
    native: &[u8],
    new_cases: BTreeMap<ObjectUuid, (LocalReviewCase, &ReviewCandidate<'_>)>,
    closing_count: usize,
) -> Result<(), OpenCaseError> {
    // All cases come from one document, so the first tells the format.
    let Some(format) = new_cases.values().next().map(|(_, candidate)| candidate.format) else { return Ok(()) };

    // Cases that are about to be closed do not count towards the limit.
    let max = CASES_MAX + closing_count;
    if queue.store.queues.count(Queue::Review, max)? >= max {
        let objects = new_cases.len();
        tracing::error!(objects, "the review queue is full: open questions are reported only in the publish response");
        return Ok(());
    }

    // Each case stores only its own object, although the document may contain several.
    let texts = format.split(native).map_err(OpenCaseError::Parse)?;
    let mut uuids = Vec::new();
    let mut entries = Vec::new();
    for (uuid, (case, ReviewCandidate { object, .. })) in new_cases {
        let text = texts.get(&object.native_digest).ok_or(StoreError::Inconsistent { what: "document for review" })?;
        let document = queue.store.queues.new_document(Queue::Review, &[text])?;
        uuids.push(uuid);
        entries.push(NewQueueEntry { entry: ReviewQueueCase::Own(case).to_bytes(), document });
    }

    // Queue the cases, and index them by object, so that a later version finds its case.
    let numbers = queue.store.queues.enqueue(Queue::Review, entries)?;
    for (uuid, number) in uuids.iter().zip(numbers) {
        Table::OpenReviews.open(&queue.store).set_number(uuid.hyphenated(), number.0)?;
    }
    Ok(())
}

/// Builds the entry that asks a reviewer about an object on which rules cannot decide. `distribution` is a MISP
/// distribution level to ask about too, and `opened_at` the date of a case that this one replaces. Returns `None`
/// if there is no question, or the object is marked as classified.
fn build_case(
    queue: &ReviewQueue,
    candidate: &ReviewCandidate<'_>,
    parameters: &PublishParameters,
    distribution: Option<u8>,
    opened_at: Option<UnixSeconds>,
) -> Option<LocalReviewCase> {
    // One question for each rule that holds units for review, and one about the MISP `distribution`, if given.
    let mut questions = Vec::new();
    for unclear in candidate.plan.unclear() {
        questions.push(RuleQuestion {
            rule: unclear.rule.id.clone(),
            words: unclear.rule.words.clone(),
            units: unclear.units,
        });
    }
    if let Some(words) = distribution.map(describe_misp_distribution) {
        questions.push(RuleQuestion { rule: DISTRIBUTION.to_owned(), words, units: vec![0] });
    }

    if questions.is_empty() {
        return None;
    }

    // Classified content is never copied, not even into the review queue.
    let object = candidate.object;
    if object.units.markings().any(is_classified) {
        return None;
    }

    Some(LocalReviewCase {
        uuid: object.uuid,
        version: object.version,
        title: extract_short_title(candidate.format.schema(), &object.units),
        source: creator_organisation_name(candidate.format.schema(), &object.units),
        questions,

        // The publisher's options, with which it is published after the review.
        order: parameters.without_amendments(),
        since: opened_at.unwrap_or_else(|| queue.log.now()),
        overrides: candidate.overrides,
    })
}

fn is_classified(marking: &Marking) -> bool {
    marking.held == Some(HeldReason::Classified) || !marking.classifications.is_empty()
}

/// An object with its release plan.
pub struct ReviewCandidate<'a> {
    /// The format of its document.
    pub format: &'a dyn Format,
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
