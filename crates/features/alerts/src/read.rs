//! Lists and shows alerts and messages. Candidates come from the index, and the caller's `Reader` decides which are visible.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_hub::access::{Memo, ObjectHandle, ReadGrant, Reader};
use cresset_hub::error::ServiceError;
use cresset_interop::alert::{Alert, Message, MessageKind};
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::membership::contacts::Contact;
use cresset_protocol::object::marking::Tlp;

use crate::author::AlertAuthor;
use crate::service::{AlertIndex, AlertRow, AlertService, MessageRow};
use crate::views::{
    AlertDetail, AlertEntry, AlertFilter, AlertRecipientStatus, DutyContact, Escalation, HubName, LIMIT_MAX,
    MessageEntry,
};

/// Maximum number of routine sensor reports in a list of open alerts. They are never cleared and would crowd out other alerts.
pub(crate) const OPEN_REPORTS_MAX: usize = 50;

struct CachedAlert(Alert);

impl Memo for CachedAlert {
    fn heap_bytes(&self) -> usize {
        serde_json::to_vec(&self.0).map_or(0, |text| 2 * text.len())
    }
}

impl AlertService {
    /// The alerts that the reader sees, newest first.
    pub fn list(&self, reader: &Reader<'_>, filter: &AlertFilter) -> Result<Vec<AlertEntry>, ServiceError> {
        let fits = |row: &&Arc<AlertRow>| !(filter.open && row.cleared) && filter.since <= Some(row.handle.stored.0);
        let mut rows: Vec<Arc<AlertRow>> =
            self.lock_and_refresh_index()?.alerts.values().filter(fits).cloned().collect();
        rows.sort_unstable_by_key(|row| Reverse((row.handle.stored, row.id())));

        let mut entries = Vec::new();
        let mut reports = 0;
        for row in rows {
            if entries.len() >= filter.limit.min(LIMIT_MAX) {
                break;
            }
            let is_crowding = filter.open && row.is_routine && reports >= OPEN_REPORTS_MAX;
            if !is_crowding && let Some(entry) = self.build_entry(reader, &row)? {
                reports += usize::from(row.is_routine);
                entries.push(entry);
            }
        }
        Ok(entries)
    }

    /// The alerts that the reader sees, and whose all-clear was stored at or after a time.
    pub fn list_cleared_since(&self, reader: &Reader<'_>, since: u64) -> Result<Vec<AlertEntry>, ServiceError> {
        let fits = |row: &&Arc<AlertRow>| row.cleared && row.handle.stored.0 >= since;
        let rows = Vec::from_iter(self.lock_and_refresh_index()?.alerts.values().filter(fits).cloned());
        rows.iter().rev().filter_map(|row| self.build_entry(reader, row).transpose()).take(LIMIT_MAX).collect()
    }

    /// An alert and its early warnings, if they have ended. This reads as the service: never show the entries.
    pub fn list_ended_with(&self, id: &ObjectUuid) -> Result<Vec<AlertEntry>, ServiceError> {
        let index = self.lock_and_refresh_index()?;
        let rows = index.alerts.get(id).into_iter().chain(index.iter_early_warnings_about(id));
        let rows = Vec::from_iter(rows.filter(|row| row.cleared).cloned());
        drop(index);

        let reader = self.reader(&AlertAuthor::service());
        rows.iter().filter_map(|row| self.build_entry(&reader, row).transpose()).collect()
    }

    /// Returns the list entry for one alert, or `None` if it is absent or hidden.
    pub fn find_entry(&self, reader: &Reader<'_>, id: &ObjectUuid) -> Result<Option<AlertEntry>, ServiceError> {
        self.find_current_alert_row(id)?.map_or(Ok(None), |row| self.build_entry(reader, &row))
    }

    /// One alert with its content, receipts, early warnings and messages. Reading TLP:RED is logged.
    pub fn read_detail(&self, reader: &Reader<'_>, id: &ObjectUuid) -> Result<Option<AlertDetail>, ServiceError> {
        let Some(row) = self.find_current_alert_row(id)? else { return Ok(None) };
        let Some(mut entry) = self.build_entry(reader, &row)? else { return Ok(None) };
        if entry.alert.is_none() {
            entry.alert = reader.open(&row.handle)?.and_then(|opened| Alert::from_view(opened.view()));
        }

        let mut warnings: Vec<Arc<AlertRow>> = self.index.lock().iter_early_warnings_about(id).cloned().collect();
        warnings.sort_unstable_by_key(|row| (row.handle.stored, row.id()));
        let early_warnings = warnings.iter().filter_map(|row| self.build_entry(reader, row).transpose());

        let is_sender = entry.own && is_in_own_organisation(reader);
        Ok(Some(AlertDetail {
            receipts: if is_sender { self.list_recipient_statuses(reader, &row)? } else { Vec::new() },
            early_warnings: early_warnings.collect::<Result<_, _>>()?,
            deliveries: if is_sender { self.load_deliveries(id)? } else { Vec::new() },
            messages: self.read_thread(reader, id)?,
            entry,
        }))
    }

