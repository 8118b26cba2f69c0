//! Computes the markings that unlabelled objects inherit from the objects that refer to them.
//!
//! A member inherits the markings of its containers. An object referenced only by restricted objects gets the least strict of their
//! restrictions. The rules are monotonic, so the result is independent of object order, and each reference is followed a bounded
//! number of times.

use std::collections::{HashSet, VecDeque};
use std::rc::Rc;

use cresset_protocol::object::marking::Tlp;

use super::links::{ReferenceKind, StixReference};
use crate::formats::format::ParseError;
use crate::values::labelling::StatedHandling;

/// Maximum average number of propagations per reference. Real documents have few distinct markings.
pub(super) const PASSES_MAX: usize = 64;

/// Types that describe the attacker. They are meant to be shared, and identify no victim or source.
#[rustfmt::skip] // A table.
const THREAT_TYPES: [&str; 9] = [
    "attack-pattern", "campaign", "course-of-action", "indicator", "intrusion-set", "malware", "threat-actor", "tool", "vulnerability",
];

pub(super) struct InheritanceNode<'n> {
    pub(super) type_name: &'n str,
    pub(super) stated: Rc<StatedHandling>,
    pub(super) has_own_label: bool,
    pub(super) is_personal: bool,
    pub(super) is_foreign: bool,
    /// An externally imposed restriction, which may come from an object that this one depends on.
    pub(super) imposed: Option<Tlp>,
}

#[derive(Clone, Default)]
pub(super) struct InheritanceResult {
    /// The markings of its containers.
    pub(super) inherited: Option<Rc<StatedHandling>>,
    /// The minimum TLP inherited from the objects that refer to this one.
    pub(super) floor: Option<Tlp>,
    /// The overall restriction, including those of the objects that it depends on.
    pub(super) restriction: Option<Tlp>,
}

/// A node of the inheritance graph: all current versions of a STIX id, or one superseded version.
#[derive(Clone, Default)]
struct Vertex {
    stated: Rc<StatedHandling>,
    /// Some version has no label of its own.
    is_open: bool,
    is_threat: bool,
    is_personal: bool,
    is_report: bool,
    restriction: Option<Tlp>,
    imposed: Option<Tlp>,
    outgoing: Vec<usize>,
    /// The vertices that must be at least as strict as this one.
    dependents: Vec<usize>,
}

impl Vertex {
    /// Several versions can share a vertex, which gets the strictest of their labels.
    fn merge_version(&mut self, node: &InheritanceNode<'_>) {
        self.restriction = self.restriction.max(implied_restriction(&node.stated));
        let needs_no_merge = *self.stated == StatedHandling::default() || self.stated == node.stated;
        self.stated = if needs_no_merge { Rc::clone(&node.stated) } else { Rc::new(self.stated.merge(&node.stated)) };

        self.is_open |= !node.has_own_label;
        self.is_threat = THREAT_TYPES.contains(&node.type_name);
        self.is_personal |= node.is_personal;
        self.is_report = matches!(node.type_name, "report" | "grouping");
        self.imposed = self.imposed.max(node.imposed);
    }
}

/// A queue in which each vertex waits at most once.
pub(super) struct VertexQueue {
    waiting: VecDeque<usize>,
    is_queued: Vec<bool>,
}

impl VertexQueue {
    pub(super) fn with_all_vertices(count: usize) -> Self {
        Self { waiting: VecDeque::from_iter(0..count), is_queued: vec![true; count] }
    }

    pub(super) fn pop(&mut self) -> Option<usize> {
        let vertex = self.waiting.pop_front()?;
        *self.is_queued.get_mut(vertex)? = false;
        Some(vertex)
    }

    pub(super) fn push_unless_queued(&mut self, vertex: usize) {
        if let Some(is_queued) = self.is_queued.get_mut(vertex)
            && !*is_queued
        {
            *is_queued = true;
            self.waiting.push_back(vertex);
        }
    }
}

struct ReferenceEdge {
    from: usize,
    to: usize,
    relation: ReferenceKind,
    restriction: Option<Tlp>,
    /// Whether this reference, as long as it is unrestricted, keeps its target from inheriting other references' restrictions.
    vouches: bool,
    /// Whether the edge is from another owner's object. Such an edge never keeps its target unrestricted.
    is_foreign: bool,
}

pub(super) struct InheritanceGraph {
    vertices: Vec<Vertex>,
    edges: Vec<ReferenceEdge>,
    /// The edges of replaced versions, each with the vertex of their id.
    replaced: Vec<(usize, ReferenceEdge)>,
}

