//! Limits the scope of inherited markings. Producers repeat their identity and common techniques in every bundle, and mark only the
//! report. A marking inherited in one document must therefore not affect a copy that another document marks independently.

use std::collections::{BTreeSet, HashMap, HashSet};

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::units::Units;

use super::class::is_marking_provisional;
use super::node::{ExplicitMarking, ReferenceRoles};
use super::{Graph, IndexedMarkingClass, Link, Node, Relation};

impl ReferenceRoles {
    /// Finds the roles in which a document refers to each id, and from those the objects that it marks
    /// independently.
    fn from_graph(graph: &Graph) -> Self {
        let mut roles = Self::default();
        for node in graph.nodes() {
            roles.creators.extend(node.creator);
            if !node.is_report_like_container() && node.type_name() != "relationship" {
                roles.discussed.extend(node.references.keys());
            }
            if node.type_name() == "language-content" {
                roles.translated.extend(node.references.keys());
            }
        }

        // Walks from the reports to their members, and on to whatever those contain.
        let mut containers = Vec::from_iter(graph.nodes().filter(|node| node.is_report_like_container()));
        while let Some(container) = containers.pop() {
            for id in container.governed_ids.iter().filter(|id| container.victim != Some(**id)) {
                if roles.reported.insert(*id) {
                    containers.extend(graph.versions(id));
                }
            }
        }

        let mut independent = HashSet::new();
        for id in graph.versions.keys() {
            if graph.versions(id).all(|node| roles.is_marked_independently(graph, node)) {
                independent.insert(*id);
            }
        }
        Self { independent, ..roles }
    }

    fn is_marked_independently(&self, graph: &Graph, node: &Node) -> bool {
        let is_reusable = node.is_background_knowledge() || self.creators.contains(&node.uuid);
        if self.reported.contains(&node.uuid) {
            return is_reusable || node.is_labelled();
        }

        // A label alone does not show independence: polling a feed labels every object, even a restricted report's indicator.
        is_reusable && node.is_labelled() && (node.is_catalog_entry() || graph.referrers.contains_key(&node.uuid))
    }
}

impl Graph {
    /// The objects that this document marks independently of what their copies in other documents inherit.
    pub fn independent_ids(&self) -> &HashSet<ObjectUuid> {
        &self.roles().independent
    }

    /// Whether the document has the object, with a marking that applies to this copy only. `units` are the graph's source.
    pub fn marks_locally(&self, id: &ObjectUuid, units: &Units) -> bool {
        self.versions.contains_key(id) && self.versions(id).all(|node| self.has_only_inherited_marking(node, units))
    }

    /// All objects that it [marks locally](Self::marks_locally).
    pub fn local_ids(&self, units: &Units) -> HashSet<ObjectUuid> {
        self.versions.keys().filter(|id| self.marks_locally(id, units)).copied().collect()
    }

    /// The objects that are stored under a stricter TLP than they state.
    pub fn raised_ids(&self, units: &Units) -> HashSet<ObjectUuid> {
        self.nodes().filter(|node| self.is_raised(node, units)).map(|node| node.uuid).collect()
    }

    /// Whether an object is stored under a stricter TLP than it states.
    pub fn is_raised(&self, node: &Node, units: &Units) -> bool {
        node.last_colour.unwrap_or(Tlp::Clear) < node.marking.tlp
            && matches!(self.explicit_marking(node, units), ExplicitMarking::Tlp(stated) if stated < node.marking.tlp)
    }

    /// Whether unrelated documents are expected to repeat an object.
    pub(super) fn is_background_knowledge_or_creator(&self, node: &Node) -> bool {
        node.is_background_knowledge() || self.roles().creators.contains(&node.uuid)
    }

    fn roles(&self) -> &ReferenceRoles {
        self.roles.get_or_init(|| ReferenceRoles::from_graph(self))
    }
}

/// Decides which markings and references of stored objects apply to a document.
pub(super) struct InheritanceScope<'g> {
    own: &'g Graph,
    /// For ids that the document does not mark independently, the least restrictive marking released by another document.
    widest: HashMap<ObjectUuid, Marking>,
    /// See [`MarkingContext::reassess`](super::MarkingContext::reassess).
    pub(super) is_reassessing: bool,
}

#[derive(Default)]
pub(super) struct IgnoredParts {
    /// Ignore its stored marking. The marking in its text still applies.
    pub(super) marking: bool,
    /// Ignore its references to these ids.
    pub(super) references: BTreeSet<ObjectUuid>,
}

impl<'g> InheritanceScope<'g> {
    pub(super) fn new(own: &'g Graph) -> Self {
        Self { own, widest: HashMap::new(), is_reassessing: false }
    }

    /// Whether stored documents found under this index key are relevant to [`Self::record_least_restrictive_marking`].
    pub(super) fn may_link_reveal_wider_release(&self, link: Link) -> bool {
        let roles = self.own.roles();
        match (link.relation, self.own.versions(&link.id).next()) {
            (Relation::Has(_), None) => !roles.translated.contains(&link.id),
            (Relation::Governs(_), Some(own)) => {
                !roles.reported.contains(&link.id) && (own.is_background_knowledge() || own.type_name() == "identity")
            }
            _ => false,
        }
    }

