//! Withdrawals in transfers: of objects that came by one, and of publications that left by one.
//!
//! A sender also withdraws versions that its policy hides temporarily, and may resend them. An imported version can therefore
//! return after its withdrawal. The withdrawn copy is then dropped: it no longer affects what is served, but its case continues.
//!
//! A transfer may have lost the record of what it sent. A restored hub cannot recover an object that was withdrawn
//! meanwhile, so it knows the withdrawn leaf but not the UUID.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use cresset_federation::{BlindWithdrawal, PublicationDigest};
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_provenance::objects::{ObjectRecord, ObjectRef, ObjectStatus};

use cresset_provenance::{Store, StoreError};

use super::follow::load_scan_position;
use super::order::Reimport;
use super::{Class, LocalWithdrawalRequest, WithdrawalCase, Withdrawals};
use crate::catalog::ownership::{load_accepted_versions, load_own_versions};
use crate::error::ServiceError;
use crate::log::records::find_entry;
use crate::serving::{Cause, Update};

/// The requester recorded for withdrawals caused by a partner's transfer files.
const BY_TRANSFER: &str = "a transfer";

const fn allows_reimport(class: Class) -> bool {
    matches!(class, Class::Error | Class::SourceProtection)
}

impl Withdrawals {
    /// Whether a withdrawn object is an import whose last withdrawal is not known to have been requested locally.
    pub(crate) fn is_withdrawn_by_partner(&self, uuid: &ObjectUuid) -> Result<bool, StoreError> {
        Ok(self.catalog.is_imported(uuid)?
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
        let mut earlier = load_own_versions(&self.catalog, uuid)?;
        earlier.retain(|record| record.object.version < version && record.standing == ObjectStatus::Own);
        let mut views = self.catalog.load_views_of_copies(&earlier)?;
        views.retain(|view| !view.hubs.is_subset(recipients));
        if views.is_empty() {
            return Ok(());
        }

        let reason = "some recipients of this version may not receive the newer one";
        let request = LocalWithdrawalRequest::new(*uuid, Class::Error, reason, BY_TRANSFER);
        self.withdraw_views(&request, &views, &[]).map(drop)
    }

    /// A counter that changes whenever a withdrawal is applied. It resets on restart.
    pub fn revision(&self) -> u64 {
        self.revision.load(Ordering::SeqCst)
    }

    /// Withdrawals since `withdrawn_since` of objects published by `published_until`, newest first. Skips tracked copies.
    pub fn list_withdrawals_of_untracked_copies(
        &self,
        withdrawn_since: UnixSeconds,
        published_until: UnixSeconds,
        is_tracked: impl Fn(&ObjectRef) -> Result<bool, StoreError>,
    ) -> Result<Vec<BlindWithdrawal>, StoreError> {
        let mut cases = self.list_cases()?;
        cases.retain(|case| case.since >= withdrawn_since);
        cases.sort_by_key(|case| Reverse(case.since));

        let mut withdrawals = Vec::new();
        for case in cases {
            if let Some(object) = &case.object
                && is_tracked(object)?
            {
                continue;
            }
            if let Some(publication) = self.find_publication_digest(&case, published_until)? {
                withdrawals.push(BlindWithdrawal { publication, class: case.class });
            }
        }
        Ok(withdrawals)
    }

    fn find_publication_digest(
        &self,
        case: &WithdrawalCase,
        until: UnixSeconds,
    ) -> Result<Option<PublicationDigest>, StoreError> {
        let Some(entry) = find_entry(&self.store, &case.log, case.index)? else { return Ok(None) };
        let leaf = entry.leaf;
        if leaf.time > until {
            return Ok(None);
        }

        if case.origin != self.log.me {
            return Ok(Some(PublicationDigest::from_leaf(&leaf.hash())));
        }

        // Skip dropped copies: a re-imported version has the same root and must not be withdrawn.
        let copy = case.load_copy(&self.store)?.filter(|copy| copy.standing == ObjectStatus::Withdrawn);
        Ok(copy.map(|copy| PublicationDigest::from_root(&copy.object_root)))
    }
}

/// Drops the withdrawn copies that another hub's re-imported view replaces. Returns `false` without changes if an earlier
/// withdrawal in the log may still be unapplied. The caller must hold the ingest lock.
pub(crate) fn drop_reimported_copies(
    store: &Store,
    arrival: &ObjectRecord,
    update: &mut Update,
) -> Result<bool, StoreError> {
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

    for old in others.iter().filter(|record| record.standing == ObjectStatus::Withdrawn).map(|record| record.object) {
        // No withdrawal record means that this hub destroyed the copy on its own initiative, not at the owner's request.
        let Some(case) = WithdrawalCase::get(store, &old.log, old.index)? else { continue };

        let is_earlier = old.log != new.log || old.index < new.index;
        if is_earlier && allows_reimport(case.class.0) {
            update.exclude(old, Cause::Replaced);
        }
    }

    Ok(true)
}
