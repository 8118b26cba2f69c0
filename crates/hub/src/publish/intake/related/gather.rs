//! Collects the stored objects that a document depends on and whose owners may influence its markings.
//!
//! Documents from the same owner or the operators have full effect. Other owners can only add restrictions, and only through an id
//! that they published first, or a statement about an object that predates its publication. Nobody can therefore force the
//! withdrawal of another owner's object by reusing its id.
//!
//! The documents of other hubs that a STIX document quotes become its inputs, so that it goes when they do. A reference
//! alone is no quotation, or one hub could withdraw another's report that merely cites it.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::rc::Rc;

use cresset_interop::observable::of_unit_in;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_interop::stix::graph::{Graph, Link, LinkVariant, MarkingContext, Node, Relation, StoredObjectTrust};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::CtiObject;
use cresset_provenance::StoreError;

use super::cache::{IdSet, OpenedStixDocument};
use super::lookup::{self, FirstStoredAt, StixDocumentHandle, StixLookup, VisitControl, open_stored_document};
use crate::catalog::lineage::LineageSource;
use crate::catalog::ownership::Owner;
use crate::catalog::{Query, SearchTerm};
use crate::publish::Publisher;

/// Maximum documents opened for copies of one id, per class and variant.
const COPIES_MAX: usize = 4;
/// Maximum documents, and objects in each, read for references to one id, per class and variant.
const NAMERS_MAX: usize = 16;

/// Maximum stored documents that are opened for one new document.
const CANDIDATES_MAX: usize = 256;

/// Documents with the links that they were found by.
type DependencyDocuments = BTreeMap<ObjectUuid, (Rc<StixDocumentHandle>, BTreeSet<Link>)>;

/// When each id was first published, and by whom.
type FirstPublishers = HashMap<ObjectUuid, (FirstStoredAt, Owner)>;

/// Numbers of visited documents. Separate counts keep other owners' copies from crowding out the owner's.
#[derive(Default)]
struct VisitCounts {
    trusted: usize,
    foreign: usize,
    /// Documents whose marking of the id applies only to their own copy. They must not crowd out one with an explicit marking.
    trusted_local: usize,
    foreign_local: usize,
}

impl VisitCounts {
    fn max_count(&self) -> usize {
        self.trusted.max(self.foreign).max(self.trusted_local).max(self.foreign_local)
    }

    /// Counts one more document of a kind, and returns how many of that kind there are.
    fn increment_document_count(&mut self, is_trusted: bool, is_local: bool) -> usize {
        let count = match (is_trusted, is_local) {
            (true, false) => &mut self.trusted,
            (false, false) => &mut self.foreign,
            (true, true) => &mut self.trusted_local,
            (false, true) => &mut self.foreign_local,
        };
        *count += 1;
        *count
    }
}

struct ContextCollector<'a, 's, 'g> {
    lookup: &'a mut StixLookup<'s>,
    uuid: ObjectUuid,
    graph: &'g Graph,
    owner: Owner,
    since: FirstStoredAt,
    /// The document that triggered the re-marking. It is included regardless of the limits.
    cause: Option<Rc<StixDocumentHandle>>,
    is_reassessed: bool,
    context: MarkingContext<'g>,
    /// The marking definitions that the document and its context refer to.
    definitions: BTreeSet<ObjectUuid>,
}

/// Collects the stored STIX objects from which a document inherits handling rules (markings), such as a TLP:RED
/// object that it refers to. `graph` has the document's own objects and references. If it is being marked again,
/// `cause` is the document whose change triggered that. `is_reassessed` means that an operator wants it marked from
/// scratch.
pub(super) fn collect_context<'g>(
    lookup: &mut StixLookup<'_>,
    uuid: ObjectUuid,
    graph: &'g Graph,
    cause: Option<ObjectUuid>,
    is_reassessed: bool,
) -> Result<MarkingContext<'g>, StoreError> {
    let mut context = MarkingContext::new(graph);
    if is_reassessed {
        // Ignore what other copies have merely inherited, or they would keep each other restricted forever.
        context.reassess();
    }

    // A document that is marked again keeps the restrictions of its stored version.
    if cause.is_some() {
        add_stored_version(lookup.service, &uuid, &mut context)?;
    }

    // Which other documents count depends on who owns this one, and since when.
    let (owner, since) = lookup.find_owner_and_first_stored(&uuid)?;
    let cause = match cause {
        Some(cause) if cause != uuid => lookup.find_document(&cause)?,
        _ => None,
    };
    let definitions = graph.nodes().flat_map(|node| &node.definitions).copied().collect();
    let mut collector =
        ContextCollector { lookup, uuid, graph, owner, since, cause, is_reassessed, context, definitions };

    // Add the objects that it depends on, and then the STIX marking definitions in use.
    collector.add_dependencies()?;
    collector.add_definitions_and_answers()?;
    Ok(collector.context)
}

