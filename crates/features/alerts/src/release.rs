//! Addresses, plans and releases one document, and reports what policy withheld.

use std::collections::{BTreeMap, BTreeSet};

use cresset_hub::access::AccessAction;
use cresset_hub::error::ServiceError;
use cresset_hub::order::PublishParameters;
use cresset_hub::publish::PlannedPublish;
use cresset_hub::publish::request::PublishQuery;
use cresset_interop::Warning;
use cresset_interop::alert::FieldErrors;
use cresset_policy::Addressing;
use cresset_policy::plan::{HeldUnit, HubPlan};
use cresset_protocol::ids::HubId;
use cresset_protocol::object::marking::Marking;
use serde::Serialize;

use crate::author::AlertAuthor;
use crate::compose::words;
use crate::error::not_sent;
use crate::service::AlertService;
use crate::views::AlertSendResult;

/// An alert or message whose recipients policy has determined, but which is not sent yet.
pub(crate) struct AlertRelease {
    pub(crate) planned: PlannedPublish,
    order: PublishParameters,
}

/// Builds an urgent publish request. Urgent objects also reach hubs whose low contribution tier would otherwise exclude them.
pub(crate) fn urgent(media_type: &str, addressing: Addressing) -> PublishParameters {
    let media_type = Some(media_type.to_owned());
    PublishParameters { addressing, urgent: true, media_type, ..PublishParameters::default() }
}

pub(crate) fn only(to: impl IntoIterator<Item = HubId>) -> Addressing {
    Addressing { to: to.into_iter().collect(), only: true, ..Addressing::default() }
}

impl AlertService {
    /// Resolves hub and group names. If any are given, they are the only recipients.
    pub(crate) fn address(&self, to: &[String], groups: &[String], faults: &mut FieldErrors) -> Addressing {
        let joined = |list: &[String]| Some(words(list, str::to_owned).join(","));
        let mut resolve = |field, query| {
            let order = self.publisher.order(&query).map_err(|error| faults.add(field, error.message));
            order.map(|order| order.addressing).unwrap_or_default()
        };
        let to = resolve("to", PublishQuery { to: joined(to), ..PublishQuery::default() }).to;
        let groups = resolve("groups", PublishQuery { group: joined(groups), ..PublishQuery::default() }).groups;
        if to.contains(&self.hub.id()) {
            faults.add("to", "must not include this hub");
        }
        Addressing { only: !to.is_empty() || !groups.is_empty(), to, groups }
    }

    pub(crate) fn plan(
        &self,
        document: &impl Serialize,
        floor: Option<&Marking>,
        order: PublishParameters,
    ) -> Result<AlertRelease, ServiceError> {
        let document = serde_json::to_vec(document).map_err(ServiceError::internal)?;
        let planned = self.publisher.plan_above(&document, floor, &order)?;
        // Alerts have no review queue, so the author gets an error and can correct the text.
        let mut warnings = planned.parsed.warnings.iter().filter(|_| planned.plan.releases_nothing());
        if let Some(Warning::Sign { place, sign, .. }) = warnings.find(|it| matches!(it, Warning::Sign { .. })) {
            return Err(not_sent(format!("{place} {sign}"))
                .hint("send it with the label that the text asks for, or reword the text"));
        }
        Ok(AlertRelease { planned, order })
    }

    pub(crate) fn check_reaches(&self, release: &AlertRelease) -> Result<(), ServiceError> {
        if !release.planned.plan.releases_nothing() {
            return Ok(());
        }
        let reasons = self.withheld(release);
        Err(not_sent(if reasons.is_empty() {
            "policy allows no other hub to receive it".to_owned()
        } else {
            reasons.join("; ")
        }))
    }

    /// Publishes the release. Units that no other hub may receive are still stored locally.
    pub(crate) fn release(&self, by: &AlertAuthor, release: AlertRelease) -> Result<AlertSendResult, ServiceError> {
        let id = release.planned.plan.object;
        let version = release.planned.plan.version.0;
        let recipients = self.names_of(release.recipients());
        let queued = self.publisher.queued(&release.planned);
        let warnings = self.withheld(&release);
        let AlertRelease { mut planned, order } = release;
        planned.keep_at_home = true;
        self.publisher.release_now(planned, &order)?;
        // The alert is already sent, so do not return an error. The background task logs any missing steps.
        let recorded = self.reader(by).record(AccessAction::Published, &id).map_err(ServiceError::from);
        if let Err(error) = recorded.and(self.log_steps()) {
            tracing::warn!(object = %id.hyphenated(), %error, "the alert was sent, but not all of its records could be written yet");
        }
        Ok(AlertSendResult { id: id.hyphenated(), version, recipients, queued, warnings })
    }

    /// Describes what is withheld from the intended recipients and why, with one sentence per field and reason.
    pub(crate) fn withheld(&self, release: &AlertRelease) -> Vec<String> {
        let plan = &release.planned.plan;
        let addressing = &release.order.addressing;
        let snapshot = self.hub.membership();
        let groups = addressing.groups.iter().filter_map(|group| snapshot.groups.get(group));
        let members: BTreeSet<&HubId> = groups.flat_map(|group| &group.members).collect();
        let is_meant = |hub: &&HubPlan| {
            addressing.to.contains(&hub.hub)
                || (snapshot.may_receive(&hub.hub) && (!addressing.only || members.contains(&hub.hub)))
        };
        let mut hubs = BTreeMap::<(String, String), Vec<String>>::new();
        for hub in plan.hubs.iter().filter(is_meant) {
            let held = hub.held.iter().take(if hub.view.is_some() { usize::MAX } else { 1 });
            for unit in held {
                let field = plan.units.get(unit.unit as usize).filter(|_| hub.view.is_some());
                let what = field.map_or("everything".to_owned(), |field| format!("`{}`", field.type_name));
                hubs.entry((what, reason(unit))).or_default().push(hub.country.to_string());
            }
        }
        let sentence = |((what, reason), mut hubs): ((String, String), Vec<String>)| {
            hubs.sort();
            format!("{what} is withheld from {}: {reason}", hubs.join(", "))
        };
        hubs.into_iter().map(sentence).collect()
    }
}

impl AlertRelease {
    pub(crate) fn recipients(&self) -> impl Iterator<Item = &HubId> {
        self.planned.plan.views.iter().flat_map(|view| &view.hubs)
    }
}

fn reason(unit: &HeldUnit) -> String {
    match unit.rules.first() {
        // The rule's own text promises a review, but alerts have no review queue.
        Some(rule) if rule.id == "unknown-role-review" => {
            "it may identify a person or an internal host; leave that out, or put it in a related object".to_owned()
        }
        rule => rule.map(|rule| rule.words.clone()).unwrap_or_default(),
    }
}
