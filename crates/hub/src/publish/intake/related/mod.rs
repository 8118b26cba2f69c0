//! STIX objects restrict each other across documents (`protocol-spec/04-object.md`, 4.11).
//!
//! A new document is marked in the context of the stored objects that it depends on ([`gather`]). Once it is stored, its dependents
//! are re-marked, and those that change are published as a new version ([`republish`](crate::publish::revise::republish)). As with any stricter
//! version, holders are notified and copies that are no longer permitted are withdrawn.
//!
//! Both steps use the catalog's index; no separate dependency graph is stored.

pub(in crate::publish) mod cache;
pub(in crate::publish) mod dependents;
mod gather;
pub(in crate::publish) mod lookup;
mod resent;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use cresset_interop::stix::graph::{self, Graph};
use cresset_interop::stix::{STIX_MEDIA_TYPE, StixFormat};
use cresset_interop::{Format, ParseError, ParsedObject};
use cresset_policy::Engine;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::CtiObject;

use super::marking;
use crate::publish::{PublishError, Publisher};
use crate::review::RememberedAnswers;
use cache::OpenedStixDocument;
use lookup::StixLookup;

pub(crate) use cache::PropagationState;
pub(in crate::publish) use gather::find_quoted_documents;
pub(in crate::publish) use lookup::record_self_marked_objects;
pub(in crate::publish) use resent::{reassign_reused_uuids, renumber_resubmitted_documents};

/// Whether the documents of a format depend on each other.
pub(in crate::publish) fn format_has_cross_document_dependencies(format: &dyn Format) -> bool {
    format.media_type() == STIX_MEDIA_TYPE
}

impl Publisher {
    /// A normalised STIX document, marked as it would be for a release after the stored documents in `without` are withdrawn.
    pub fn parse_stix(&self, document: &[u8], without: &[ObjectUuid]) -> Result<CtiObject, PublishError> {
        let parsed = parse_and_mark_stix(self, &self.policy.current_engine(), document, without)?.pop();
        Ok(parsed.ok_or(PublishError::Parse(ParseError::Several(0)))?.object)
    }
}

/// Strips inherited markings from a document rebuilt from a stored one; `None` if there are none.
pub(in crate::publish) fn strip_inherited_markings(
    service: &Publisher,
    uuid: &ObjectUuid,
    rebuilt: &[u8],
) -> Result<Option<Vec<u8>>, PublishError> {
    let Some(record) = service.catalog.current_version(uuid)?.live().filter(lookup::is_own_stix) else {
        return Ok(None);
    };
    let Some(stored) = lookup::open_stored_document(service, &record)? else { return Ok(None) };
    let ids = stored.graph.local_ids(&stored.units);
    if ids.is_empty() {
        return Ok(None);
    }
    Ok(graph::without_inherited(rebuilt, |id| ids.contains(id)).ok())
}

/// Parses and marks each document in the context of the request's other documents and the stored ones, except those in `without`.
pub(super) fn parse_and_mark_stix(
    service: &Publisher,
    engine: &Engine,
    native: &[u8],
    without: &[ObjectUuid],
) -> Result<Vec<ParsedObject>, PublishError> {
    let mut lookup = StixLookup::new(service)?;
    without.iter().for_each(|uuid| lookup.ignore_document(*uuid));
    parse_and_mark_with_lookup(&mut lookup, engine, native)
}

/// Parses the STIX documents in `native`, and works out the handling rules (markings) of each. STIX objects inherit
/// restrictions across documents, so each is marked in the light of the others and of the stored ones that `lookup`
/// finds. If there are several, they are added to `lookup`.
pub(in crate::publish) fn parse_and_mark_with_lookup(
    lookup: &mut StixLookup<'_>,
    engine: &Engine,
    native: &[u8],
) -> Result<Vec<ParsedObject>, PublishError> {
    // Get each document both parsed and as raw bytes, in the same order.
    let objects = StixFormat.parse_all(native).map_err(PublishError::Parse)?;
    let has_several = objects.len() > 1;
    let documents = if has_several { graph::documents(native).map_err(PublishError::Parse)? } else { vec![native] };

    // A document can be restricted by one that comes later in the request, so make them all known first.
    if has_several {
        for (document, parsed) in documents.iter().zip(&objects) {
            add_to_lookup(lookup, document, &parsed.object)?;
        }
    }

    let mut results = Vec::with_capacity(objects.len());
    for (document, parsed) in documents.into_iter().zip(objects) {
        let Some(marked) = mark_document(lookup, engine, document, parsed)? else { continue };
        if has_several {
            // The following documents must see its final markings.
            add_to_lookup(lookup, document, &marked.object)?;
        }
        results.push(marked);
    }
    Ok(results)
}

fn add_to_lookup(lookup: &mut StixLookup<'_>, document: &[u8], object: &CtiObject) -> Result<(), PublishError> {
    let graph = Graph::of(&object.units).with_label_of(document);
    Ok(lookup.add_request_document(object.uuid, Arc::new(OpenedStixDocument { graph, units: object.units.clone() }))?)
}

/// Works out the handling rules (markings) for each part of one STIX document, given as raw bytes and `parsed`.
/// They come from the objects in other documents that it depends on, its own labels, reviewers' earlier answers,
/// and the detectors of sensitive data.
fn mark_document(
    lookup: &mut StixLookup<'_>,
    engine: &Engine,
    document: &[u8],
    parsed: ParsedObject,
) -> Result<Option<ParsedObject>, PublishError> {
    let service = lookup.service;

    // Note, before anything is inherited, whether it allows other hubs to query its values (private matching).
    let is_matchable = marking::has_private_matching_purpose(&parsed.object);

    // Inherit from related documents. If the hub itself is marking a stored document again, `cause` is the document
    // whose change triggered that.
    let cause = graph::restated_for(document);
    let graph = Graph::of(&parsed.object.units).with_label_of(document);
    let context = gather::collect_context(lookup, parsed.object.uuid, &graph, cause, graph::is_reassessed(document))?;
    let in_context = context.parse(document, parsed).map_err(PublishError::Parse)?;

    // Apply its own labels and the detectors, as far as reviewers have not overruled them.
    let Some((mut marked, answers)) =
        RememberedAnswers::load_and_assign_versions(&service.store, vec![in_context])?.pop()
    else {
        return Ok(None);
    };
    let files = marking::apply_labels(engine, &StixFormat, &answers, &mut marked)?;
    context.examine(&mut marked, |object| marking::apply_detectors(service, &StixFormat, &answers, object, &files))?;

    // Pass each restriction on to the parts that depend on the restricted one.
    context.restrict_dependents(document, &mut marked).map_err(PublishError::Parse)?;

    // A version that may only add restrictions keeps those of the stored one.
    if cause.is_some() && graph::is_tightening(document, marked.object.version) {
        keep_stored_markings(service, &mut marked.object)?;
    }

    // Markings are inherited across documents and hubs, but consent to private matching must not be.
    if !is_matchable {
        marking::remove_matching_purpose(&mut marked.object)?;
    }
    Ok(Some(marked))
}

/// Carries the markings of an object's stored version over to its next one.
fn keep_stored_markings(service: &Publisher, object: &mut CtiObject) -> Result<(), PublishError> {
    let Some(record) = service.catalog.current_version(&object.uuid)?.live() else { return Ok(()) };
    if let Some(stored) = lookup::open_stored_document(service, &record)? {
        graph::keep_markings(&stored.units, object);
    }
    Ok(())
}
