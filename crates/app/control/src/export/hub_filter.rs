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
    pub(super) fn match_and_track_record(
        &mut self,
        index: LeafIndex,
        leaf: &Leaf,
        opening: &Opening,
    ) -> Result<bool, StoreError> {
        let audit = self.store.logs.audit_part(&self.log, index)?.map(|part| part.audit).unwrap_or_default();

        let is_included = match RecordKind::of_share(&opening.share) {
            Some(RecordKind::Release) => self.match_and_track_release(leaf, &audit),
            Some(RecordKind::Publish) => self.match_and_track_publish(index, &audit),
            Some(RecordKind::Withdraw) => self.is_withdrawal_of_selected_view(opening),
            Some(RecordKind::Slot) => self.mentions_hub_logs(&audit),
            Some(RecordKind::Fetch) => {
                FetchShare::decode(&opening.share).is_ok_and(|fetch| self.hubs.contains(&fetch.hub))
            }
            Some(RecordKind::Transfer) => self.match_and_track_transfer(opening, &audit),
            _ => false,
        };
        Ok(is_included)
    }

    /// Selects and remembers a release that gave anything to the hubs.
    fn match_and_track_release(&mut self, leaf: &Leaf, audit: &[u8]) -> bool {
        let is_to_hubs = ReleaseAudit::from_bytes(audit).is_ok_and(|table| self.releases_units_to_hubs(&table));
        if is_to_hubs {
            self.releases.insert(leaf.commitment);
        }
        is_to_hubs
    }

    /// Selects and remembers whatever a selected release sent, to any hub, because the auditor's replay counts it.
    fn match_and_track_publish(&mut self, index: LeafIndex, audit: &[u8]) -> bool {
        let Ok(view) = PublishAudit::decode(audit) else { return false };
        let is_release_included = self.releases.contains(&view.release);
        if is_release_included {
            self.views.insert(index);
        }
        is_release_included
    }

    /// Whether a withdrawal refers to a Publish record that was selected.
    fn is_withdrawal_of_selected_view(&self, opening: &Opening) -> bool {
        let Ok(share) = WithdrawShare::decode(&opening.share) else { return false };
        share.target_log.is_none() && self.views.contains(&share.target)
    }

    /// Whether a slot has a statement, such as a receipt, about a leaf of the hubs' logs.
    fn mentions_hub_logs(&self, audit: &[u8]) -> bool {
        let Ok(slot) = SlotAudit::decode(audit) else { return false };
        slot.statements.iter().any(|statement| self.hub_logs.contains(&statement.target().log))
    }

    /// Selects a transfer that has an item which concerns the hubs.
    fn match_and_track_transfer(&mut self, opening: &Opening, audit: &[u8]) -> bool {
        let Ok(share) = TransferShare::decode(&opening.share) else { return false };
        let Ok(record) = TransferAudit::decode_and_verify(audit, &share) else { return false };

        // Include a record that lists an object of the given hubs, or withdraws one that an earlier record listed.
        let mut is_included = false;
        for item in &record.items {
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
