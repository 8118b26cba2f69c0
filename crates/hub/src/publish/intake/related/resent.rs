//! Decides what a STIX file is that has the id of a stored one.
//!
//! - An unchanged file may get different markings than its stored copy, for example after an upgrade. Markings of a version are
//!   immutable, so the file becomes the next version.
//! - Some producers give every bundle the same id. Such a bundle must not replace the unrelated one before it.

use std::borrow::Cow;
use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};

use cresset_interop::matching::MATCHABLE_PURPOSE;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_interop::stix::graph::{self, BundleIdentity, Graph};
use cresset_policy::Engine;
use cresset_protocol::domain;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::units::Units;
use cresset_provenance::objects::ObjectStatus;

use super::lookup::open_stored_document;
use crate::catalog::VERSION_STEP;
use crate::order::EventAmendments;
use crate::publish::intake::identity::was_version_assigned_locally;
use crate::publish::intake::marking;
use crate::publish::{PublishError, Publisher};
use crate::review;

/// Adjusts the version numbers of STIX documents that are submitted again. The same file can get different handling
/// rules than last time, for example after an upgrade, but a published version cannot change. Returns the documents
/// in `native`, with new numbers where they need them.
pub(in crate::publish) fn renumber_resubmitted_documents(
    service: &Publisher,
    native: Vec<u8>,
    amendments: &mut EventAmendments,
) -> Result<Vec<u8>, PublishError> {
    let mut documents =
        Vec::from_iter(graph::documents(&native).map_err(PublishError::Parse)?.into_iter().map(Cow::Borrowed));

    let mut has_changed = false;
    for document in &mut documents {
        let Some((uuid, version)) = graph::uuid_and_version(document) else { continue };
        let Some((new_version, renumbered)) = renumber_document(service, document, uuid, version)? else {
            continue;
        };
        *document = Cow::Owned(renumbered);
        has_changed = true;

        // The publisher's overrides are keyed by version, so move them to the new number.
        move_amendment(amendments, uuid, version, new_version);
    }

    if !has_changed {
        return Ok(native);
    }

    // Put the documents back together, one per line.
    Ok(documents.join(&b'\n'))
}

/// Amendments are found by version, so they move with it. The audit record keeps the version that the file stated.
fn move_amendment(amendments: &mut EventAmendments, uuid: ObjectUuid, stated: ObjectVersion, new: ObjectVersion) {
    let Some(mut amendment) = amendments.remove(&(uuid, stated)) else { return };
    if new != stated
        && let Some(overrides) = &mut amendment.overrides
    {
        overrides.stated_version.get_or_insert(stated);
    }
    amendments.insert((uuid, new), amendment);
}

/// Finds the version under which a resubmitted STIX document can be published. The handling rules (markings) of a
/// published version cannot change, so the same file may need a new number if it would be marked differently today.
/// Returns that with the rewritten document, or `None` if it stays as it is.
fn renumber_document(
    service: &Publisher,
    document: &[u8],
    uuid: ObjectUuid,
    version: ObjectVersion,
) -> Result<Option<(ObjectVersion, Vec<u8>)>, PublishError> {
    // Only this hub's own STIX document, stored in this version or a later one, can need another number.
    let Some(record) = service.catalog.current_version(&uuid)?.live() else { return Ok(None) };
    let newest = record.object.version;
    if record.standing != ObjectStatus::Own || record.format != STIX_MEDIA_TYPE || newest < version {
        return Ok(None);
    }
    let Some(stored) = open_stored_document(service, &record)? else { return Ok(None) };
    let engine = service.policy.current_engine();

    // Private matching is a term of the publish, and the planner compares those.
    let is_matchable = stored.units.markings().all(|marking| marking.purposes.contains(MATCHABLE_PURPOSE));

    // Mark it afresh under the stored number (`false`: without keeping the stored restrictions). If the markings
    // come out the same, it is a repeat of that version.
    let plain = graph::renumbered(document, newest, false).map_err(PublishError::Parse)?;
    let units = parse_marked_units(service, &engine, &plain, is_matchable)?;
    if graph::are_marked_alike(&stored.units, &units) {
        return Ok(if version == newest { None } else { Some((newest, plain)) });
    }

    // The markings differ. It is still the same file if it has the same objects, or if the hub, which numbers
    // bundles by content, gave it this very version. Older software applied the publisher's label to different
    // objects.
    let is_same_file = Graph::of(&units).has_objects_of(&stored.graph)
        || (version == newest && was_version_assigned_locally(service, &uuid, version)?);
    // Resubmitting a file must not release content that a reviewer decided to keep at this hub.
    if !is_same_file || review::is_reviewed(&service.review, &uuid, newest)? {
        return Ok(None);
    }

    // It is a repeat too if it differs only by restrictions that the stored version has inherited.
    let restate = |version| graph::renumbered(document, version, true).map_err(PublishError::Parse);
    let restated = restate(newest)?;
    if graph::are_marked_alike(&stored.units, &parse_marked_units(service, &engine, &restated, is_matchable)?) {
        return Ok(Some((newest, restated)));
    }

    // The markings of a version are immutable, so it becomes the next one.
    let next = ObjectVersion(newest.0.saturating_add(VERSION_STEP));
    Ok(Some((next, restate(next)?)))
}

