//! The early warning of a large-scale incident for the CSIRTs network and EU-CyCLONe (Regulation 2025/38, article 7).
//!
//! An early warning is a separate alert that forwards another one. Members with those roles receive it like any alert. The
//! notification service delivers it to the configured channels and reports each delivery to this crate.

use std::sync::Arc;

use cresset_hub::access::AuthorisedView;
use cresset_hub::error::ServiceError;
use cresset_hub::text::format_utc_time;
use cresset_hub::withdrawal::LocalWithdrawalRequest;
use cresset_interop::alert::{ALERT_MEDIA_TYPE, Alert, AlertKind, SECTORS};
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::marking::{IdentifierRole, Marking, Tlp};

use crate::author::AlertAuthor;
use crate::error::{AlertError, alert_not_found_error, not_sent_error};
use crate::forms::{
    EarlyWarningForm, UpdateForm, default_acknowledgement_deadline, new_time_ordered_id, trim_non_empty,
};
use crate::release::{AlertRelease, build_exclusive_addressing, build_urgent_parameters};
use crate::service::AlertService;
use crate::views::{AlertSendResult, EarlyWarningChannel, EarlyWarningDraft};

/// The roster roles of the members that get early warnings.
pub const EARLY_WARNING_ROLES: [&str; 2] = ["csirts-network", "eu-cyclone"];

pub(crate) const NEEDS_SECOND_PERSON: &str =
    "policy requires approval by a second person for this label, and early warnings cannot wait for approval";

impl AlertService {
    /// Sets the configured addresses that early warnings are delivered to.
    pub fn set_early_warning_channels(&self, channels: Vec<EarlyWarningChannel>) {
        *self.channels.lock() = channels;
    }

    /// Fails with the reason if nothing may be delivered to a channel now, for example during an emergency stop.
    pub fn check_channel_delivery_allowed(&self) -> Result<(), String> {
        self.publisher.check_ready()
    }

    /// Drafts the early warning for an alert, with its recipients. Nothing is sent.
    pub async fn prepare_early_warning(
        self: &Arc<Self>,
        author: &AlertAuthor,
        alert: ObjectUuid,
        form: EarlyWarningForm,
    ) -> Result<EarlyWarningDraft, AlertError> {
        if !author.may_acknowledge() {
            author.check_may_send()?;
        }
        let author = author.clone();
        self.run_blocking_with_service(move |alerts| Ok(alerts.draft_and_plan_early_warning(&author, &alert, &form)?.0))
            .await
    }

    pub async fn send_early_warning(
        self: &Arc<Self>,
        author: &AlertAuthor,
        alert: ObjectUuid,
        form: EarlyWarningForm,
    ) -> Result<AlertSendResult, AlertError> {
        author.check_may_send()?;
        author.check_alert_role()?;
        let author = author.clone();
        self.run_blocking_with_service(move |alerts| {
            let _writing = alerts.writing.lock();
            let (draft, release) = alerts.draft_and_plan_early_warning(&author, &alert, &form)?;
            if let Some(obstacle) = draft.obstacle {
                return Err(not_sent_error(obstacle).into());
            }
            Ok(AlertSendResult { warnings: draft.withheld, ..alerts.record_owner_and_publish(&author, release)? })
        })
        .await
    }

