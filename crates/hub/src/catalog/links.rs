//! Indexes which documents contain or reference each STIX id. Terms are keyed hashes, and are deleted when a version is erased.

use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_interop::stix::graph::{Graph, Link};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::units::Units;
use cresset_provenance::StoreError;
use cresset_provenance::catalog::{CatalogEntry, Term};
use cresset_provenance::objects::ObjectRecord;

use super::{Catalog, CatalogScan, ObjectIdentity, Query};
use crate::tables::{self, Table};

/// Maximum number of documents that one lookup reads from the index. More are read on demand.
const FEW: usize = 16;

impl Catalog {
    /// Adds a document's links to `entry`. For a local document, returns its graph for [`Catalog::take_cached_graph`].
    pub(super) fn index_stix_links(
        &self,
        identity: ObjectIdentity<'_>,
        units: &Units,
        entry: &mut CatalogEntry,
    ) -> Result<Option<Graph>, StoreError> {
        if identity.format != STIX_MEDIA_TYPE {
            return Ok(None);
        }

        let graph = Graph::of(units);
        let hasher = self.hasher()?;
        let is_own = identity.origin == self.me;
        for link in if is_own { graph.links() } else { graph.received_links() } {
            entry.add(hasher.hash_link(link));
            graph.variants(link).iter().for_each(|variant| entry.add(hasher.hash_link_variant(link, Some(variant))));
        }
        Ok(is_own.then_some(graph))
    }

    /// Takes the cached graph of a just-stored local document, which avoids opening it to find its dependents.
    pub(crate) fn take_cached_graph(&self, record: &ObjectRecord) -> Option<Graph> {
        self.newest_graph.lock().take_if(|(root, _)| *root == record.object_root).map(|(_, graph)| graph)
    }

    /// For each id, the documents that may have any link to it; `None` if there are more than a few.
    pub(crate) fn find_documents_per_id(&self, ids: &[ObjectUuid]) -> Result<Vec<Option<Vec<ObjectUuid>>>, StoreError> {
        let hasher = self.hasher()?;
        self.store.catalog.few_candidates(&Vec::from_iter(ids.iter().map(|id| hasher.hash_link_target(id))), FEW)
    }

    /// For each link, the documents that may have it; `None` if there are more than a few.
    pub(crate) fn find_documents_per_link(&self, links: &[Link]) -> Result<Vec<Option<Vec<ObjectUuid>>>, StoreError> {
        let hasher = self.hasher()?;
        self.store.catalog.few_candidates(&Vec::from_iter(links.iter().map(|link| hasher.hash_link(*link))), FEW)
    }

    pub(crate) fn scan_documents_with_link(&self, link: Link) -> Result<CatalogScan<'_>, StoreError> {
        self.scan_stix_with_term(self.hasher()?.hash_link(link))
    }

    /// The terms of all variants in which documents may have a link.
    pub(crate) fn load_link_variant_terms(&self, link: Link) -> Result<Vec<Term>, StoreError> {
        self.store.catalog.terms_within(self.hasher()?.hash_link_variant(link, None))
    }

    pub(crate) fn scan_stix_with_term(&self, term: Term) -> Result<CatalogScan<'_>, StoreError> {
        let query = Query { format: Some(STIX_MEDIA_TYPE.to_owned()), ..Query::default() };
        self.store.catalog.scan(query.with_terms(vec![vec![term]]))
    }

    /// Backfills the link index for documents from an earlier release, if necessary. Returns the time of the backfill.
    pub(crate) fn backfill_link_index(&self, now: UnixSeconds) -> Result<UnixSeconds, StoreError> {
        let mut cached = self.linked_since.lock();
        if let Some(since) = *cached {
            return Ok(since);
        }

        let linked = Table::LinkedSince.open(&self.store).get_number("")?;
        let since = linked.map_or(now, UnixSeconds);
        if linked.is_some() && Table::LinkVariantsIndexed.open(&self.store).contains("")? {
            return Ok(*cached.insert(since));
        }

        for record in self.scan(&Query { format: Some(STIX_MEDIA_TYPE.to_owned()), ..Query::default() }) {
            self.reindex(&record?)?;
        }
        let start = Table::LinkedSince.change("", Some(since.0.to_be_bytes().to_vec()));
        tables::commit(&self.store, [start, Table::LinkVariantsIndexed.change("", Some(vec![1]))])?;
        Ok(*cached.insert(since))
    }
}