/// The units of a document, marked as a release would now.
fn parse_marked_units(
    service: &Publisher,
    engine: &Engine,
    document: &[u8],
    is_matchable: bool,
) -> Result<Units, PublishError> {
    let Some(mut parsed) = super::parse_and_mark_stix(service, engine, document, &[])?.pop() else {
        return Ok(Units::default());
    };
    if is_matchable {
        marking::add_matching_purpose(&mut parsed.object)?;
    }
    Ok(parsed.object.units)
}

/// Keeps unrelated STIX bundles from replacing each other when their producer gives them all the same id. A bundle
/// that reuses the UUID of an unrelated one gets a new UUID, derived from its objects' ids, so that resending it
/// gives the same result. Returns the bundles in `native`, rewritten if necessary.
pub(in crate::publish) fn reassign_reused_uuids(
    service: &Publisher,
    native: Vec<u8>,
    secret: &[u8; 32],
) -> Result<Vec<u8>, PublishError> {
    let mut first_contents = HashMap::new();
    let mut uuids = Vec::new();
    let mut has_changed = false;

    for BundleIdentity { uuid, content } in graph::identities(&native).map_err(PublishError::Parse)? {
        // A UUID belongs to the stored bundle, or else to the first bundle of this request that uses it.
        let first_content = match first_contents.entry(uuid) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => place.insert(load_stored_ids(service, &uuid)?.unwrap_or_else(|| content.clone())),
        };

        // Judging by the ids in it, is this a version of that bundle? If not, it gets a UUID of its own.
        if share_at_least_half_ids(&content, first_content) {
            uuids.push(uuid);
        } else {
            uuids.push(derive_uuid(secret, &uuid, &content));
            has_changed = true;
        }
    }

    if has_changed { graph::renamed(&native, &uuids).map_err(PublishError::Parse) } else { Ok(native) }
}

/// The content ids of the stored bundle with this UUID.
fn load_stored_ids(service: &Publisher, uuid: &ObjectUuid) -> Result<Option<BTreeSet<ObjectUuid>>, PublishError> {
    let current = service.catalog.current_version(uuid)?.live();
    let Some(record) = current.filter(|record| record.format == STIX_MEDIA_TYPE) else { return Ok(None) };
    Ok(open_stored_document(service, &record)?.map(|stored| stored.graph.content_ids()))
}

/// Derives a new UUID from the content, so that the same bundle always gets the same one.
fn derive_uuid(secret: &[u8; 32], reused: &ObjectUuid, content: &BTreeSet<ObjectUuid>) -> ObjectUuid {
    let ids: Vec<u8> = content.iter().flat_map(|id| id.0).collect();
    let digest = domain::NATIVE.digest(&[b"reused bundle id", secret, &reused.0, &ids]);
    let bytes = digest.first_chunk().copied().unwrap_or_default();
    ObjectUuid(uuid::Builder::from_random_bytes(bytes).into_uuid().into_bytes())
}

/// Whether two bundles are versions of each other: half of the smaller one's ids are in both. Unrelated bundles may share a few.
fn share_at_least_half_ids(new: &BTreeSet<ObjectUuid>, old: &BTreeSet<ObjectUuid>) -> bool {
    let common = new.intersection(old).count();
    new == old || (common > 0 && 2 * common >= new.len().min(old.len()))
}
