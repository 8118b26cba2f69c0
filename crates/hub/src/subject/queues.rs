//! Finds a value in what the hub keeps beside its objects: review cases, publishes on hold, and the sources of sightings.

use cresset_provenance::desk::Desk;
use cresset_provenance::queues::QueueNumber;
use cresset_provenance::{Store, StoreError};

use super::{Item, Needle, Visit};
use crate::error::ServiceError;
use crate::publish::{Publisher, hold};
use crate::review::{self, Case};
use crate::sightings::{self, Reporter};

pub(super) fn search(publisher: &Publisher, needle: &Needle, visit: Visit<'_>) -> Result<(), ServiceError> {
    let store = &*publisher.store;
    for (number, held) in hold::list(publisher)? {
        let item = || Item::new("publish on hold", number.0, held.objects.first().map(|(uuid, _)| uuid));
        if is_in_document(store, Desk::Hold, number, needle)? && visit(item())? {
            hold::undo(publisher, number)?;
        }
    }
    for (number, case) in review::cases(&publisher.review)? {
        // The object of a received case is in the store.
        let Case::Own(case) = case else { continue };
        let is_found = needle.is_in(&case.title) || is_in_document(store, Desk::Review, number, needle)?;
        if is_found && visit(Item::new("review case", number.0, Some(&case.uuid)))? {
            store.clear_desk(Desk::Review, &[number])?;
        }
    }
    for event in store.sighted_events()? {
        for reported in sightings::of_event(store, &event)? {
            let is_found = matches!(&reported.reporter, Reporter::Account { source, .. } if needle.is_in(source));
            if is_found && visit(Item::new("sighting", reported.sighting.uuid.hyphenated(), Some(&event)))? {
                store.purge_sighting(&reported.name())?;
            }
        }
    }
    Ok(())
}

/// A document whose key is gone has nothing.
fn is_in_document(store: &Store, desk: Desk, number: QueueNumber, needle: &Needle) -> Result<bool, StoreError> {
    match store.desk_document(desk, number) {
        Ok(document) => Ok(document.is_some_and(|document| needle.is_in_document(&document))),
        Err(error) if error.is_of_one_payload() => Ok(false),
        Err(error) => Err(error),
    }
}