    /// Drafts and plans the early warning for the alert `id`. If it may not be sent, the draft's `obstacle` says
    /// why.
    ///
    /// An early warning forwards an alert about a large-scale incident to the EU's crisis networks. It reaches them
    /// as member hubs, or through mail and webhook channels. Nothing is sent here.
    fn draft_and_plan_early_warning(
        &self,
        author: &AlertAuthor,
        id: &ObjectUuid,
        form: &EarlyWarningForm,
    ) -> Result<(EarlyWarningDraft, AlertRelease), AlertError> {
        // Load the alert. Its TLP label and handling rules are the `floor`: the warning may not be less restricted.
        let opened = self.reader(author).get(id).map_err(ServiceError::from)?.ok_or_else(alert_not_found_error)?;
        let source = Alert::from_view(opened.view()).ok_or_else(alert_not_found_error)?;
        let floor = opened.view().units().first().ok_or_else(alert_not_found_error)?.marking.clone();
        let now = self.now();
        let members = self.list_early_warning_recipient_hubs();

        // Only members can acknowledge, so a warning that goes to channels alone has no deadline.
        let acknowledge_by =
            if members.is_empty() { None } else { default_acknowledgement_deadline(source.severity, now) };
        let mut warning = Alert { acknowledge_by, ..compose_warning(&source, form, opened.handle().stored.0) };
        warning.faults().into_result()?;

        // Work out which member hubs would get it, after clearing optional fields that may identify a victim or a
        // person. `withheld` collects explanations of what is left out, for the sender to read.
        let (release, mut withheld) = self.redact_and_plan_warning(&mut warning, &floor, members)?;

        // Channels lead out of the hub, so policy must also allow the alert to be shown externally.
        let is_permitted = self.is_visible_externally(&opened)?;
        let channels = self.select_channels_and_explain_exclusions(warning.tlp, is_permitted, &mut withheld);
        let hubs = self.list_sorted_hub_names(release.recipients());

        // Show how long ago the incident became known.
        let elapsed_s = now.saturating_sub(warning.aware_at.unwrap_or(now));
        let mut draft = EarlyWarningDraft { warning, elapsed_s, hubs, channels, withheld, obstacle: None };

        // Report the first obstacle only: the warning would disclose too much, the alert cannot be forwarded (for
        // example, it already was), or the warning needs a second approval or has no recipient.
        draft.obstacle = if let Some(obstacle) = find_disclosure_obstacle(&release, &floor) {
            Some(obstacle)
        } else if let Some(obstacle) = self.find_early_warning_obstacle(id, &source, self.is_authored_here(&opened))? {
            Some(obstacle)
        } else {
            self.find_delivery_obstacle(&draft, &floor)?
        };
        Ok((draft, release))
    }

    /// Plans the release of `warning`, and describes what is withheld.
    ///
    /// Channels receive the object as stored here, so the fields that policy would withhold from every hub are removed.
    fn redact_and_plan_warning(
        &self,
        warning: &mut Alert,
        floor: &Marking,
        members: Vec<HubId>,
    ) -> Result<(AlertRelease, Vec<String>), ServiceError> {
        let parameters = build_urgent_parameters(ALERT_MEDIA_TYPE, build_exclusive_addressing(members));
        let trial = self.plan_release(warning, Some(floor), parameters.clone())?;
        let mut withheld = Vec::new();
        for field in find_identifying_fields(&trial) {
            if clear_optional_field(warning, &field) {
                withheld.push(format!("`{field}` is left out: it may identify a victim or a person"));
            }
        }

        let release = self.plan_release(warning, Some(floor), parameters)?;
        withheld.extend(self.describe_withheld_parts(&release));
        Ok((release, withheld))
    }

    /// Whether policy would show the alert to an external recipient. Only then do channels get the warning.
    fn is_visible_externally(&self, alert: &AuthorisedView) -> Result<bool, ServiceError> {
        let visibility = self.reader(&AlertAuthor::external_recipient()).resolve_visibility(alert.handle())?;
        Ok(visibility.grant().is_some())
    }

    /// Says why a draft cannot go out, if it needs approval or has no recipient.
    fn find_delivery_obstacle(
        &self,
        draft: &EarlyWarningDraft,
        floor: &Marking,
    ) -> Result<Option<String>, ServiceError> {
        if self.needs_second_approval(&draft.warning, Some(floor))? {
            return Ok(Some(NEEDS_SECOND_PERSON.to_owned()));
        }
        if draft.hubs.is_empty() && draft.channels.is_empty() {
            let roles = EARLY_WARNING_ROLES.join(" or ");
            return Ok(Some(format!(
                "the early warning has no recipient; it needs a member with the roster role {roles}, or a channel for `early-warning` whose ceiling allows {}",
                draft.warning.tlp
            )));
        }
        Ok(None)
    }

