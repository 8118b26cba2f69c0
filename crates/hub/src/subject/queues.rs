//! Finds a value in what the hub keeps beside its objects: review cases, publishes on hold, and the sources of sightings.

use cresset_policy::plan::file::PlanFile;
use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::schema::Schema;
use cresset_provenance::StoreError;
use cresset_provenance::queues::{Queue, QueueNumber};
use zeroize::Zeroizing;

use super::{SubjectDataItem, SubjectValueMatcher};
use crate::catalog::ownership::load_own_versions;
use crate::error::ServiceError;
use crate::publish::Publisher;
use crate::publish::erasure::{ErasureMethod, ValueEraser, matches_top_level_fields};
use crate::publish::hold::queue::{self, HeldPublish};
use crate::publish::revise::{requeue, revision};
use crate::review::{self, LocalReviewCase, ReviewQueueCase};
use crate::sightings::{self, SightingReporter};

/// A callback that receives each item containing the value, and returns whether to erase it.
pub type SubjectItemVisitor<'a> = &'a mut dyn FnMut(SubjectDataItem) -> Result<bool, ServiceError>;

/// Visits each publish on hold, review case and sighting that contains the value, and erases those that `visit`
/// selects.
pub(super) fn search_and_erase_selected(
    publisher: &Publisher,
    needle: &SubjectValueMatcher,
    visit: SubjectItemVisitor<'_>,
) -> Result<(), ServiceError> {
    search_and_redact_held_publishes(publisher, needle, visit)?;
    search_and_redact_review_cases(publisher, needle, visit)?;
    search_and_delete_sightings(publisher, needle, visit)
}

/// Visits the publishes on hold that contain the value. A selected one is cancelled, and what is left of it is held instead.
///
/// A publish on hold is a document that waits to be sent. `needle` is the personal data to find, and `visit`
/// selects a publish for erasure by returning `true`.
fn search_and_redact_held_publishes(
    publisher: &Publisher,
    needle: &SubjectValueMatcher,
    visit: SubjectItemVisitor<'_>,
) -> Result<(), ServiceError> {
    let store = publisher.store();
    for (number, held) in queue::list(publisher)? {
        let packed = ignore_unreadable(store.queues.document(Queue::Hold, number))?;
        let has_value = packed.is_some_and(|packed| needle.is_in_document(&packed));
        if !has_value {
            continue;
        }

        let rest = build_redacted_publish(publisher, number, &held, needle)?;

        // Show the match to the caller, saying whether the rest would survive. So far nothing has changed.
        let item = SubjectDataItem::new("publish on hold", number.0, held.objects.first().map(|(uuid, _)| uuid));
        if visit(item.with_rest_kept(rest.is_some()))? {
            // Queue the redacted document before cancelling, so that a failure loses nothing. The original cannot
            // go out meanwhile, because the hub refuses erased values.
            if let Some((plan, redacted)) = rest {
                requeue::enqueue_replacement_for_held_document(publisher, &held, &plan, redacted)?;
            }
            queue::cancel(publisher, number)?;
        }
    }
    Ok(())
}

/// The plan of a held publish, and its document without the value. `None` if nothing can be queued in its place.
fn build_redacted_publish(
    publisher: &Publisher,
    number: QueueNumber,
    held: &HeldPublish,
    needle: &SubjectValueMatcher,
) -> Result<Option<(PlanFile, Vec<u8>)>, ServiceError> {
    let Some((plan, document)) = queue::load_plan_and_document(publisher, number)? else { return Ok(None) };

    // A refused publish is not queued again, and an approval covers only the exact document.
    if held.refused.is_some() || !held.approvers.is_empty() {
        return Ok(None);
    }

    let redacted = redact_queued_document(publisher, plan.media_type.as_deref(), &document, needle);
    Ok(redacted.map(|redacted| (plan, redacted)))
}

