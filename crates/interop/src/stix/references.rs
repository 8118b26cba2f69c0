//! Makes every unit at least as strict as the objects that it refers to, so that no view reveals a hidden id.
//!
//! This runs again after the detectors, because they also restrict objects.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap, VecDeque};

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{Attribute, PathStep, Unit};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::units::Units;
use jiff::Timestamp;

use super::lattice::{strictest, unrestricted};
use super::units::REFERENCE;
use super::validate::UUID_CHARS;
use crate::fields::text;
use crate::format::ParseError;
use crate::json::{is_derived, keys};

/// Maximum average number of propagations per reference. Real documents have few distinct markings.
const PASSES_MAX: usize = 64;

/// The last three letters of an id's type, and its UUID. In free text, the start of the type cannot be determined.
pub(super) type IdSuffix = ([u8; 3], ObjectUuid);

/// Restricts each unit by the objects that it names, each part of an object by that object, and each translation by what it translates.
///
/// # Errors
/// Fails if a merged marking exceeds its size limits, or if there are too many distinct markings.
pub(super) fn restrict(units: &mut Units) -> Result<(), ParseError> {
    let distinct = BTreeSet::from_iter(units.markings());
    if distinct.len() <= 1 {
        return Ok(());
    }
    // The graph has one node per unit, followed by one node per id.
    let mut markings = Vec::with_capacity(units.len());
    let mut edges = Vec::new();
    let mut versions = HashMap::<IdSuffix, Vec<_>>::new();
    let mut translations = Translations::default();
    let mut object = None;
    for (number, unit) in units.iter().enumerate() {
        let member = unit.attributes.first().and_then(|field| field.path.get(..2));
        if let Some(id) = own_id(&unit) {
            let modified = property(&unit, "modified").and_then(|time| time.parse::<Timestamp>().ok());
            versions.entry(id).or_default().push((modified, number));
            translations.add(&unit, number);
            object = member.map(|member| (member.to_vec(), number, id));
        } else if let Some((_, whole, id)) = object.as_ref().filter(|(path, ..)| Some(path.as_slice()) == member) {
            edges.push((*whole, number));
            translations.add_part(*id, &unit, number);
        }
        markings.push(unit.marking.clone());
    }
    let mut ids = HashMap::new();
    for (id, versions) in versions {
        // The newest version's marking already includes any restrictions from earlier versions.
        let latest = versions.iter().filter_map(|(modified, _)| *modified).max();
        let newest = versions.iter().filter(|(modified, _)| modified.is_none() || *modified == latest);
        edges.extend(newest.map(|(_, number)| (*number, markings.len())));
        ids.insert(id, markings.len());
        markings.push(unrestricted());
    }
    for (number, unit) in units.iter().enumerate().skip(1) {
        for field in &unit.attributes {
            each_id(field, &mut |id| edges.extend(ids.get(&id).map(|node| (*node, number))));
        }
    }
    translations.link(&mut markings, &mut edges);
    edges.sort_unstable();
    edges.dedup();
    if spread(&mut markings, &edges)? {
        let mut markings = markings.into_iter();
        units.change(|unit| unit.marking = markings.next().unwrap_or_else(|| unit.marking.clone()));
    }
    Ok(())
}

/// A translation repeats properties of its original, and is as strict as they are.
#[derive(Default)]
struct Translations {
    /// The units of translations, by the object and the property that they translate.
    of: HashMap<(IdSuffix, String), Vec<usize>>,
    /// Units that hold a single property separately from its object.
    parts: Vec<((IdSuffix, String), usize)>,
}

impl Translations {
    fn add(&mut self, unit: &Unit, number: usize) {
        let Some(original) = id_in(unit, "object_ref").filter(|_| unit.type_name == "language-content") else { return };
        for field in unit.attributes.iter().filter(|field| keys(field).nth(1) == Some("contents")) {
            self.of.entry((original, keys(field).nth(3).unwrap_or_default().to_owned())).or_default().push(number);
        }
    }

    fn add_part(&mut self, object: IdSuffix, unit: &Unit, number: usize) {
        let field = unit.attributes.first().filter(|field| !is_derived(field) && unit.type_name != REFERENCE);
        self.parts.extend(field.and_then(|field| keys(field).nth(1)).map(|key| ((object, key.to_owned()), number)));
    }

    /// Adds a node for each translated property.
    fn link(self, markings: &mut Vec<Marking>, edges: &mut Vec<(usize, usize)>) {
        let mut nodes = HashMap::new();
        for (property, translations) in self.of {
            edges.extend(translations.into_iter().map(|translation| (markings.len(), translation)));
            nodes.insert(property, markings.len());
            markings.push(unrestricted());
        }
        edges.extend(self.parts.iter().filter_map(|(property, part)| Some((*part, *nodes.get(property)?))));
    }
}

/// Propagates markings along sorted edges to a fixed point. Returns whether anything changed.
fn spread(markings: &mut [Marking], edges: &[(usize, usize)]) -> Result<bool, ParseError> {
    let mut queue = VecDeque::from_iter(0..markings.len());
    let mut is_queued = vec![true; markings.len()];
    let mut passes = 0;
    let mut has_changed = false;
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
pub(super) fn own_id(unit: &Unit) -> Option<IdSuffix> {
    id_in(unit, "id")
}

fn id_in(unit: &Unit, key: &str) -> Option<IdSuffix> {
    let mut id = None;
    in_text(&property(unit, key)?, &mut |found| id = Some(found));
    id
}

/// A property of the object itself, if this unit holds it.
fn property<'u>(unit: &'u Unit, name: &str) -> Option<Cow<'u, str>> {
    let is_it = |field: &&Attribute| matches!(field.path.as_slice(), [_, PathStep::Uuid(_) | PathStep::Ordinal(_), PathStep::Key(key)] if key == name);
    text(unit.attributes.iter().find(is_it)?)
}

/// The ids in a field, and in its keys: extensions are named by the ids of their definitions.
pub(super) fn each_id(field: &Attribute, found: &mut dyn FnMut(IdSuffix)) {
    keys(field).filter(|key| key.len() > UUID_CHARS).for_each(|key| in_text(key, found));
    if let Some(text) = (field.value.len() > UUID_CHARS).then(|| text(field)).flatten() {
        in_text(&text, found);
    }
}

fn in_text(text: &str, found: &mut dyn FnMut(IdSuffix)) {
    for (at, separator) in text.match_indices("--") {
        let end_of_type = text.as_bytes().get(..at).and_then(<[u8]>::last_chunk::<3>);
        let uuid = text.get(at + separator.len()..).and_then(|rest| rest.get(..UUID_CHARS));
        if let Some((end, uuid)) = end_of_type.zip(uuid.and_then(|uuid| ObjectUuid::parse_hyphenated(uuid).ok())) {
            found((end.map(|letter| letter.to_ascii_lowercase()), uuid));
        }
    }
}
