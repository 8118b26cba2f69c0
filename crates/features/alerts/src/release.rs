//! Addresses, plans and releases one document, and reports what policy withheld.

use std::collections::{BTreeMap, BTreeSet};

use cresset_hub::access::AccessAction;
use cresset_hub::error::ServiceError;
use cresset_hub::order::PublishParameters;
use cresset_hub::publish::PlannedPublish;
use cresset_hub::publish::queued::{QueueReason, QueuedRecipient};
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::{LeafState, Outcome};
use cresset_interop::Warning;
use cresset_interop::alert::FieldErrors;
use cresset_policy::Addressing;
use cresset_policy::plan::{HeldUnit, HubPlan};
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::marking::Marking;
use serde::Serialize;

use crate::author::AlertAuthor;
use crate::error::not_sent_error;
use crate::forms::parse_comma_lists;
use crate::service::AlertService;
use crate::views::{AlertSendResult, HubName};

/// An alert or message whose recipients policy has determined, but which is not sent yet.
pub(crate) struct AlertRelease {
    pub(crate) planned: PlannedPublish,
    document: Vec<u8>,
    parameters: PublishParameters,
}

/// Builds an urgent publish request. Urgent objects also reach hubs whose low contribution tier would otherwise exclude them.
pub(crate) fn build_urgent_parameters(media_type: &str, addressing: Addressing) -> PublishParameters {
    let media_type = Some(media_type.to_owned());
    PublishParameters { addressing, urgent: true, media_type, ..PublishParameters::default() }
}

pub(crate) fn build_exclusive_addressing(to: impl IntoIterator<Item = HubId>) -> Addressing {
    Addressing { to: to.into_iter().collect(), only: true, ..Addressing::default() }
}

impl AlertService {
    /// Resolves hub and group names. If any are given, they are the only recipients.
    pub(crate) fn resolve_recipients(&self, to: &[String], groups: &[String], faults: &mut FieldErrors) -> Addressing {
        let joined = |list: &[String]| Some(parse_comma_lists(list, str::to_owned).join(","));
        let mut resolve = |field, query| {
            let order = self.publisher.resolve_parameters(&query).map_err(|error| faults.add(field, error.message));
            order.map_or_default(|order| order.addressing)
        };
        let to = resolve("to", PublishQuery { to: joined(to), ..PublishQuery::default() }).to;
        let groups = resolve("groups", PublishQuery { group: joined(groups), ..PublishQuery::default() }).groups;
        if to.contains(&self.hub.id()) {
            faults.add("to", "must not include this hub");
        }
        Addressing { only: !to.is_empty() || !groups.is_empty(), to, groups, ceiling: None }
    }

    pub(crate) fn plan_release(
        &self,
        document: &impl Serialize,
        floor: Option<&Marking>,
        parameters: PublishParameters,
    ) -> Result<AlertRelease, ServiceError> {
        let document = serde_json::to_vec(document).map_err(ServiceError::internal)?;
        let planned = self.publisher.plan_with_minimum_marking(&document, floor, &parameters)?;

        // The author can correct the text sooner than a reviewer could answer.
        if planned.plan.releases_nothing() {
            for warning in &planned.parsed.warnings {
                if let Warning::Sign { place, sign, .. } = warning {
                    let error = not_sent_error(format!("{place} {sign}"));
                    return Err(error.with_hint("send it with the label that the text asks for, or reword the text"));
                }
            }
        }
        Ok(AlertRelease { planned, document, parameters })
    }

    pub(crate) fn check_has_recipients(&self, release: &AlertRelease) -> Result<(), ServiceError> {
        if !release.planned.plan.releases_nothing() {
            return Ok(());
        }
        let reasons = self.describe_withheld_parts(release);
        Err(not_sent_error(if reasons.is_empty() {
            "policy allows no other hub to receive it".to_owned()
        } else {
            reasons.join("; ")
        }))
    }

