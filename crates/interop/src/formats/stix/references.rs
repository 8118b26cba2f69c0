//! Makes every unit at least as strict as the objects that it refers to, so that no view reveals a hidden id.
//!
//! This runs again after the detectors, because they also restrict objects.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{Attribute, PathStep, Unit};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::units::Units;
use jiff::Timestamp;

use super::inheritance::{PASSES_MAX, VertexQueue};
use super::object_markings::{merge_strictest, unrestricted_marking};
use super::units::REFERENCE;
use super::validate::UUID_CHARS;
use crate::formats::format::ParseError;
use crate::values::fields::text;
use crate::values::json::{is_derived, keys};

/// The last three letters of an id's type, and its UUID. In free text, the start of the type cannot be determined.
pub(super) type IdSuffix = ([u8; 3], ObjectUuid);

/// Restricts each unit by the objects that it names, each part of an object by that object, and each translation by what it translates.
///
/// # Errors
/// Fails if a merged marking exceeds its size limits, or if there are too many distinct markings.
pub(super) fn restrict_dependent_units(units: &mut Units) -> Result<(), ParseError> {
    let distinct = BTreeSet::from_iter(units.markings());
    if distinct.len() <= 1 {
        return Ok(());
    }

    let mut graph = MarkingGraph { markings: Vec::with_capacity(units.len()), edges: Vec::new() };
    let mut translations = Translations::default();
    let versions = graph.add_units(units, &mut translations);
    let id_nodes = graph.add_id_nodes(versions);
    graph.add_reference_edges(units, &id_nodes);
    translations.add_to_graph(&mut graph.markings, &mut graph.edges);

    let MarkingGraph { mut markings, mut edges } = graph;
    edges.sort_unstable();
    edges.dedup();
    if propagate_markings(&mut markings, &edges)? {
        // The first nodes are the units, in order.
        let mut markings = markings.into_iter();
        units.change(|unit| unit.marking = markings.next().unwrap_or_else(|| unit.marking.clone()));
    }
    Ok(())
}

/// A graph with one node per unit, followed by one per id and one per translated property.
struct MarkingGraph {
    /// The marking of each node.
    markings: Vec<Marking>,
    /// Pairs of nodes, of which the second must be at least as strict as the first.
    edges: Vec<(usize, usize)>,
}

/// The main unit of one version of an object.
struct VersionNode {
    modified: Option<Timestamp>,
    node: usize,
}

impl MarkingGraph {
    /// Adds a node for each unit, and an edge from each object to its parts. Returns the versions of each id.
    fn add_units(&mut self, units: &Units, translations: &mut Translations) -> HashMap<IdSuffix, Vec<VersionNode>> {
        let mut versions = HashMap::<IdSuffix, Vec<VersionNode>>::new();

        // The parts of an object follow its main unit, and share the first two steps of its path.
        let mut current_object = None;
        for (node, unit) in units.iter().enumerate() {
            let path = unit.attributes.first().and_then(|field| field.path.get(..2));
            if let Some(id) = read_own_id(&unit) {
                let modified = read_property_text(&unit, "modified").and_then(|time| time.parse::<Timestamp>().ok());
                versions.entry(id).or_default().push(VersionNode { modified, node });
                translations.record_if_translation(&unit, node);
                current_object = path.map(|path| (path.to_vec(), node, id));
            } else if let Some((object_path, object_node, id)) = &current_object
                && path == Some(object_path.as_slice())
            {
                self.edges.push((*object_node, node));
                translations.add_part(*id, &unit, node);
            }
            self.markings.push(unit.marking.clone());
        }
        versions
    }

    /// Adds a node for each id, with an edge from its newest versions. Returns the node of each id.
    fn add_id_nodes(&mut self, versions_by_id: HashMap<IdSuffix, Vec<VersionNode>>) -> HashMap<IdSuffix, usize> {
        let mut id_nodes = HashMap::new();
        for (id, versions) in versions_by_id {
            let id_node = self.markings.len();
            self.markings.push(unrestricted_marking());
            id_nodes.insert(id, id_node);

            // The newest version's marking already includes any restrictions from earlier versions.
            let latest = versions.iter().filter_map(|version| version.modified).max();
            for version in versions {
                if version.modified.is_none() || version.modified == latest {
                    self.edges.push((version.node, id_node));
                }
            }
        }
        id_nodes
    }

    /// Adds an edge from each id to every unit that mentions it, except the container.
    fn add_reference_edges(&mut self, units: &Units, id_nodes: &HashMap<IdSuffix, usize>) {
        for (node, unit) in units.iter().enumerate().skip(1) {
            for field in &unit.attributes {
                for_each_id(field, &mut |id| {
                    if let Some(&id_node) = id_nodes.get(&id) {
                        self.edges.push((id_node, node));
                    }
                });
            }
        }
    }
}

/// A translation repeats properties of its original, and is as strict as they are.
#[derive(Default)]
struct Translations {
    /// The units of translations, by the object and the property that they translate.
    by_original: HashMap<(IdSuffix, String), Vec<usize>>,
    /// Units that hold a single property separately from its object.
    parts: Vec<((IdSuffix, String), usize)>,
}

