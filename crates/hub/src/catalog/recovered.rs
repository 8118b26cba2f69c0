//! Finds the recipients of a view that another hub gave back after a restore, if the record of its release is lost.

use std::collections::BTreeSet;

use cresset_protocol::codec;
use cresset_protocol::envelope::{Addressing, EnvelopeHeader, KeyGrantShare};
use cresset_protocol::ids::{HubId, LeafIndex};
use cresset_protocol::log::leaf::LeafKind;
use cresset_provenance::objects::ObjectRef;
use cresset_provenance::{Store, StoreError};

use super::lineage;

const ENTRIES_PER_READ: u64 = 1_024;

/// The hubs that have the key of a recovered view, including this one. Empty if the grant of that key is lost.
pub(super) fn audience(store: &Store, view: &ObjectRef) -> Result<BTreeSet<HubId>, StoreError> {
    let log = &view.log;
    let wire = store.logs.entry(log, view.index)?.header.zip(store.identity()?);
    let header = wire.and_then(|(wire, identity)| EnvelopeHeader::from_wire(&wire, &identity.consortium, log).ok());
    let Some(Addressing::Audience { audience }) = header.as_ref().map(|header| &header.terms().addressing) else {
        return Ok(BTreeSet::new());
    };
    let members = lineage::members(store, log, audience)?;
    // Only key grants recovered as envelopes are indexed. A grant from the backup is in the log, at most a day before the view.
    let mut end = view.index.0;
    while members.is_empty() && end > 0 {
        let start = end.saturating_sub(ENTRIES_PER_READ);
        let entries = match store.logs.entries(log, start..end) {
            Err(StoreError::Gap { .. }) => break,
            entries => entries?,
        };
        for (index, _) in (start..).zip(entries).filter(|(_, entry)| entry.leaf.kind == LeafKind::KeyGrant) {
            if let Some(opening) = store.logs.opening(log, LeafIndex(index))?
                && let Ok(grant) = codec::decode::<KeyGrantShare>(&opening.share, KeyGrantShare::BYTES_MAX)
                && grant.audience == *audience
            {
                if !store.is_read_only() {
                    lineage::note_grant(store, log, &opening.share)?;
                }
                return Ok(grant.members.into_iter().collect());
            }
        }
        end = start;
    }
    Ok(members)
}
