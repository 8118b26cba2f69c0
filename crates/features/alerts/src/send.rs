//! Sends an alert, its updates and its all-clear.

use std::sync::Arc;

use cresset_hub::error::ServiceError;
use cresset_interop::alert::{ALERT_MEDIA_TYPE, Alert, FieldErrors};
use cresset_policy::Addressing;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;

use crate::author::AlertAuthor;
use crate::compose::AlertFormParser;
use crate::early_warning::{NEEDS_SECOND_PERSON, identifying_fields};
use crate::error::{AlertError, no_alert, not_sent};
use crate::forms::{AlertForm, UpdateForm};
use crate::release::urgent;
use crate::service::AlertService;
use crate::views::AlertSendResult;

impl AlertService {
    /// Sends an alert as an urgent object, ahead of routine traffic.
    pub async fn send(self: &Arc<Self>, by: &AlertAuthor, form: AlertForm) -> Result<AlertSendResult, AlertError> {
        by.check_sends()?;
        let by = by.clone();
        self.blocking(move |alerts| alerts.send_first(&by, &form)).await
    }

    /// Sends the next version of an alert from this hub, to the same recipients.
    pub async fn update(
        self: &Arc<Self>,
        by: &AlertAuthor,
        id: ObjectUuid,
        form: UpdateForm,
    ) -> Result<AlertSendResult, AlertError> {
        by.check_sends()?;
        let by = by.clone();
        let next = move |composer: &mut AlertFormParser, before: Alert| {
            let alert = composer.update(before.clone(), &form);
            if alert.note.is_empty() && alert == (Alert { version: alert.version, note: String::new(), ..before }) {
                composer.faults.add("note", "is required if nothing else changes");
            }
            alert
        };
        self.blocking(move |alerts| alerts.send_next(&by, &id, next)).await
    }

    /// Gives the all-clear for an alert that this hub sent.
    pub async fn clear(
        self: &Arc<Self>,
        by: &AlertAuthor,
        id: ObjectUuid,
        note: String,
    ) -> Result<AlertSendResult, AlertError> {
        by.check_sends()?;
        by.check_role()?;
        let by = by.clone();
        let form = UpdateForm { note, ..UpdateForm::default() };
        let next =
            move |composer: &mut AlertFormParser, before| Alert { cleared: true, ..composer.update(before, &form) };
        self.blocking(move |alerts| alerts.send_next(&by, &id, next)).await
    }

    fn send_first(&self, by: &AlertAuthor, form: &AlertForm) -> Result<AlertSendResult, AlertError> {
        let mut composer = AlertFormParser::new(self.now());
        let alert = composer.alert(form);
        let addressing = self.address(&form.to, &form.groups, &mut composer.faults);
        if composer.faults.reason("label").is_none() {
            check_addressed(alert.tlp, &addressing, &mut composer.faults);
        }
        let chosen = composer.uuid("id", &form.id);
        composer.faults.into_result()?;
        let _writing = chosen.is_some().then(|| self.writing.lock());
        if let Some(id) = chosen
            && !self.publisher.known_versions(&id).map_err(ServiceError::from)?.is_empty()
        {
            return self.sent_before(by, &id);
        }
        let release = self.plan(&alert, None, urgent(ALERT_MEDIA_TYPE, addressing))?;
        self.check_reaches(&release)?;
        Ok(self.release_new(by, release)?)
    }

    fn sent_before(&self, by: &AlertAuthor, id: &ObjectUuid) -> Result<AlertSendResult, AlertError> {
        let taken = || FieldErrors::of("id", "belongs to another object");
        let row = self.row(id)?.filter(|row| row.own).ok_or_else(taken)?;
        let entry = self.entry_of(&self.reader(by), &row)?.ok_or_else(taken)?;
        let warnings = vec!["an alert with this id was sent before; nothing was sent again".to_owned()];
        let recipients = self.names_of(&row.recipients);
        let queued = self.publisher.still_queued(id).map_err(ServiceError::from)?;
        Ok(AlertSendResult { id: entry.id, version: entry.version, recipients, queued, warnings })
    }

    fn send_next(
        &self,
        by: &AlertAuthor,
        id: &ObjectUuid,
        next: impl FnOnce(&mut AlertFormParser, Alert) -> Alert,
    ) -> Result<AlertSendResult, AlertError> {
        let _writing = self.writing.lock();
        let entry = self.entry(&self.reader(by), id)?.ok_or_else(no_alert)?;
        if !entry.own {
            let error = ServiceError::usage("only the hub that sent an alert can update or clear it");
            return Err(error.hint("send that hub a request with `cresset alert ask`").into());
        }
        self.check_changes(by, id)?;
        if entry.cleared {
            let error = ServiceError::usage("the all-clear has already been given for this alert");
            return Err(error.hint("send a new alert").into());
        }
        let view = self.publisher.local_version(id).map_err(ServiceError::from)?.and_then(|(_, view)| view);
        let before = view.as_ref().and_then(Alert::from_view).ok_or_else(no_alert)?;
        let floor = view.as_ref().and_then(|view| Some(view.units().first()?.marking.clone()));
        let mut composer = AlertFormParser::new(self.now());
        let alert = next(&mut composer, before);
        composer.faults.into_result()?;
        if entry.early_warning {
            self.publisher.check_ready().map_err(not_sent)?;
            if self.needs_second_person(&alert, floor.as_ref())? {
                return Err(not_sent(NEEDS_SECOND_PERSON).into());
            }
        }
        let mut addressing = self.publisher.last_order(id)?.addressing;
        let snapshot = self.hub.membership();
        addressing.to.retain(|hub| snapshot.roster.hub(hub).is_some());
        let release = self.plan(&alert, floor.as_ref(), urgent(ALERT_MEDIA_TYPE, addressing))?;
        if let Some(field) = identifying_fields(&release).first().filter(|_| entry.early_warning) {
            let reason = "may identify a victim or a person, which an early warning must not";
            return Err(FieldErrors::of(field, reason).into());
        }
        Ok(self.release(by, release)?)
    }
}

/// Checks the baseline policy's addressing rules before planning, so that the error can name the form field.
pub(crate) fn check_addressed(tlp: Tlp, addressing: &Addressing, faults: &mut FieldErrors) {
    if tlp == Tlp::Red && addressing.to.is_empty() {
        faults.add("to", "TLP:RED goes only to hubs that are named");
    } else if tlp > Tlp::Green && !addressing.only && faults.reason("groups").is_none() {
        faults.add("to", format!("{tlp} needs named hubs or a sharing group"));
    }
}
