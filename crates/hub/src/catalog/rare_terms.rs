//! Batched index lookups for rare terms.

use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;
use cresset_provenance::catalog::Term as Hashed;

use super::{Catalog, SearchTerm};

impl Catalog {
    /// For each term, the objects that may contain it in any version. `None` if there are more than about `limit` or the index is
    /// incomplete; use [`Catalog::scan`] in that case.
    pub(crate) fn find_rare_term_candidates(
        &self,
        terms: &[SearchTerm],
        limit: usize,
    ) -> Result<Vec<Option<Vec<ObjectUuid>>>, StoreError> {
        let groups = self.hash_each_term(terms)?;

        // Look up all hashes at once, and then give each term its share of the results.
        let mut results = self.store.catalog.few_candidates(&groups.concat(), limit)?.into_iter();
        let mut candidates = Vec::new();
        for hashes in &groups {
            candidates.push(concat_candidate_lists_if_complete(results.by_ref().take(hashes.len()).collect()));
        }
        Ok(candidates)
    }

    /// The index keys of each term. A term for which the index cannot answer gets none.
    pub(super) fn hash_each_term(&self, terms: &[SearchTerm]) -> Result<Vec<Vec<Hashed>>, StoreError> {
        let hasher = self.hasher()?;
        let mut groups = Vec::new();
        for term in terms {
            let term = std::slice::from_ref(term);
            match hasher.hash_alternatives(term).into_iter().next() {
                Some(hashes) if self.has_index_for(term) => groups.push(hashes),
                _ => groups.push(Vec::new()),
            }
        }
        Ok(groups)
    }
}

/// Joins the candidates for the hashes of one term. `None` if it has no hash, or any hash has too many objects.
fn concat_candidate_lists_if_complete(per_hash: Vec<Option<Vec<ObjectUuid>>>) -> Option<Vec<ObjectUuid>> {
    if per_hash.is_empty() {
        return None;
    }
    Some(per_hash.into_iter().collect::<Option<Vec<_>>>()?.concat())
}
