//! Several versions of one id. A version that states its own TLP replaces the earlier ones; all others share the strictest marking.

use std::cmp::Reverse;

use cresset_protocol::object::marking::Marking;
use jiff::Timestamp;

use super::lattice::merge_strictest;

/// The position of a version, its `modified`, and whether it states its own TLP.
type Version = (usize, Option<Timestamp>, bool);

/// Which objects of a list are versions of each other.
pub(super) struct VersionGroups {
    /// For each object, the position that represents the current versions of its id.
    current_positions: Vec<usize>,
    is_replaced: Vec<bool>,
    /// For each id with several versions: the current ones, then the replaced ones grouped by time, newest first.
    histories: Vec<Vec<Vec<usize>>>,
}

impl VersionGroups {
    /// `ids` has the versions of each id among `count` objects.
    pub(super) fn new(count: usize, ids: impl Iterator<Item = Vec<Version>>) -> Self {
        let mut versions =
            Self { current_positions: (0..count).collect(), is_replaced: vec![false; count], histories: Vec::new() };
        for all in ids.filter(|all| all.len() > 1) {
            versions.add_history(group_positions_by_age(all));
        }
        versions
    }

    /// Records the versions of one id. The first group has the current ones, and its first member represents them.
    fn add_history(&mut self, history: Vec<Vec<usize>>) {
        let current = history.first().and_then(|group| group.first()).copied().unwrap_or_default();
        for (age, group) in history.iter().enumerate() {
            for &position in group {
                self.record_version_status(position, current, age > 0);
            }
        }
        self.histories.push(history);
    }

    fn record_version_status(&mut self, position: usize, current: usize, is_replaced: bool) {
        if let Some(slot) = self.current_positions.get_mut(position) {
            *slot = current;
        }
        if let Some(slot) = self.is_replaced.get_mut(position) {
            *slot = is_replaced;
        }
    }

    /// The position that represents the current versions of an object's id.
    pub(super) fn current_position(&self, at: usize) -> usize {
        self.current_positions.get(at).copied().unwrap_or(at)
    }

    /// The vertex of an object in the inheritance graph: that of its id's current versions, or its own if it is
    /// replaced.
    pub(super) fn vertex_index(&self, at: usize) -> usize {
        if self.is_replaced.get(at) == Some(&true) { at } else { self.current_position(at) }
    }

    /// Makes each version as strict as all current versions, and as all versions that are not older.
    pub(super) fn propagate_markings<T>(&self, objects: &mut [T], marking: impl Fn(&mut T) -> &mut Marking) {
        for history in &self.histories {
            let mut all: Option<Marking> = None;
            for group in history {
                for own in group.iter().filter_map(|at| Some(marking(objects.get_mut(*at)?).clone())) {
                    all = Some(all.map_or_else(|| own.clone(), |all| merge_strictest(&all, &own)));
                }
                for at in group {
                    if let Some((object, all)) = objects.get_mut(*at).zip(all.as_ref()) {
                        *marking(object) = all.clone();
                    }
                }
            }
        }
    }
}

/// Groups the versions of one id: first the current ones, then the replaced ones by time, newest first.
fn group_positions_by_age(all: Vec<Version>) -> Vec<Vec<usize>> {
    // The newest version with a label of its own replaces all older ones.
    let deciding = all.iter().filter(|(.., has_label)| *has_label).filter_map(|(_, time, _)| *time).max();
    let (mut replaced, current): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|(_, time, _)| time.is_some() && *time < deciding);
    replaced.sort_unstable_by_key(|(_, time, _)| Reverse(*time));

    let groups = std::iter::once(current.as_slice()).chain(replaced.chunk_by(|one, other| one.1 == other.1));
    groups.map(|group| group.iter().map(|(at, ..)| *at).collect()).collect()
}
