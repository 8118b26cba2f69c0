//! Selects the private records that concern given hubs: releases to them, withdrawals of those releases, their fetches, and
//! receipts and transfers of their objects.

use std::collections::BTreeSet;

use cresset_federation::{TransferAudit, TransferItem, TransferShare};
use cresset_policy::ReleaseAudit;
use cresset_protocol::ids::{Commitment, HubId, LeafIndex, LogId, ObjectUuid};
use cresset_protocol::log::fetch::FetchShare;
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::Leaf;
use cresset_protocol::log::private::{PublishAudit, WithdrawShare};
use cresset_protocol::log::record::Opening;
use cresset_protocol::log::slot::SlotAudit;
use cresset_protocol::membership::roster::HubEntry;
use cresset_provenance::{Store, StoreError};

/// A stateful filter that decides whether each private record of a log concerns the given hubs.
pub(super) struct HubRecordFilter<'s> {
    store: &'s Store,
    log: LogId,
    hubs: BTreeSet<HubId>,
    hub_logs: BTreeSet<LogId>,
    releases: BTreeSet<Commitment>,
    views: BTreeSet<LeafIndex>,
    transferred: BTreeSet<ObjectUuid>,
}

impl<'s> HubRecordFilter<'s> {
    pub(super) fn new(store: &'s Store, log: LogId, hubs: &[HubEntry]) -> Self {
        Self {
            store,
            log,
            hubs: hubs.iter().map(|hub| hub.id).collect(),
            hub_logs: hubs.iter().flat_map(|hub| &hub.logs).map(|log| log.id).collect(),
            releases: BTreeSet::new(),
            views: BTreeSet::new(),
            transferred: BTreeSet::new(),
        }
    }

    /// Whether a private record concerns the filter's hubs. An unreadable record is excluded, because it could
    /// concern any hub.
    ///
    /// Call this in log order: a record is also included if it refers to an earlier one that was.
    pub(super) fn concerns_hubs(
        &mut self,
        index: LeafIndex,
        leaf: &Leaf,
        opening: &Opening,
    ) -> Result<bool, StoreError> {
        let audit = self.store.logs.audit_part(&self.log, index)?.map(|part| part.audit).unwrap_or_default();

        let is_included = match RecordKind::of_share(&opening.share) {
            Some(RecordKind::Release) => {
                let is_to_hubs =
                    ReleaseAudit::from_bytes(&audit).is_ok_and(|table| self.releases_units_to_hubs(&table));
                if is_to_hubs {
                    self.releases.insert(leaf.commitment);
                }
                is_to_hubs
            }
            // Also include what the same release sent to other hubs, because the auditor's replay counts its Publish records.
            Some(RecordKind::Publish) => {
                let Ok(view) = PublishAudit::decode(&audit) else { return Ok(false) };
                let is_release_included = self.releases.contains(&view.release);
                if is_release_included {
                    self.views.insert(index);
                }
                is_release_included
            }
            Some(RecordKind::Withdraw) => {
                let Ok(share) = WithdrawShare::decode(&opening.share) else { return Ok(false) };
                share.target_log.is_none() && self.views.contains(&share.target)
            }
            Some(RecordKind::Slot) => {
                let Ok(slot) = SlotAudit::decode(&audit) else { return Ok(false) };
                slot.statements.iter().any(|statement| self.hub_logs.contains(&statement.target().log))
            }
            Some(RecordKind::Fetch) => {
                FetchShare::decode(&opening.share).is_ok_and(|fetch| self.hubs.contains(&fetch.hub))
            }
            Some(RecordKind::Transfer) => {
                let Ok(share) = TransferShare::decode(&opening.share) else { return Ok(false) };
                TransferAudit::decode_and_verify(&audit, &share)
                    .is_ok_and(|record| self.transfer_concerns_hubs(&record.items))
            }
            _ => false,
        };
        Ok(is_included)
    }

    /// Whether a Transfer record lists an object of the given hubs, or withdraws one that an earlier record listed.
    fn transfer_concerns_hubs(&mut self, items: &[TransferItem]) -> bool {
        let mut is_included = false;
        for item in items {
            match item {
                TransferItem::Object(view) if view.origin.is_some_and(|origin| self.hub_logs.contains(&origin.log)) => {
                    self.transferred.insert(view.uuid);
                    is_included = true;
                }
                TransferItem::Object(_) => {}
                TransferItem::Withdrawal(withdrawal) => is_included |= self.transferred.contains(&withdrawal.uuid),
            }
        }
        is_included
    }

    fn releases_units_to_hubs(&self, table: &ReleaseAudit) -> bool {
        let mut recipients = table.recipients.iter().enumerate();
        recipients.any(|(at, recipient)| self.hubs.contains(&recipient.hub) && !table.released_classes(at).is_empty())
    }
}