    /// Records copies of an object that the document only refers to, and reports that list one of its reusable objects.
    pub(super) fn record_least_restrictive_marking(&mut self, graph: &Graph, link: Link) {
        let own = self.own.versions(&link.id).next();
        let releases = |node: &&Node| {
            own.is_none_or(|own| {
                node.is_report_like_container() && (own.is_background_knowledge() || node.creator == Some(link.id))
            }) && !is_marking_provisional(&node.marking)
                && node.marking.groups.is_none()
        };
        let rank = |marking: &Marking| (marking.tlp, IndexedMarkingClass::of(marking));
        for node in graph.linked(link).filter(releases) {
            if self.widest.get(&link.id).is_none_or(|widest| rank(&node.marking) < rank(widest)) {
                self.widest.insert(link.id, node.marking.clone());
            }
        }
    }

    /// The parts of a stored object to ignore; `None` to ignore the whole object.
    pub(super) fn find_ignored_parts(&self, graph: &Graph, node: &Node, units: &Units) -> Option<IgnoredParts> {
        if self.should_ignore_stored_copy(graph, node, units) {
            return None;
        }

        if self.own.versions.contains_key(&node.uuid) {
            let marking = self.should_ignore_stored_marking(graph, node, units);
            return Some(IgnoredParts { marking, ..IgnoredParts::default() });
        }

        let references = BTreeSet::from_iter(
            node.references.keys().copied().filter(|id| self.should_ignore_reference(graph, node, id)),
        );
        let is_needed = references.is_empty() || self.is_linked_without_ignored_references(node, &references);
        is_needed.then_some(IgnoredParts { marking: false, references })
    }

    /// Whether another copy of one of the document's objects is stricter than it states, for reasons that do not apply here.
    fn should_ignore_stored_marking(&self, graph: &Graph, node: &Node, units: &Units) -> bool {
        // A stored relationship may be strict only because of its source or target, so it is treated like a reusable object.
        let is_reusable = graph.is_background_knowledge_or_creator(node) || node.type_name() == "relationship";
        let is_independent = is_reusable && self.own.independent_ids().contains(&node.uuid);
        let is_reassessed = self.is_reassessing && !graph.has_bundle_marking && !node.is_definition();
        (is_independent || is_reassessed) && graph.is_raised(node, units)
    }

    /// Whether a stored object still concerns the document without its references to the `ignored` ids.
    fn is_linked_without_ignored_references(&self, node: &Node, ignored: &BTreeSet<ObjectUuid>) -> bool {
        node.is_definition()
            || self.own.referrers.contains_key(&node.uuid)
            || node.references.keys().any(|id| self.own.versions.contains_key(id) && !ignored.contains(id))
    }

    /// Whether to ignore a stored copy: it only inherited its marking, and this or another document marks the object itself.
    pub(super) fn should_ignore_stored_copy(&self, graph: &Graph, node: &Node, units: &Units) -> bool {
        let id = &node.uuid;
        let has_other_source = if self.own.versions.contains_key(id) {
            self.is_own_copy_marked_independently(node)
        } else if self.own.referrers.contains_key(id) {
            self.can_reference_without_inheriting(graph, node)
        } else {
            false
        };

        (has_other_source || self.is_released_more_widely(id, node)) && graph.has_only_inherited_marking(node, units)
    }

    /// Whether the document has a marking of its own for its copy of the stored object `node`.
    fn is_own_copy_marked_independently(&self, node: &Node) -> bool {
        if self.own.roles().independent.contains(&node.uuid) {
            return true;
        }

        let has_only_label = node.has_publisher_label && node.last_colour == Some(node.marking.tlp);
        let label_suffices = has_only_label || self.is_reassessing;
        self.own.versions(&node.uuid).all(|own| own.has_producer_tlp() || (label_suffices && own.is_labelled()))
    }

    /// Whether the document's references to the stored object `node` need not take on the marking of that copy.
    fn can_reference_without_inheriting(&self, graph: &Graph, node: &Node) -> bool {
        let roles = self.own.roles();
        let id = &node.uuid;

        // Without its report, the copy would look unlabelled and hold back the objects that refer to it.
        let mut referrers = self.own.nodes_at(self.own.referrers.get(id));
        let adds_nothing = !node.marking_class().is_restricted()
            && node.references.keys().all(|target| !self.own.versions.contains_key(target))
            && referrers.all(|referrer| referrer.marking.at_least_as_strict_as(&node.strictest));

        let is_listed = node.is_catalog_entry() || (node.is_background_knowledge() && roles.reported.contains(id));
        adds_nothing
            || (is_listed && !roles.discussed.contains(id))
            || (roles.creators.contains(id) && graph.roles().creators.contains(id))
    }

    fn should_ignore_reference(&self, graph: &Graph, node: &Node, id: &ObjectUuid) -> bool {
        let has_copy = graph.versions.contains_key(id);
        let Some(own) = self.own.versions(id).next() else {
            return has_copy && node.victim != Some(*id) && self.is_released_more_widely(id, node);
        };

        // Who was attacked is a fact about the object, and not a marking of one copy.
        if node.victim == Some(*id) && !own.is_background_knowledge() {
            return false;
        }

        let roles = self.own.roles();
        // A reference applies to the copy in its own document. If there is none, it applies to all copies except reusable ones.
        (has_copy && roles.independent.contains(id))
            || (roles.reported.contains(id) && own.is_labelled() && self.own.is_background_knowledge_or_creator(own))
            || self.is_released_more_widely(id, node)
    }

    fn is_released_more_widely(&self, id: &ObjectUuid, than: &Node) -> bool {
        self.widest.get(id).is_some_and(|widest| !widest.at_least_as_strict_as(&than.marking))
    }
}
