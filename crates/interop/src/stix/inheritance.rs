//! Computes the markings that unlabelled objects inherit from the objects that refer to them.
//!
//! A member inherits the markings of its containers. An object referenced only by restricted objects gets the least strict of their
//! restrictions. The rules are monotonic, so the result is independent of object order, and each reference is followed a bounded
//! number of times.

use std::collections::{HashSet, VecDeque};
use std::rc::Rc;

use cresset_protocol::object::marking::Tlp;

use super::links::{ReferenceKind, StixReference};
use crate::format::ParseError;
use crate::labelling::StatedHandling;

/// Maximum average number of propagations per reference. Real documents have few distinct markings.
const PASSES_MAX: usize = 64;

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

    /// Adds a version to the vertex `at`. `of_id` is the vertex of the current versions, and differs for a replaced one.
    pub(super) fn add<'l, 'a: 'l>(
        &mut self,
        at: usize,
        of_id: usize,
        node: InheritanceNode<'_>,
        links: impl Iterator<Item = (usize, &'l StixReference<'a>)>,
    ) {
        let Some(vertex) = self.vertices.get_mut(at) else { return };
        vertex.restriction = vertex.restriction.max(restriction(&node.stated));
        let is_first = *vertex.stated == StatedHandling::default() || vertex.stated == node.stated;
        vertex.stated = if is_first { node.stated } else { Rc::new(vertex.stated.and(&node.stated)) };
        vertex.is_open |= !node.has_own_label;
        vertex.is_threat = THREAT_TYPES.contains(&node.type_name);
        vertex.is_personal |= node.is_personal;
        vertex.is_report = matches!(node.type_name, "report" | "grouping");
        vertex.imposed = vertex.imposed.max(node.imposed);
        for (to, link) in links.filter(|(to, _)| *to != of_id) {
            // A report lists everything in its bundle, and an unlabelled relationship says nothing about who may know its ends.
            let vouches = link.relation == ReferenceKind::Creator
                || (node.has_own_label && link.relation != ReferenceKind::Member);
            let StixReference { relation, restriction, .. } = *link;
            let edge = ReferenceEdge { from: at, to, relation, restriction, vouches, is_foreign: node.is_foreign };
            if at != of_id {
                self.replaced.push((of_id, ReferenceEdge { vouches: false, ..edge }));
                continue;
            }
            self.edges.push(edge);
            self.vertices.get_mut(to).filter(|_| link.is_required).into_iter().for_each(|it| it.dependents.push(at));
        }
    }

    /// The outcome for each vertex. `intern` returns a shared copy, or refuses too many distinct markings.
    pub(super) fn solve(mut self, intern: Intern<'_>) -> Result<Vec<InheritanceResult>, ParseError> {
        self.connect();
        let mut spread = RestrictionPropagation::run(&self);
        // Treat an imposed restriction that references do not explain as the object's own, and propagate it.
        let mut is_changed = false;
        for (vertex, state) in self.vertices.iter_mut().zip(&spread) {
            if vertex.imposed > state.any {
                (vertex.restriction, is_changed) = (vertex.imposed, true);
            }
        }
        if is_changed {
            spread = RestrictionPropagation::run(&self);
        }
        let outcome = |(state, inherited): (VertexState, _)| InheritanceResult {
            inherited,
            floor: state.floor,
            restriction: state.any,
        };
        Ok(spread.into_iter().zip(self.inherited(intern)?).map(outcome).collect())
    }

    /// Finalises the edges. A replaced version still restricts its targets, unless a current version also refers to them.
    fn connect(&mut self) {
        if !self.replaced.is_empty() {
            let current: HashSet<_> = self.edges.iter().map(|edge| (edge.from, edge.to)).collect();
            let dropped = self.replaced.drain(..).filter(|(of_id, edge)| !current.contains(&(*of_id, edge.to)));
            self.edges.extend(dropped.map(|(_, edge)| edge));
        }
        self.edges.retain(|edge| self.vertices.get(edge.to).is_some_and(|target| target.is_open));
        for (number, edge) in self.edges.iter_mut().enumerate() {
            edge.vouches |= self.vertices.get(edge.to).is_some_and(|target| target.is_threat);
            edge.vouches &= !edge.is_foreign;
            self.vertices.get_mut(edge.from).into_iter().for_each(|from| from.outgoing.push(number));
        }
    }

    fn outgoing(&self, at: usize) -> impl Iterator<Item = (usize, &ReferenceEdge)> {
        let numbers = self.vertices.get(at).into_iter().flat_map(|vertex| &vertex.outgoing);
        numbers.filter_map(|number| Some((*number, self.edges.get(*number)?)))
    }

    /// Passes the markings of containers to their members, and to the members of those.
    fn inherited(&self, intern: Intern<'_>) -> Result<Vec<Option<Rc<StatedHandling>>>, ParseError> {
        let mut all: Vec<Rc<StatedHandling>> = self.vertices.iter().map(|vertex| vertex.stated.clone()).collect();
        let mut queue = VecDeque::from_iter(0..all.len());
        let mut is_queued = vec![true; all.len()];
        let mut passes = 0;
        while let Some(from) = queue.pop_front() {
            let Some((source, flag)) = all.get(from).cloned().zip(is_queued.get_mut(from)) else { continue };
            *flag = false;
            for (_, edge) in self.outgoing(from).filter(|(_, edge)| edge.relation == ReferenceKind::Member) {
                passes += 1;
                let Some((target, flag)) = all.get_mut(edge.to).zip(is_queued.get_mut(edge.to)) else { continue };
                // Members do not inherit the container's identifier role.
                let both = StatedHandling { role: target.role, ..target.and(&source) };
                if both != **target {
                    *target = intern(&both)?;
                    queue.extend((!std::mem::replace(flag, true)).then_some(edge.to));
                }
            }
            if passes > PASSES_MAX * self.edges.len() {
                return Err(ParseError::Overfull);
            }
        }
        let authors = self.authors(&all);
        let outcome =
            |((vertex, stated), author): ((&Vertex, Rc<StatedHandling>), Option<Rc<StatedHandling>>)| match author
                .filter(|_| stated.tlp.is_none())
            {
                Some(report) => Some(Rc::new(StatedHandling { role: stated.role, ..stated.and(&report) })),
                None => (stated != vertex.stated).then_some(stated),
            };
        Ok(self.vertices.iter().zip(all).zip(authors).map(outcome).collect())
    }

    /// Gives each authoring organisation the marking of its least restricted labelled report, so that they are shared together.
    fn authors(&self, stated: &[Rc<StatedHandling>]) -> Vec<Option<Rc<StatedHandling>>> {
        let mut authors: Vec<Option<Rc<StatedHandling>>> = vec![None; stated.len()];
        let rank = |stated: &Rc<StatedHandling>| {
            (stated.held, stated.groups.is_some(), stated.tlp.max(stated.floor), stated.clone())
        };
        for edge in
            self.edges.iter().filter(|edge| edge.relation == ReferenceKind::Creator && edge.restriction.is_none())
        {
            let ends = self.vertices.get(edge.from).zip(self.vertices.get(edge.to));
            let is_author = ends.is_some_and(|(report, creator)| report.is_report && !creator.is_personal);
            let report = stated.get(edge.from).filter(|report| is_author && report.tlp.is_some());
            if let Some((report, known)) = report.zip(authors.get_mut(edge.to))
                && known.as_ref().is_none_or(|known| rank(report) < rank(known))
            {
                *known = Some(report.clone());
            }
        }
        authors
    }
}