    /// Lists the overdue open alerts, ordered by deadline. Empty outside the hub's own organisation.
    pub fn list_escalations(&self, reader: &Reader<'_>) -> Result<Vec<Escalation>, ServiceError> {
        let index = self.lock_and_refresh_index()?;
        let mut rows: Vec<_> = index.alerts.values().filter(|row| self.is_overdue(&index, row)).cloned().collect();
        drop(index);
        rows.sort_unstable_by_key(|row| (row.acknowledge_by, row.id()));

        rows.iter().filter_map(|row| self.build_escalation(reader, row).transpose()).collect()
    }

    /// An alert with the hubs that have missed its deadline; `None` if it is hidden or not overdue.
    pub(crate) fn build_escalation(
        &self,
        reader: &Reader<'_>,
        row: &AlertRow,
    ) -> Result<Option<Escalation>, ServiceError> {
        let Some(entry) = self.build_entry(reader, row)?.filter(|entry| entry.overdue) else { return Ok(None) };
        let missing =
            self.list_recipient_statuses(reader, row)?.into_iter().filter(|receipt| receipt.overdue).collect();
        Ok(Some(Escalation { entry, missing }))
    }

    pub(crate) fn find_current_alert_row(&self, id: &ObjectUuid) -> Result<Option<Arc<AlertRow>>, ServiceError> {
        Ok(self.lock_and_refresh_index()?.alerts.get(id).cloned())
    }

    /// Builds the list entry of an alert as `reader` sees it. Returns `None` if the alert is hidden or superseded.
    ///
    /// `row` comes from the in-memory index that all accounts share. It has the alert's state, but not its text, so
    /// access is checked and the content is loaded here.
    pub(crate) fn build_entry(&self, reader: &Reader<'_>, row: &AlertRow) -> Result<Option<AlertEntry>, ServiceError> {
        // The grant is policy's permission for this reader to see this version.
        let Some(grant) = find_current_grant(reader, &row.handle)? else { return Ok(None) };

        // Reading TLP:RED is logged, so its content is left out until somebody asks for that alert.
        let alert = match row.tlp {
            Tlp::Red => None,

            // Any other alert is parsed, or taken from the cache.
            _ => reader.derive_cached(&row.handle, |opened| Alert::from_view(opened.view()).map(CachedAlert))?,
        };

        // Only the hub's own staff see whether an alert is acknowledged or overdue.
        let index = self.index.lock();
        let acknowledgement =
            if is_in_own_organisation(reader) { index.find_acknowledgement(row, &self.hub.id()) } else { None };

        Ok(Some(AlertEntry {
            id: row.id().hyphenated(),
            version: row.handle.object.version.0,
            from: self.find_visible_sender_name(&row.handle, &grant),
            own: row.own,
            tlp: alert.as_ref().map_or(row.tlp, |content| content.0.tlp),
            exercise: row.exercise,
            early_warning: row.warns_of.is_some(),
            cleared: row.cleared,
            stored: row.handle.stored.0,
            acknowledge_by: row.acknowledge_by,
            acknowledged: acknowledgement.map(|message| message.at),
            overdue: is_in_own_organisation(reader) && self.is_overdue(&index, row),
            alert: alert.map(|content| content.0.clone()),
        }))
    }

    fn find_visible_sender_name(&self, handle: &ObjectHandle, grant: &ReadGrant) -> HubName {
        if grant.is_anonymous() { HubName::default() } else { self.look_up_hub_name(&handle.origin) }
    }

    /// The hubs whose acknowledgements are tracked here: all recipients if this hub sent the alert, otherwise only this hub.
    pub(crate) fn list_hubs_expected_to_acknowledge(&self, row: &AlertRow) -> Vec<HubId> {
        if row.own { row.recipients.iter().copied().collect() } else { vec![self.hub.id()] }
    }

    fn is_overdue(&self, index: &AlertIndex, row: &AlertRow) -> bool {
        row.is_open_past_deadline(self.now())
            && self
                .list_hubs_expected_to_acknowledge(row)
                .iter()
                .any(|hub| self.has_hub_missed_deadline(index, row, hub))
    }

    /// Whether `hub` missed the deadline. A hub that has left or is blocked cannot acknowledge, so it is never late.
    fn has_hub_missed_deadline(&self, index: &AlertIndex, row: &AlertRow, hub: &HubId) -> bool {
        row.is_open_past_deadline(self.now())
            && index.find_acknowledgement(row, hub).is_none()
            && (*hub == self.hub.id() || self.hub.membership().may_receive(hub))
    }

