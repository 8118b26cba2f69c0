//! Finds the documents of other hubs that a STIX document quotes. They become its inputs, so that it goes when they do.
//!
//! A reference alone is no quotation, or one hub could withdraw another's report that merely cites it.

use std::collections::BTreeSet;

use cresset_interop::observable::of_unit_in;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_interop::stix::graph::Graph;
use cresset_protocol::object::cti::CtiObject;
use cresset_provenance::StoreError;

use super::lookup::open_stored_document;
use crate::catalog::lineage::LineageSource;
use crate::catalog::{Query, SearchTerm};
use crate::publish::Publisher;

/// Maximum stored documents that are opened for one new document.
const CANDIDATES_MAX: usize = 256;

/// The other hubs' documents of which `object` names an object and repeats a value.
pub(in crate::publish) fn find_quoted_documents(
    service: &Publisher,
    object: &CtiObject,
) -> Result<BTreeSet<LineageSource>, StoreError> {
    let schema = service.catalog.formats.schema(STIX_MEDIA_TYPE);
    let (mut named, mentioned) = Graph::of(&object.units).find_quotations(schema, &object.units);
    if named.is_empty() {
        return Ok(BTreeSet::new());
    }

    let terms = vec![named.iter().copied().map(SearchTerm::Element).collect()];
    let query = Query { format: Some(STIX_MEDIA_TYPE.to_owned()), terms, ..Query::default() };
    let mut candidates = Vec::new();
    for record in service.catalog.scan(&query).take(CANDIDATES_MAX) {
        let record = record?;
        let since = service.catalog.load_version_history(&record.object.uuid)?.first().map(|first| first.stored);
        candidates.push((since, record));
    }

    // Several hubs may pass on a vendor's object. An id then means this hub's own copy, or else the first one.
    candidates.sort_by_key(|(since, record)| (record.origin != service.me, *since));

    let mut quoted = BTreeSet::new();
    for (_, record) in candidates {
        let Some(stored) = open_stored_document(service, &record)? else { continue };

        // An observable's id follows from its value, so it belongs to nobody.
        let mut is_named = false;
        for node in stored.graph.nodes().filter(|node| !node.is_shared()) {
            is_named |= named.remove(&node.uuid);
        }

        let is_repeated = || stored.units.iter().any(|unit| !of_unit_in(schema, &unit).is_disjoint(&mentioned));
        if is_named && record.origin != service.me && is_repeated() {
            quoted.insert(LineageSource::from_record(&record));
        }
    }
    Ok(quoted)
}
