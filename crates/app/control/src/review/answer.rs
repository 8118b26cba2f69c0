//! Answering the questions of a review case.

use cresset_api::caller::Caller;
use cresset_api::orders::reason_of;
use cresset_hub::error::ServiceError;
use cresset_hub::order::PublishParameters;
use cresset_hub::publish::intake::IntakeOptions;
use cresset_hub::publish::submit::{PublishMode, ReleaseRequest, options};
use cresset_hub::publish::{self, MarkingAnswers, PublishError};
use cresset_hub::review::{self, AppliedAnswer, LocalReviewCase, ReviewQueueCase, ReviewerAnswer};
use cresset_interop::{CorrectedDocument, Format};
use cresset_policy::Overrides;
use cresset_protocol::ids::ObjectVersion;
use cresset_protocol::object::marking::IdentifierRole;

use super::ReviewService;
use super::types::{AnsweredCase, ReviewAnswerRequest};

impl ReviewService {
    /// Applies a reviewer's answer to one of this hub's objects, and publishes the next version.
    pub async fn answer_case(
        &self,
        caller: Caller,
        request: ReviewAnswerRequest,
    ) -> Result<AnsweredCase, ServiceError> {
        let uid = caller.person()?;
        let reason = reason_of(request.reason.clone())?;
        let options = options(request.label.as_deref(), request.distribution.as_deref())?;
        let answer = answer_of(&request, options)?;
        let (number, case) = self.find_case(request.id)?;
        let ReviewQueueCase::Own(own) = &case else {
            return Err(ServiceError::usage("that is another hub's object; only its owner can correct it")
                .hint("use `cresset review release` or `cresset review drop`"));
        };
        if options.distribution.is_some() && !own.asks_distribution() {
            return Err(ServiceError::usage(
                "--distribution applies only to an operator's own file that is held because of its distribution",
            )
            .hint(format!("`cresset review show {}` lists the open questions", request.id)));
        }
        let native = self.document(number)?;
        let format = self.publisher.format(own.order.media_type.as_deref());
        let mut markings = MarkingAnswers::default();
        let AppliedAnswer { corrected: CorrectedDocument { native, at_the_source }, version, remembered } =
            match &answer {
                Some(answer) => {
                    let parsed = publish::read_with_warnings(&self.publisher, format, &native)?;
                    let answered = review::answer(&self.review, format, own, (&native, &parsed), answer)?;
                    markings = MarkingAnswers::of(&answered.corrected.native, &parsed.warnings);
                    answered
                }
                None => {
                    let corrected = CorrectedDocument { native, at_the_source: String::new() };
                    AppliedAnswer { corrected, version: own.version, remembered: None }
                }
            };
        let widen = options.distribution.map(|level| format!("set the event's distribution to {level}"));
        let changes: Vec<String> =
            Some(at_the_source).filter(|change| !change.is_empty()).into_iter().chain(widen).collect();
        let at_the_source = changes.join(" and ");
        let without_label = IntakeOptions { label: None, ..options };
        let (native, order) = self.publisher.take_in(native, without_label, caller.uid, own.order.clone()).await?;
        let (before, after) = remembered.unzip();
        after.iter().try_for_each(|answers| answers.save(&self.store, &own.uuid))?;
        if request.document {
            self.record_case(uid, reason, &said(&request), &case);
            let document = String::from_utf8(native).map_err(ServiceError::internal)?;
            return Ok(AnsweredCase { at_the_source, document: Some(document), published: None });
        }
        let terms = PublishMode::Order(with_overrides(format, order, own, (&native, version), options, &request, uid)?);
        let publish =
            ReleaseRequest { native: native.into(), terms, publisher: caller.uid, hold_s: None, keep_at_home: false };
        markings.save(&self.publisher)?;
        let published = self.publisher.release(publish).await;
        // Roll back a rejected answer, so that it does not affect the next publish.
        before.iter().filter(|_| published.is_err()).try_for_each(|answers| answers.save(&self.store, &own.uuid))?;
        let published = published.or_else(|error| markings.discard(&self.publisher).and(Err(error)))?;
        self.record_case(uid, reason, &said(&request), &case);
        let publisher = self.publisher.clone();
        let answered = own.uuid;
        let released = cresset_tasks::spawn_blocking(move || markings.release_waiting(&publisher, &answered)).await;
        released.map_err(|_| ServiceError::internal("the publishing task ended unexpectedly"))??;
        Ok(AnsweredCase { at_the_source, document: None, published: Some(published) })
    }
}

/// Adds all manual overrides to the release record: those of this answer and those of the original publish.
fn with_overrides(
    format: &dyn Format,
    mut order: PublishParameters,
    case: &LocalReviewCase,
    (native, least): (&[u8], ObjectVersion),
    options: IntakeOptions,
    request: &ReviewAnswerRequest,
    user: u32,
) -> Result<PublishParameters, ServiceError> {
    let events = format.summarise(native).map_err(PublishError::from)?;
    let version = events.first().and_then(|event| event.timestamp).map_or(least, ObjectVersion).max(least);
    let amended = order.amendments.entry((case.uuid, version)).or_default();
    let before = case.overrides.unwrap_or_default();
    let now = amended.overrides.unwrap_or_default();
    let label = options.label.or(before.label);
    let distribution = now.distribution.or(before.distribution);
    if label.is_some() || distribution.is_some() || request.false_alarm {
        let stated_version = Some(before.stated_version.unwrap_or(case.version)).filter(|stated| *stated != version);
        let user = if options == IntakeOptions::default() && !request.false_alarm { before.user } else { Some(user) };
        amended.overrides = Some(Overrides { label, distribution, stated_version, user });
    }
    Ok(order)
}

/// Validates the reviewer's answer: a label, a role or a false alarm. Returns `None` if only the distribution changes.
fn answer_of(request: &ReviewAnswerRequest, options: IntakeOptions) -> Result<Option<ReviewerAnswer>, ServiceError> {
    match (options.label, &request.role) {
        (None, None) if request.false_alarm => Ok(Some(ReviewerAnswer::FalseAlarm)),
        _ if request.false_alarm => Err(ServiceError::usage("a false alarm cannot be combined with a label or a role")),
        (Some(label), None) => Ok(Some(ReviewerAnswer::Label(label))),
        (None, None) if options.distribution.is_some() => Ok(None),
        (None, Some(role)) => {
            let role = match role.as_str() {
                "attacker" => IdentifierRole::Attacker,
                "victim" => IdentifierRole::Victim,
                "bystander" => IdentifierRole::Bystander,
                _ => return Err(ServiceError::usage("invalid role: expected attacker, victim or bystander")),
            };
            Ok(Some(ReviewerAnswer::Role { units: request.units.iter().copied().collect(), role }))
        }
        _ => Err(ServiceError::usage("give either a label or a role")),
    }
}

fn said(request: &ReviewAnswerRequest) -> String {
    let label = request.label.as_ref().map(|label| format!("label {label} for"));
    let role = request.role.as_ref().map(|role| format!("{role}'s identifiers in"));
    let distribution = request.distribution.as_ref().map(|name| format!("distribution {name} for"));
    let false_alarm = request.false_alarm.then(|| "false alarm in".to_owned());
    Vec::from_iter(label.or(role).or(false_alarm).into_iter().chain(distribution)).join(", and ")
}
