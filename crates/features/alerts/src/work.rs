//! Alerts and messages as items of the work queue.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_gateway::work::{UNREAD_AGE_MAX_S, WorkItem, WorkKind, WorkSource, WorkState, derive_version};
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_interop::alert::MessageKind;
use cresset_ui::text::humanise_identifier;

use crate::read::OPEN_REPORTS_MAX;
use crate::service::{AlertRow, AlertService, parse_optional_uuid};
use crate::views::{AlertEntry, AlertFilter, AlertRecipientStatus, Escalation, LIMIT_MAX, MessageEntry};

/// Alerts to acknowledge, their updates, and this hub's alerts that others have not acknowledged in time.
pub(crate) struct AlertWork(pub(crate) Arc<AlertService>);

/// Requests to answer, and answers and false-positive reports to read.
pub(crate) struct MessageWork(pub(crate) Arc<AlertService>);

/// The id of an alert's item in the inbox.
pub fn alert_work_id(uuid: &str) -> String {
    format!("alert-{uuid}")
}

impl WorkSource for AlertWork {
    fn prefixes(&self) -> &'static [&'static str] {
        &["alert"]
    }

    fn list_work(&self, reader: &Reader<'_>) -> Result<Vec<WorkItem>, ServiceError> {
        let reader = reader.with_red();
        let now = self.0.now();

        let mut items = Vec::new();
        let mut reports = 0;
        for row in self.list_candidates()? {
            let is_crowding = row.is_routine && reports >= OPEN_REPORTS_MAX;
            if !is_crowding && let Some(entry) = self.0.build_entry(&reader, &row)? {
                reports += usize::from(row.is_routine);
                items.push(build_alert_item(&entry, now));
            }
        }
        items.retain(WorkItem::is_open);

        let escalations = self.0.list_escalations(&reader)?;
        items.extend(escalations.iter().filter(|late| late.entry.own).map(|late| build_escalation_item(late, now)));
        Ok(items)
    }

    fn find_work(&self, reader: &Reader<'_>, id: &str) -> Result<Option<WorkItem>, ServiceError> {
        let reader = reader.with_red();
        let Some(uuid) = parse_optional_uuid(id.strip_prefix("alert-")) else { return Ok(None) };
        let Some(row) = self.0.find_current_alert_row(&uuid)? else { return Ok(None) };

        let now = self.0.now();
        if row.own
            && let Some(late) = self.0.build_escalation(&reader, &row)?
        {
            return Ok(Some(build_escalation_item(&late, now)));
        }
        Ok(self.0.build_entry(&reader, &row)?.map(|entry| build_alert_item(&entry, now)))
    }

    fn version(&self) -> Result<u64, ServiceError> {
        // A deadline that passes may start an escalation.
        let index = self.0.lock_and_refresh_index()?;
        Ok(derive_version((index.generation, index.find_last_own_deadline(self.0.now()))))
    }

    fn find_ids_changed_since(&self, version: u64) -> Result<Option<BTreeSet<String>>, ServiceError> {
        // If a deadline has passed since, no earlier generation gives that version.
        let index = self.0.lock_and_refresh_index()?;
        let deadline = index.find_last_own_deadline(self.0.now());
        let changed = index.find_changed_since(|generation| derive_version((generation, deadline)) == version);
        Ok(changed.map(|ids| ids.iter().map(|id| alert_work_id(&id.hyphenated())).collect()))
    }
}

impl AlertWork {
    /// Other hubs' open alerts that may need attention, newest first. Routine reports are all kept, so that acknowledging one
    /// of the newest does not bring up an older one.
    fn list_candidates(&self) -> Result<Vec<Arc<AlertRow>>, ServiceError> {
        let index = self.0.lock_and_refresh_index()?;
        let may_be_open = |row: &AlertRow| {
            let acknowledgement = index.find_acknowledgement(row, &self.0.hub.id());
            row.is_routine || acknowledgement.is_none_or(|message| message.at < row.handle.stored.0)
        };

        let mut rows =
            Vec::from_iter(index.alerts.values().filter(|row| !row.own && !row.cleared && may_be_open(row)).cloned());
        rows.sort_unstable_by_key(|row| Reverse((row.handle.stored, row.id())));
        Ok(rows)
    }
}