impl InheritanceGraph {
    pub(super) fn new(count: usize) -> Self {
        Self { vertices: vec![Vertex::default(); count], edges: Vec::new(), replaced: Vec::new() }
    }

    /// Adds one version of a STIX object, with its references, to the graph along which unlabelled objects inherit
    /// restrictions. `index` is this version's vertex and `current_index` that of the object's current versions;
    /// they differ if this version has been replaced. `links` pairs each reference with the vertex of its target.
    pub(super) fn add_version<'l, 'a: 'l>(
        &mut self,
        index: usize,
        current_index: usize,
        node: InheritanceNode<'_>,
        links: impl Iterator<Item = (usize, &'l StixReference<'a>)>,
    ) {
        let Some(vertex) = self.vertices.get_mut(index) else { return };
        vertex.merge_version(&node);

        // Each reference becomes an edge, unless the object refers to itself.
        for (to, link) in links.filter(|(to, _)| *to != current_index) {
            // An unrestricted reference can "vouch" for its target by showing that it may be known, so the target
            // does not inherit from other references. Being listed in a report does not show that, since a report may
            // list everything in its bundle. Nor does an unlabelled object show it, except for its creator.
            let vouches = link.relation == ReferenceKind::Creator
                || (node.has_own_label && link.relation != ReferenceKind::Member);
            let StixReference { relation, restriction, .. } = *link;
            let edge = ReferenceEdge { from: index, to, relation, restriction, vouches, is_foreign: node.is_foreign };

            // The edges of a replaced version are kept apart, and never vouch.
            if index != current_index {
                self.replaced.push((current_index, ReferenceEdge { vouches: false, ..edge }));
                continue;
            }
            self.edges.push(edge);

            // An object that cannot do without this reference must be at least as restricted as its target.
            if link.is_required
                && let Some(target) = self.vertices.get_mut(to)
            {
                target.dependents.push(index);
            }
        }
    }

    /// Works out what each STIX object (a vertex of this graph) inherits from the others. An unlabelled indicator
    /// in a TLP:RED report, for example, becomes TLP:RED. Each result has the labels from the object's containers,
    /// the minimum TLP from objects that refer to it (`floor`), and its overall restriction. `intern` returns a
    /// shared copy of a set of labels, or refuses too many distinct ones.
    pub(super) fn compute_inheritance_results(
        mut self,
        intern: Intern<'_>,
    ) -> Result<Vec<InheritanceResult>, ParseError> {
        // First spread the objects' own restrictions along their references.
        self.finalise_edges();
        let mut states = RestrictionPropagation::compute_vertex_restrictions(&self);

        if self.adopt_unexplained_restrictions(&states) {
            states = RestrictionPropagation::compute_vertex_restrictions(&self);
        }

        // Pair each object's result with the labels that its containers pass down.
        let outcome = |(state, inherited): (VertexState, _)| InheritanceResult {
            inherited,
            floor: state.floor,
            restriction: state.strictest,
        };
        Ok(states.into_iter().zip(self.compute_inherited_labels(intern)?).map(outcome).collect())
    }

    /// Treats a restriction imposed from outside as the object's own, unless references already explain it. Returns
    /// whether there was any, in which case restrictions must be spread again.
    fn adopt_unexplained_restrictions(&mut self, states: &[VertexState]) -> bool {
        let mut is_changed = false;
        for (vertex, state) in self.vertices.iter_mut().zip(states) {
            if vertex.imposed > state.strictest {
                vertex.restriction = vertex.imposed;
                is_changed = true;
            }
        }
        is_changed
    }

    /// Finalises the edges. A replaced version still restricts its targets, unless a current version also refers to them.
    fn finalise_edges(&mut self) {
        if !self.replaced.is_empty() {
            let current: HashSet<_> = self.edges.iter().map(|edge| (edge.from, edge.to)).collect();
            let dropped = self.replaced.drain(..).filter(|(of_id, edge)| !current.contains(&(*of_id, edge.to)));
            self.edges.extend(dropped.map(|(_, edge)| edge));
        }
        self.edges.retain(|edge| self.vertices.get(edge.to).is_some_and(|target| target.is_open));
        for (number, edge) in self.edges.iter_mut().enumerate() {
            edge.vouches |= self.vertices.get(edge.to).is_some_and(|target| target.is_threat);
            edge.vouches &= !edge.is_foreign;
            if let Some(source) = self.vertices.get_mut(edge.from) {
                source.outgoing.push(number);
            }
        }
    }

    fn outgoing_edges(&self, at: usize) -> impl Iterator<Item = (usize, &ReferenceEdge)> {
        let numbers = self.vertices.get(at).into_iter().flat_map(|vertex| &vertex.outgoing);
        numbers.filter_map(|number| Some((*number, self.edges.get(*number)?)))
    }

    /// The labels of each vertex after inheriting from its containers or the reports that it wrote. `None` if it inherits nothing.
    fn compute_inherited_labels(&self, intern: Intern<'_>) -> Result<Vec<Option<Rc<StatedHandling>>>, ParseError> {
        let all_labels = self.propagate_labels_to_members(intern)?;
        let authored_reports = self.compute_author_labels(&all_labels);

        let mut results = Vec::with_capacity(all_labels.len());
        for ((vertex, labels), report) in self.vertices.iter().zip(all_labels).zip(authored_reports) {
            results.push(match report {
                Some(report) if labels.tlp.is_none() => {
                    Some(Rc::new(StatedHandling { role: labels.role, ..labels.merge(&report) }))
                }
                _ if labels != vertex.stated => Some(labels),
                _ => None,
            });
        }
        Ok(results)
    }

    /// Passes the labels of STIX containers, such as a TLP:AMBER report, down to their members and to the members
    /// of those. Returns the resulting labels of every object, by its vertex in the graph. `intern` returns a
    /// shared copy of a set of labels.
    fn propagate_labels_to_members(&self, intern: Intern<'_>) -> Result<Vec<Rc<StatedHandling>>, ParseError> {
        // Start from what each object states, and work through a queue until nothing changes. Labels only get
        // stricter, so this ends even if containers contain each other.
        let mut labels: Vec<Rc<StatedHandling>> = self.vertices.iter().map(|vertex| vertex.stated.clone()).collect();
        let mut queue = VertexQueue::with_all_vertices(labels.len());
        let mut passes = 0;

        while let Some(container) = queue.pop() {
            let Some(container_labels) = labels.get(container).cloned() else { continue };
            for (_, edge) in self.outgoing_edges(container).filter(|(_, edge)| edge.relation == ReferenceKind::Member) {
                passes += 1;
                let Some(member_labels) = labels.get_mut(edge.to) else { continue };

                // A member inherits all but the identifier role. If it becomes stricter, its own members are visited again.
                let merged = StatedHandling { role: member_labels.role, ..member_labels.merge(&container_labels) };
                if merged != **member_labels {
                    *member_labels = intern(&merged)?;
                    queue.push_unless_queued(edge.to);
                }
            }

            // Bound the work that a crafted document can cause.
            if passes > PASSES_MAX * self.edges.len() {
                return Err(ParseError::Overfull);
            }
        }
        Ok(labels)
    }

    /// Gives each authoring organisation the marking of its least restricted labelled report, so that they are shared together.
    fn compute_author_labels(&self, stated: &[Rc<StatedHandling>]) -> Vec<Option<Rc<StatedHandling>>> {
        let mut authors: Vec<Option<Rc<StatedHandling>>> = vec![None; stated.len()];
        let rank = |stated: &Rc<StatedHandling>| {
            (stated.held, stated.groups.is_some(), stated.tlp.max(stated.floor), stated.clone())
        };

        for edge in self.edges.iter().filter(|edge| self.is_report_authorship(edge)) {
            let Some(report) = stated.get(edge.from).filter(|report| report.tlp.is_some()) else { continue };

            // Of several reports, keep the least restricted.
            let Some(known) = authors.get_mut(edge.to) else { continue };
            if known.as_ref().is_none_or(|known| rank(report) < rank(known)) {
                *known = Some(report.clone());
            }
        }
        authors
    }

    /// Whether an edge is an unrestricted reference from a report to the organisation that wrote it.
    fn is_report_authorship(&self, edge: &ReferenceEdge) -> bool {
        edge.relation == ReferenceKind::Creator
            && edge.restriction.is_none()
            && self.vertices.get(edge.from).is_some_and(|source| source.is_report)
            && self.vertices.get(edge.to).is_some_and(|creator| !creator.is_personal)
    }
}

