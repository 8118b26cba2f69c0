//! The withdrawal register: the objects that this hub has withdrawn, each hub's receipt, and the recipients that are
//! not reached because this hub has no full session with them.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use cresset_network::Receipt;
use cresset_protocol::ids::{HubId, LeafIndex, LogId, NodeHash, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::log::private::WithdrawCode;
use cresset_protocol::log::slot::LeafRef;
use cresset_protocol::membership::roster::{HubEntry, HubStatus};
use cresset_provenance::StoreError;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use super::{Class, LocalWithdrawalRequest, Withdrawals, is_stronger_class};
use crate::catalog::views::ReleasedView;
use crate::membership::{HubBlockReason, MembershipSnapshot};
use crate::tables::{self, Table};

/// Deadline for a hub to comply with a withdrawal or state a legal ground: 72 hours, plus one for its receipt to arrive.
const DESTRUCTION_DEADLINE_S: u64 = 73 * 3_600;

/// The record of a local object's withdrawal.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct WithdrawalRecord {
    #[n(0)]
    pub uuid: ObjectUuid,
    /// The class of the latest request.
    #[n(1)]
    pub class: WithdrawCode,
    #[n(2)]
    pub reason: String,
    /// The requester; empty if that record was lost.
    #[n(3)]
    pub by: String,
    /// When it was requested.
    #[n(4)]
    pub at: UnixSeconds,
    /// The withdrawn per-recipient views by leaf hash, each with its class.
    #[n(5)]
    views: BTreeMap<NodeHash, (ReleasedView, WithdrawCode)>,
    /// The latest report from each hub.
    #[n(6)]
    pub reports: BTreeMap<HubId, ComplianceReport>,
}

/// A hub's last response.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ComplianceReport {
    /// The least compliant of its receipts; `None` in stored reports about hubs of release 0.1.0.
    #[n(0)]
    pub receipt: Option<Receipt>,
    /// When it was asked.
    #[n(1)]
    pub at: UnixSeconds,
}

/// A hub's compliance with a withdrawal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ComplianceStatus {
    /// It has complied, or still has time.
    Reported(Receipt),
    /// It has responded, but has neither complied in time nor stated a legal ground.
    Overdue,
    /// It runs a release that ignores withdrawals.
    Unsupported,
    /// It has not responded.
    Unreachable,
}

/// Why a hub is sent no withdrawal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum UndeliveredReason {
    /// This hub's operators have blocked it.
    Blocked,
    /// Officers have suspended it.
    Suspended,
    /// Officers have removed it.
    Removed,
    /// It has left the consortium.
    Left,
    /// Officers have suspended or removed this hub, so that no other listens to it.
    SenderSuspended,
}

impl UndeliveredReason {
    /// What it means for the withdrawal, and what to do.
    pub const fn advice(self) -> &'static str {
        match self {
            Self::Blocked => "blocked here, so only other hubs can pass the withdrawal on; call its operator",
            Self::Suspended => "suspended, and serves its copy until it is reinstated; call its operator",
            Self::Removed => "removed from the consortium, and never gets the withdrawal; call its operator",
            Self::Left => "has left, and had to destroy its copy unless under a legal hold; ask its operator",
            Self::SenderSuspended => "serves its copy for as long as this hub is suspended; call its operator",
        }
    }
}

/// A hub that was given an object, and is not sent its withdrawal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnnotifiedRecipient {
    /// Two-letter country code.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Why the withdrawal is not sent.
    pub reason: UndeliveredReason,
}

impl fmt::Display for UnnotifiedRecipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}: {}", self.country, self.domain, self.reason.advice())
    }
}

impl WithdrawalRecord {
    pub(super) fn covers(&self, leaf: &LeafRef, class: Class) -> bool {
        self.views.get(&leaf.leaf).is_some_and(|(_, first)| !is_stronger_class(class, first.0))
    }

    pub(super) fn contains_view(&self, leaf: &LeafRef) -> bool {
        self.views.contains_key(&leaf.leaf)
    }

    pub(super) fn views_with_classes(&self) -> impl Iterator<Item = (&ReleasedView, Class)> {
        self.views.values().map(|(view, class)| (view, class.0))
    }

    /// The number of withdrawn versions.
    pub fn version_count(&self) -> usize {
        self.views.values().map(|(view, _)| view.version).collect::<BTreeSet<_>>().len()
    }

