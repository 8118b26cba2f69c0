//! Sends an alert, its updates and its all-clear, and records who may change it.
//!
//! Receipts (automatic) and acknowledgements (by a person) are sent only to the alert's sender.

use std::sync::Arc;

use cresset_hub::access::AccountId;
use cresset_hub::error::ServiceError;
use cresset_hub::order::PublishParameters;
use cresset_hub::publish::OwnershipClaim;
use cresset_interop::alert::{ALERT_MEDIA_TYPE, Alert, FieldErrors, MESSAGE_MEDIA_TYPE, Message, MessageKind};
use cresset_policy::Addressing;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;

use crate::author::AlertAuthor;
use crate::early_warning::{NEEDS_SECOND_PERSON, find_identifying_fields};
use crate::error::{AlertError, alert_not_found_error, not_sent_error};
use crate::forms::{AlertForm, AlertFormParser, UpdateForm, new_time_ordered_id};
use crate::release::{AlertRelease, build_exclusive_addressing, build_urgent_parameters};
use crate::service::{AlertRow, AlertService};
use crate::views::{AlertEntry, AlertSendResult};

impl AlertService {
    /// Sends an alert as an urgent object, ahead of routine traffic.
    pub async fn send(self: &Arc<Self>, author: &AlertAuthor, form: AlertForm) -> Result<AlertSendResult, AlertError> {
        author.check_may_send()?;
        let author = author.clone();
        self.run_blocking_with_service(move |alerts| alerts.send_first_version(&author, &form)).await
    }

    /// Sends the next version of an alert from this hub, to the hubs that have it and are still addressed.
    pub async fn send_update(
        self: &Arc<Self>,
        author: &AlertAuthor,
        id: ObjectUuid,
        form: UpdateForm,
    ) -> Result<AlertSendResult, AlertError> {
        author.check_may_send()?;
        let author = author.clone();
        let next = move |parser: &mut AlertFormParser, before: Alert| {
            let alert = parser.build_updated_alert(before.clone(), &form);
            if alert.note.is_empty() && alert == (Alert { version: alert.version, note: String::new(), ..before }) {
                parser.faults.add("note", "is required if nothing else changes");
            }
            alert
        };
        self.run_blocking_with_service(move |alerts| alerts.send_next_version(&author, &id, next)).await
    }

    /// Gives the all-clear for an alert that this hub sent.
    pub async fn send_all_clear(
        self: &Arc<Self>,
        author: &AlertAuthor,
        id: ObjectUuid,
        note: String,
    ) -> Result<AlertSendResult, AlertError> {
        author.check_may_send()?;
        author.check_alert_role()?;
        let author = author.clone();
        let form = UpdateForm { note, ..UpdateForm::default() };
        let next = move |parser: &mut AlertFormParser, before| Alert {
            cleared: true,
            ..parser.build_updated_alert(before, &form)
        };
        self.run_blocking_with_service(move |alerts| alerts.send_next_version(&author, &id, next)).await
    }

    fn send_first_version(&self, author: &AlertAuthor, form: &AlertForm) -> Result<AlertSendResult, AlertError> {
        let mut parser = AlertFormParser::new(self.now());
        let alert = parser.parse_alert(form);
        let addressing = self.resolve_recipients(&form.to, &form.groups, &mut parser.faults);
        if parser.faults.reason("label").is_none() {
            validate_addressing(alert.tlp, &addressing, &mut parser.faults);
        }
        let chosen = parser.parse_uuid("id", &form.id);
        parser.faults.into_result()?;

        // An id that the caller chose makes the request safe to repeat.
        let _writing = chosen.is_some().then(|| self.writing.lock());
        if let Some(id) = chosen
            && !self.publisher.list_known_versions(&id).map_err(ServiceError::from)?.is_empty()
        {
            return self.rebuild_earlier_send_result(author, &id);
        }

        let source = Some(author.source().to_owned());
        let parameters = PublishParameters { source, ..build_urgent_parameters(ALERT_MEDIA_TYPE, addressing) };
        let release = self.plan_release(&alert, None, parameters)?;
        self.check_has_recipients(&release)?;
        Ok(self.record_owner_and_publish(author, release)?)
    }

    fn rebuild_earlier_send_result(
        &self,
        author: &AlertAuthor,
        id: &ObjectUuid,
    ) -> Result<AlertSendResult, AlertError> {
        let taken = || FieldErrors::of("id", "belongs to another object");
        let row = self.find_current_alert_row(id)?.filter(|row| row.own).ok_or_else(taken)?;
        let entry = self.build_entry(&self.reader(author), &row)?.ok_or_else(taken)?;
        let warnings = vec!["an alert with this id was sent before; nothing was sent again".to_owned()];
        let recipients = self.list_sorted_hub_names(&row.recipients);
        let queued = self.publisher.find_unacknowledged_recipients(id).map_err(ServiceError::from)?;
        let waiting = self.publisher.review().find_unsent(id).map_err(ServiceError::from)?.map(|(number, _)| number.0);
        Ok(AlertSendResult { id: entry.id, version: entry.version, recipients, queued, waiting, warnings })
    }

