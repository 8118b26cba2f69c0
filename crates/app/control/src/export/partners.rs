//! Adds the rosters of partner consortia to an audit bundle, so that an auditor can verify where imported objects came from.

use std::collections::BTreeMap;

use cresset_federation::Partners;
use cresset_hub::catalog::Catalog;
use cresset_hub::lifecycle::LifecycleService;
use cresset_provenance::StoreError;

/// The warning for a bundle whose format cannot include the partners' rosters.
pub(super) const LEFT_OUT: &str = "a directory does not hold the partners' rosters, which the auditor needs to verify imports; for \
                                   an archive, choose a name that ends in .tar";

/// The path and content of one file for each partner that any roster version assigns to this hub.
pub(super) fn collect_roster_files(
    lifecycle: &LifecycleService,
    catalog: &Catalog,
) -> Result<Vec<(String, Vec<u8>)>, StoreError> {
    let mut entries = BTreeMap::new();
    for summary in lifecycle.membership.chain().list_summaries() {
        let partners = Partners::from_roster_body(&summary.partners).unwrap_or_default();
        let own = partners.all().iter().filter(|partner| partner.hub == lifecycle.me);
        entries.extend(own.map(|partner| (partner.consortium, partner.clone())));
    }
    let mut files = Vec::new();
    for (consortium, partner) in &entries {
        let chain = catalog.load_partner_roster_chain(partner)?;
        files.extend(chain.map(|chain| (format!("partners/{consortium}.cbor"), chain.to_file().to_bytes())));
    }
    Ok(files)
}
