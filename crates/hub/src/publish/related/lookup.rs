//! Finds and opens STIX documents by the ids that they contain or reference.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::rc::Rc;
use std::sync::Arc;

use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_interop::stix::graph::{Graph, Link, LinkVariant};
use cresset_policy::Overrides;
use cresset_protocol::ids::{LeafIndex, ObjectUuid, UnixSeconds};
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};

use super::cache::{IdSet, OpenedStixDocument};
use super::rows;
use crate::catalog::ownership::Owner;
use crate::publish::Publisher;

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
    pub(crate) fn has(&self, service: &Publisher, set: IdSet, id: &ObjectUuid) -> bool {
        let record = match (&self.source, set) {
            (StixDocumentSource::Stored(record), _) => record,
            (StixDocumentSource::Request(content), IdSet::Independent) => {
                return content.graph.independent_ids().contains(id);
            }
            (StixDocumentSource::Request(content), IdSet::Local) => {
                return content.graph.marks_locally(id, &content.units);
            }
            (StixDocumentSource::Request(content), IdSet::Raised) => {
                return content.graph.versions(id).any(|node| content.graph.is_raised(node, &content.units));
            }
        };
        let read = || {
            let content = open(service, record).ok()??;
            Some(Arc::new(match set {
                IdSet::Independent => content.graph.independent_ids().clone(),
                IdSet::Local => content.graph.local_ids(&content.units),
                IdSet::Raised => content.graph.raised_ids(&content.units),
            }))
        };
        service.related.id_sets.0.optionally_get_with((record.object, set), read).is_some_and(|ids| ids.contains(id))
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
    /// Negative cache: a document, and the ids that no other stored document links to.
    unlinked: (Option<ObjectUuid>, HashSet<ObjectUuid>),
}

pub(crate) enum VisitControl {
    Next,
    /// Enough were found for this link.
    Stop,
}

impl<'s> StixLookup<'s> {
    pub(crate) fn new(service: &'s Publisher) -> Result<Self, StoreError> {
        service.catalog.link_earlier_documents(service.log.now())?;
        let (holders, unstored, unstored_variants, unlinked) = Default::default();
        Ok(Self { service, holders, unstored, unstored_variants, unlinked })
    }

    /// Treats a stored document as absent.
    pub(crate) fn ignore(&mut self, uuid: ObjectUuid) {
        self.holders.insert(uuid, None);
    }

    /// Adds a document of the request, in place of any stored version.
    pub(crate) fn add_unstored(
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
        let (owner, since) = self.standing(&uuid)?;
        Ok(Rc::new(StixDocumentHandle { uuid, owner, since, source }))
    }

    /// The owner and age of a document. One that is not stored yet is the youngest.
    pub(crate) fn standing(&self, uuid: &ObjectUuid) -> Result<(Owner, FirstStoredAt), StoreError> {
        let catalog = &self.service.catalog;
        let since = catalog.versions(uuid)?.first().map(|first| (first.stored, first.object.index));
        Ok((catalog.publisher_of(uuid)?, since.unwrap_or((UnixSeconds(u64::MAX), LeafIndex(u64::MAX)))))
    }

    pub(crate) fn holder(&mut self, uuid: &ObjectUuid) -> Result<Option<Rc<StixDocumentHandle>>, StoreError> {
        if let Some(known) = self.holders.get(uuid) {
            return Ok(known.clone());
        }
        let record = self.service.catalog.current(uuid)?.live().filter(|it| it.format == STIX_MEDIA_TYPE);
        let holder = record.map(|it| self.new_handle(*uuid, StixDocumentSource::Stored(Box::new(it)))).transpose()?;
        self.holders.insert(*uuid, holder.clone());
        Ok(holder)
    }

