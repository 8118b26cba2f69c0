//! Finds the stored documents that a new version may change.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::rc::Rc;
use std::sync::Arc;

use cresset_interop::stix::graph::{Graph, Link, Node};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use super::cache::{IdSet, OpenedStixDocument};
use super::lookup::{
    FirstStoredAt, StixDocumentHandle, StixLookup, VisitControl, apply_operator_label, is_own_stix,
    open_stored_document,
};
use crate::catalog::ownership::Owner;
use crate::publish::Publisher;

/// Maximum earlier copies of an object compared, per class, to see whether it has changed.
const COMPARED_MAX: usize = 2;
/// Maximum documents examined for an object that the new document references without restricting it.
const NAMED_COPIES_MAX: usize = 16;
/// Maximum versions of one id compared pairwise. Beyond that, the document is simply re-marked, which takes linear time.
const PAIRED_MAX: usize = 64;

#[derive(Clone, Copy)]
pub(crate) enum ChangedDocument<'a> {
    Stored(&'a ObjectRecord),
    Planned(ObjectUuid, &'a Arc<OpenedStixDocument>),
}

impl ChangedDocument<'_> {
    fn uuid(self) -> ObjectUuid {
        match self {
            Self::Stored(record) => record.object.uuid,
            Self::Planned(uuid, _) => uuid,
        }
    }

    /// A planned document counts as later than every stored version.
    fn version(self) -> ObjectVersion {
        match self {
            Self::Stored(record) => record.object.version,
            Self::Planned(..) => ObjectVersion(u64::MAX),
        }
    }

    fn open(self, service: &Publisher) -> Result<Option<Arc<OpenedStixDocument>>, StoreError> {
        match self {
            Self::Stored(record) => open_stored_document(service, record),
            Self::Planned(_, content) => Ok(Some(content.clone())),
        }
    }

    fn take_indexed_graph(self, service: &Publisher) -> Result<Option<Graph>, StoreError> {
        let Self::Stored(record) = self else { return Ok(None) };
        let Some(graph) = service.catalog.take_cached_graph(record) else { return Ok(None) };
        apply_operator_label(service, record, graph).map(Some)
    }
}

/// Finds this hub's live STIX documents whose markings or values may have to follow a `changed` one. STIX objects
/// restrict each other across documents: if one becomes TLP:RED, a document that refers to it may be affected.
/// Documents for which `is_done` returns true are left out.
pub(crate) fn find_affected_documents(
    service: &Publisher,
    changed: ChangedDocument<'_>,
    is_done: impl Fn(&ObjectUuid) -> bool,
) -> Result<BTreeSet<ObjectUuid>, StoreError> {
    let mut lookup = StixLookup::new(service)?;

    // Get the document's graph: its objects and their references. Open it only if none is left over from indexing.
    let indexed_graph = changed.take_indexed_graph(service)?;
    let opened = if indexed_graph.is_none() { changed.open(service)? } else { None };
    let graph = match (&indexed_graph, &opened) {
        (Some(graph), _) => graph,
        (None, Some(content)) => &content.graph,
        (None, None) => return Ok(BTreeSet::new()),
    };

    // Only objects that are new or marked anew can change other documents.
    let (owner, since) = lookup.find_owner_and_first_stored(&changed.uuid())?;
    let comparisons = compare_with_earlier_copies(&mut lookup, changed, graph, owner, since)?;

    let mut sources = SourcesByLink::new();
    for (node, comparison) in graph.nodes().zip(&comparisons) {
        if !comparison.must_propagate() {
            continue;
        }
        for link in node.dependents(comparison.has_same_marking == Some(true)) {
            sources.entry(link).or_default().push(node);
        }
    }

    // The index gives candidates. Each must be opened to see whether it really may change.
    let mut candidates = find_documents_that_may_inherit(&mut lookup, changed, graph, owner, &sources)?;
    candidates.retain(|document, _| !is_done(document));

    // Open each candidate, and keep those that the changed objects can reach through a link.
    let mut affected = BTreeSet::new();
    for (holder, links) in candidates.into_values() {
        let Some(candidate) = lookup.open(&holder)? else { continue };
        if links.iter().any(|link| may_change_through_link(&sources, *link, &candidate.graph)) {
            affected.insert(holder.uuid);
        }
    }
    Ok(affected)
}

/// The changed objects of a document, under each link by which other documents may depend on them.
type SourcesByLink<'g> = BTreeMap<Link, Vec<&'g Node>>;

