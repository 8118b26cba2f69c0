//! Finds and opens STIX documents by the ids that they contain or reference.
//!
//! Two rows belong to them: review answers about marking definitions, and which objects have their own marking. Neither
//! holds content.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;

use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_interop::stix::graph::{self, Graph, Link, LinkVariant};
use cresset_policy::Overrides;
use cresset_protocol::ids::{LeafIndex, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};
use cresset_provenance::{Store, StoreError};

use super::cache::{IdSet, OpenedStixDocument};
use crate::catalog::ownership::Owner;
use crate::publish::Publisher;
use crate::tables::Table;

/// When the first version of a document was stored, and its log index.
pub(crate) type FirstStoredAt = (UnixSeconds, LeafIndex);

/// A STIX document that is live or part of the current request.
pub(crate) struct StixDocumentHandle {
    pub(crate) uuid: ObjectUuid,
    pub(crate) owner: Owner,
    pub(crate) since: FirstStoredAt,
    source: StixDocumentSource,
}

impl StixDocumentHandle {
    /// Whether `set` contains `id`. `false` for an unreadable document; the caller gets the error when opening it.
    pub(crate) fn has_id_in_set(&self, service: &Publisher, set: IdSet, id: &ObjectUuid) -> bool {
        match &self.source {
            StixDocumentSource::Request(content) => match set {
                IdSet::Independent => content.graph.independent_ids().contains(id),
                IdSet::Local => content.graph.marks_locally(id, &content.units),
                IdSet::Raised => content.graph.versions(id).any(|node| content.graph.is_raised(node, &content.units)),
            },
            StixDocumentSource::Stored(record) => {
                // Look up an id in a stored document. Its sets are cached, so that it need not be opened for each id.
                let load_ids = || {
                    let content = open_stored_document(service, record).ok()??;
                    Some(Arc::new(match set {
                        IdSet::Independent => content.graph.independent_ids().clone(),
                        IdSet::Local => content.graph.local_ids(&content.units),
                        IdSet::Raised => content.graph.raised_ids(&content.units),
                    }))
                };
                let ids = service.related.id_sets.0.optionally_get_with((record.object, set), load_ids);
                ids.is_some_and(|ids| ids.contains(id))
            }
        }
    }
}

enum StixDocumentSource {
    Stored(Box<ObjectRecord>),
    Request(Arc<OpenedStixDocument>),
}

/// Document UUIDs, reference-counted so that a lookup can iterate over them without copying.
type SharedDocumentIds = Rc<BTreeSet<ObjectUuid>>;

/// Looks up STIX documents, and caches the results for one request.
pub(crate) struct StixLookup<'s> {
    pub(crate) service: &'s Publisher,
    holders: HashMap<ObjectUuid, Option<Rc<StixDocumentHandle>>>,
    /// The links of the request's own documents.
    unstored: HashMap<Link, SharedDocumentIds>,
    unstored_variants: HashMap<Link, BTreeMap<LinkVariant, SharedDocumentIds>>,
    /// Negative cache: the ids that no stored document links to, apart from `unlinked_except`.
    unlinked_ids: HashSet<ObjectUuid>,
    unlinked_except: Option<ObjectUuid>,
}

pub(crate) enum VisitControl {
    Next,
    /// Enough were found for this link.
    Stop,
}

impl<'s> StixLookup<'s> {
    pub(crate) fn new(service: &'s Publisher) -> Result<Self, StoreError> {
        service.catalog.backfill_link_index(service.log.now())?;
        Ok(Self {
            service,
            holders: HashMap::new(),
            unstored: HashMap::new(),
            unstored_variants: HashMap::new(),
            unlinked_ids: HashSet::new(),
            unlinked_except: None,
        })
    }

    /// Treats a stored document as absent.
    pub(crate) fn ignore_document(&mut self, uuid: ObjectUuid) {
        self.holders.insert(uuid, None);
    }