/// The TLP restriction implied by an object's own labels, if it is AMBER or stricter.
fn implied_restriction(stated: &StatedHandling) -> Option<Tlp> {
    let implied = [stated.held.map(|_| Tlp::Red), stated.groups.as_ref().map(|_| Tlp::AmberStrict)];
    implied.into_iter().chain([stated.tlp, stated.floor]).flatten().max().filter(|tlp| *tlp >= Tlp::Amber)
}

type Intern<'i> = &'i mut dyn FnMut(&StatedHandling) -> Result<Rc<StatedHandling>, ParseError>;

/// The restriction of a vertex so far, and counts of its unrestricted incoming edges.
#[derive(Clone, Default)]
struct VertexState {
    /// Whether it is restricted by its own text or by the objects that name it.
    is_direct: bool,
    /// The TLP imposed by the objects that refer to it.
    floor: Option<Tlp>,
    /// The strictest TLP, including those of the objects that it depends on.
    strictest: Option<Tlp>,
    is_named_by_restricted: bool,
    /// Unrestricted incoming edges with `vouches` set. `namers` counts those that are not from a container.
    vouchers: usize,
    namers: usize,
}

/// Propagates restrictions one TLP level at a time, strictest first, so that a vertex's first level is final.
struct RestrictionPropagation<'g> {
    graph: &'g InheritanceGraph,
    tlp: Tlp,
    states: Vec<VertexState>,
    is_closed: Vec<bool>,
    /// Vertices that are found to be restricted, and whether directly.
    pending: Vec<(usize, bool)>,
}

