//! Whatever names an object of its document is as strict as that object, so that no view holds a hidden id.
//!
//! It works on units, and runs again after the detectors: they restrict objects, too.

use std::collections::{BTreeSet, HashMap, VecDeque};

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{Attribute, PathStep, Unit};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::units::Units;

use super::lattice::strictest;
use crate::fields::text;
use crate::format::ParseError;
use crate::json::keys;

/// Times that a restriction is passed along a reference, on average. Real documents have a few distinct markings.
const PASSES_MAX: usize = 64;
const UUID_CHARS: usize = 36;

/// The end of an id: the last letters of its type, and its UUID. In prose nothing shows where the type begins.
type Id = ([u8; 3], ObjectUuid);

/// Restricts each unit by the objects that it names, and each part of an object by that object.
///
/// # Errors
/// Markings that grow beyond their limits, or too many distinct ones.
pub(super) fn restrict(units: &mut Units) -> Result<(), ParseError> {
    let distinct = BTreeSet::from_iter(units.markings());
    if distinct.len() <= 1 {
        return Ok(());
    }
    // The nodes are the units, and behind them one for each id, which its versions share.
    let (mut markings, mut ids) = (Vec::with_capacity(units.len()), HashMap::new());
    let (mut edges, mut object) = (Vec::new(), None);
    for (number, unit) in units.iter().enumerate() {
        let member = unit.attributes.first().and_then(|field| field.path.get(..2));
        if let Some(id) = own_id(&unit) {
            let next = units.len() + ids.len();
            edges.push((number, ids.entry(id).or_insert((next, unit.marking.clone())).0));
            object = member.map(|member| (member.to_vec(), number));
        } else if let Some((_, whole)) = object.as_ref().filter(|(path, _)| Some(path.as_slice()) == member) {
            edges.push((*whole, number));
        }
        markings.push(unit.marking.clone());
    }
    for (number, unit) in units.iter().enumerate().skip(1) {
        for field in &unit.attributes {
            each_id(field, &mut |id| edges.extend(ids.get(&id).map(|(node, _)| (*node, number))));
        }
    }
    let mut of_ids: Vec<_> = ids.into_values().collect();
    of_ids.sort_unstable_by_key(|(node, _)| *node);
    markings.extend(of_ids.into_iter().map(|(_, marking)| marking));
    edges.sort_unstable();
    edges.dedup();
    if spread(&mut markings, &edges)? {
        let mut markings = markings.into_iter();
        units.change(|unit| unit.marking = markings.next().unwrap_or_else(|| unit.marking.clone()));
    }
    Ok(())
}

/// Passes markings along sorted edges until nothing changes, and says whether anything did.
fn spread(markings: &mut [Marking], edges: &[(usize, usize)]) -> Result<bool, ParseError> {
    let (mut queue, mut is_queued) = (VecDeque::from_iter(0..markings.len()), vec![true; markings.len()]);
    let (mut passes, mut has_changed) = (0, false);
    while let Some(from) = queue.pop_front() {
        let Some((source, flag)) = markings.get(from).cloned().zip(is_queued.get_mut(from)) else { continue };
        *flag = false;
        let own = edges.get(edges.partition_point(|edge| edge.0 < from)..).unwrap_or_default();
        for (_, to) in own.iter().take_while(|edge| edge.0 == from) {
            passes += 1;
            let Some((target, flag)) = markings.get_mut(*to).zip(is_queued.get_mut(*to)) else { continue };
            let both = strictest(target, &source);
            if both != *target {
                both.check_limits()?;
                (*target, has_changed) = (if both == source { source.clone() } else { both }, true);
                queue.extend((!std::mem::replace(flag, true)).then_some(*to));
            }
        }
        if passes > PASSES_MAX * edges.len() {
            return Err(ParseError::Overfull);
        }
    }
    Ok(has_changed)
}

/// The id of the object whose main unit this is.
fn own_id(unit: &Unit) -> Option<Id> {
    let is_id = |field: &&Attribute| matches!(field.path.as_slice(), [_, PathStep::Uuid(_) | PathStep::Ordinal(_), PathStep::Key(key)] if key == "id");
    let mut id = None;
    in_text(&text(unit.attributes.iter().find(is_id)?)?, &mut |found| id = Some(found));
    id
}

/// The ids in a field, and in its keys: extensions are named by the ids of their definitions.
fn each_id(field: &Attribute, found: &mut dyn FnMut(Id)) {
    keys(field).filter(|key| key.len() > UUID_CHARS).for_each(|key| in_text(key, found));
    if let Some(text) = (field.value.len() > UUID_CHARS).then(|| text(field)).flatten() {
        in_text(&text, found);
    }
}

fn in_text(text: &str, found: &mut dyn FnMut(Id)) {
    for (at, separator) in text.match_indices("--") {
        let end_of_type = text.as_bytes().get(..at).and_then(<[u8]>::last_chunk::<3>);
        let uuid = text.get(at + separator.len()..).and_then(|rest| rest.get(..UUID_CHARS));
        if let Some((end, uuid)) = end_of_type.zip(uuid.and_then(|uuid| ObjectUuid::parse_hyphenated(uuid).ok())) {
            found((end.map(|letter| letter.to_ascii_lowercase()), uuid));
        }
    }
}