    /// Adds a document of the request, in place of any stored version.
    pub(crate) fn add_request_document(
        &mut self,
        uuid: ObjectUuid,
        content: Arc<OpenedStixDocument>,
    ) -> Result<(), StoreError> {
        for link in content.graph.links() {
            Rc::make_mut(self.unstored.entry(link).or_default()).insert(uuid);
            for variant in content.graph.variants(link) {
                Rc::make_mut(self.unstored_variants.entry(link).or_default().entry(variant).or_default()).insert(uuid);
            }
        }
        let holder = self.new_handle(uuid, StixDocumentSource::Request(content))?;
        self.holders.insert(uuid, Some(holder));
        Ok(())
    }

    fn new_handle(&self, uuid: ObjectUuid, source: StixDocumentSource) -> Result<Rc<StixDocumentHandle>, StoreError> {
        let (owner, since) = self.find_owner_and_first_stored(&uuid)?;
        Ok(Rc::new(StixDocumentHandle { uuid, owner, since, source }))
    }

    /// The owner and age of a document. One that is not stored yet is the youngest.
    pub(crate) fn find_owner_and_first_stored(&self, uuid: &ObjectUuid) -> Result<(Owner, FirstStoredAt), StoreError> {
        let catalog = &self.service.catalog;
        let since = catalog.load_version_history(uuid)?.first().map(|first| (first.stored, first.object.index));
        Ok((catalog.find_owner_or_claimant(uuid)?, since.unwrap_or((UnixSeconds(u64::MAX), LeafIndex(u64::MAX)))))
    }

    pub(crate) fn find_document(&mut self, uuid: &ObjectUuid) -> Result<Option<Rc<StixDocumentHandle>>, StoreError> {
        if let Some(known) = self.holders.get(uuid) {
            return Ok(known.clone());
        }

        let holder = match self.service.catalog.current_version(uuid)?.live() {
            Some(record) if record.format == STIX_MEDIA_TYPE => {
                Some(self.new_handle(*uuid, StixDocumentSource::Stored(Box::new(record)))?)
            }
            _ => None,
        };
        self.holders.insert(*uuid, holder.clone());
        Ok(holder)
    }

    /// Calls `visit` for each STIX document, other than `except`, that may have one of `links`. A link is an index
    /// key for containing or referring to a STIX id. Documents of the current request come before stored ones, and
    /// `visit` can end the walk of a link early. An unknown id costs one index seek.
    pub(crate) fn visit_linked_documents(
        &mut self,
        links: &BTreeSet<Link>,
        except: &ObjectUuid,
        mut visit: impl FnMut(Link, &Rc<StixDocumentHandle>) -> VisitControl,
    ) -> Result<(), StoreError> {
        // Ask the index for the stored documents of all links at once.
        let catalog = &self.service.catalog;
        let indexed_ids = self.find_indexed_ids_caching_misses(links, except)?;
        let indexed_links = Vec::from_iter(links.iter().copied().filter(|link| indexed_ids.contains(&link.id)));
        let mut stored: HashMap<_, _> =
            indexed_links.iter().copied().zip(catalog.find_documents_per_link(&indexed_links)?).collect();

        // The request's own documents are not in the index, and may have any link.
        let searched_links =
            if self.unstored.is_empty() { indexed_links } else { Vec::from_iter(links.iter().copied()) };
        for link in searched_links {
            let unstored = self.unstored.get(&link).cloned().unwrap_or_default();
            let unstored = unstored.iter().copied().map(Ok);
            let visit_link = |holder: &Rc<StixDocumentHandle>| visit(link, holder);

            match stored.remove(&link) {
                // No stored document has this link.
                None => self.visit_live_documents_except(unstored, except, visit_link)?,

                // Few have it, and the index has listed them.
                Some(Some(few)) => {
                    self.visit_live_documents_except(unstored.chain(few.into_iter().map(Ok)), except, visit_link)?
                }
                // There are too many to list, so scan them only as far as the visitor wants.
                Some(None) => {
                    let scan = catalog.scan_documents_with_link(link)?.map(|record| Ok(record?.object.uuid));
                    self.visit_live_documents_except(unstored.chain(scan), except, visit_link)?;
                }
            }
        }
        Ok(())
    }