impl<'g> RestrictionPropagation<'g> {
    /// Computes how strictly each vertex is restricted, by its own labels and through the references to and from
    /// it.
    fn compute_vertex_restrictions(graph: &'g InheritanceGraph) -> Vec<VertexState> {
        // Count each vertex's incoming edges. The counts fall as edges turn out to be restricted.
        let mut states = vec![VertexState::default(); graph.vertices.len()];
        for edge in &graph.edges {
            if let Some(target) = states.get_mut(edge.to) {
                target.vouchers += usize::from(edge.vouches);
                target.namers += usize::from(edge.relation != ReferenceKind::Member && !edge.is_foreign);
            }
        }

        let mut propagation =
            Self { graph, tlp: Tlp::Red, states, is_closed: vec![false; graph.edges.len()], pending: Vec::new() };

        // Strictest level first, so that the first level to reach a vertex is final.
        for tlp in [Tlp::Red, Tlp::AmberStrict, Tlp::Amber] {
            propagation.propagate_level(tlp);
        }
        propagation.states
    }

    /// Restricts every vertex that the level `tlp` reaches.
    fn propagate_level(&mut self, tlp: Tlp) {
        let graph = self.graph;
        self.tlp = tlp;

        // Start from whatever is restricted at this level in its own right.
        let is_direct = true;
        for (index, vertex) in graph.vertices.iter().enumerate() {
            if vertex.restriction == Some(tlp) {
                self.pending.push((index, is_direct));
            }
        }
        for (number, edge) in graph.edges.iter().enumerate() {
            if edge.restriction == Some(tlp) {
                self.restrict_edge(number, edge, is_direct);
            }
        }

        // Restricting one vertex can add others to the list.
        while let Some((at, is_direct)) = self.pending.pop() {
            self.restrict_vertex(at, is_direct);
        }
    }

    fn restrict_vertex(&mut self, at: usize, is_direct: bool) {
        let graph = self.graph;
        let Some((state, vertex)) = self.states.get_mut(at).zip(graph.vertices.get(at)) else { return };
        if state.is_direct || (!is_direct && state.strictest.is_some()) {
            return;
        }

        state.is_direct = is_direct;
        if state.strictest.is_none() {
            state.strictest = Some(self.tlp);
            self.pending.extend(vertex.dependents.iter().map(|dependent| (*dependent, false)));
        }
        graph.outgoing_edges(at).for_each(|(number, edge)| self.restrict_edge(number, edge, is_direct));
    }

    /// Marks an edge as restricted: directly, or only because its source depends on a restricted object.
    fn restrict_edge(&mut self, number: usize, edge: &ReferenceEdge, is_direct: bool) {
        let Some((target, vertex)) = self.states.get_mut(edge.to).zip(self.graph.vertices.get(edge.to)) else { return };
        let is_member = edge.relation == ReferenceKind::Member;
        if self.is_closed.get_mut(number).is_some_and(|flag| !std::mem::replace(flag, true)) {
            target.vouchers -= usize::from(edge.vouches);
            target.namers -= usize::from(!is_member && !edge.is_foreign);
        }

        // A restricted sighting protects who saw the indicator, not the indicator itself.
        target.is_named_by_restricted |= is_direct && !(vertex.is_threat && edge.relation == ReferenceKind::Sighted);
        let is_restricted = (is_member && is_direct)
            || (target.is_named_by_restricted && target.vouchers == 0)
            || (!vertex.is_threat && !is_member && target.namers == 0);
        if is_restricted && target.floor.is_none() {
            target.floor = Some(self.tlp);
            self.pending.push((edge.to, true));
        }
    }
}
