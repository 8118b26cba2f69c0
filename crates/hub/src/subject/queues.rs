//! Finds a value in what the hub keeps beside its objects: review cases, publishes on hold, and the sources of sightings.

use cresset_protocol::object::cti::CtiObject;
use cresset_provenance::StoreError;
use cresset_provenance::queues::Queue;

use super::{SubjectDataItem, SubjectValueMatcher};
use crate::catalog::ownership::own_versions;
use crate::error::ServiceError;
use crate::publish::eraser::{ErasureMethod, ValueEraser, is_about};
use crate::publish::{Publisher, hold, requeue, revise};
use crate::review::{self, ReviewQueueCase};
use crate::sightings::{self, SightingReporter};

/// A callback that receives each item containing the value, and returns whether to erase it.
pub type SubjectItemVisitor<'a> = &'a mut dyn FnMut(SubjectDataItem) -> Result<bool, ServiceError>;

pub(super) fn search(
    publisher: &Publisher,
    needle: &SubjectValueMatcher,
    visit: SubjectItemVisitor<'_>,
) -> Result<(), ServiceError> {
    let store = &*publisher.store;
    for (number, held) in hold::list(publisher)? {
        if !readable(store.queues.document(Queue::Hold, number))?.is_some_and(|packed| needle.is_in_document(&packed)) {
            continue;
        }
        // An approved publish cannot be redacted and requeued, because the approval covers the exact document.
        let planned = hold::planned(publisher, number)?.filter(|_| held.refused.is_none() && held.approvers.is_empty());
        let rest = planned.and_then(|(plan, document)| {
            rest_of(publisher, plan.media_type.as_deref(), &document, needle).map(|rest| (plan, rest))
        });
        let item = SubjectDataItem::new("publish on hold", number.0, held.objects.first().map(|(uuid, _)| uuid));
        if visit(item.keeping_rest(rest.is_some()))? {
            // Requeue the redacted document first, so that a failure loses nothing. The suppression list blocks the original.
            rest.map_or(Ok(()), |(plan, rest)| requeue::hold(publisher, &held, &plan, rest))?;
            hold::undo(publisher, number)?;
        }
    }
    for (number, case) in review::cases(&publisher.review)? {
        // Other hubs' objects under review are stored like any object, so the main search covers them.
        let ReviewQueueCase::Own(case) = case else { continue };
        let document = readable(store.queues.document(Queue::Review, number))?.filter(|it| needle.is_in_document(it));
        if document.is_none() && !needle.is_in(&case.title) {
            continue;
        }
        // If the version is already stored, the erasure request decides whether its remainder is republished.
        let is_stored =
            own_versions(&publisher.catalog, &case.uuid)?.iter().any(|it| it.object.version >= case.version);
        let media_type = case.order.media_type.as_deref();
        let rest = document.filter(|_| !is_stored).and_then(|it| rest_of(publisher, media_type, &it, needle));
        if visit(SubjectDataItem::new("review case", number.0, Some(&case.uuid)).keeping_rest(rest.is_some()))? {
            match rest {
                Some(rest) => requeue::review_case(publisher, number, &case, rest)?,
                None => store.queues.remove(Queue::Review, &[number])?,
            }
        }
    }
    for event in store.sightings.sighted_events()? {
        for reported in sightings::of_event(store, &event)? {
            let is_found =
                matches!(&reported.reporter, SightingReporter::Account { source, .. } if needle.is_in(source));
            if is_found && visit(SubjectDataItem::new("sighting", reported.sighting.uuid.hyphenated(), Some(&event)))? {
                store.sightings.purge_sighting(&reported.name())?;
            }
        }
    }
    Ok(())
}

/// Removes a value from an unpublished document. Drops each object that is wholly about the subject, or that would be invalid or
/// less restricted without the value. Returns `None` if nothing is left.
pub fn rest_of(
    publisher: &Publisher,
    media_type: Option<&str>,
    document: &[u8],
    needle: &SubjectValueMatcher,
) -> Option<Vec<u8>> {
    let format = publisher.format(media_type);
    let texts = format.split(document).ok()?;
    let rest = |object: CtiObject| {
        let text = texts.get(&object.native_digest)?;
        if !needle.is_in_document(text) {
            return Some(text.to_vec());
        }
        let without = |method| {
            let eraser = ValueEraser::new(format.schema(), &object.units, needle, method);
            let rest = revise::draft(publisher, object.clone(), |_, unit| eraser.edit(unit)).ok();
            rest.filter(|rest| !needle.is_in_document(rest))
        };
        let methods =
            [ErasureMethod::Blank, ErasureMethod::Remove].into_iter().filter(|_| !is_about(&object.units, needle));
        methods.filter_map(without).next()
    };
    let objects = publisher.marked_objects(media_type, document).ok()?;
    Some(objects.into_iter().filter_map(rest).collect::<Vec<_>>().join(&b'\n')).filter(|rest| !rest.is_empty())
}

/// Treats a document whose key is destroyed as absent.
fn readable<T>(document: Result<Option<T>, StoreError>) -> Result<Option<T>, StoreError> {
    match document {
        Err(error) if error.is_of_one_payload() => Ok(None),
        document => document,
    }
}