impl Translations {
    fn record_if_translation(&mut self, unit: &Unit, number: usize) {
        if unit.type_name != "language-content" {
            return;
        }
        let Some(original) = read_id_property(unit, "object_ref") else { return };

        for field in unit.attributes.iter().filter(|field| keys(field).nth(1) == Some("contents")) {
            self.by_original
                .entry((original, keys(field).nth(3).unwrap_or_default().to_owned()))
                .or_default()
                .push(number);
        }
    }

    fn add_part(&mut self, object: IdSuffix, unit: &Unit, number: usize) {
        let field = unit.attributes.first().filter(|field| !is_derived(field) && unit.type_name != REFERENCE);
        self.parts.extend(field.and_then(|field| keys(field).nth(1)).map(|key| ((object, key.to_owned()), number)));
    }

    /// Adds a node for each translated property.
    fn add_to_graph(self, markings: &mut Vec<Marking>, edges: &mut Vec<(usize, usize)>) {
        let mut nodes = HashMap::new();
        for (property, translations) in self.by_original {
            edges.extend(translations.into_iter().map(|translation| (markings.len(), translation)));
            nodes.insert(property, markings.len());
            markings.push(unrestricted_marking());
        }
        edges.extend(self.parts.iter().filter_map(|(property, part)| Some((*part, *nodes.get(property)?))));
    }
}

/// Spreads restrictions through a graph until the target of each edge is at least as restricted as its source. This
/// is how something that names a TLP:RED object becomes TLP:RED too, and so cannot reveal it. `edges` are sorted
/// `(source, target)` indices into `markings`, the handling rules of each vertex. Returns whether any changed.
fn propagate_markings(markings: &mut [Marking], edges: &[(usize, usize)]) -> Result<bool, ParseError> {
    // Visit every vertex at least once. Markings only get stricter, so the queue empties even if there are cycles.
    let mut queue = VertexQueue::with_all_vertices(markings.len());
    let mut passes = 0;
    let mut has_changed = false;

    while let Some(from) = queue.pop() {
        let Some(source) = markings.get(from).cloned() else { continue };
        for to in list_successor_nodes(edges, from) {
            passes += 1;
            let Some(target) = markings.get_mut(to) else { continue };

            // If the target becomes stricter, its own edges must be followed again.
            let merged = merge_strictest(target, &source);
            if merged != *target {
                merged.check_limits()?;
                *target = if merged == source { source.clone() } else { merged };
                has_changed = true;
                queue.push_unless_queued(to);
            }
        }

        // Bound the work that a crafted document can cause.
        if passes > PASSES_MAX * edges.len() {
            return Err(ParseError::Overfull);
        }
    }
    Ok(has_changed)
}

/// Lists where the edges from a node lead. The edges are sorted, so those are adjacent.
fn list_successor_nodes(edges: &[(usize, usize)], from: usize) -> impl Iterator<Item = usize> {
    let first = edges.partition_point(|edge| edge.0 < from);
    edges.get(first..).unwrap_or_default().iter().take_while(move |edge| edge.0 == from).map(|edge| edge.1)
}

/// The id of the object whose main unit this is.
pub(super) fn read_own_id(unit: &Unit) -> Option<IdSuffix> {
    read_id_property(unit, "id")
}

fn read_id_property(unit: &Unit, key: &str) -> Option<IdSuffix> {
    let mut id = None;
    for_each_id_in_text(&read_property_text(unit, key)?, &mut |found| id = Some(found));
    id
}

/// A property of the object itself, if this unit holds it.
pub(super) fn find_property_field<'u>(unit: &'u Unit, name: &str) -> Option<&'u Attribute> {
    let has_name = |field: &&Attribute| matches!(field.path.as_slice(), [_, PathStep::Uuid(_) | PathStep::Ordinal(_), PathStep::Key(key)] if key == name);
    unit.attributes.iter().find(has_name)
}

pub(super) fn read_property_text<'u>(unit: &'u Unit, name: &str) -> Option<Cow<'u, str>> {
    text(find_property_field(unit, name)?)
}

/// The ids in a field, and in its keys: extensions are named by the ids of their definitions.
pub(super) fn for_each_id(field: &Attribute, found: &mut dyn FnMut(IdSuffix)) {
    keys(field).filter(|key| key.len() > UUID_CHARS).for_each(|key| for_each_id_in_text(key, found));
    if field.value.len() > UUID_CHARS
        && let Some(text) = text(field)
    {
        for_each_id_in_text(&text, found);
    }
}

fn for_each_id_in_text(text: &str, found: &mut dyn FnMut(IdSuffix)) {
    for (at, separator) in text.match_indices("--") {
        let end_of_type = text.as_bytes().get(..at).and_then(<[u8]>::last_chunk::<3>);
        let uuid = text.get(at + separator.len()..).and_then(|rest| rest.get(..UUID_CHARS));
        if let Some((end, uuid)) = end_of_type.zip(uuid.and_then(|uuid| ObjectUuid::parse_hyphenated(uuid).ok())) {
            found((end.map(|letter| letter.to_ascii_lowercase()), uuid));
        }
    }
}