    /// Visits the documents, other than `except`, that may have each link. An unknown id costs one index seek.
    pub(crate) fn each_holder(
        &mut self,
        links: &BTreeSet<Link>,
        except: &ObjectUuid,
        mut visit: impl FnMut(Link, &Rc<StixDocumentHandle>) -> VisitControl,
    ) -> Result<(), StoreError> {
        let catalog = &self.service.catalog;
        if self.unlinked.0.replace(*except) != Some(*except) {
            self.unlinked.1.clear();
        }
        let mut ids = Vec::from_iter(links.iter().map(|link| link.id));
        ids.dedup();
        ids.retain(|id| !self.unlinked.1.contains(id));
        let mut indexed = BTreeSet::new();
        for (id, documents) in ids.iter().zip(catalog.linked_to_each(&ids)?) {
            let mut is_indexed = documents.is_none();
            for document in documents.iter().flatten().filter(|document| *document != except) {
                is_indexed |= self.holder(document)?.is_some();
            }
            indexed.extend(is_indexed.then_some(*id));
            self.unlinked.1.extend((!is_indexed).then_some(*id));
        }
        let wanted = Vec::from_iter(links.iter().copied().filter(|link| indexed.contains(&link.id)));
        let mut stored: HashMap<_, _> = wanted.iter().copied().zip(catalog.linked_by_each(&wanted)?).collect();
        for link in if self.unstored.is_empty() { wanted } else { Vec::from_iter(links.iter().copied()) } {
            let (few, many) = match stored.remove(&link) {
                Some(None) => (None, Some(catalog.linked_by(link)?)),
                few => (few.flatten(), None),
            };
            let unstored = self.unstored.get(&link).cloned();
            let many = many.into_iter().flatten().map(|record| record.map(|record| record.object.uuid));
            let documents =
                unstored.as_deref().into_iter().flatten().copied().chain(few.into_iter().flatten()).map(Ok).chain(many);
            self.visit_each(documents, except, |holder| visit(link, holder))?;
        }
        Ok(())
    }

    /// Like [`Self::each_holder`], per variant of a link that has several. `visit` also receives the variant's number.
    pub(crate) fn each_holder_by_variant(
        &mut self,
        link: Link,
        except: &ObjectUuid,
        mut visit: impl FnMut(usize, &Rc<StixDocumentHandle>) -> VisitControl,
    ) -> Result<(), StoreError> {
        let service = self.service;
        let stored = service.catalog.variants_of(link)?;
        let unstored = self.unstored_variants.get(&link).into_iter().flat_map(|variants| variants.values());
        let unstored = Vec::from_iter(unstored.cloned());
        if stored.len() + unstored.len() < 2 {
            return Ok(());
        }
        for (variant, term) in stored.iter().enumerate() {
            let documents = service.catalog.stix_with(*term)?.map(|record| record.map(|record| record.object.uuid));
            self.visit_each(documents, except, |holder| visit(variant, holder))?;
        }
        for (variant, documents) in (stored.len()..).zip(unstored) {
            self.visit_each(documents.iter().copied().map(Ok), except, |holder| visit(variant, holder))?;
        }
        Ok(())
    }

    fn visit_each(
        &mut self,
        documents: impl Iterator<Item = Result<ObjectUuid, StoreError>>,
        except: &ObjectUuid,
        mut visit: impl FnMut(&Rc<StixDocumentHandle>) -> VisitControl,
    ) -> Result<(), StoreError> {
        for document in documents {
            let Some(holder) = self.holder(&document?)?.filter(|holder| holder.uuid != *except) else { continue };
            if let VisitControl::Stop = visit(&holder) {
                break;
            }
        }
        Ok(())
    }

    pub(crate) fn open(&self, holder: &StixDocumentHandle) -> Result<Option<Arc<OpenedStixDocument>>, StoreError> {
        match &holder.source {
            StixDocumentSource::Stored(record) => open(self.service, record),
            StixDocumentSource::Request(content) => Ok(Some(content.clone())),
        }
    }
}

pub(crate) fn is_own_stix(record: &ObjectRecord) -> bool {
    record.standing == ObjectStatus::Own && record.format == STIX_MEDIA_TYPE
}

pub(crate) fn open(service: &Publisher, record: &ObjectRecord) -> Result<Option<Arc<OpenedStixDocument>>, StoreError> {
    let object = record.object;
    let cache = &service.related.opened.0;
    if let Some(content) = cache.get(&object) {
        return Ok(Some(content));
    }
    let Some(view) = service.catalog.open_if_readable(&object)? else { return Ok(None) };
    let graph = with_label(service, record, Graph::of(view.units()))?;
    let content = Arc::new(OpenedStixDocument { graph, units: view.units().clone() });
    cache.insert(object, content.clone());
    Ok(Some(content))
}

/// Records in `graph` which STIX objects got their TLP from the operator's `--label` instead of from the document.
pub(crate) fn with_label(service: &Publisher, record: &ObjectRecord, graph: Graph) -> Result<Graph, StoreError> {
    if record.origin != service.me {
        return Ok(graph);
    }
    let object = record.object;
    let audit = service.store.logs.audit_part(&object.log, object.index)?;
    let label = audit.and_then(|audit| Overrides::of_record(&audit.audit)?.label);
    Ok(graph.with_label(label, &rows::self_marked(&service.store, &object.uuid, object.version)?))
}
