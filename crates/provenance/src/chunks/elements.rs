//! Groups units into elements, such as an attribute with its tags. An element lies in one chunk, and is shared only as a whole.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use cresset_protocol::object::cti::{PathStep, Unit, UnitKind};

#[derive(Default)]
pub(super) struct Element {
    /// The positions of its units in the view. In a redacted copy they need not be adjacent.
    pub(super) positions: Vec<usize>,
    /// Whether it describes the whole object, and so is part of every partial read.
    pub(super) is_container: bool,
}

/// Collects the elements of a view, in the order of their first units.
#[derive(Default)]
pub(super) struct ElementGrouper {
    pub(super) elements: Vec<Element>,
    /// By a keyed 128-bit hash of the path, which takes a fraction of the path's memory.
    by_path: HashMap<[u64; 2], usize>,
    hasher: RandomState,
}

impl ElementGrouper {
    pub(super) fn add(&mut self, position: usize, unit: &Unit) {
        let path = element_path(unit);
        let next = self.elements.len();
        let number = match path {
            Some(path) => {
                let hash = [0_u8, 1].map(|half| self.hasher.hash_one((half, path)));
                *self.by_path.entry(hash).or_insert(next)
            }
            None => next,
        };

        if number == next {
            self.elements.push(Element::default());
        }
        if let Some(element) = self.elements.get_mut(number) {
            element.positions.push(position);
            element.is_container |= path.is_none() || unit.kind == UnitKind::Container;
        }
    }
}

/// The path of the outermost array member that holds the whole unit. Tags do not count. Units with the same path lie in one chunk.
pub fn element_path(unit: &Unit) -> Option<&[PathStep]> {
    let first = &unit.attributes.first()?.path;
    let end = first.iter().position(|step| matches!(step, PathStep::Uuid(_) | PathStep::Ordinal(_)))?;
    first.get(..=end).filter(|path| unit.attributes.iter().all(|attribute| attribute.path.starts_with(path)))
}