    /// Publishes the release, or lets it wait for a second person. Units that no other hub may receive are still stored locally.
    pub(crate) fn publish_release(
        &self,
        author: &AlertAuthor,
        release: AlertRelease,
    ) -> Result<AlertSendResult, ServiceError> {
        let id = release.planned.plan.object;
        let version = release.planned.plan.version.0;
        let mut recipients = self.list_sorted_hub_names(release.recipients());
        let warnings = self.describe_withheld_parts(&release);

        let AlertRelease { planned, document, parameters } = release;
        let published = self.publisher.release_or_wait(document, planned, &parameters, author.user())?;
        let is_unsigned = published.release.is_some_and(|leaf| leaf.state == LeafState::Pending);
        let waiting = if published.outcome == Outcome::Waiting && !is_unsigned { published.waiting } else { None };
        let mut queued = published.queued;
        if waiting.is_some() {
            recipients.clear();
            queued.clear();
        } else {
            self.record_sending(author, &id);
        }

        // Those that are not queued for another reason wait for the signature.
        if is_unsigned {
            for HubName { country, domain } in recipients.iter().cloned() {
                if !queued.iter().any(|hub| hub.domain == domain) {
                    queued.push(QueuedRecipient { country, domain, reason: QueueReason::Unsigned });
                }
            }
        }
        Ok(AlertSendResult { id: id.hyphenated(), version, recipients, queued, waiting, warnings })
    }

    /// Publishes a receipt or an acknowledgement. Those say when something happened, so they never wait for a person.
    pub(crate) fn publish_reply(&self, author: &AlertAuthor, release: AlertRelease) -> Result<(), ServiceError> {
        let mut planned = release.planned;
        let id = planned.plan.object;
        planned.store_unreleased = true;
        self.publisher.release_now(planned)?;
        self.record_sending(author, &id);
        Ok(())
    }

    /// The object is already sent, so a failure is no error. The background task logs any missing steps.
    fn record_sending(&self, author: &AlertAuthor, id: &ObjectUuid) {
        let recorded =
            self.reader(author).write_access_log_entry(AccessAction::Published, id).map_err(ServiceError::from);
        if let Err(error) = recorded.and(self.log_pending_alert_steps()) {
            tracing::warn!(object = %id.hyphenated(), %error, "the alert was sent, but not all of its records could be written yet");
        }
    }

    /// Describes what is withheld from the intended recipients and why, with one sentence per field and reason.
    pub(crate) fn describe_withheld_parts(&self, release: &AlertRelease) -> Vec<String> {
        let addressing = &release.parameters.addressing;
        let snapshot = self.hub.membership();
        let groups = addressing.groups.iter().filter_map(|group| snapshot.groups.get(group));
        let members: BTreeSet<&HubId> = groups.flat_map(|group| &group.members).collect();

        let mut countries_by_cause = BTreeMap::<_, Vec<String>>::new();
        for hub in &release.planned.plan.hubs {
            let is_in_audience = snapshot.may_receive(&hub.hub) && (!addressing.only || members.contains(&hub.hub));
            if !is_in_audience && !addressing.to.contains(&hub.hub) {
                continue;
            }
            for cause in release.list_withheld_parts(hub) {
                countries_by_cause.entry(cause).or_default().push(hub.country.to_string());
            }
        }

        let mut sentences = Vec::new();
        for ((part, reason), mut countries) in countries_by_cause {
            countries.sort();
            sentences.push(format!("{part} is withheld from {}: {reason}", countries.join(", ")));
        }
        sentences
    }
}

impl AlertRelease {
    /// Names each part that is withheld from `hub`, with the reason.
    fn list_withheld_parts(&self, hub: &HubPlan) -> Vec<(String, String)> {
        // For a hub that gets nothing at all, the first reason is enough.
        let gets_something = hub.view.is_some();
        let reasons_max = if gets_something { usize::MAX } else { 1 };

        let mut parts = Vec::new();
        for unit in hub.held.iter().take(reasons_max) {
            let part = match self.planned.plan.units.get(unit.unit as usize) {
                Some(field) if gets_something => format!("`{}`", field.type_name),
                _ => "everything".to_owned(),
            };
            parts.push((part, describe_withholding_reason(unit)));
        }
        parts
    }

    pub(crate) fn recipients(&self) -> impl Iterator<Item = &HubId> {
        self.planned.plan.views.iter().flat_map(|view| &view.hubs)
    }
}

fn describe_withholding_reason(unit: &HeldUnit) -> String {
    match unit.rules.first() {
        // The rule's own text promises a review, but only the author can change an alert.
        Some(rule) if rule.id == "unknown-role-review" => {
            "it may identify a person or an internal host; leave that out, or put it in a related object".to_owned()
        }
        rule => rule.map_or_default(|rule| rule.words.clone()),
    }
}
