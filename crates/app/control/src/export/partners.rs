//! The roster chains of the partners that this hub imports from, by which an auditor verifies origins.

use std::collections::BTreeMap;

use cresset_federation::Partners;
use cresset_hub::catalog::Catalog;
use cresset_hub::lifecycle::Lifecycle;
use cresset_provenance::StoreError;

/// The warning for a bundle that cannot have them.
pub(super) const LEFT_OUT: &str = "a directory does not hold the partners' rosters, which the auditor needs to verify imports; for \
                                   an archive, choose a name that ends in .tar";

/// Path and content of a file for each partner that any roster version has named this hub for.
pub(super) fn files(lifecycle: &Lifecycle, catalog: &Catalog) -> Result<Vec<(String, Vec<u8>)>, StoreError> {
    let mut entries = BTreeMap::new();
    for (_, roster) in lifecycle.membership.all_rosters() {
        let partners = Partners::of(&roster.body).unwrap_or_default();
        let own = partners.all().iter().filter(|partner| partner.hub == lifecycle.me);
        entries.extend(own.map(|partner| (partner.consortium, partner.clone())));
    }
    let mut files = Vec::new();
    for (consortium, partner) in &entries {
        let chain = catalog.partner_chain(partner)?;
        files.extend(chain.map(|chain| (format!("partners/{consortium}.cbor"), chain.to_file().to_bytes())));
    }
    Ok(files)
}
