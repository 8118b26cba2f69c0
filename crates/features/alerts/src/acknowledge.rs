//! Receipts (automatic) and acknowledgements (by a person) of an alert. Both are sent only to the alert's sender.

use std::sync::Arc;

use cresset_hub::access::AccountId;
use cresset_hub::error::ServiceError;
use cresset_hub::order::PublishParameters;
use cresset_interop::alert::{MESSAGE_MEDIA_TYPE, Message, MessageKind};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;

use crate::author::AlertAuthor;
use crate::error::{AlertError, alert_not_found_error};
use crate::forms::new_time_ordered_id;
use crate::index::AlertRow;
use crate::release::{AlertRelease, build_exclusive_addressing, build_urgent_parameters};
use crate::service::AlertService;
use crate::views::AlertEntry;

impl AlertService {
    /// Acknowledges another hub's alert. Idempotent.
    pub async fn acknowledge(self: &Arc<Self>, author: &AlertAuthor, id: ObjectUuid) -> Result<AlertEntry, AlertError> {
        author.check_alert_role()?;
        let author = author.clone();
        Ok(self.run_blocking_with_service(move |alerts| alerts.acknowledge_alert_idempotently(&author, &id)).await?)
    }

    /// The account that has acknowledged an alert. `None` if nobody has, or if a release up to 0.4 recorded it.
    pub fn find_acknowledger(&self, entry: &AlertEntry) -> Result<Option<AccountId>, ServiceError> {
        let stored = if entry.acknowledged.is_some() { self.acknowledgers.get(&entry.id)? } else { None };
        Ok(stored.and_then(|account| AccountId::parse(std::str::from_utf8(&account).ok()?)))
    }

    /// Sends this hub's receipt for an alert. Returns `false` if none was due.
    pub(crate) fn send_receipt_if_due(&self, id: &ObjectUuid) -> Result<bool, ServiceError> {
        let index = self.index.lock();
        let due = index.alerts.get(id).filter(|row| index.find_receipt_time(row, &self.hub.id()).is_none()).cloned();
        drop(index);
        let Some(row) = due else { return Ok(false) };

        let release = self.plan_reply_with_amber_fallback(&row, MessageKind::Receipt)?;
        self.check_has_recipients(&release)?;
        self.publish_release(&AlertAuthor::service(), release).map(|_| true)
    }

    fn acknowledge_alert_idempotently(
        &self,
        author: &AlertAuthor,
        id: &ObjectUuid,
    ) -> Result<AlertEntry, ServiceError> {
        let _writing = self.writing.lock();
        let reader = self.reader(author);
        let row = self.find_current_alert_row(id)?.ok_or_else(alert_not_found_error)?;
        let entry = self.build_entry(&reader, &row)?.ok_or_else(alert_not_found_error)?;

        if entry.own {
            let error = ServiceError::usage_error("cannot acknowledge an alert that this hub sent");
            return Err(error.with_hint("`cresset alert show` lists the recipients that have acknowledged it"));
        }
        if entry.acknowledged.is_some() {
            return Ok(entry);
        }

        let release = self.plan_reply_with_amber_fallback(&row, MessageKind::Acknowledgement)?;
        // An alert imported from another consortium has no return path, so its acknowledgement is only recorded locally.
        if !self.is_published_here(&row.handle) {
            self.check_has_recipients(&release)?;
        }

        // Stored first, so that no acknowledgement is ever shown under an earlier person's name.
        self.acknowledgers.commit_changes([(entry.id, Some(author.principal().account.to_string().into_bytes()))])?;
        self.publish_release(author, release)?;
        self.find_entry(&reader, id)?.ok_or_else(alert_not_found_error)
    }

    /// Plans a reply under the alert's TLP label, because the reply reveals that the alert exists. If that label needs a second
    /// person's approval, TLP:AMBER is used instead: a reply has no other content and cannot wait for approval.
    fn plan_reply_with_amber_fallback(&self, row: &AlertRow, kind: MessageKind) -> Result<AlertRelease, ServiceError> {
        let release = self.plan_reply_with_label(row.tlp, row, kind)?;
        let needs_approval = release.planned.plan.audit.needs_second_person();
        if needs_approval && row.tlp > Tlp::Amber {
            self.plan_reply_with_label(Tlp::Amber, row, kind)
        } else {
            Ok(release)
        }
    }

    fn plan_reply_with_label(&self, tlp: Tlp, row: &AlertRow, kind: MessageKind) -> Result<AlertRelease, ServiceError> {
        let message = Message {
            id: new_time_ordered_id().hyphenated(),
            kind,
            tlp,
            exercise: row.exercise,
            at: if kind == MessageKind::Receipt { row.handle.stored.0 } else { self.now() },
            about: Some(row.id().hyphenated()),
            about_version: Some(row.handle.object.version.0),
            deadline: if kind == MessageKind::Acknowledgement { row.acknowledge_by } else { None },
            unit: None,
            text: String::new(),
        };
        let sender = if self.is_published_here(&row.handle) { None } else { Some(row.handle.origin) };
        let parameters = build_urgent_parameters(MESSAGE_MEDIA_TYPE, build_exclusive_addressing(sender));

        // Avoid the urgent flag: it is visible in the log, and would tell every member which hubs got an alert. A single object is
        // signed at once anyway. Set the flag only if a contribution tier would otherwise withhold the reply.
        let routine = self.plan_release(&message, None, PublishParameters { urgent: false, ..parameters.clone() })?;
        if routine.recipients().next().is_some() {
            return Ok(routine);
        }
        self.plan_release(&message, None, parameters)
    }
}
