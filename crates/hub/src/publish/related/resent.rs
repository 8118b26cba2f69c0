//! An unchanged, resubmitted file may get different markings than its stored copy, for example after an upgrade. Markings of a
//! version are immutable, so the file becomes the next version.

use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_interop::stix::graph::{self, Graph};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::units::Units;
use cresset_provenance::objects::ObjectStatus;

use super::lookup::open;
use crate::catalog::VERSION_STEP;
use crate::order::EventAmendments;
use crate::publish::numbering::is_numbered_here;
use crate::publish::{PublishError, Publisher, matchable};
use crate::review;

/// Gives each normalised document that is stored already the version under which it can be published again.
pub(in crate::publish) fn renumber_resent(
    service: &Publisher,
    native: Vec<u8>,
    amendments: &mut EventAmendments,
    is_matchable: bool,
) -> Result<Vec<u8>, PublishError> {
    let documents = graph::documents(&native).map_err(PublishError::Parse)?;
    let mut changed = Vec::new();
    for document in &documents {
        let Some((uuid, version)) = graph::uuid_and_version(document) else {
            changed.push(None);
            continue;
        };
        let next = renumber(service, document, uuid, version, is_matchable)?;
        if let Some((next, _)) = &next
            && let Some(mut amended) = amendments.remove(&(uuid, version))
        {
            if let Some(overrides) = amended.overrides.as_mut().filter(|_| *next != version) {
                overrides.stated_version.get_or_insert(version);
            }
            amendments.insert((uuid, *next), amended);
        }
        changed.push(next.map(|(_, document)| document));
    }
    if changed.iter().all(Option::is_none) {
        return Ok(native);
    }
    let all = documents.iter().zip(&changed).map(|(document, changed)| changed.as_deref().unwrap_or(*document));
    Ok(Vec::from_iter(all).join(&b'\n'))
}

/// The version and text that a document needs; `None` if it stays as it is.
fn renumber(
    service: &Publisher,
    document: &[u8],
    uuid: ObjectUuid,
    version: ObjectVersion,
    is_matchable: bool,
) -> Result<Option<(ObjectVersion, Vec<u8>)>, PublishError> {
    let Some(record) = service.catalog.current(&uuid)?.live() else { return Ok(None) };
    let newest = record.object.version;
    if record.standing != ObjectStatus::Own || record.format != STIX_MEDIA_TYPE || newest < version {
        return Ok(None);
    }
    let Some(stored) = open(service, &record)? else { return Ok(None) };
    let engine = service.policy.current();
    let marked = |document: &[u8]| -> Result<Units, PublishError> {
        let Some(mut parsed) = super::read(service, &engine, document, &[])?.pop() else { return Ok(Units::default()) };
        if is_matchable {
            matchable::mark(&mut parsed.object)?;
        }
        Ok(parsed.object.units)
    };
    let numbered =
        |version, is_restated| graph::renumbered(document, version, is_restated).map_err(PublishError::Parse);

    let plain = numbered(newest, false)?;
    let units = marked(&plain)?;
    if graph::are_marked_alike(&stored.units, &units) {
        return Ok((version != newest).then_some((newest, plain)));
    }
    // Bundles are versioned by content, and earlier releases applied the publisher's label to different objects.
    let is_same_file = Graph::of(&units).has_objects_of(&stored.graph)
        || (version == newest && is_numbered_here(service, &uuid, version)?);
    // Resubmitting a file must not release content that a reviewer decided to keep at this hub.
    if !is_same_file || review::is_settled(&service.review, &uuid, newest)? {
        return Ok(None);
    }
    let restated = numbered(newest, true)?;
    if graph::are_marked_alike(&stored.units, &marked(&restated)?) {
        return Ok(Some((newest, restated)));
    }
    let next = ObjectVersion(newest.0.saturating_add(VERSION_STEP));
    Ok(Some((next, numbered(next, true)?)))
}