    /// Says why the alert `source` cannot be forwarded as an early warning now, if it cannot.
    fn find_early_warning_obstacle(
        &self,
        id: &ObjectUuid,
        source: &Alert,
        is_own: bool,
    ) -> Result<Option<String>, ServiceError> {
        let sent =
            self.lock_and_refresh_index()?.iter_early_warnings_about(id).find(|row| row.own && !row.cleared).cloned();
        if source.warns_of.is_some() {
            return Ok(Some("this alert is already an early warning".to_owned()));
        }
        if source.cleared {
            return Ok(Some("the all-clear has already been given for this alert".to_owned()));
        }

        if let Some(sent) = sent {
            let id = sent.id().hyphenated();
            let at = format_utc_time(sent.handle.stored.0);
            return Ok(Some(format!("early warning {id} was sent at {at}; update that one")));
        }

        let tlp = source.tlp;
        if !is_own && tlp > Tlp::Green {
            return Ok(Some(format!(
                "another hub's {tlp} alert must not be passed on; ask that hub to send the early warning"
            )));
        }
        Ok(self.publisher.check_ready().err())
    }

    /// Whether policy requires a second person's approval to send this warning to any hub. Policy does not see mail and webhook
    /// channels, so without this check a warning that goes only to channels would need no approval.
    pub(crate) fn needs_second_approval(&self, warning: &Alert, floor: Option<&Marking>) -> Result<bool, ServiceError> {
        let others = self.hub.membership().active_hubs().into_iter().map(|hub| hub.id).collect::<Vec<_>>();
        let everybody = build_exclusive_addressing(others.into_iter().filter(|hub| *hub != self.hub.id()));
        Ok(self
            .plan_release(warning, floor, build_urgent_parameters(ALERT_MEDIA_TYPE, everybody))?
            .planned
            .plan
            .audit
            .needs_second_person())
    }

    /// Withdraws this hub's early warnings for withdrawn alerts, because a warning repeats the alert's text.
    pub(crate) fn withdraw_orphaned_warnings(&self) -> Result<(), ServiceError> {
        let index = self.lock_and_refresh_index()?;
        let mut orphans = Vec::new();
        for row in index.alerts.values().filter(|row| row.own) {
            if let Some(alert) = row.warns_of
                && !index.alerts.contains_key(&alert)
            {
                orphans.push((row.id(), alert));
            }
        }
        drop(index);

        for (uuid, alert) in orphans {
            if let Some(class) = self.withdrawals.latest_withdrawal_class(&alert)? {
                let reason = format!("the alert {} that it passes on was withdrawn", alert.hyphenated());
                self.withdrawals.withdraw(&LocalWithdrawalRequest { uuid, class, reason, by: "alerts".to_owned() })?;
            }
        }
        Ok(())
    }

    /// Sends the all-clear of this hub's early warnings whose alerts have ended. Their recipients may not have the alert.
    pub(crate) fn clear_ended_warnings(&self) -> Result<(), ServiceError> {
        let _writing = self.writing.lock();
        let index = self.lock_and_refresh_index()?;
        let ended = index.alerts.values().filter(|row| row.own && row.cleared && !row.is_all_clear);
        let ended = Vec::from_iter(ended.map(|row| row.id()));
        drop(index);

        for id in ended {
            let sent = self.publish_next_version(&AlertAuthor::service(), &id, |parser, before| Alert {
                cleared: true,
                ..parser.build_updated_alert(before, &UpdateForm::default())
            });
            match sent.map_err(ServiceError::from) {
                Ok(_) => {}
                Err(error) if self.publisher.check_ready().is_err() => return Err(error),
                // Policy forbids it. That must not hold up the others, or the receipts.
                Err(error) => tracing::warn!(warning = %id.hyphenated(), %error, "cannot send the all-clear"),
            }
        }
        Ok(())
    }