    /// Sends the next version of an open alert of this hub. `build_next` makes it from the current version.
    fn send_next_version(
        &self,
        author: &AlertAuthor,
        id: &ObjectUuid,
        build_next: impl FnOnce(&mut AlertFormParser, Alert) -> Alert,
    ) -> Result<AlertSendResult, AlertError> {
        // Hold the lock until the end, so that two updates cannot start from the same version.
        let _writing = self.writing.lock();
        self.check_alert_is_changeable(author, id)?;
        self.publish_next_version(author, id, build_next)
    }

    /// The caller holds the lock `writing`. An early warning must pass two more checks than an alert.
    pub(crate) fn publish_next_version(
        &self,
        author: &AlertAuthor,
        id: &ObjectUuid,
        build_next: impl FnOnce(&mut AlertFormParser, Alert) -> Alert,
    ) -> Result<AlertSendResult, AlertError> {
        // `floor` is the current version's TLP label and handling rules.
        let view = self.publisher.open_local_version(id).map_err(ServiceError::from)?.and_then(|(_, view)| view);
        let current = view.as_ref().and_then(Alert::from_view).ok_or_else(alert_not_found_error)?;
        let floor = view.as_ref().and_then(|view| Some(view.units().first()?.marking.clone()));

        // Build and validate the next version.
        let mut parser = AlertFormParser::new(self.now());
        let alert = build_next(&mut parser, current);
        parser.faults.into_result()?;

        // Early warnings also go to mail and webhook channels, which the publisher's own checks do not cover.
        if alert.warns_of.is_some() {
            self.publisher.check_ready().map_err(not_sent_error)?;

            // An all-clear without a note tells a channel nothing new. The hubs' copies can wait for approval.
            let has_new_text = !alert.cleared || !alert.note.is_empty();
            if has_new_text && self.needs_second_approval(&alert, floor.as_ref())? {
                return Err(not_sent_error(NEEDS_SECOND_PERSON).into());
            }
        }

        // Ask policy what may go to the earlier recipients that are still addressed, restricted at least by `floor`.
        let parameters = PublishParameters { urgent: true, ..self.publisher.load_follow_up_parameters(id)? };
        let release = self.plan_release(&alert, floor.as_ref(), parameters)?;

        // That step also detects victims and personal data, which an early warning must not contain.
        if alert.warns_of.is_some()
            && let Some(field) = find_identifying_fields(&release).first()
        {
            return Err(
                FieldErrors::of(field, "may identify a victim or a person, which an early warning must not").into()
            );
        }
        Ok(self.publish_release(author, release)?)
    }

    /// Fails unless this hub sent the alert, `author` may change it, and it is still open.
    fn check_alert_is_changeable(&self, author: &AlertAuthor, id: &ObjectUuid) -> Result<(), AlertError> {
        let entry = self.find_entry(&self.reader(author), id)?.ok_or_else(alert_not_found_error)?;
        if !entry.own {
            let error = ServiceError::usage_error("only the hub that sent an alert can update or clear it");
            return Err(error.with_hint("send that hub a request with `cresset alert ask`").into());
        }
        self.check_may_change(author, id)?;
        if entry.cleared {
            let error = ServiceError::usage_error("the all-clear has already been given for this alert");
            return Err(error.with_hint("send a new alert").into());
        }
        Ok(())
    }

    /// Releases a new alert, early warning or message, which then belongs to its author's organisation.
    pub(crate) fn record_owner_and_publish(
        &self,
        author: &AlertAuthor,
        release: AlertRelease,
    ) -> Result<AlertSendResult, ServiceError> {
        if let Some(organisation) = author.organisation() {
            let new = &release.planned.parsed.object;
            let object = new.uuid;
            let version = Some(new.version);
            self.publisher.claim_object(&OwnershipClaim {
                organisation,
                object,
                media_type: &new.media_type,
                version,
            })?;
            self.senders.set(object.hyphenated(), author.principal().account.as_bytes())?;
        }
        self.publish_release(author, release)
    }

    /// Checks that `author` may change an alert: `author` must have sent it, or have the alert role in the organisation that owns it.
    fn check_may_change(&self, author: &AlertAuthor, id: &ObjectUuid) -> Result<(), AlertError> {
        let owner = self.publisher.find_owner(id).map_err(ServiceError::from)?;
        let sender = self.senders.get(id.hyphenated()).map_err(ServiceError::from)?;
        let is_sender = sender.is_some_and(|sender| sender == author.principal().account.as_bytes());
        if is_sender || owner.is_some_and(|owner| author.may_change(owner)) {
            return Ok(());
        }
        Err(AlertError::Forbidden(
            "somebody else has sent this alert; only its sender, its organisation's accounts with the alert role and the \
             hub's operators may change it",
        ))
    }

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
        self.publish_reply(&AlertAuthor::service(), release).map(|()| true)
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
        self.acknowledgers.commit(entry.id, Some(author.principal().account.to_string().into_bytes()))?;
        self.publish_reply(author, release)?;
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

/// Checks the baseline policy's addressing rules before planning, so that the error can name the form field.
pub(crate) fn validate_addressing(tlp: Tlp, addressing: &Addressing, faults: &mut FieldErrors) {
    if tlp == Tlp::Red && addressing.to.is_empty() {
        faults.add("to", "TLP:RED goes only to hubs that are named");
    } else if tlp > Tlp::Green && !addressing.only && faults.reason("groups").is_none() {
        faults.add("to", format!("{tlp} needs named hubs or a sharing group"));
    }
}