/// Asks the index for the stored STIX documents that may inherit a handling rule (marking) from the `changed` one.
/// `sources` are its changed objects by link, the index key that finds documents which contain or refer to an id.
/// Only documents that `owner` may influence are returned.
fn find_documents_that_may_inherit(
    lookup: &mut StixLookup<'_>,
    changed: ChangedDocument<'_>,
    graph: &Graph,
    owner: Owner,
    sources: &SourcesByLink<'_>,
) -> Result<LinkedDocuments, StoreError> {
    let service = lookup.service;

    // The changed document is opened only if the test below needs it.
    let content = LazyCell::new(|| changed.open(service).ok().flatten());

    // Whether an object's marking applies only to this copy. Indicators never count: a later one may revoke an earlier one.
    let is_marked_locally = |id: &ObjectUuid| {
        graph.versions(id).next().is_some_and(|node| !node.is_indicator())
            && (*content).as_ref().is_some_and(|content| content.graph.marks_locally(id, &content.units))
    };

    // Walk the documents of each link. A marking that applies only to this copy leaves independent copies alone.
    let links = BTreeSet::from_iter(sources.keys().copied());
    let mut candidates = LinkedDocuments::new();
    let mut references = HashMap::<Link, usize>::new();
    lookup.visit_linked_documents(&links, &changed.uuid(), |link, holder| {
        if is_marked_locally(&link.id) && holder.has_id_in_set(service, IdSet::Independent, &link.id) {
            return VisitControl::Next;
        }

        let nodes = sources.get(&link).map_or_default(Vec::as_slice);

        let count = references.entry(link).or_default();
        if may_affect_linked_document(owner, holder.owner, link, nodes) {
            add_linked_document(&mut candidates, link, holder);

            // An id may be named by very many documents, so the walk is limited. A restriction must reach them all,
            // however, so only mere references count towards the limit.
            *count += usize::from(is_non_restricting_reference(link, nodes));
        }

        if *count >= NAMED_COPIES_MAX { VisitControl::Stop } else { VisitControl::Next }
    })?;
    Ok(candidates)
}

/// Whether the changed `nodes` of `owner` can influence a linked document of `other`. Whether another owner's
/// document inherits the change is decided when it is re-marked.
fn may_affect_linked_document(owner: Owner, other: Owner, link: Link, nodes: &[&Node]) -> bool {
    let is_own_id = nodes.iter().any(|node| node.uuid == link.id);
    owner.may_change(other) || (is_own_id && !matches!(other, Owner::Hub(_)))
}

/// Whether the nodes only name the target of a link, without being or restricting it.
fn is_non_restricting_reference(link: Link, nodes: &[&Node]) -> bool {
    !nodes.iter().any(|node| node.uuid == link.id || node.may_restrict(link))
}

fn may_change_through_link(sources: &SourcesByLink<'_>, link: Link, candidate: &Graph) -> bool {
    let nodes = sources.get(&link).map_or_default(Vec::as_slice);
    let has_too_many_pairs = nodes.len() > PAIRED_MAX && candidate.linked(link).nth(PAIRED_MAX).is_some();
    has_too_many_pairs || candidate.linked(link).any(|other| nodes.iter().any(|node| node.may_change(other)))
}

/// Documents with the links that they were found by.
type LinkedDocuments = BTreeMap<ObjectUuid, (Rc<StixDocumentHandle>, Vec<Link>)>;

fn add_linked_document(found: &mut LinkedDocuments, link: Link, holder: &Rc<StixDocumentHandle>) {
    found.entry(holder.uuid).or_insert_with(|| (holder.clone(), Vec::new())).1.push(link);
}

/// How a STIX object compares with its owner's earlier copies, whose markings have already been propagated.
#[derive(Clone, Copy, Default)]
struct EarlierCopyComparison {
    is_copy: bool,
    /// The document's previous version marked this object differently, and may have been its least restricted copy.
    is_marked_anew: bool,
    /// Whether all earlier copies have the same marking; `None` if there is no earlier copy.
    has_same_marking: Option<bool>,
}

impl EarlierCopyComparison {
    const fn must_propagate(self) -> bool {
        !self.is_copy || self.is_marked_anew
    }

