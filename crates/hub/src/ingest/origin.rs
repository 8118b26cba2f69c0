//! Verifies the origin of an object that came by transfer from a partner consortium.

use cresset_federation::OriginProof;
use cresset_protocol::object::publish_share::PublishShare;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use super::IngestService;
use crate::catalog::OriginVerificationError;
use crate::catalog::ownership::ImportRecord;
use crate::tables::Table;
use crate::withdrawal;

/// Attempts (about two minutes in total) to wait for this consortium's roster to list the partner.
const ATTEMPTS_FOR_PARTNER: u32 = 6;
/// Attempts (about a day in total) to wait for the partner's roster.
const ATTEMPTS_FOR_ROSTER: u32 = 300;

/// The result of checking the origin of an object that policy admits.
pub(super) enum OriginCheckOutcome {
    Verified,
    /// Retry from the inbox. Unlike the review queue, the inbox needs no person and has room for a whole import.
    Waits,
    /// Hold the object for review, with this reason.
    Failed(String),
}

/// Verifies the origin that another hub claims for a view, if any, and drops the withdrawn copies that it replaces.
pub(super) fn verify_origin_and_drop_replaced(
    ingest: &IngestService,
    record: &ObjectRecord,
    share: &PublishShare,
) -> Result<OriginCheckOutcome, StoreError> {
    let fault = match ingest.catalog.verify_origin(&ingest.membership.snapshot().roster, &record.origin, share) {
        // The object does not claim to be an import.
        Ok(None) => return Ok(OriginCheckOutcome::Verified),
        Ok(Some(_)) => {
            // A re-import replaces withdrawn copies, but only after all earlier withdrawals are applied.
            let is_ready = withdrawal::drop_reimported_copies(&ingest.store, record)?;
            return Ok(if is_ready { OriginCheckOutcome::Verified } else { OriginCheckOutcome::Waits });
        }
        Err(fault) => fault,
    };

    // Decide whether an unverified origin is tried again. A missing roster may still arrive; any other fault is final.
    let attempts_max = match fault {
        OriginVerificationError::Store(error) => return Err(error),
        OriginVerificationError::NoPartner(_) => ATTEMPTS_FOR_PARTNER,
        OriginVerificationError::NoRoster => ATTEMPTS_FOR_ROSTER,
        _ => 0,
    };

    let inbox_entry = ingest.store.queues.inbox_entry(&record.object.log, record.object.index)?;
    let attempts = inbox_entry.map_or(0, |entry| entry.attempts);
    Ok(if attempts < attempts_max { OriginCheckOutcome::Waits } else { OriginCheckOutcome::Failed(fault.to_string()) })
}

/// Restores the import record of an object when this hub recovers its own view from another hub.
pub(super) fn restore_import_record(ingest: &IngestService, share: &PublishShare) -> Result<(), StoreError> {
    let Ok(Some(proof)) = OriginProof::from_share(share) else { return Ok(()) };
    if ingest.catalog.is_imported(&share.uuid)? {
        return Ok(());
    }

    let verified = ingest.catalog.verify_origin(&ingest.membership.snapshot().roster, &ingest.me, share);
    let origin = verified.ok().flatten().map(|(_, origin)| origin.hub);
    let import = ImportRecord { partner: proof.consortium(), origin, root: share.object_root };
    // Not synced: storing the view syncs it.
    Table::Imports.open(&ingest.store).set_cbor(share.uuid, &import)
}