    /// Whether a hub was given one of the withdrawn per-recipient views.
    pub fn was_given_to(&self, hub: &HubId) -> bool {
        self.views.values().any(|(view, _)| view.hubs.contains(hub))
    }

    /// Whether a hub had reported before `time` that it has no copy of a version any more.
    pub fn was_destroyed_before(&self, hub: &HubId, version: ObjectVersion, time: UnixSeconds) -> bool {
        let Some(report) = self.reports.get(hub) else { return false };
        let is_withdrawn = self.views.values().any(|(view, _)| view.version == version && view.hubs.contains(hub));

        // An intruder writes the time in a receipt, so the time at which this hub asked counts.
        is_withdrawn && report.at < time && matches!(report.receipt, Some(Receipt::NoCopy | Receipt::Destroyed(_)))
    }

    /// Whether the record of a release was lost with the disk, so that more hubs may have been given it.
    pub fn may_lack_hubs(&self) -> bool {
        self.views.values().any(|(view, _)| view.is_release_lost)
    }

    /// The withdrawn per-recipient views that a hub may hold or relay. It must not learn of direct views for others.
    pub fn list_views_visible_to(&self, hub: &HubId) -> Vec<(LogId, LeafIndex)> {
        let views = self.views.values().filter(|(view, _)| !view.is_direct || view.hubs.contains(hub));
        views.map(|(view, _)| (view.leaf.log, view.leaf.index)).collect()
    }

    pub fn compliance_status(&self, hub: &HubId, now: UnixSeconds) -> ComplianceStatus {
        let Some(report) = self.reports.get(hub) else { return ComplianceStatus::Unreachable };
        let Some(receipt) = report.receipt.clone() else { return ComplianceStatus::Unsupported };
        if self.is_overdue_at(hub, now) { ComplianceStatus::Overdue } else { ComplianceStatus::Reported(receipt) }
    }

    /// Whether a recipient, even an offline one, has missed the deadline without stating a legal ground.
    pub fn is_overdue_at(&self, hub: &HubId, now: UnixSeconds) -> bool {
        let is_held = matches!(self.reports.get(hub), Some(ComplianceReport { receipt: Some(Receipt::Held(_)), .. }));
        let is_late = now.0 > self.at.0.saturating_add(DESTRUCTION_DEADLINE_S);
        is_late && self.was_given_to(hub) && !is_held && !self.needs_no_further_receipt_from(hub)
    }

    /// Whether a hub has nothing more to report.
    pub fn needs_no_further_receipt_from(&self, hub: &HubId) -> bool {
        let receipt = self.reports.get(hub).and_then(|report| report.receipt.as_ref());
        receipt.is_some_and(|receipt| *receipt <= Receipt::Revoked) || self.list_views_visible_to(hub).is_empty()
    }

    /// Why a hub is not sent this withdrawal; `None` if it is, or has reported that it knows it.
    pub fn undelivered_reason(
        &self,
        snapshot: &MembershipSnapshot,
        me: &HubId,
        hub: &HubEntry,
    ) -> Option<UndeliveredReason> {
        let receipt = self.reports.get(&hub.id).and_then(|report| report.receipt.as_ref());
        if receipt.is_some_and(|receipt| *receipt != Receipt::Unaware) {
            return None;
        }

        match (hub.status, snapshot.barred.get(&hub.id)) {
            (HubStatus::Removed, _) => Some(UndeliveredReason::Removed),
            (HubStatus::Left, _) => Some(UndeliveredReason::Left),
            (HubStatus::Active, None) if !snapshot.may_receive(me) => Some(UndeliveredReason::SenderSuspended),
            (HubStatus::Active, None) => None,
            (HubStatus::Active, Some(HubBlockReason::Blocked(_))) => Some(UndeliveredReason::Blocked),
            (HubStatus::Active | HubStatus::Suspended, _) => Some(UndeliveredReason::Suspended),
        }
    }
}

impl Withdrawals {
    /// The withdrawal record of a local object, if any.
    pub fn find_record(&self, uuid: &ObjectUuid) -> Result<Option<WithdrawalRecord>, StoreError> {
        Table::WithdrawalRecords.open(&self.store).get_cbor(uuid)
    }

    /// All withdrawal records of local objects.
    pub fn list_records(&self) -> Result<Vec<WithdrawalRecord>, StoreError> {
        Table::WithdrawalRecords.open(&self.store).list_cbor("")
    }