    /// The ids among `links` to which a live document other than `except` may be linked. Remembers those without one.
    fn find_indexed_ids_caching_misses(
        &mut self,
        links: &BTreeSet<Link>,
        except: &ObjectUuid,
    ) -> Result<BTreeSet<ObjectUuid>, StoreError> {
        // The distinct ids among `links`, without those that are remembered to have no document other than `except`.
        // What is remembered holds only while the same document is left out.
        if self.unlinked_except != Some(*except) {
            self.unlinked_except = Some(*except);
            self.unlinked_ids.clear();
        }

        let mut ids = Vec::from_iter(links.iter().map(|link| link.id));
        ids.dedup();
        ids.retain(|id| !self.unlinked_ids.contains(id));

        let mut indexed_ids = BTreeSet::new();
        for (id, documents) in ids.iter().zip(self.service.catalog.find_documents_per_id(&ids)?) {
            let is_indexed = match documents {
                Some(documents) => self.has_live_document(documents, except)?,
                // There are too many documents to list.
                None => true,
            };
            if is_indexed {
                indexed_ids.insert(*id);
            } else {
                self.unlinked_ids.insert(*id);
            }
        }
        Ok(indexed_ids)
    }

    /// Looks up all these documents but `except`, and returns whether any is live.
    fn has_live_document(
        &mut self,
        documents: impl IntoIterator<Item = ObjectUuid>,
        except: &ObjectUuid,
    ) -> Result<bool, StoreError> {
        let mut has_live = false;
        for document in documents {
            has_live |= document != *except && self.find_document(&document)?.is_some();
        }
        Ok(has_live)
    }

    /// Like [`Self::visit_linked_documents`], but walks the documents with a STIX id (`link`) separately for each
    /// variant, that is, each way in which it is marked. A visitor that stops early thus still meets the one
    /// TLP:RED copy among thousands of TLP:GREEN ones. `visit` also receives the variant's number. With only one
    /// variant, nothing is visited.
    pub(crate) fn visit_documents_by_variant(
        &mut self,
        link: Link,
        except: &ObjectUuid,
        mut visit: impl FnMut(usize, &Rc<StixDocumentHandle>) -> VisitControl,
    ) -> Result<(), StoreError> {
        let service = self.service;
        let stored = service.catalog.load_link_variant_terms(link)?;
        let unstored = match self.unstored_variants.get(&link) {
            Some(variants) => variants.values().cloned().collect(),
            None => Vec::new(),
        };

        // With a single variant there is nothing to tell apart.
        if stored.len() + unstored.len() < 2 {
            return Ok(());
        }

        // Each stored variant has an index term that finds its documents.
        for (variant, term) in stored.iter().enumerate() {
            let documents =
                service.catalog.scan_stix_with_term(*term)?.map(|record| record.map(|record| record.object.uuid));
            self.visit_live_documents_except(documents, except, |holder| visit(variant, holder))?;
        }

        // The variants in the request's own documents are numbered after the stored ones.
        for (variant, documents) in (stored.len()..).zip(unstored) {
            self.visit_live_documents_except(documents.iter().copied().map(Ok), except, |holder| {
                visit(variant, holder)
            })?;
        }
        Ok(())
    }

    fn visit_live_documents_except(
        &mut self,
        documents: impl Iterator<Item = Result<ObjectUuid, StoreError>>,
        except: &ObjectUuid,
        mut visit: impl FnMut(&Rc<StixDocumentHandle>) -> VisitControl,
    ) -> Result<(), StoreError> {
        for document in documents {
            let Some(holder) = self.find_document(&document?)?.filter(|holder| holder.uuid != *except) else {
                continue;
            };
            if let VisitControl::Stop = visit(&holder) {
                break;
            }
        }
        Ok(())
    }

