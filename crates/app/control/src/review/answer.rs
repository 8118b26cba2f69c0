//! Answering the questions of a review case.

use cresset_api::caller::Caller;
use cresset_api::orders::validate_operator_reason;
use cresset_hub::error::ServiceError;
use cresset_hub::order::PublishParameters;
use cresset_hub::publish::intake::IntakeOptions;
use cresset_hub::publish::submit::{PublishMode, ReleaseRequest, parse_intake_options};
use cresset_hub::publish::{self, MarkingAnswers, PublishError};
use cresset_hub::review::{self, AppliedAnswer, LocalReviewCase, ReviewQueueCase, ReviewerAnswer};
use cresset_interop::{CorrectedDocument, Format};
use cresset_policy::Overrides;
use cresset_protocol::ids::ObjectVersion;
use cresset_protocol::object::marking::IdentifierRole;

use super::ReviewService;
use super::types::{AnsweredCase, ReviewAnswerRequest};

impl ReviewService {
    /// Resolves a review case: one of this hub's documents that was held back with open questions. Corrects the
    /// document as the reviewer's answer says, and then publishes it, or returns it if the request asks for that.
    pub async fn answer_case(
        &self,
        caller: Caller,
        request: ReviewAnswerRequest,
    ) -> Result<AnsweredCase, ServiceError> {
        // Validate the answer, such as a label to use in place of an unreadable one, and check that it fits the
        // case.
        let uid = caller.require_uid()?;
        let reason = validate_operator_reason(request.reason.clone())?;
        let options = parse_intake_options(request.label.as_deref(), request.distribution.as_deref())?;
        let answer = parse_answer(&request, options)?;

        let (number, case) = self.find_case(request.id)?;
        let own = require_answerable_case(&case, options, request.id)?;

        // Correct the held document as the reviewer says.
        let native = self.load_document(number)?;
        let format = self.publisher.find_format(own.order.media_type.as_deref());
        let (applied, markings) = self.apply_answer(format, own, native, answer.as_ref())?;
        let AppliedAnswer { corrected, version, remembered } = applied;

        // Tell the reviewer what to correct in the system from which the document came.
        let at_the_source = describe_source_corrections(corrected.at_the_source, options);

        // Prepare it for publishing like any incoming document, except that the answer has already applied the label.
        let without_label = IntakeOptions { label: None, ..options };
        let (native, parameters) =
            self.publisher.run_intake(corrected.native, without_label, caller.uid, own.order.clone()).await?;

        // Some answers are stored, to apply when the same object is published again.
        let remember_answers = || match &remembered {
            Some((_, new_answers)) => new_answers.save(&self.store, &own.uuid),
            None => Ok(()),
        };

        // The reviewer may ask for the corrected document instead of a publish.
        if request.document {
            remember_answers()?;
            self.record_review_action(uid, reason, &describe_answer(&request), &case);
            let document = String::from_utf8(native).map_err(ServiceError::internal)?;
            return Ok(AnsweredCase { at_the_source, document: Some(document), published: None });
        }

        // The release records what was overridden by hand, and by whom.
        let mode =
            PublishMode::Order(add_overrides(format, parameters, own, (&native, version), options, &request, uid)?);
        let release = ReleaseRequest {
            native: native.into(),
            mode,
            publisher: caller.uid,
            hold_s: None,
            store_unreleased: false,
        };

        // Save the answers before the release, which reads them.
        remember_answers()?;
        markings.save(&self.publisher)?;
        let published = match self.publisher.release_or_hold(release).await {
            Ok(published) => published,
            Err(error) => {
                // Roll back a rejected answer, so that it does not affect the next publish.
                if let Some((previous_answers, _)) = &remembered {
                    previous_answers.save(&self.store, &own.uuid)?;
                }
                markings.discard(&self.publisher)?;
                return Err(error);
            }
        };
        self.record_review_action(uid, reason, &describe_answer(&request), &case);

        // The answer may also settle other objects that were waiting on the same markings.
        self.release_waiting_objects(markings, own).await?;
        Ok(AnsweredCase { at_the_source, document: None, published: Some(published) })
    }

    /// Releases other objects that were waiting for an answer about the same markings as this case.
    async fn release_waiting_objects(
        &self,
        markings: MarkingAnswers,
        case: &LocalReviewCase,
    ) -> Result<(), ServiceError> {
        let publisher = self.publisher.clone();
        let answered = case.uuid;
        let released = cresset_tasks::spawn_blocking(move || markings.release_waiting(&publisher, &answered)).await;
        released.map_err(|_| ServiceError::internal("the publishing task ended unexpectedly"))??;
        Ok(())
    }

    /// Corrects the document `native` as the reviewer's answer says. Without an answer it stays as it is.
    fn apply_answer(
        &self,
        format: &(dyn Format + Sync),
        case: &LocalReviewCase,
        native: Vec<u8>,
        answer: Option<&ReviewerAnswer>,
    ) -> Result<(AppliedAnswer, MarkingAnswers), ServiceError> {
        let Some(answer) = answer else {
            let corrected = CorrectedDocument { native, at_the_source: String::new() };
            let unchanged = AppliedAnswer { corrected, version: case.version, remembered: None };
            return Ok((unchanged, MarkingAnswers::default()));
        };

        let parsed = publish::read_with_warnings(&self.publisher, format, &native)?;
        let applied = review::apply_answer(&self.review, format, case, (&native, &parsed), answer)?;
        let markings = MarkingAnswers::from_correction(&applied.corrected.native, &parsed.warnings);
        Ok((applied, markings))
    }
}

