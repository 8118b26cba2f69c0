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
    their_logs: BTreeSet<LogId>,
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
            their_logs: hubs.iter().flat_map(|hub| &hub.logs).map(|log| log.id).collect(),
            releases: BTreeSet::new(),
            views: BTreeSet::new(),
            transferred: BTreeSet::new(),
        }
    }

    /// Call this in log order. An unreadable record is excluded, because it could concern any hub.
    pub(super) fn concerns(&mut self, index: LeafIndex, leaf: &Leaf, opening: &Opening) -> Result<bool, StoreError> {
        let audit = self.store.logs.audit_part(&self.log, index)?.map(|part| part.audit).unwrap_or_default();
        Ok(match RecordKind::of_share(&opening.share) {
            Some(RecordKind::Release) => {
                let is_to_them = ReleaseAudit::from_bytes(&audit).is_ok_and(|table| self.gets_something(&table));
                self.releases.extend(is_to_them.then_some(leaf.commitment));
                is_to_them
            }
            // Also include what the same release sent to other hubs, because the auditor's replay counts its Publish records.
            Some(RecordKind::Publish) => {
                let is_shown = PublishAudit::decode(&audit).is_ok_and(|view| self.releases.contains(&view.release));
                self.views.extend(is_shown.then_some(index));
                is_shown
            }
            Some(RecordKind::Withdraw) => WithdrawShare::decode(&opening.share)
                .is_ok_and(|share| share.target_log.is_none() && self.views.contains(&share.target)),
            Some(RecordKind::Slot) => SlotAudit::decode(&audit)
                .is_ok_and(|slot| slot.statements.iter().any(|about| self.their_logs.contains(&about.target().log))),
            Some(RecordKind::Fetch) => FetchShare::decode(&opening.share).is_ok_and(|it| self.hubs.contains(&it.hub)),
            Some(RecordKind::Transfer) => TransferShare::decode(&opening.share)
                .and_then(|share| TransferAudit::open(&audit, &share))
                .is_ok_and(|record| self.passes_on(&record.items)),
            _ => false,
        })
    }

    /// Whether a Transfer record lists an object of the given hubs, or withdraws one that an earlier record listed.
    fn passes_on(&mut self, items: &[TransferItem]) -> bool {
        let mut is_theirs = false;
        for item in items {
            match item {
                TransferItem::Object(view) if view.origin.is_some_and(|it| self.their_logs.contains(&it.log)) => {
                    self.transferred.insert(view.uuid);
                    is_theirs = true;
                }
                TransferItem::Object(_) => {}
                TransferItem::Withdrawal(withdrawal) => is_theirs |= self.transferred.contains(&withdrawal.uuid),
            }
        }
        is_theirs
    }

    fn gets_something(&self, table: &ReleaseAudit) -> bool {
        let mut recipients = table.recipients.iter().enumerate();
        recipients.any(|(at, recipient)| self.hubs.contains(&recipient.hub) && !table.released_classes(at).is_empty())
    }
}