/// Adds the objects of a document's stored version, except those that are restricted by an open review question.
fn add_stored_version(
    service: &Publisher,
    uuid: &ObjectUuid,
    context: &mut MarkingContext<'_>,
) -> Result<(), StoreError> {
    let Some(record) = service.catalog.current_version(uuid)?.live() else { return Ok(()) };
    let Some(previous) = open_stored_document(service, &record)? else { return Ok(()) };
    for node in previous.graph.nodes().filter(|node| !previous.graph.holds_back(node)) {
        context.add(node, &previous.units, StoredObjectTrust::Previous);
    }
    Ok(())
}

/// Selects, within the limits, which of the documents that the index offers are read.
struct DocumentSelector<'a> {
    service: &'a Publisher,
    /// The document that is being marked.
    graph: &'a Graph,
    owner: Owner,
    is_reassessed: bool,
    selected: &'a mut DependencyDocuments,
}

impl DocumentSelector<'_> {
    fn select(&mut self, link: Link, holder: &Rc<StixDocumentHandle>) {
        let (_, links) = self.selected.entry(holder.uuid).or_insert_with(|| (holder.clone(), BTreeSet::new()));
        links.insert(link);
    }

    /// Selects a document that has `link`, unless enough of its kind were found. Returns whether to go on searching.
    fn select_within_limit(
        &mut self,
        counts: &mut VisitCounts,
        link: Link,
        holder: &Rc<StixDocumentHandle>,
    ) -> VisitControl {
        // A copy that only inherited its restriction is exempt from the limit, or it could displace the source.
        if self.has_copy_with_inherited_restriction(link, holder) {
            self.select(link, holder);
            return VisitControl::Next;
        }

        // Each kind has its own count, so that other owners' copies cannot crowd out the trusted ones.
        let is_trusted = holder.owner.may_change(self.owner);
        let is_local = self.is_tightening_link_in_set(link, holder, IdSet::Local);
        let count = counts.increment_document_count(is_trusted, is_local);
        let limit = document_limit_for_link(&link);
        if count <= limit {
            self.select(link, holder);
        }

        let has_enough = count >= limit && !is_local && (is_trusted || link.relation == Relation::Received);
        if has_enough { VisitControl::Stop } else { VisitControl::Next }
    }

    /// Whether a document has a copy of the linked object that only inherited its restriction.
    fn has_copy_with_inherited_restriction(&self, link: Link, holder: &StixDocumentHandle) -> bool {
        is_version_link(&link)
            && (self.is_reassessed || self.graph.independent_ids().contains(&link.id))
            && self.is_tightening_link_in_set(link, holder, IdSet::Raised)
    }

    /// Whether a link can tighten the new document, and its id is in a set of `holder`.
    fn is_tightening_link_in_set(&self, link: Link, holder: &StixDocumentHandle, set: IdSet) -> bool {
        self.graph.may_be_tightened_by(link) && holder.has_id_in_set(self.service, set, &link.id)
    }
}