/// Refuses an answer about another hub's object, and a distribution that the case does not ask for.
fn require_answerable_case(
    case: &ReviewQueueCase,
    options: IntakeOptions,
    id: u64,
) -> Result<&LocalReviewCase, ServiceError> {
    let ReviewQueueCase::Own(own) = case else {
        return Err(ServiceError::usage_error("that is another hub's object; only its owner can correct it")
            .with_hint("use `cresset review release` or `cresset review drop`"));
    };
    if options.distribution.is_some() && !own.has_distribution_question() {
        return Err(ServiceError::usage_error(
            "--distribution applies only to an operator's own file that is held because of its distribution",
        )
        .with_hint(format!("`cresset review show {id}` lists the open questions")));
    }
    Ok(own)
}

/// Says what to change at the document's source, so that its next version is not held again.
fn describe_source_corrections(correction: String, options: IntakeOptions) -> String {
    let mut corrections = Vec::new();
    if !correction.is_empty() {
        corrections.push(correction);
    }
    if let Some(level) = options.distribution {
        corrections.push(format!("set the event's distribution to {level}"));
    }
    corrections.join(" and ")
}

/// Notes in `parameters` what people changed by hand in a reviewed document, so that an auditor sees it in the
/// release record. An override is, for example, a sharing label that a person chose in place of the document's own.
/// Merges the overrides of the reviewer's answer (`options`, `request`) with those of the original publish
/// (`case`).
fn add_overrides(
    format: &dyn Format,
    mut parameters: PublishParameters,
    case: &LocalReviewCase,
    (native, min_version): (&[u8], ObjectVersion),
    options: IntakeOptions,
    request: &ReviewAnswerRequest,
    user: u32,
) -> Result<PublishParameters, ServiceError> {
    // Overrides are filed under the version with which the document `native` will be published.
    let version = choose_version(format, native, min_version)?;

    // Where both override the same thing, this answer wins.
    let amended = parameters.amendments.entry((case.uuid, version)).or_default();
    let original = case.overrides.unwrap_or_default();
    let current = amended.overrides.unwrap_or_default();
    let label = options.label.or(original.label);
    let distribution = current.distribution.or(original.distribution);

    // Nothing was overridden, and no warning was dismissed as a false alarm.
    if label.is_none() && distribution.is_none() && !request.false_alarm {
        return Ok(parameters);
    }

    // The version that the source stated is recorded only if another one is published.
    let source_version = original.stated_version.unwrap_or(case.version);
    let stated_version = if source_version == version { None } else { Some(source_version) };

    // An answer that overrides nothing leaves the original publisher responsible.
    let has_new_override = options != IntakeOptions::default() || request.false_alarm;
    let user = if has_new_override { Some(user) } else { original.user };

    amended.overrides = Some(Overrides { label, distribution, stated_version, user });
    Ok(parameters)
}

/// Returns the version that a document states, raised to at least `min_version`.
fn choose_version(
    format: &dyn Format,
    native: &[u8],
    min_version: ObjectVersion,
) -> Result<ObjectVersion, ServiceError> {
    let events = format.summarise(native).map_err(PublishError::from)?;
    Ok(match events.first().and_then(|event| event.timestamp) {
        Some(timestamp) => ObjectVersion(timestamp).max(min_version),
        None => min_version,
    })
}

/// Validates the reviewer's answer: a label, a role or a false alarm. Returns `None` if only the distribution changes.
fn parse_answer(request: &ReviewAnswerRequest, options: IntakeOptions) -> Result<Option<ReviewerAnswer>, ServiceError> {
    match (options.label, &request.role) {
        (None, None) if request.false_alarm => Ok(Some(ReviewerAnswer::FalseAlarm)),
        _ if request.false_alarm => {
            Err(ServiceError::usage_error("a false alarm cannot be combined with a label or a role"))
        }
        (Some(label), None) => Ok(Some(ReviewerAnswer::Label(label))),
        (None, None) if options.distribution.is_some() => Ok(None),
        (None, Some(role)) => {
            let role = match role.as_str() {
                "attacker" => IdentifierRole::Attacker,
                "victim" => IdentifierRole::Victim,
                "bystander" => IdentifierRole::Bystander,
                _ => return Err(ServiceError::usage_error("invalid role: expected attacker, victim or bystander")),
            };
            Ok(Some(ReviewerAnswer::Role { units: request.units.iter().copied().collect(), role }))
        }
        _ => Err(ServiceError::usage_error("give either a label or a role")),
    }
}

fn describe_answer(request: &ReviewAnswerRequest) -> String {
    let mut parts = Vec::new();
    if let Some(label) = &request.label {
        parts.push(format!("label {label} for"));
    } else if let Some(role) = &request.role {
        parts.push(format!("{role}'s identifiers in"));
    } else if request.false_alarm {
        parts.push("false alarm in".to_owned());
    }
    if let Some(name) = &request.distribution {
        parts.push(format!("distribution {name} for"));
    }
    parts.join(", and ")
}
