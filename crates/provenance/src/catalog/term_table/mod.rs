//! Term tables: the terms of a large object, each with the units that have it.
//!
//! All versions of an object share one table. It maps terms to *slots*, and the *slot map* of a version gives the slot of each of
//! its units. A unit whose terms are unchanged keeps its slot, so a later version writes only its slot map and its new terms.
//!
//! The table consists of a few sorted *segments*, each stored in pages. A version adds one segment, and segments of similar size
//! are merged.

mod lookup;
mod rows;
mod slot_map;
#[cfg(test)]
mod tests;
mod update;

pub(super) use lookup::find_positions;
pub(super) use rows::UnitTerms;
pub(super) use update::{
    has_all_version_pairs, remove_version_and_unused_pairs, rewrite_all_table_postings, try_insert_version,
};
