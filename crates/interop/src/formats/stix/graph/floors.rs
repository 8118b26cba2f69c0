//! Splits a marking change, so that new restrictions apply at once while relaxations can wait.

use std::collections::HashMap;

use cresset_protocol::object::cti::{CtiObject, Unit};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::units::Units;

use super::Graph;
use super::node::hash_field;
use crate::values::json::is_derived;

/// Makes each part of a document at least as strict as it is in an earlier version with the same content. A part that is new, such as
/// another title, gets the strictest earlier marking.
pub fn keep_markings(before: &Units, after: &mut CtiObject) {
    let Some(strictest) = before.markings().cloned().reduce(|all, marking| all.merge(&marking)) else { return };

    let floors = index_markings_by_field(before);

    let graph = Graph::of(&after.units);
    let mut container = None::<Marking>;
    after.units.change(|unit| {
        let own = field_digests(&graph, unit).into_iter().map(|field| floors.get(&field).unwrap_or(&strictest));
        let marking = own.fold(unit.marking.clone(), |all, floor| all.merge(floor));
        unit.marking = marking.merge(container.get_or_insert_with(|| marking.clone()));
    });

    if let Some(container) = container {
        after.marking = after.marking.merge(&container);
    }
}

/// The strictest marking of each field, by its object and field digests.
fn index_markings_by_field(units: &Units) -> HashMap<(u64, u64), Marking> {
    let graph = Graph::of(units);
    let mut floors = HashMap::<(u64, u64), Marking>::new();
    for unit in units.iter() {
        for field in field_digests(&graph, &unit) {
            let floor = floors.entry(field).or_insert_with(|| unit.marking.clone());
            *floor = floor.merge(&unit.marking);
        }
    }
    floors
}

/// The object and field digests of a unit. A derived unit uses only its first field, as siblings share the others.
fn field_digests(graph: &Graph, unit: &Unit) -> Vec<(u64, u64)> {
    let object = graph.find_node_for_unit(unit).map_or(0, |node| node.digest);
    let count = if unit.attributes.first().is_some_and(is_derived) { 1 } else { usize::MAX };
    let fields = unit.attributes.iter().filter(|field| field.coarser_of().is_none()).take(count);
    fields.map(|field| (object, hash_field(field))).collect()
}
