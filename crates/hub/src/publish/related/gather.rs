//! Collects the stored objects that a document depends on and whose owners may influence its markings.
//!
//! Documents from the same owner or the operators have full effect. Other owners can only add restrictions, and only through an id
//! that they published first, or a statement about an object that predates its publication. Nobody can therefore force the
//! withdrawal of another owner's object by reusing its id.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::rc::Rc;

use cresset_interop::stix::graph::{Graph, Link, LinkVariant, MarkingContext, Node, Relation, StoredObjectTrust};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::cache::IdSet;
use super::lookup::{FirstStoredAt, StixDocumentHandle, StixLookup, VisitControl, open};
use super::rows;
use crate::catalog::ownership::Owner;

/// Maximum documents opened for copies of one id, per class and variant.
const COPIES_MAX: usize = 4;
/// Maximum documents, and objects in each, read for references to one id, per class and variant.
const NAMERS_MAX: usize = 16;

/// Documents with the links that they were found by.
type DependencyDocuments = BTreeMap<ObjectUuid, (Rc<StixDocumentHandle>, BTreeSet<Link>)>;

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
    fn greatest(&self) -> usize {
        self.trusted.max(self.foreign).max(self.trusted_local).max(self.foreign_local)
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

/// Collects the stored STIX objects that affect a document's markings. `cause` is the document that triggered a re-marking.
pub(super) fn context<'g>(
    lookup: &mut StixLookup<'_>,
    uuid: ObjectUuid,
    graph: &'g Graph,
    cause: Option<ObjectUuid>,
    is_reassessed: bool,
) -> Result<MarkingContext<'g>, StoreError> {
    let service = lookup.service;
    let mut context = MarkingContext::new(graph);
    if is_reassessed {
        context.reassess();
    }
    if cause.is_some()
        && let Some(record) = service.catalog.current(&uuid)?.live()
        && let Some(previous) = open(service, &record)?
    {
        // Restrictions that stem from an open review question are not carried over.
        for node in previous.graph.nodes().filter(|node| !previous.graph.holds_back(node)) {
            context.add(node, &previous.units, StoredObjectTrust::Previous);
        }
    }
    let (owner, since) = lookup.standing(&uuid)?;
    let cause = cause.filter(|cause| *cause != uuid).map_or(Ok(None), |cause| lookup.holder(&cause))?;
    let definitions = graph.nodes().flat_map(|node| &node.definitions).copied().collect();
    let mut gathering =
        ContextCollector { lookup, uuid, graph, owner, since, cause, is_reassessed, context, definitions };

    let links = graph.dependencies();
    let mut found = DependencyDocuments::new();
    gathering.find(&links, &mut found)?;
    // Also load the other versions of each object found, since a newer one may have different markings.
    let versions = found.values().flat_map(|(_, links)| links).filter(|link| is_to_version(link));
    let others: BTreeSet<Link> =
        versions.flat_map(|link| Link::to_versions(link.id)).filter(|link| !links.contains(link)).collect();
    gathering.find(&others, &mut found)?;
    gathering.observe(&found)?;
    gathering.add(found)?;

    let mut found = DependencyDocuments::new();
    let links = BTreeSet::from_iter(gathering.definitions.iter().copied().flat_map(Link::to_versions));
    gathering.find(&links, &mut found)?;
    gathering.add(found)?;
    for definition in &gathering.definitions {
        if let Some(tlp) = rows::answer(&service.store, definition)? {
            gathering.context.add_answer(definition, tlp);
        }
    }
    Ok(gathering.context)
}

