//! In-memory metadata of all alerts and messages. It holds no text, and rows are served only after a `Reader` access check.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use cresset_hub::access::ObjectHandle;
use cresset_interop::alert::MessageKind;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::marking::Tlp;

/// Changes that the index remembers. Whoever is further behind lists all alerts again.
const RECENT_CHANGES_MAX: usize = 64;

pub(crate) struct AlertRow {
    pub(crate) handle: ObjectHandle,
    pub(crate) own: bool,
    /// The strictest TLP label of the alert's units.
    pub(crate) tlp: Tlp,
    pub(crate) exercise: bool,
    pub(crate) cleared: bool,
    pub(crate) aware_at: Option<u64>,
    pub(crate) acknowledge_by: Option<u64>,
    pub(crate) warns_of: Option<ObjectUuid>,
    /// Whether this hub should send a receipt. False for routine sensor reports, which may arrive every minute.
    pub(crate) wants_receipt: bool,
    /// Whether this is a sensor report without a deadline.
    pub(crate) is_routine: bool,
    /// Empty unless this hub sent the alert.
    pub(crate) recipients: BTreeSet<HubId>,
}

pub(crate) struct MessageRow {
    pub(crate) handle: ObjectHandle,
    pub(crate) own: bool,
    pub(crate) tlp: Tlp,
    pub(crate) kind: MessageKind,
    pub(crate) about: Option<ObjectUuid>,
    pub(crate) about_version: Option<u64>,
    pub(crate) deadline: Option<u64>,
    /// The time stated in the message, capped at the time it was stored here.
    pub(crate) at: u64,
}

#[derive(Default)]
pub(crate) struct AlertIndex {
    pub(crate) alerts: BTreeMap<ObjectUuid, Arc<AlertRow>>,
    pub(crate) messages: BTreeMap<ObjectUuid, Arc<MessageRow>>,
    /// Pairs of an object and a message or early warning that refers to it.
    references: BTreeSet<(ObjectUuid, ObjectUuid)>,
    /// The change feed position and the access rules at the last scan; `None` before the first scan.
    pub(crate) position: Option<(String, Vec<Vec<u8>>)>,
    /// The digest of the quarantines under which the rows were read.
    pub(crate) quarantines: Option<u64>,
    /// Incremented on every change.
    pub(crate) generation: u64,
    /// The latest changes, newest first: the generation before each, and the object that it concerns.
    recent_changes: VecDeque<(u64, ObjectUuid)>,
    /// Incremented when an event changes that may be a joint case, or an addition to one.
    pub(crate) case_changes: u64,
    /// Alerts whose lifecycle steps may not all be in the hub's log yet.
    pub(crate) unlogged: BTreeSet<ObjectUuid>,
    /// Alerts that may need this hub's receipt.
    pub(crate) unreceipted: BTreeSet<ObjectUuid>,
}

impl AlertRow {
    pub(crate) fn id(&self) -> ObjectUuid {
        self.handle.object.uuid
    }

    /// Whether it is an alert of this hub that still needs, or never got, a second person's approval.
    pub(crate) fn is_unsent(&self) -> bool {
        self.own && self.recipients.is_empty() && self.warns_of.is_none() && self.handle.object.version.0 == 1
    }

    pub(crate) fn is_open_past_deadline(&self, now: u64) -> bool {
        !self.cleared && self.acknowledge_by.is_some_and(|deadline| deadline <= now)
    }
}

impl MessageRow {
    pub(crate) fn is_receipt_or_acknowledgement(&self) -> bool {
        matches!(self.kind, MessageKind::Receipt | MessageKind::Acknowledgement)
    }
}

impl AlertIndex {
    /// Forgets all rows, so that they are read again under these quarantines.
    pub(crate) fn reset_for_quarantines(&mut self, quarantines: Option<u64>) {
        *self =
            Self { quarantines, generation: self.generation, case_changes: self.case_changes + 1, ..Self::default() };
    }

    pub(crate) fn add_alert(&mut self, row: AlertRow) {
        let id = row.id();
        self.references.extend(row.warns_of.map(|alert| (alert, id)));
        self.unlogged.insert(id);
        self.unreceipted.extend(row.wants_receipt.then_some(id));
        self.record_alert_change(&row);
        self.alerts.insert(id, Arc::new(row));
    }

    pub(crate) fn add_message(&mut self, row: MessageRow) {
        let id = row.handle.object.uuid;
        self.references.extend(row.about.map(|about| (about, id)));
        if row.kind == MessageKind::Acknowledgement {
            self.unlogged.extend(row.about);
        }
        self.record_change(row.about.unwrap_or(id));
        self.messages.insert(id, Arc::new(row));
    }

    pub(crate) fn remove(&mut self, id: &ObjectUuid) {
        if let Some(row) = self.alerts.remove(id) {
            row.warns_of.map(|alert| self.references.remove(&(alert, *id)));
            self.record_alert_change(&row);
        }
        if let Some(row) = self.messages.remove(id) {
            row.about.map(|about| self.references.remove(&(about, *id)));
            self.record_change(row.about.unwrap_or(*id));
        }
    }

