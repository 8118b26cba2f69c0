//! Notices that a list is nearly the same as one that this hub has published.

use std::collections::BTreeMap;

use cresset_interop::feed::ListDocument;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use crate::catalog::SearchTerm;
use crate::publish::Publisher;

/// How many values are looked up in the index. Shorter lists are not compared.
const SAMPLE: usize = 20;
/// How many objects with those values are examined.
const CANDIDATES_MAX: usize = 16;

/// The local objects that have three quarters of a list's values and a similar size, each with a warning that suggests `--feed`.
/// No object is opened.
pub(in crate::publish) fn find_similar_published_lists(
    service: &Publisher,
    document: &[u8],
) -> Result<Vec<(ObjectUuid, String)>, StoreError> {
    let Some(list) = ListDocument::parse(document).filter(|list| list.value_count() >= SAMPLE) else {
        return Ok(Vec::new());
    };

    let terms = Vec::from_iter(list.sample(SAMPLE).into_iter().map(SearchTerm::Exact));

    // The first few objects for which the index lists at least three quarters of the terms.
    let mut hits = BTreeMap::<ObjectUuid, usize>::new();
    for candidates in service.catalog.find_candidates_per_term(&terms)? {
        for uuid in candidates.unwrap_or_default() {
            *hits.entry(uuid).or_default() += 1;
        }
    }
    hits.retain(|_, count| *count * 4 >= terms.len() * 3);

    let mut similar = Vec::new();
    for uuid in hits.into_keys().take(CANDIDATES_MAX) {
        // A value can have several units, such as its tags.
        let units_max = 4 * list.value_count() as u64;
        let Some(record) = service.catalog.current_version(&uuid)?.live() else { continue };
        if record.origin == service.me && record.units <= units_max {
            let warning = format!(
                "this list is nearly the same as {}, whose values all stay listed; with `--feed NAME`, each edition replaces the last",
                uuid.hyphenated()
            );
            similar.push((uuid, warning));
        }
    }
    Ok(similar)
}
