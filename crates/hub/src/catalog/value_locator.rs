//! Finds the objects with a value that the caller must not keep.

use std::collections::BTreeSet;

use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use cresset_provenance::catalog::Term;
use minicbor::{Decode, Encode};

use super::{Catalog, Query, SearchTerm};

/// The keyed hashes under which the index has a value.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(transparent)]
pub(crate) struct ValueLocator(#[n(0)] Vec<Term>);

impl Catalog {
    pub(crate) fn build_locator(&self, value: &str) -> Result<ValueLocator, StoreError> {
        let groups = self.hasher()?.hash_alternatives(&[SearchTerm::Exact(value.to_owned())]);
        Ok(ValueLocator(groups.into_iter().next().unwrap_or_default()))
    }

    /// For each value, the objects that may have it.
    pub(crate) fn locate_values<'l>(
        &self,
        locators: impl Iterator<Item = &'l ValueLocator>,
    ) -> Result<Vec<BTreeSet<ObjectUuid>>, StoreError> {
        let groups: Vec<Vec<Term>> = locators.map(|locator| locator.0.clone()).collect();
        if groups.is_empty() {
            return Ok(Vec::new());
        }

        let mut located = Vec::with_capacity(groups.len());
        for (found, group) in self.store.catalog.candidates(&groups)?.into_iter().zip(groups) {
            located.push(match found {
                Some(objects) => objects,
                None => {
                    let scan = self.store.catalog.scan(Query::default().with_terms(vec![group]))?;
                    scan.map(|record| record.map(|record| record.object.uuid)).collect::<Result<_, _>>()?
                }
            });
        }
        Ok(located)
    }
}