impl ContextCollector<'_, '_, '_> {
    /// Adds the stored objects that the document depends on.
    fn add_dependencies(&mut self) -> Result<(), StoreError> {
        let links = self.graph.dependencies();
        let mut found = DependencyDocuments::new();
        self.select_linked_documents(&links, &mut found)?;

        // Also load the other versions of each object found, since a newer one may have different markings.
        let versions = found.values().flat_map(|(_, links)| links).filter(|link| is_version_link(link));
        let others =
            versions.flat_map(|link| Link::to_versions(link.id)).filter(|link| !links.contains(link)).collect();
        self.select_linked_documents(&others, &mut found)?;

        self.record_earlier_releases(&found)?;
        self.add_documents(found)
    }

    /// Adds the marking definitions that the document and its context refer to, and the reviewers' answers about them.
    fn add_definitions_and_answers(&mut self) -> Result<(), StoreError> {
        let links = BTreeSet::from_iter(self.definitions.iter().copied().flat_map(Link::to_versions));
        let mut found = DependencyDocuments::new();
        self.select_linked_documents(&links, &mut found)?;
        self.add_documents(found)?;

        for definition in &self.definitions {
            if let Some(tlp) = lookup::load_reviewed_marking_tlp(&self.lookup.service.store, definition)? {
                self.context.add_answer(definition, tlp);
            }
        }
        Ok(())
    }

    /// Adds to `found` a limited number of the other documents that have each link.
    fn select_linked_documents(
        &mut self,
        links: &BTreeSet<Link>,
        found: &mut DependencyDocuments,
    ) -> Result<(), StoreError> {
        let Self { owner, graph, is_reassessed, .. } = *self;
        let mut selector =
            DocumentSelector { service: self.lookup.service, graph, owner, is_reassessed, selected: found };

        let mut counts_by_link = BTreeMap::<Link, VisitCounts>::new();
        self.lookup.visit_linked_documents(links, &self.uuid, |link, holder| {
            selector.select_within_limit(counts_by_link.entry(link).or_default(), link, holder)
        })?;

        // If the limit was reached, a skipped document may have different restrictions, so search each variant separately.
        for (link, counts) in counts_by_link {
            if link.has_variants() && counts.max_count() >= document_limit_for_link(&link) {
                // Select documents for each variant of a link, with a limit for each.
                let mut counts_by_variant = HashMap::<usize, VisitCounts>::new();
                self.lookup.visit_documents_by_variant(link, &self.uuid, |variant, holder| {
                    selector.select_within_limit(counts_by_variant.entry(variant).or_default(), link, holder)
                })?;
            }
        }
        self.select_triggering_document(&mut selector, links)
    }

    /// Selects the document that triggered the re-marking, regardless of the limits.
    fn select_triggering_document(
        &self,
        selector: &mut DocumentSelector<'_>,
        links: &BTreeSet<Link>,
    ) -> Result<(), StoreError> {
        let Some(cause) = &self.cause else { return Ok(()) };
        let Some(content) = self.lookup.open(cause)? else { return Ok(()) };
        for &link in links {
            if content.graph.linked(link).next().is_some() {
                selector.select(link, cause);
            }
        }
        Ok(())
    }

    /// Records in the context how widely trusted documents have released the ids that this document leaves unmarked.
    fn record_earlier_releases(&mut self, found: &DependencyDocuments) -> Result<(), StoreError> {
        for (holder, links) in found.values().filter(|(holder, _)| holder.owner.may_change(self.owner)) {
            if links.iter().any(|link| self.context.compares(*link))
                && let Some(content) = self.lookup.open(holder)?
            {
                links.iter().for_each(|link| self.context.observe(&content.graph, *link));
            }
        }
        Ok(())
    }

    /// Adds the objects of the found documents to the context, opening each document once.
    fn add_documents(&mut self, found: DependencyDocuments) -> Result<(), StoreError> {
        // Who published each id first, and when, among this document and the found ones.
        let mut first_publishers = FirstPublishers::new();
        for (holder, links) in found.values() {
            for link in links.iter().filter(|link| is_version_link(link)) {
                let first = first_publishers.entry(link.id).or_insert((self.since, self.owner));
                *first = (holder.since, holder.owner).min(*first);
            }
        }

        for (holder, mut links) in found.into_values() {
            if !holder.owner.may_change(self.owner) {
                links.retain(|link| self.may_inherit_restriction_via_link(&holder, link, &first_publishers));
            }

            if !links.is_empty()
                && let Some(content) = self.lookup.open(&holder)?
            {
                self.add_linked_objects(&content, holder.owner, links);
            }
        }
        Ok(())
    }

    /// Another owner counts only through an id that it published first, or a reference that predates the object.
    fn may_inherit_restriction_via_link(
        &self,
        holder: &StixDocumentHandle,
        link: &Link,
        first: &FirstPublishers,
    ) -> bool {
        // The id of an observable follows from its value, so nobody owns it.
        if self.graph.versions(&link.id).any(Node::is_shared) {
            return false;
        }
        let (since, owner) = first.get(&link.id).copied().unwrap_or((self.since, self.owner));
        if is_version_link(link) { holder.owner == owner } else { holder.since <= since }
    }

    /// Adds those objects of one stored document to the context that match `links`.
    fn add_linked_objects(&mut self, content: &OpenedStixDocument, owner: Owner, links: BTreeSet<Link>) {
        let mut seen_ids = BTreeSet::new();
        let mut added_nodes = HashSet::new();

        for link in links {
            // All links to the versions of one id give the same objects.
            let is_version = is_version_link(&link);
            if is_version && !seen_ids.insert(link.id) {
                continue;
            }

            for node in select_linked_nodes(&content.graph, link) {
                // A STIX report is linked to every object that it lists, so it may be found many times. Add it once.
                if added_nodes.insert((std::ptr::from_ref(node), is_version)) {
                    // Add a stored object to the context, with as much influence as its `owner` has.
                    if owner.may_change(self.owner) {
                        self.context.add_from(&content.graph, node, &content.units, StoredObjectTrust::Trusted);
                    } else if !is_version_link(&link) || node.is_definition() {
                        self.context.add_from(&content.graph, node, &content.units, StoredObjectTrust::Foreign);
                    } else if !node.is_shared() {
                        self.context.add_outline_from(&content.graph, node, &content.units);
                    }
                    self.definitions.extend(&node.definitions);
                }
            }
        }
    }
}

/// Every version of the linked object, or a limited number of each variant of the objects that refer to it.
fn select_linked_nodes(graph: &Graph, link: Link) -> impl Iterator<Item = &Node> {
    let mut counts = HashMap::<LinkVariant, usize>::new();
    graph.linked(link).filter(move |node| {
        let count = counts.entry(node.variant(link)).or_default();
        *count += 1;
        is_version_link(&link) || *count <= NAMERS_MAX
    })
}

fn document_limit_for_link(link: &Link) -> usize {
    if is_version_link(link) { COPIES_MAX } else { NAMERS_MAX }
}

fn is_version_link(link: &Link) -> bool {
    matches!(link.relation, Relation::Has(_) | Relation::Received)
}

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
