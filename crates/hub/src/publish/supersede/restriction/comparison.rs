//! Finds out what a new version does to the content of an earlier one.

use std::collections::BTreeSet;
use std::hash::{DefaultHasher, Hash, Hasher};

use cresset_interop::fingerprint::{self, Fingerprint};
use cresset_protocol::object::cti::Unit;
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::units::Units;

use crate::publish::class_index::ClassIndex;
use crate::publish::versions::narrowing::hash_unit_identity;

/// What became of some content. Marking classes are given by their position in each version's list of classes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Transition {
    pub(super) from: u32,
    /// The classes that have the content now; empty if it was dropped.
    pub(super) to: BTreeSet<u32>,
}

/// How closely versions are compared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    /// Units and their values.
    Values,
    /// Also names and longer texts, which costs a digest for each.
    Texts,
}

/// A piece of content that can be recognised in another version.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum ContentKey {
    /// An element, a value, a text, or the use of a value for detection.
    Stable(u64),
    /// A unit without a UUID, such as a tag. Any edit changes its key, so its absence means nothing.
    Volatile(u64),
}

/// The content of one version, with the marking classes under which it occurs.
pub(super) struct Content(ClassIndex<ContentKey>);

impl Content {
    /// `classes` gives the class of each unit.
    pub(super) fn from_units(
        schema: &dyn Schema,
        units: &Units,
        classes: impl Iterator<Item = u32>,
        depth: Depth,
    ) -> Self {
        let mut content = Vec::new();
        for (unit, class) in units.iter().zip(classes) {
            content.extend(collect_content_keys(schema, &unit, depth).into_iter().map(|key| (key, class)));
        }
        Self(ClassIndex::new(content))
    }

    pub(super) fn find_transitions_to(&self, next: &Self) -> BTreeSet<Transition> {
        let mut transitions = BTreeSet::new();
        for (key, from) in self.0.occurrences() {
            let to = BTreeSet::from_iter(next.0.find_classes(*key));
            if !to.is_empty() || matches!(key, ContentKey::Stable(_)) {
                transitions.insert(Transition { from: *from, to });
            }
        }
        transitions
    }
}

/// Everything that can happen between versions with these numbers of classes.
pub(super) fn enumerate_possible_transitions(before: usize, now: usize) -> impl Iterator<Item = Transition> {
    (0..).take(before).flat_map(move |from| {
        let targets = (0..).take(now).map(|class| BTreeSet::from([class]));
        targets.chain([BTreeSet::new()]).map(move |to| Transition { from, to })
    })
}

/// The keys by which a unit and its content are recognised in another version. A deleted unit has none, so it
/// counts as dropped.
fn collect_content_keys(schema: &dyn Schema, unit: &Unit, depth: Depth) -> Vec<ContentKey> {
    if schema.is_deleted(unit) {
        return Vec::new();
    }

    let mut keys = vec![match unit.uuid {
        Some(_) => ContentKey::Stable(hash_unit_identity(unit)),
        None => ContentKey::Volatile(hash_unit_identity(unit)),
    }];

    // A value may move to an element with another UUID.
    if let Some(field) = schema.value(unit) {
        keys.push(hash_stable_key(&field.value));
        if schema.is_for_detection(unit) {
            keys.push(hash_stable_key(&("detection", &field.value)));
        }
    }

    if depth == Depth::Texts {
        add_text_keys(schema, unit, &mut keys);
    }
    keys
}

fn add_text_keys(schema: &dyn Schema, unit: &Unit, keys: &mut Vec<ContentKey>) {
    for fingerprint in fingerprint::in_unit(schema, unit) {
        if let Fingerprint::Text(digest) = fingerprint {
            keys.push(hash_stable_key(&digest));
        }
    }
}

fn hash_stable_key(content: &impl Hash) -> ContentKey {
    let mut hasher = DefaultHasher::new();
    content.hash(&mut hasher);
    ContentKey::Stable(hasher.finish())
}