impl ContextCollector<'_, '_, '_> {
    fn find(&mut self, links: &BTreeSet<Link>, found: &mut DependencyDocuments) -> Result<(), StoreError> {
        let mut note = |link: Link, holder: &Rc<StixDocumentHandle>| {
            found.entry(holder.uuid).or_insert_with(|| (holder.clone(), BTreeSet::new())).1.insert(link);
        };
        let Self { owner, graph, is_reassessed, .. } = *self;
        let service = self.lookup.service;
        let mut visit = |counts: &mut VisitCounts, link: Link, holder: &Rc<StixDocumentHandle>| {
            let is_trusted = holder.owner.may_change(owner);
            let most = documents_max(&link);
            let is_in = |set| graph.may_be_tightened_by(link) && holder.has(service, set, &link.id);
            // This copy only inherited its restriction. Exempt it from the limit, or it could displace the restriction's source.
            if is_to_version(&link)
                && (is_reassessed || graph.independent_ids().contains(&link.id))
                && is_in(IdSet::Raised)
            {
                note(link, holder);
                return VisitControl::Next;
            }
            let is_local = is_in(IdSet::Local);
            let count = match (is_trusted, is_local) {
                (true, false) => &mut counts.trusted,
                (false, false) => &mut counts.foreign,
                (true, true) => &mut counts.trusted_local,
                (false, true) => &mut counts.foreign_local,
            };
            *count += 1;
            if *count <= most {
                note(link, holder);
            }
            let has_enough = *count >= most && !is_local && (is_trusted || link.relation == Relation::Received);
            if has_enough { VisitControl::Stop } else { VisitControl::Next }
        };
        let mut by_link = BTreeMap::<Link, VisitCounts>::new();
        self.lookup
            .each_holder(links, &self.uuid, |link, holder| visit(by_link.entry(link).or_default(), link, holder))?;
        // If the limit was reached, a skipped document may have different restrictions, so search each variant separately.
        by_link.retain(|link, counts| link.has_variants() && counts.greatest() >= documents_max(link));
        for link in by_link.into_keys() {
            let mut by_variant = HashMap::<usize, VisitCounts>::new();
            self.lookup.each_holder_by_variant(link, &self.uuid, |variant, holder| {
                visit(by_variant.entry(variant).or_default(), link, holder)
            })?;
        }
        if let Some(cause) = &self.cause
            && let Some(content) = self.lookup.open(cause)?
        {
            let shared = links.iter().filter(|link| content.graph.linked(**link).next().is_some());
            shared.for_each(|link| note(*link, cause));
        }
        Ok(())
    }

    /// Records in the context how widely trusted documents have released the ids that this document leaves unmarked.
    fn observe(&mut self, found: &DependencyDocuments) -> Result<(), StoreError> {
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
    fn add(&mut self, found: DependencyDocuments) -> Result<(), StoreError> {
        let mut firsts = HashMap::<ObjectUuid, (FirstStoredAt, Owner)>::new();
        for (holder, links) in found.values() {
            for link in links.iter().filter(|link| is_to_version(link)) {
                let first = firsts.entry(link.id).or_insert((self.since, self.owner));
                *first = (holder.since, holder.owner).min(*first);
            }
        }
        for (holder, mut links) in found.into_values() {
            let is_trusted = holder.owner.may_change(self.owner);
            links.retain(|link| {
                let (since, owner) = firsts.get(&link.id).copied().unwrap_or((self.since, self.owner));
                let is_shared = self.graph.versions(&link.id).any(Node::is_shared);
                is_trusted
                    || (!is_shared && if is_to_version(link) { holder.owner == owner } else { holder.since <= since })
            });
            let Some(content) = (if links.is_empty() { None } else { self.lookup.open(&holder)? }) else { continue };
            let mut seen = BTreeSet::new();
            // A STIX report is linked to every object that it lists, so it may be found many times. Add it once.
            let mut added = HashSet::new();
            for link in links.into_iter().filter(|link| !is_to_version(link) || seen.insert(link.id)) {
                let mut counts = HashMap::<LinkVariant, usize>::new();
                let is_taken = |node: &&Node| {
                    let count = counts.entry(node.variant(link)).or_default();
                    *count += 1;
                    is_to_version(&link) || *count <= NAMERS_MAX
                };
                for node in content.graph.linked(link).filter(is_taken) {
                    if !added.insert((std::ptr::from_ref(node), is_to_version(&link))) {
                        continue;
                    }
                    match is_trusted {
                        true => self.context.add_from(&content.graph, node, &content.units, StoredObjectTrust::Trusted),
                        false if !is_to_version(&link) || node.is_definition() => {
                            self.context.add_from(&content.graph, node, &content.units, StoredObjectTrust::Foreign);
                        }
                        false if node.is_shared() => {}
                        false => self.context.add_outline_from(&content.graph, node, &content.units),
                    }
                    self.definitions.extend(&node.definitions);
                }
            }
        }
        Ok(())
    }
}

fn documents_max(link: &Link) -> usize {
    if is_to_version(link) { COPIES_MAX } else { NAMERS_MAX }
}

fn is_to_version(link: &Link) -> bool {
    matches!(link.relation, Relation::Has(_) | Relation::Received)
}