    fn list_recipient_statuses(
        &self,
        reader: &Reader<'_>,
        row: &AlertRow,
    ) -> Result<Vec<AlertRecipientStatus>, ServiceError> {
        let contacts = reader.load_duty_contacts()?;
        let index = self.index.lock();

        let mut receipts = Vec::new();
        for hub in &self.list_hubs_expected_to_acknowledge(row) {
            let overdue = self.has_hub_missed_deadline(&index, row, hub);
            let to_call = contacts.get(hub).filter(|_| overdue).into_iter().flatten().cloned();
            receipts.push(AlertRecipientStatus {
                hub: self.look_up_hub_name(hub),
                received: if *hub == self.hub.id() {
                    Some(row.handle.stored.0)
                } else {
                    index.find_receipt_time(row, hub)
                },
                acknowledged: index.find_acknowledgement(row, hub).map(|message| message.at),
                overdue,
                contacts: to_call
                    .map(|Contact { role, name, phones, emails, hours, .. }| DutyContact {
                        role,
                        name,
                        phones,
                        emails,
                        hours,
                    })
                    .collect(),
            });
        }
        receipts.sort_by(|a, b| a.hub.cmp(&b.hub));
        Ok(receipts)
    }

    /// Lists requests, answers and false-positive reports, newest first. Empty outside the hub's own organisation.
    pub fn list_messages(&self, reader: &Reader<'_>, filter: &AlertFilter) -> Result<Vec<MessageEntry>, ServiceError> {
        let index = self.lock_and_refresh_index()?;
        let is_open = |row: &MessageRow| {
            let is_own_answer = |row: &Arc<MessageRow>| row.kind == MessageKind::Answer && row.own;
            row.kind == MessageKind::Request
                && !self.is_published_here(&row.handle)
                && !index.iter_messages_about(&row.handle.object.uuid).any(is_own_answer)
        };
        let fits = |row: &&Arc<MessageRow>| {
            !row.is_receipt_or_acknowledgement()
                && filter.since <= Some(row.handle.stored.0)
                && (!filter.open || is_open(row))
        };
        let rows = index.messages.values().filter(fits).cloned().collect();
        drop(index);
        self.read_newest_messages(reader, rows, filter.limit.min(LIMIT_MAX), Tlp::AmberStrict)
    }

    /// Returns the messages about an object and their answers, oldest first. If `about` is itself a message, it is included.
    /// Reading TLP:RED is logged.
    pub fn read_thread(&self, reader: &Reader<'_>, about: &ObjectUuid) -> Result<Vec<MessageEntry>, ServiceError> {
        let rows = self.lock_and_refresh_index()?.collect_thread(about);
        let mut entries = self.read_newest_messages(reader, rows, THREAD_MAX, Tlp::Red)?;
        entries.reverse();
        remove_duplicate_answers(&mut entries);
        Ok(entries)
    }

    /// Returns the newest `limit` of `rows`. Content is included only for TLP labels up to `content_ceiling`.
    fn read_newest_messages(
        &self,
        reader: &Reader<'_>,
        mut rows: Vec<Arc<MessageRow>>,
        limit: usize,
        content_ceiling: Tlp,
    ) -> Result<Vec<MessageEntry>, ServiceError> {
        // Constituents must not see messages between hubs.
        if !is_in_own_organisation(reader) {
            return Ok(Vec::new());
        }

        rows.sort_unstable_by_key(|row| Reverse((row.handle.stored, row.handle.object.uuid)));
        rows.dedup_by_key(|row| row.handle.object.uuid);

        let mut entries = Vec::new();
        for row in &rows {
            if entries.len() >= limit {
                break;
            }
            let Some(grant) = find_current_grant(reader, &row.handle)? else { continue };
            let opened = if row.tlp <= content_ceiling { reader.open(&row.handle)? } else { None };
            entries.push(MessageEntry {
                id: row.handle.object.uuid.hyphenated(),
                kind: row.kind,
                from: self.find_visible_sender_name(&row.handle, &grant),
                own: row.own,
                tlp: row.tlp,
                stored: row.handle.stored.0,
                about: row.about.map(|about| about.hyphenated()),
                message: opened.and_then(|opened| Message::from_view(opened.view())),
            });
        }
        Ok(entries)
    }
}

/// Returns the reader's access grant, or `None` if the version is hidden or superseded.
fn find_current_grant(reader: &Reader<'_>, handle: &ObjectHandle) -> Result<Option<ReadGrant>, ServiceError> {
    match reader.current_handle(&handle.object.uuid)? {
        Some(current) if current.object == handle.object => Ok(reader.resolve_visibility(&current)?.grant()),
        _ => Ok(None),
    }
}

/// Whether the reader belongs to the hub's own organisation. Constituents must not see messages and receipts between hubs.
fn is_in_own_organisation(reader: &Reader<'_>) -> bool {
    reader.principal().client.kind.is_own()
}

/// Maximum number of messages shown for one thread. The newest are kept.
const THREAD_MAX: usize = 1_000;

/// Keeps the first of the two copies that this hub has of an answer which it sent to all holders.
fn remove_duplicate_answers(entries: &mut Vec<MessageEntry>) {
    let mut answers = BTreeSet::new();
    entries.retain(|entry| match &entry.message {
        Some(answer) if entry.own && entry.kind == MessageKind::Answer => {
            answers.insert((answer.at, answer.text.clone()))
        }
        _ => true,
    });
}
