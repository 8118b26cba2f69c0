//! Finds a value in what the hub keeps beside its objects: the waiting room, and the sources of sightings.

use cresset_protocol::object::cti::CtiObject;
use cresset_protocol::object::schema::Schema;

use super::{SubjectDataItem, SubjectValueMatcher};
use crate::catalog::ownership::{are_unshared_copies, load_own_versions};
use crate::error::ServiceError;
use crate::publish::Publisher;
use crate::publish::erasure::{ErasureMethod, ValueEraser, matches_top_level_fields};
use crate::publish::revise::revision;
use crate::review::Cause;
use crate::sightings::{self, SightingReporter};

/// A callback that receives each item containing the value, and returns whether to erase it.
pub type SubjectItemVisitor<'a> = &'a mut dyn FnMut(SubjectDataItem) -> Result<bool, ServiceError>;

/// Visits each waiting object and sighting that contains the value, and erases those that `visit`
/// selects.
pub(super) fn search_and_erase_selected(
    publisher: &Publisher,
    needle: &SubjectValueMatcher,
    visit: SubjectItemVisitor<'_>,
) -> Result<(), ServiceError> {
    search_and_redact_waiting(publisher, needle, visit)?;
    search_and_delete_sightings(publisher, needle, visit)
}

/// Visits the waiting objects that contain the value. Of a selected one, the rest waits in its place.
fn search_and_redact_waiting(
    publisher: &Publisher,
    needle: &SubjectValueMatcher,
    visit: SubjectItemVisitor<'_>,
) -> Result<(), ServiceError> {
    for entry in publisher.review().list_waiting()? {
        let (number, waiting) = &entry;

        // The value may be in the document, or only in the title of the entry.
        let document = publisher.review().load_document(*number)?.filter(|document| needle.is_in_document(document));
        let is_in_title = needle.is_in_text(&waiting.title);
        if document.is_none() && !is_in_title {
            continue;
        }

        // If hubs have got the version, the erasure request decides whether its rest is republished. The contribution of a
        // next version goes whole, as its draft does.
        let mut stored = load_own_versions(&publisher.catalog, &waiting.uuid)?;
        stored.retain(|record| record.object.version >= waiting.version || waiting.contributor().is_some());
        let is_unshared = are_unshared_copies(&publisher.catalog, &stored)?;
        let rest = match document {
            Some(document) if is_unshared && !is_in_title => {
                redact_queued_document(publisher, waiting.order.media_type.as_deref(), &document, needle)
            }
            _ => None,
        };

        let (kind, id) = match waiting.causes[..] {
            [] => ("review case", number.0),
            [Cause::Contribution(_)] => ("contribution", waiting.publish_id(*number)),
            _ => ("publish on hold", number.0),
        };
        if !visit(SubjectDataItem::new(kind, id, Some(&waiting.uuid)).with_rest_kept(rest.is_some()))? {
            continue;
        }
        match (rest, waiting.contributor()) {
            (Some(rest), Some(contributor)) => publisher.replace_contribution(entry, contributor, &rest)?,
            (Some(rest), None) => publisher.replace_waiting_document(&entry, rest)?,
            (None, _) => publisher.review().remove_waiting(&[entry])?,
        }
    }
    Ok(())
}

/// Visits the sightings whose source contains the value, and deletes the selected ones.
fn search_and_delete_sightings(
    publisher: &Publisher,
    needle: &SubjectValueMatcher,
    visit: SubjectItemVisitor<'_>,
) -> Result<(), ServiceError> {
    let store = &publisher.store;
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