    pub(crate) fn open(&self, holder: &StixDocumentHandle) -> Result<Option<Arc<OpenedStixDocument>>, StoreError> {
        match &holder.source {
            StixDocumentSource::Stored(record) => open_stored_document(self.service, record),
            StixDocumentSource::Request(content) => Ok(Some(content.clone())),
        }
    }
}

pub(crate) fn is_own_stix(record: &ObjectRecord) -> bool {
    record.standing == ObjectStatus::Own && record.format == STIX_MEDIA_TYPE
}

pub(crate) fn open_stored_document(
    service: &Publisher,
    record: &ObjectRecord,
) -> Result<Option<Arc<OpenedStixDocument>>, StoreError> {
    let object = record.object;
    let cache = &service.related.opened.0;
    if let Some(content) = cache.get(&object) {
        return Ok(Some(content));
    }

    let Some(view) = service.catalog.open_if_readable(&object)? else { return Ok(None) };
    let graph = apply_operator_label(service, record, Graph::of(view.units()))?;
    let content = Arc::new(OpenedStixDocument { graph, units: view.units().clone() });
    cache.insert(object, content.clone());
    Ok(Some(content))
}

/// Records in `graph` which STIX objects got their TLP from the operator's `--label` instead of from the document.
pub(crate) fn apply_operator_label(
    service: &Publisher,
    record: &ObjectRecord,
    graph: Graph,
) -> Result<Graph, StoreError> {
    if record.origin != service.me {
        return Ok(graph);
    }
    let object = record.object;
    let audit = service.store.logs.audit_part(&object.log, object.index)?;
    let label = audit.and_then(|audit| Overrides::of_record(&audit.audit)?.label);
    Ok(graph.with_label(label, &load_self_marked_positions(&service.store, &object.uuid, object.version)?))
}

/// Key for the positions of objects whose own marking is identical to the label that the publisher added to others.
fn self_marked_row_name(uuid: &ObjectUuid, version: ObjectVersion) -> String {
    format!("{}/{}", uuid.hyphenated(), version.0)
}

pub(super) fn load_reviewed_marking_tlp(store: &Store, definition: &ObjectUuid) -> Result<Option<Tlp>, StoreError> {
    let row = Table::ReviewedMarkings.open(store).get(definition.hyphenated())?;
    Ok(row.and_then(|row| Tlp::ALL.into_iter().find(|tlp| tlp.label().as_bytes() == row)))
}

pub(crate) fn set_reviewed_marking_tlp(
    store: &Store,
    definition: &ObjectUuid,
    tlp: Option<Tlp>,
) -> Result<(), StoreError> {
    Table::ReviewedMarkings.open(store).commit(definition.hyphenated(), tlp.map(|tlp| tlp.label().as_bytes().to_vec()))
}

fn load_self_marked_positions(
    store: &Store,
    uuid: &ObjectUuid,
    version: ObjectVersion,
) -> Result<BTreeSet<u32>, StoreError> {
    let row = Table::SelfMarked.open(store).get(self_marked_row_name(uuid, version))?.unwrap_or_default();
    Ok(row.as_chunks().0.iter().copied().map(u32::from_be_bytes).collect())
}

/// Writes the [`self_marked_positions_row_key`] of each document that needs one.
pub(in crate::publish) fn record_self_marked_objects(store: &Store, native: &[u8]) -> Result<(), StoreError> {
    if !graph::may_have_label(native) {
        return Ok(());
    }
    // A document that does not parse is refused when it is planned.
    for (uuid, version, positions) in graph::documents(native).into_iter().flatten().filter_map(graph::self_marked) {
        let row: Vec<u8> = positions.into_iter().flat_map(u32::to_be_bytes).collect();
        Table::SelfMarked.open(store).set(self_marked_row_name(&uuid, version), &row)?;
    }
    Ok(())
}
