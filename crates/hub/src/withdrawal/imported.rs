//! Withdrawals of objects that came by transfer.
//!
//! A sender also withdraws versions that its policy hides temporarily, and may resend them. An imported version can therefore
//! return after its withdrawal. The withdrawn copy is then dropped: it no longer affects what is served, but its case continues.

use std::collections::BTreeSet;

use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion};
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};
use cresset_provenance::withdrawal::WithdrawalBatch;
use cresset_provenance::{Store, StoreError};

use super::follow::load_scan_position;
use super::order::Reimport;
use super::{Class, LocalWithdrawalRequest, WithdrawalCase, Withdrawals};
use crate::catalog::ownership::{load_accepted_versions, load_own_versions};
use crate::error::ServiceError;

/// The requester recorded for withdrawals caused by a partner's transfer files.
const BY_TRANSFER: &str = "a transfer";

const fn allows_reimport(class: Class) -> bool {
    matches!(class, Class::Error | Class::SourceProtection)
}

impl Withdrawals {
    /// Whether a withdrawn object is an import whose last withdrawal is not known to have been requested locally.
    pub(crate) fn is_withdrawn_by_partner(&self, uuid: &ObjectUuid) -> Result<bool, StoreError> {
        Ok(self.publisher.catalog().is_imported(uuid)?
            && self.find_record(uuid)?.is_none_or(|recall| recall.by.is_empty() || recall.by == BY_TRANSFER))
    }

    /// Withdraws the imported versions up to `last` on the partner's behalf. Returns `false` if they were already withdrawn.
    pub(crate) fn withdraw_imported(
        &self,
        uuid: &ObjectUuid,
        last: ObjectVersion,
        class: Class,
        reason: &str,
    ) -> Result<bool, ServiceError> {
        let request = LocalWithdrawalRequest::new(*uuid, class, reason, BY_TRANSFER);
        let reimport = if allows_reimport(class) { Reimport::Allowed } else { Reimport::Forbidden };
        Ok(!self.withdraw_versions(&request, last, reimport)?.is_repeated)
    }

    /// Withdraws earlier versions from the hubs that miss the new one, since an importer cannot create a supersession notice.
    pub(crate) fn withdraw_superseded(
        &self,
        uuid: &ObjectUuid,
        version: ObjectVersion,
        recipients: &BTreeSet<HubId>,
    ) -> Result<(), ServiceError> {
        let mut earlier = load_own_versions(self.publisher.catalog(), uuid)?;
        earlier.retain(|record| record.object.version < version && record.standing == ObjectStatus::Own);
        let mut views = self.publisher.catalog().load_views_of_copies(&earlier)?;
        views.retain(|view| !view.hubs.is_subset(recipients));
        if views.is_empty() {
            return Ok(());
        }

        let reason = "some recipients of this version may not receive the newer one";
        let request = LocalWithdrawalRequest::new(*uuid, Class::Error, reason, BY_TRANSFER);
        self.withdraw_views(&request, &views, &[]).map(drop)
    }
}

/// Drops the withdrawn copies that another hub's re-imported view replaces. Returns `false` without changes if an earlier
/// withdrawal in the log may still be unapplied. The caller must hold the ingest lock.
pub(crate) fn drop_reimported_copies(store: &Store, arrival: &ObjectRecord) -> Result<bool, StoreError> {
    let origin = arrival.origin;
    let new = arrival.object;
    let mut others = load_accepted_versions(store, &new.uuid)?;
    others.retain(|record| record.origin == origin && record.object.version == new.version && record.object != new);
    if others.is_empty() {
        return Ok(true);
    }

    // The scan for withdrawals must have reached the last copy of this version.
    let in_log = others.iter().filter(|record| record.object.log == new.log).map(|record| record.object.index);
    let last_index = in_log.fold(new.index, Ord::max);
    if load_scan_position(store, &new.log)? < last_index.0 {
        return Ok(false);
    }

    // Drop those of the `others` that precede `new`, and whose withdrawal allows the version to return.
    let mut update = WithdrawalBatch::default();
    for old in others.iter().filter(|record| record.standing == ObjectStatus::Withdrawn).map(|record| record.object) {
        // No withdrawal record means that this hub destroyed the copy on its own initiative, not at the owner's request.
        let Some(case) = WithdrawalCase::get(store, &old.log, old.index)? else { continue };

        let is_earlier = old.log != new.log || old.index < new.index;
        if is_earlier && allows_reimport(case.class.0) {
            update.standings.push((old, ObjectStatus::Dropped));
        }
    }

    if !update.standings.is_empty() {
        store.update(update)?;
    }
    Ok(true)
}