fn build_alert_item(entry: &AlertEntry, now: u64) -> WorkItem {
    let is_recent = now.saturating_sub(entry.stored) < UNREAD_AGE_MAX_S;
    let (state, status, verb) = match entry.acknowledged {
        _ if entry.cleared => (WorkState::Closed, "All clear", "show"),
        _ if entry.own => (WorkState::InHand, "Sent", "show"),
        None => (WorkState::Waiting, "", "ack"),
        Some(at) if at < entry.stored && is_recent => (WorkState::Unread, "Updated", "show"),
        Some(_) => (WorkState::InHand, "Acknowledged", "show"),
    };

    let origin = entry.describe_origin();
    let parts = [origin.as_str(), if entry.early_warning { "Early warning" } else { "" }, status];
    WorkItem {
        state,
        title: entry.title_or_placeholder().to_owned(),
        summary: Vec::from_iter(parts.into_iter().filter(|part| !part.is_empty())).join(" · "),
        severity: entry.severity(),
        exercise: entry.exercise,
        due: entry.acknowledge_by,
        path: entry.path(),
        command: format!("cresset alert {verb} {}", entry.id),
        revision: entry.version,
        object: parse_optional_uuid(Some(entry.id.as_str())),
        ..WorkItem::new(WorkKind::Alert, alert_work_id(&entry.id), entry.tlp, entry.stored)
    }
}

fn build_escalation_item(escalation: &Escalation, now: u64) -> WorkItem {
    WorkItem {
        kind: WorkKind::Escalation,
        state: WorkState::Waiting,
        summary: "Not acknowledged in time".to_owned(),
        details: escalation.missing.iter().flat_map(describe_whom_to_call).collect(),
        ..build_alert_item(&escalation.entry, now)
    }
}

/// One line for each duty contact of a hub.
fn describe_whom_to_call(recipient: &AlertRecipientStatus) -> Vec<String> {
    let country = recipient.hub.country_name();
    if recipient.contacts.is_empty() {
        return vec![format!("{country} has not published a duty contact.")];
    }

    let mut lines = Vec::new();
    for contact in &recipient.contacts {
        let hours = if contact.hours.is_empty() { String::new() } else { format!(", {}", contact.hours) };
        let name = format!("{country}: {} ({}{hours})", contact.name, humanise_identifier(&contact.role));
        lines.push([std::slice::from_ref(&name), contact.phones.as_slice(), &contact.emails].concat().join(" · "));
    }
    lines
}

impl WorkSource for MessageWork {
    fn prefixes(&self) -> &'static [&'static str] {
        &["message"]
    }

    fn list_work(&self, reader: &Reader<'_>) -> Result<Vec<WorkItem>, ServiceError> {
        let reader = reader.with_red();
        let mut messages = self.0.list_messages(&reader, &AlertFilter { open: true, since: None, limit: LIMIT_MAX })?;

        let since = Some(self.0.now().saturating_sub(UNREAD_AGE_MAX_S));
        let recent = self.0.list_messages(&reader, &AlertFilter { open: false, since, limit: LIMIT_MAX })?;
        messages.extend(recent.into_iter().filter(|message| !message.own && message.kind != MessageKind::Request));
        Ok(messages.iter().map(build_message_item).collect())
    }

    fn version(&self) -> Result<u64, ServiceError> {
        // Alerts, receipts and acknowledgements change no item here, and are far more frequent.
        let index = self.0.lock_and_refresh_index()?;
        let written = index.messages.iter().filter(|(_, row)| !row.is_receipt_or_acknowledgement());
        Ok(derive_version(Vec::from_iter(written.map(|(id, row)| (id.0, row.handle.object.version.0)))))
    }
}

fn build_message_item(message: &MessageEntry) -> WorkItem {
    let thread = message.thread_id();
    let (kind, state, status) = match message.kind {
        MessageKind::Request => (WorkKind::Request, WorkState::Waiting, "Waiting for your answer"),
        MessageKind::FalsePositive => (WorkKind::Reply, WorkState::Unread, "False positive"),
        _ => (WorkKind::Reply, WorkState::Unread, "Answer"),
    };

    WorkItem {
        state,
        title: message.excerpt_or_placeholder(),
        summary: format!("{} · {status}", message.from.country_name()),
        path: message.path(),
        command: format!("cresset alert messages {thread}"),
        revision: message.stored,
        object: parse_optional_uuid(Some(message.id.as_str())),
        about: parse_optional_uuid(message.about.as_deref()),
        ..WorkItem::new(kind, format!("message-{}", message.id), message.tlp, message.stored)
    }
}
