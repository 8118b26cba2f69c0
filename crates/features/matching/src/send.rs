//! Evaluates the release policy for one object, and sends it to the named hubs.

use std::collections::BTreeSet;

use cresset_hub::error::ServiceError;
use cresset_hub::order::PublishParameters;
use cresset_hub::publish::{PlannedPublish, plan_already_marked_object};
use cresset_interop::Format;
use cresset_interop::matching::{MATCH_MEDIA_TYPE, MatchBody, MatchFormat, MatchMessage};
use cresset_policy::Addressing;
use cresset_protocol::ids::{HubId, ObjectUuid};

use crate::service::MatchingService;

/// An object that policy has evaluated, ready for release.
pub(crate) struct OutgoingMatchObject {
    planned: PlannedPublish,
    parameters: PublishParameters,
}

impl MatchingService {
    /// Evaluates policy for a message without scanning its content: it has no text, and random digits cause false positives.
    pub(crate) fn plan_message_release(
        &self,
        id: ObjectUuid,
        body: MatchBody,
        to: BTreeSet<HubId>,
    ) -> Result<OutgoingMatchObject, ServiceError> {
        let document = MatchMessage::new(id, self.hub.now(), body).to_json();
        let parsed = MatchFormat.parse_one(&document).map_err(ServiceError::internal)?;
        drop(document);
        let parameters = build_parameters(MATCH_MEDIA_TYPE, to);
        let planned = plan_already_marked_object(&self.publisher, parsed, &parameters)?.pop();
        let planned = planned.ok_or_else(|| ServiceError::internal("no release plan for the message"))?;
        Ok(OutgoingMatchObject { planned, parameters })
    }

    /// Evaluates policy for an ordinary document, including the usual content checks.
    pub(crate) fn plan_document_release(
        &self,
        media_type: &str,
        document: &[u8],
        to: HubId,
    ) -> Result<OutgoingMatchObject, ServiceError> {
        let parameters = build_parameters(media_type, [to].into());
        Ok(OutgoingMatchObject {
            planned: self.publisher.plan_with_minimum_marking(document, None, &parameters)?,
            parameters,
        })
    }

    pub(crate) fn publish_planned_object(&self, outgoing: OutgoingMatchObject) -> Result<(), ServiceError> {
        self.publisher.release_now(outgoing.planned, &outgoing.parameters).map(drop)
    }

    /// Fails if the hub cannot publish, for example during an emergency stop.
    pub(crate) fn check_can_publish(&self) -> Result<(), ServiceError> {
        let not_yet =
            |reason: String| ServiceError::retryable_error(format!("this hub cannot send at the moment: {reason}"));
        self.publisher.check_ready().map_err(not_yet)
    }
}

impl OutgoingMatchObject {
    /// Returns the reason if policy withholds any part of the object from `hub`.
    pub(crate) fn find_withholding_reason(&self, hub: &HubId) -> Option<String> {
        let plan = &self.planned.plan;
        if plan.audit.needs_second_person() {
            return Some(
                "a rule requires approval by a second person, which private matching does not support".to_owned(),
            );
        }
        let Some(of_hub) = plan.hubs.iter().find(|planned| planned.hub == *hub) else {
            return Some("it is not in the roster".to_owned());
        };
        if of_hub.view.is_some() && of_hub.held.is_empty() {
            return None;
        }

        let rule = of_hub.held.iter().flat_map(|unit| unit.rules.iter()).next();
        Some(rule.map_or_else(|| "no rule permits it".to_owned(), |rule| rule.words.clone()))
    }

    /// Returns the hubs that may receive the object, or an error with the policy reason if there are none.
    pub(crate) fn require_recipients(&self) -> Result<BTreeSet<HubId>, ServiceError> {
        let addressed = &self.parameters.addressing.to;
        let recipients =
            BTreeSet::from_iter(addressed.iter().copied().filter(|hub| self.find_withholding_reason(hub).is_none()));
        if !recipients.is_empty() {
            return Ok(recipients);
        }
        Err(match addressed.first().and_then(|hub| self.find_withholding_reason(hub)) {
            Some(reason) => ServiceError::usage_error(format!("policy denies release to every hub: {reason}"))
                .with_hint("`cresset policy show` lists the rules in force"),
            None => ServiceError::usage_error("no other active hub has the roster role `matching`")
                .with_hint("the officers assign the role with `cresset-pki roster next --roles HUB=matching`"),
        })
    }
}

fn build_parameters(media_type: &str, to: BTreeSet<HubId>) -> PublishParameters {
    let addressing = Addressing { to, only: true, ..Addressing::default() };
    PublishParameters { addressing, media_type: Some(media_type.to_owned()), ..PublishParameters::default() }
}
