//! Which hubs share the key of an audience.

use std::collections::BTreeSet;

use cresset_protocol::codec;
use cresset_protocol::envelope::{Addressing, EnvelopeHeader, KeyGrantShare};
use cresset_protocol::ids::{AudienceId, HubId, LeafIndex, LogId};
use cresset_protocol::log::leaf::LeafKind;
use cresset_provenance::objects::ObjectRef;
use cresset_provenance::{Store, StoreError};

use crate::tables::Table;

const ENTRIES_PER_READ: u64 = 1_024;

/// Records which hubs share an audience's encryption key, as listed in the log entry that grants the key.
pub(crate) fn record_key_grant(store: &Store, log: &LogId, share: &[u8]) -> Result<(), StoreError> {
    let Ok(grant) = codec::decode::<KeyGrantShare>(share, KeyGrantShare::BYTES_MAX) else { return Ok(()) };
    Table::AudienceMembers.open(store).set_cbor(format!("{log}/{}", grant.audience), &grant.members)
}

/// The members of an audience. Empty if its key grant was processed by an earlier release.
pub(crate) fn load_members(store: &Store, log: &LogId, audience: &AudienceId) -> Result<BTreeSet<HubId>, StoreError> {
    Ok(Table::AudienceMembers.open(store).get_cbor(format!("{log}/{audience}"))?.unwrap_or_default())
}

/// The hubs that have the key of a recovered view, including this one. Empty if the grant of that key is lost.
pub(super) fn find_view_key_holders(store: &Store, view: &ObjectRef) -> Result<BTreeSet<HubId>, StoreError> {
    let log = &view.log;
    let wire = store.logs.entry(log, view.index)?.header.zip(store.identity()?);
    let header = wire.and_then(|(wire, identity)| EnvelopeHeader::from_wire(&wire, &identity.consortium, log).ok());
    let Some(Addressing::Audience { audience }) = header.as_ref().map(|header| &header.terms().addressing) else {
        return Ok(BTreeSet::new());
    };

    let recorded_members = load_members(store, log, audience)?;
    if !recorded_members.is_empty() {
        return Ok(recorded_members);
    }

    // Only key grants recovered as envelopes are indexed. A grant from the backup is in the log, at most a day before the view.
    // Read backwards, page by page, until the start of the log or a gap in it.
    let mut end = view.index.0;
    while end > 0 {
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
                // Save the next caller the search.
                if !store.is_read_only() {
                    record_key_grant(store, log, &opening.share)?;
                }
                return Ok(grant.members.into_iter().collect());
            }
        }
        end = start;
    }
    Ok(BTreeSet::new())
}