    /// Starts a generation in which any alert may have changed.
    pub(crate) fn record_change_of_all(&mut self) {
        self.recent_changes.clear();
        self.generation += 1;
    }

    /// The objects that have changed, or got a message, since the generation that `is_known` accepts. `None` if that is too
    /// long ago, or if other alerts may be affected.
    pub(crate) fn find_changed_since(&self, is_known: impl Fn(u64) -> bool) -> Option<BTreeSet<ObjectUuid>> {
        let oldest = self.recent_changes.iter().position(|(before, _)| is_known(*before))?;
        Some(self.recent_changes.range(..=oldest).map(|(_, id)| *id).collect())
    }

    pub(crate) fn has_version(&self, handle: &ObjectHandle) -> bool {
        let id = &handle.object.uuid;

        // An alert that waited for approval gets its recipients without a new version.
        let alert = self.alerts.get(id).filter(|row| !row.is_unsent());
        let known = alert.map(|row| &row.handle).or(self.messages.get(id).map(|row| &row.handle));
        known.is_some_and(|known| known.object == handle.object)
    }

    pub(crate) fn iter_messages_about(&self, id: &ObjectUuid) -> impl Iterator<Item = &Arc<MessageRow>> + use<'_> {
        self.iter_ids_referring_to(*id).filter_map(|id| self.messages.get(id))
    }

    pub(crate) fn iter_early_warnings_about(&self, id: &ObjectUuid) -> impl Iterator<Item = &Arc<AlertRow>> {
        self.iter_ids_referring_to(*id).filter_map(|id| self.alerts.get(id))
    }

    /// Collects the messages about `id`, their replies, and the message `id` itself, without receipts and
    /// acknowledgements.
    pub(crate) fn collect_thread(&self, id: &ObjectUuid) -> Vec<Arc<MessageRow>> {
        let mut rows = Vec::new();
        for row in self.iter_messages_about(id).filter(|row| !row.is_receipt_or_acknowledgement()) {
            rows.push(row.clone());
            rows.extend(self.iter_messages_about(&row.handle.object.uuid).cloned());
        }
        rows.extend(self.messages.get(id).cloned());
        rows.retain(|row| !row.is_receipt_or_acknowledgement());
        rows
    }

    /// Returns the time of `hub`'s first receipt or acknowledgement for `alert`.
    pub(crate) fn find_receipt_time(&self, alert: &AlertRow, hub: &HubId) -> Option<u64> {
        let receipts = self
            .iter_messages_about(&alert.id())
            .filter(|row| row.handle.origin == *hub && row.is_receipt_or_acknowledgement());
        receipts.map(|row| row.at).min()
    }

    /// Returns `hub`'s first acknowledgement for the alert's current deadline.
    pub(crate) fn find_acknowledgement(&self, alert: &AlertRow, hub: &HubId) -> Option<&Arc<MessageRow>> {
        let counts = |row: &&Arc<MessageRow>| {
            row.handle.origin == *hub
                && row.kind == MessageKind::Acknowledgement
                && (alert.acknowledge_by.is_none() || row.deadline == alert.acknowledge_by)
        };
        self.iter_messages_about(&alert.id()).filter(counts).min_by_key(|row| row.at)
    }

    pub(crate) fn find_next_deadline(&self, now: u64) -> Option<u64> {
        let open = self.alerts.values().filter(|row| !row.cleared);
        open.filter_map(|row| row.acknowledge_by).filter(|at| *at > now).min()
    }

    /// The latest deadline that has passed for one of this hub's own alerts.
    pub(crate) fn find_last_own_deadline(&self, now: u64) -> Option<u64> {
        let own = self.alerts.values().filter(|row| row.own);
        own.filter_map(|row| row.acknowledge_by).filter(|at| *at <= now).max()
    }

    fn record_alert_change(&mut self, row: &AlertRow) {
        // Only the newest routine reports count as open, so one of them displaces or reveals another.
        if row.is_routine { self.record_change_of_all() } else { self.record_change(row.id()) }
    }

    fn record_change(&mut self, id: ObjectUuid) {
        // Only a list can tell whether a routine report is among the newest.
        if self.alerts.get(&id).is_some_and(|row| row.is_routine) {
            return self.record_change_of_all();
        }

        self.recent_changes.push_front((self.generation, id));
        self.recent_changes.truncate(RECENT_CHANGES_MAX);
        self.generation += 1;
    }

    fn iter_ids_referring_to(&self, id: ObjectUuid) -> impl Iterator<Item = &ObjectUuid> {
        self.references.range((id, ObjectUuid([0; 16]))..=(id, ObjectUuid([u8::MAX; 16]))).map(|(_, child)| child)
    }
}
