//! Batched index lookups for rare terms.

use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::{Catalog, SearchTerm};

impl Catalog {
    /// For each term, the objects that may contain it in any version. `None` if there are more than about `limit` or the index is
    /// incomplete; use [`Catalog::scan`] in that case.
    pub(crate) fn few_candidates(
        &self,
        terms: &[SearchTerm],
        limit: usize,
    ) -> Result<Vec<Option<Vec<ObjectUuid>>>, StoreError> {
        let hasher = self.hasher()?;
        let first_group = |term: &SearchTerm| {
            let term = std::slice::from_ref(term);
            hasher.groups(term).into_iter().next().filter(|_| self.is_indexed_by(term)).unwrap_or_default()
        };
        let groups = Vec::from_iter(terms.iter().map(first_group));
        let mut found = self.store.catalog.few_candidates(&groups.concat(), limit)?.into_iter();
        let mut of_group = |hashes: usize| {
            let each = Vec::from_iter(found.by_ref().take(hashes));
            let each: Option<Vec<Vec<ObjectUuid>>> = each.into_iter().collect();
            each.filter(|_| hashes > 0).map(|each| each.concat())
        };
        Ok(groups.iter().map(|group| of_group(group.len())).collect())
    }
}