/// Visits the review cases of own objects that contain the value. A selected one is redacted, or else removed.
///
/// A review case is a document that waits for a person's approval. `needle` is the personal data to find, and
/// `visit` selects a case for erasure by returning `true`.
fn search_and_redact_review_cases(
    publisher: &Publisher,
    needle: &SubjectValueMatcher,
    visit: SubjectItemVisitor<'_>,
) -> Result<(), ServiceError> {
    let store = publisher.store();
    for (number, case) in review::load_cases(publisher.review())? {
        // Other hubs' objects under review are stored like any object, so the main search covers them.
        let ReviewQueueCase::Own(case) = case else { continue };

        // The value may be in the waiting document, or only in the title of the case.
        let document = ignore_unreadable(store.queues.document(Queue::Review, number))?
            .filter(|document| needle.is_in_document(document));
        if document.is_none() && !needle.is_in_text(&case.title) {
            continue;
        }

        let rest = build_redacted_case_document(publisher, &case, document, needle)?;

        // Show the match to the caller, saying whether the rest would survive. So far nothing has changed.
        let item = SubjectDataItem::new("review case", number.0, Some(&case.uuid));
        let is_selected = visit(item.with_rest_kept(rest.is_some()))?;
        if !is_selected {
            continue;
        }

        match rest {
            Some(rest) => requeue::replace_review_case(publisher, number, &case, rest)?,
            None => store.queues.remove(Queue::Review, &[number])?,
        }
    }
    Ok(())
}

/// The document of a review case without the value. `None` if nothing can be queued in its place.
fn build_redacted_case_document(
    publisher: &Publisher,
    case: &LocalReviewCase,
    document: Option<Zeroizing<Vec<u8>>>,
    needle: &SubjectValueMatcher,
) -> Result<Option<Vec<u8>>, ServiceError> {
    // If the version is already stored as an object, the erasure request decides whether its rest is republished.
    let versions = load_own_versions(publisher.catalog(), &case.uuid)?;
    if versions.iter().any(|record| record.object.version >= case.version) {
        return Ok(None);
    }

    let Some(document) = document else { return Ok(None) };
    Ok(redact_queued_document(publisher, case.order.media_type.as_deref(), &document, needle))
}

/// Visits the sightings whose source contains the value, and deletes the selected ones.
fn search_and_delete_sightings(
    publisher: &Publisher,
    needle: &SubjectValueMatcher,
    visit: SubjectItemVisitor<'_>,
) -> Result<(), ServiceError> {
    let store = publisher.store();
    for event in store.sightings.sighted_events()? {
        for reported in sightings::load_for_event(store, &event)? {
            let is_found =
                matches!(&reported.reporter, SightingReporter::Account { source, .. } if needle.is_in_text(source));
            if is_found && visit(SubjectDataItem::new("sighting", reported.sighting.uuid.hyphenated(), Some(&event)))? {
                store.sightings.purge_sighting(&reported.name())?;
            }
        }
    }
    Ok(())
}

/// Removes a value from an unpublished document. Drops each object that is wholly about the subject, or that would be invalid or
/// less restricted without the value. Returns `None` if nothing is left.
pub fn redact_queued_document(
    publisher: &Publisher,
    media_type: Option<&str>,
    document: &[u8],
    needle: &SubjectValueMatcher,
) -> Option<Vec<u8>> {
    let format = publisher.find_format(media_type);
    let texts = format.split(document).ok()?;

    let mut remaining = Vec::new();
    for object in publisher.parse_marked_objects(media_type, document).ok()? {
        let Some(text) = texts.get(&object.native_digest) else { continue };
        if needle.is_in_document(text) {
            remaining.extend(redact_object(publisher, format.schema(), &object, needle));
        } else {
            remaining.push(text.to_vec());
        }
    }

    let redacted = remaining.join(&b'\n');
    if redacted.is_empty() { None } else { Some(redacted) }
}

/// The text of an object with the value blanked, or else removed. `None` if the object has to be dropped.
fn redact_object(
    publisher: &Publisher,
    schema: &dyn Schema,
    object: &CtiObject,
    needle: &SubjectValueMatcher,
) -> Option<Vec<u8>> {
    if matches_top_level_fields(&object.units, needle) {
        return None;
    }

    for method in [ErasureMethod::Blank, ErasureMethod::Remove] {
        let eraser = ValueEraser::new(schema, &object.units, needle, method);
        if let Ok(text) = revision::revise_draft(publisher, object.clone(), |_, unit| eraser.plan_unit_edit(unit))
            && !needle.is_in_document(&text)
        {
            return Some(text);
        }
    }
    None
}

/// Treats a document whose key is destroyed as absent.
fn ignore_unreadable<T>(document: Result<Option<T>, StoreError>) -> Result<Option<T>, StoreError> {
    match document {
        Err(error) if error.is_of_one_payload() => Ok(None),
        document => document,
    }
}