    /// Takes the copies of `node` in one earlier document into account.
    fn update_from_copies(&mut self, node: &Node, earlier: &Graph, location: CopyLocation) {
        let has_too_many_copies = earlier.versions(&node.uuid).nth(PAIRED_MAX).is_some();
        if has_too_many_copies {
            self.has_same_marking = Some(false);
            return;
        }

        for copy in earlier.versions(&node.uuid) {
            self.is_copy |= node.is_copy_of(copy);
            if location == CopyLocation::PreviousVersion && !node.is_definition() {
                self.is_marked_anew |= !node.has_marking_of(copy);
            }
            if self.has_same_marking != Some(false) {
                self.has_same_marking = Some(node.has_marking_of(copy));
            }
        }
    }
}

/// Where an earlier copy of a STIX object was found.
#[derive(Clone, Copy, PartialEq, Eq)]
enum CopyLocation {
    PreviousVersion,
    OtherDocument,
}

/// Updates the comparisons of `nodes`, each given with its position, with their copies in an earlier document.
fn update_node_comparisons(
    comparisons: &mut [EarlierCopyComparison],
    nodes: &[(usize, &Node)],
    earlier: &Graph,
    location: CopyLocation,
) {
    for (position, node) in nodes {
        if let Some(comparison) = comparisons.get_mut(*position) {
            comparison.update_from_copies(node, earlier, location);
        }
    }
}

/// Tells, for each STIX object (node) in a document's `graph`, whether it is new, marked differently, or just a
/// copy of a known one. The results are in node order. Without this, an object that is in every document, such as
/// the producer's identity, would make each publish recheck them all.
fn compare_with_earlier_copies(
    lookup: &mut StixLookup<'_>,
    changed: ChangedDocument<'_>,
    graph: &Graph,
    owner: Owner,
    since: FirstStoredAt,
) -> Result<Vec<EarlierCopyComparison>, StoreError> {
    let mut comparisons = vec![EarlierCopyComparison::default(); graph.nodes().count()];

    // The nodes of each id, with their positions in the graph.
    let mut nodes_by_id = HashMap::<_, Vec<_>>::new();
    for (position, node) in graph.nodes().enumerate() {
        nodes_by_id.entry(node.uuid).or_default().push((position, node));
    }

    // First compare with the document's own previous version.
    if let Some(previous) = open_previous_version(lookup.service, changed)? {
        for nodes in nodes_by_id.values() {
            update_node_comparisons(&mut comparisons, nodes, &previous.graph, CopyLocation::PreviousVersion);
        }
    }

    // Collect the index keys of the objects that still look changed. The others are settled, whatever their other
    // copies say.
    let changed_nodes = graph.nodes().zip(&comparisons).filter(|(_, comparison)| comparison.must_propagate());
    let links = BTreeSet::from_iter(changed_nodes.flat_map(|(node, _)| Link::to_versions(node.uuid)));

    // Compare the changed ones with a few older documents of the same owner.
    for (holder, links) in find_older_documents(lookup, changed, &links, owner, since)?.into_values() {
        let Some(older) = lookup.open(&holder)? else { continue };
        for nodes in links.iter().filter_map(|link| nodes_by_id.get(&link.id)) {
            update_node_comparisons(&mut comparisons, nodes, &older.graph, CopyLocation::OtherDocument);
        }
    }
    Ok(comparisons)
}

/// Opens the version before a changed document, if that is this hub's STIX.
fn open_previous_version(
    service: &Publisher,
    changed: ChangedDocument<'_>,
) -> Result<Option<Arc<OpenedStixDocument>>, StoreError> {
    let versions = service.catalog.load_version_history(&changed.uuid())?;
    match versions.into_iter().rfind(|record| record.object.version < changed.version()) {
        Some(record) if is_own_stix(&record) => open_stored_document(service, &record),
        _ => Ok(None),
    }
}

/// For each link, up to [`COMPARED_MAX`] documents of `owner` that were stored before `since`.
fn find_older_documents(
    lookup: &mut StixLookup<'_>,
    changed: ChangedDocument<'_>,
    links: &BTreeSet<Link>,
    owner: Owner,
    since: FirstStoredAt,
) -> Result<LinkedDocuments, StoreError> {
    let mut found = LinkedDocuments::new();
    let mut counts = HashMap::<Link, usize>::new();
    lookup.visit_linked_documents(links, &changed.uuid(), |link, holder| {
        let count = counts.entry(link).or_default();
        if holder.owner == owner && holder.since < since {
            add_linked_document(&mut found, link, holder);
            *count += 1;
        }
        if *count >= COMPARED_MAX { VisitControl::Stop } else { VisitControl::Next }
    })?;
    Ok(found)
}