    fn list_early_warning_recipient_hubs(&self) -> Vec<HubId> {
        let snapshot = self.hub.membership();
        let others = snapshot.active_hubs().into_iter().filter(|hub| hub.id != self.hub.id());
        let members = others.filter(|hub| EARLY_WARNING_ROLES.iter().any(|role| hub.roles.contains(*role)));
        members.map(|hub| hub.id).collect()
    }

    fn select_channels_and_explain_exclusions(
        &self,
        tlp: Tlp,
        is_permitted: bool,
        withheld: &mut Vec<String>,
    ) -> Vec<String> {
        let mut open = Vec::new();
        for EarlyWarningChannel { name, ceiling } in self.channels.lock().iter() {
            let outcome = if tlp == Tlp::Red {
                "no content: TLP:RED goes to members only".to_owned()
            } else if tlp > *ceiling {
                format!("no content: its ceiling is {ceiling}")
            } else if !is_permitted {
                "nothing: policy withholds this warning from constituents that have no sector".to_owned()
            } else {
                open.push(name.clone());
                continue;
            };
            withheld.push(format!("channel `{name}` gets {outcome}"));
        }
        open
    }
}

/// Says why a warning would disclose too much, if it would.
fn find_disclosure_obstacle(release: &AlertRelease, floor: &Marking) -> Option<String> {
    if let Some(field) = find_identifying_fields(release).first() {
        return Some(format!("`{field}` may identify a victim or a person; reword it"));
    }
    if has_release_limits(floor) {
        return Some("the alert is limited to certain countries, hubs or groups, so it cannot be passed on".to_owned());
    }
    None
}

/// Builds an early warning, without a deadline, from the alert `source` and the changes in `form`.
fn compose_warning(source: &Alert, form: &EarlyWarningForm, stored_at: u64) -> Alert {
    let mut warning = Alert {
        id: new_time_ordered_id().hyphenated(),
        version: 1,
        kind: AlertKind::EarlyWarning,
        cleared: false,
        title: trim_non_empty(&form.title).unwrap_or(&source.title).to_owned(),
        description: trim_non_empty(&form.description).unwrap_or(&source.description).to_owned(),
        note: form.note.trim().to_owned(),
        aware_at: source.aware_at.or(Some(stored_at)),
        acknowledge_by: None,
        warns_of: Some(source.id.clone()),
        ..source.clone()
    };

    // Drop sectors that this software version does not know, and a sensor report that policy has partly withheld.
    warning.sectors.retain(|sector| SECTORS.contains(&sector.as_str()));
    warning.sensor.take_if(|sensor| sensor.geometry.is_none() || sensor.kind.is_empty());
    warning
}

/// Returns the fields in which the detectors identified someone other than an attacker.
pub(crate) fn find_identifying_fields(release: &AlertRelease) -> Vec<String> {
    let units = release.planned.plan.units.iter();
    let found = units.filter(|unit| unit.marking.identifier_role > Some(IdentifierRole::Attacker));
    found.map(|unit| unit.type_name.to_string()).collect()
}

/// Clears `field` if it is an optional field copied from the alert. Returns whether it was cleared.
fn clear_optional_field(warning: &mut Alert, field: &str) -> bool {
    match (field, &mut warning.sensor) {
        ("description", _) => warning.description.clear(),
        ("asset", Some(sensor)) => sensor.asset.clear(),
        ("imagery", Some(sensor)) => sensor.imagery.clear(),
        _ => return false,
    }
    true
}

/// Whether the marking limits release to certain sharing groups, countries or hubs.
pub fn has_release_limits(marking: &Marking) -> bool {
    marking.groups.is_some()
        || marking.releasable_to.is_some()
        || marking.releasable_to_hubs.is_some()
        || !marking.not_releasable_to.is_empty()
        || !marking.not_releasable_to_hubs.is_empty()
}
