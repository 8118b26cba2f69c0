//! Value lookups for callers that have only the store.

use std::collections::{BTreeMap, BTreeSet};

use cresset_interop::Formats;
use cresset_interop::observable::Sought;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::units::Units;
use cresset_provenance::{Store, StoreError};

use super::terms::{Hasher, Term};

/// Objects that may hold the values that are searched for. Only their content says whether they do.
#[derive(Debug, Default)]
pub struct Candidates {
    /// Each with the indexes of those values.
    pub objects: BTreeMap<ObjectUuid, BTreeSet<usize>>,
    /// Values with too many candidates to list.
    pub cut: BTreeSet<usize>,
}

/// Looks up several values at once.
pub fn candidates(store: &Store, sought: &[Sought]) -> Result<Candidates, StoreError> {
    let hasher = Hasher(store.term_hasher()?);
    let groups: Vec<_> = sought.iter().map(|value| hasher.lookups(&Term::Value(value.clone()))).collect();
    let mut found = Candidates::default();
    for (number, uuids) in store.candidates(&groups)?.into_iter().enumerate() {
        found.cut.extend(uuids.is_none().then_some(number));
        for uuid in uuids.into_iter().flatten() {
            found.objects.entry(uuid).or_default().insert(number);
        }
    }
    Ok(found)
}

/// Whether every object is indexed.
pub fn is_current(store: &Store) -> Result<bool, StoreError> {
    Ok(store.unindexed(&ObjectUuid([0; 16]), 1)?.is_empty())
}

/// [`super::source_name`] of an object in the default format.
pub fn source(units: &Units) -> String {
    super::source_name(Formats::default().for_document(None).schema(), units)
}