    /// The withdrawals that still lack a final receipt from an active or suspended hub.
    pub fn list_pending_records(&self) -> Result<Vec<WithdrawalRecord>, StoreError> {
        let names = Table::PendingReceipts.open(&self.store).list_names("")?;
        names.iter().filter_map(|name| Table::WithdrawalRecords.open(&self.store).get_cbor(name).transpose()).collect()
    }

    /// Enters a logged withdrawal in the register, where this hub collects the other hubs' receipts for it. `views`
    /// are the withdrawn versions as they were sent to each group of hubs. Their encrypted messages (envelopes) are
    /// deleted, so that nobody can still fetch them or be sent them.
    pub(super) fn record_withdrawal_and_delete_envelopes(
        &self,
        request: &LocalWithdrawalRequest,
        views: &[ReleasedView],
        at: UnixSeconds,
    ) -> Result<(), StoreError> {
        let _recalls = self.recalls.lock();

        // Leave out the views that the object's record covers already.
        let previous = self.find_record(&request.uuid)?;
        let mut new_views: Vec<&ReleasedView> = views.iter().collect();
        if let Some(previous) = &previous {
            new_views.retain(|view| !previous.covers(&view.leaf, request.class));
        }
        if new_views.is_empty() {
            return Ok(());
        }

        // Add the others to it, keyed by the hash of their log entry, and delete their envelopes.
        let LocalWithdrawalRequest { uuid, class, reason, by } = request.clone();
        let class = WithdrawCode(class);
        let mut all_views = previous.map_or_default(|record| record.views);
        let mut envelopes = Vec::new();
        for view in new_views {
            all_views.insert(view.leaf.leaf, (view.clone(), class));
            envelopes.extend(view.envelope);
        }
        self.store.envelopes.erase_envelopes(&envelopes)?;

        // Earlier receipts do not cover the new views. Save the record without any, and wake the task that asks for
        // them.
        let record = WithdrawalRecord { uuid, class, reason, by, at, views: all_views, reports: BTreeMap::new() };
        self.save_records(&[record])?;
        self.recalled.notify_one();
        Ok(())
    }

    /// Records a hub's reports. A report is discarded if more views were withdrawn since it was requested.
    pub(crate) fn store_reports(
        &self,
        hub: HubId,
        reports: Vec<(&WithdrawalRecord, ComplianceReport)>,
    ) -> Result<(), StoreError> {
        let _recalls = self.recalls.lock();
        let mut changed = Vec::new();
        for (queried, report) in reports {
            if let Some(mut recall) = self.find_record(&queried.uuid)?.filter(|recall| recall.views == queried.views) {
                recall.reports.insert(hub, report);
                changed.push(recall);
            }
        }
        self.save_records(&changed)
    }

    fn save_records(&self, recalls: &[WithdrawalRecord]) -> Result<(), StoreError> {
        let snapshot = self.log.membership.snapshot();
        let mut rows = Vec::new();

        // A suspended hub is asked once it is reinstated.
        let may_answer = |hub: &&HubEntry| matches!(hub.status, HubStatus::Active | HubStatus::Suspended);
        let hubs = snapshot.roster.hubs().iter().filter(may_answer).map(|hub| hub.id);
        let others: Vec<HubId> = hubs.filter(|hub| *hub != self.log.me).collect();

        for recall in recalls {
            let is_pending = others.iter().any(|hub| !recall.needs_no_further_receipt_from(hub));
            rows.push(Table::WithdrawalRecords.cbor_row(recall.uuid, recall));
            rows.push(Table::PendingReceipts.change(recall.uuid, is_pending.then(Vec::new)));
        }
        tables::commit(&self.store, rows)
    }

    /// The recipients of a withdrawn object that are not sent its withdrawal.
    pub fn list_unnotified_recipients(&self, uuid: &ObjectUuid) -> Result<Vec<UnnotifiedRecipient>, StoreError> {
        let Some(recall) = self.find_record(uuid)? else { return Ok(Vec::new()) };
        let snapshot = self.log.membership.snapshot();

        let mut recipients = Vec::new();
        for hub in snapshot.roster.hubs() {
            if let Some(reason) = recall.undelivered_reason(&snapshot, &self.log.me, hub)
                && recall.was_given_to(&hub.id)
            {
                recipients.push(UnnotifiedRecipient {
                    country: hub.country.to_string(),
                    domain: hub.domain.clone(),
                    reason,
                });
            }
        }
        Ok(recipients)
    }
}