/// The TLP restriction implied by an object's own labels, if it is AMBER or stricter.
fn restriction(stated: &StatedHandling) -> Option<Tlp> {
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
    any: Option<Tlp>,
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
    found: Vec<(usize, bool)>,
}

impl<'g> RestrictionPropagation<'g> {
    fn run(graph: &'g InheritanceGraph) -> Vec<VertexState> {
        let mut states = vec![VertexState::default(); graph.vertices.len()];
        for edge in &graph.edges {
            if let Some(target) = states.get_mut(edge.to) {
                target.vouchers += usize::from(edge.vouches);
                target.namers += usize::from(edge.relation != ReferenceKind::Member && !edge.is_foreign);
            }
        }
        let mut spread =
            Self { graph, tlp: Tlp::Red, states, is_closed: vec![false; graph.edges.len()], found: Vec::new() };
        for tlp in [Tlp::Red, Tlp::AmberStrict, Tlp::Amber] {
            spread.tlp = tlp;
            let restricted = graph.vertices.iter().enumerate().filter(|(_, vertex)| vertex.restriction == Some(tlp));
            spread.found.extend(restricted.map(|(at, _)| (at, true)));
            for (number, edge) in graph.edges.iter().enumerate().filter(|(_, edge)| edge.restriction == Some(tlp)) {
                spread.close(number, edge, true);
            }
            while let Some((at, is_direct)) = spread.found.pop() {
                spread.restrict(at, is_direct);
            }
        }
        spread.states
    }

    fn restrict(&mut self, at: usize, is_direct: bool) {
        let graph = self.graph;
        let Some((state, vertex)) = self.states.get_mut(at).zip(graph.vertices.get(at)) else { return };
        if state.is_direct || (!is_direct && state.any.is_some()) {
            return;
        }
        state.is_direct = is_direct;
        if state.any.is_none() {
            state.any = Some(self.tlp);
            self.found.extend(vertex.dependents.iter().map(|dependent| (*dependent, false)));
        }
        graph.outgoing(at).for_each(|(number, edge)| self.close(number, edge, is_direct));
    }

    /// Marks an edge as restricted: directly, or only because its source depends on a restricted object.
    fn close(&mut self, number: usize, edge: &ReferenceEdge, is_direct: bool) {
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
            self.found.push((edge.to, true));
        }
    }
}
