//! Opens only those elements of a large object that have a search term.

use std::collections::HashSet;
use std::sync::atomic::Ordering;

use cresset_protocol::object::cti::{PathStep, Unit, UnitKind};
use cresset_protocol::object::schema::Schema;
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_provenance::chunks::element_path;
use cresset_provenance::objects::ObjectRecord;

use super::indexing::is_object_metadata_inside_element;
use super::{Catalog, SearchTerm};

/// The beginning of a view is this many units, and the object's own fields, title, creator and tags.
pub(crate) const BEGINNING_UNITS: usize = 256;

/// Whether the unit at a position of a view belongs to its beginning.
pub(crate) fn is_leading_or_metadata_unit(schema: &dyn Schema, position: usize, unit: &Unit) -> bool {
    position < BEGINNING_UNITS
        || unit.kind == UnitKind::Container
        || element_path(unit).is_none()
        || is_object_metadata_inside_element(schema, unit)
}

/// Some or all units of a stored version, without any policy applied.
pub struct PartialView {
    /// The units, in the order of the whole view.
    pub view: VerifiedView,
    /// The position of each unit in the whole view; `None` if this is the whole view.
    pub positions: Option<Vec<usize>>,
}

impl PartialView {
    /// The position in the whole view of the unit at `index`.
    pub fn position_in_whole_view(&self, index: usize) -> usize {
        self.positions.as_ref().and_then(|positions| positions.get(index)).copied().unwrap_or(index)
    }
}

impl Catalog {
    /// Opens at least the object's own fields, title, creator and tags, and every element that has one of the terms. An element is a
    /// member of a top-level list with everything in it, such as a MISP object with its attributes and their tags.
    ///
    /// The view is whole if the version is small or from an earlier release, if much of it matches, or if a term is not a value,
    /// tag or UUID. `None` as for [`Catalog::open_if_readable`].
    pub fn open_matching(
        &self,
        record: &ObjectRecord,
        any_of: &[SearchTerm],
    ) -> Result<Option<PartialView>, StoreError> {
        match self.open_matching_elements(record, any_of) {
            Ok(None) => Ok(self.open_if_readable(&record.object)?.map(|view| PartialView { view, positions: None })),
            Err(error) if error.is_of_one_payload() => Ok(None),
            result => result,
        }
    }

    /// Opens at least the object's own fields, title, creator and tags, and its first units. `None` if the version can only be
    /// opened whole.
    pub fn open_metadata_and_leading_units(&self, record: &ObjectRecord) -> Result<Option<VerifiedView>, StoreError> {
        let open = || {
            let heading = [self.hasher()?.object_metadata_index_term()];
            let Some(mut positions) = self.store.catalog.units_with(record, &heading)? else { return Ok(None) };
            positions.extend(0..BEGINNING_UNITS);
            Ok(self.open_chunks_containing(record, &positions)?.map(|(view, _)| view))
        };
        open().or_else(|error: StoreError| if error.is_of_one_payload() { Ok(None) } else { Err(error) })
    }

    /// `None` if the whole version has to be opened.
    fn open_matching_elements(
        &self,
        record: &ObjectRecord,
        any_of: &[SearchTerm],
    ) -> Result<Option<PartialView>, StoreError> {
        // Hashing the terms of a bulk look-up must not cost more than opening the object.
        if any_of.len() as u64 >= record.units || !any_of.iter().all(SearchTerm::is_indexed_per_unit) {
            return Ok(None);
        }

        let hasher = self.hasher()?;
        let mut terms = hasher.hash_alternatives(any_of).concat();
        terms.push(hasher.object_metadata_index_term());
        let Some(matches) = self.store.catalog.units_with(record, &terms)? else { return Ok(None) };
        Ok(self
            .open_chunks_containing(record, &matches)?
            .map(|(view, positions)| retain_matching_elements(view, positions, &matches)))
    }

    /// The units of the chunks that hold some positions, each with its own position. `None` if the version has no chunks.
    fn open_chunks_containing(
        &self,
        record: &ObjectRecord,
        positions: &[usize],
    ) -> Result<Option<(VerifiedView, Vec<usize>)>, StoreError> {
        let Some(stored) = self.store.objects.chunked(&record.object)? else { return Ok(None) };
        let layout = stored.layout();
        let chunks = Vec::from_iter(positions.iter().filter_map(|position| layout.chunk_of(*position)));
        let opened = stored.open_chunks(&chunks)?;
        self.objects_opened.fetch_add(1, Ordering::Relaxed);
        Ok(Some(opened))
    }
}

/// Drops the elements that merely share a chunk with a match.
fn retain_matching_elements(view: VerifiedView, positions: Vec<usize>, matches: &[usize]) -> PartialView {
    let mut wanted = HashSet::<Vec<PathStep>>::new();
    for (unit, position) in view.units().iter().zip(&positions) {
        if unit.kind == UnitKind::Container || matches.binary_search(position).is_ok() {
            wanted.extend(element_path(&unit).map(<[PathStep]>::to_vec));
        }
    }

    let is_kept =
        Vec::from_iter(view.units().iter().map(|unit| element_path(&unit).is_none_or(|path| wanted.contains(path))));
    let positions = positions.into_iter().zip(&is_kept).filter_map(|(position, is_kept)| is_kept.then_some(position));
    PartialView {
        positions: Some(positions.collect()),
        view: view.only(|index, _, _| is_kept.get(index) == Some(&true)),
    }
}
