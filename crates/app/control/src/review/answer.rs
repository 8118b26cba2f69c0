//! Answering the questions of a review case.

use cresset_api::caller::Caller;
use cresset_api::orders::validate_operator_reason;
use cresset_hub::error::ServiceError;
use cresset_hub::order::PublishParameters;
use cresset_hub::publish::intake::IntakeOptions;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishResponse;
use cresset_hub::publish::submit::{PublishMode, ReleaseRequest, parse_intake_options};
use cresset_hub::publish::{self, MarkingAnswers, PublishError};
use cresset_hub::review::{self, AppliedAnswer, RememberedAnswers, ReviewQueueCase, ReviewerAnswer, Waiting};
use cresset_interop::{CorrectedDocument, Format};
use cresset_policy::{Addressing, Overrides};
use cresset_protocol::ids::ObjectVersion;
use cresset_protocol::object::marking::IdentifierRole;

use super::{AnsweredCase, ReviewAnswerRequest, ReviewService};

/// The parts of a reviewer's answer that are stored, so that they also apply to later publishes.
struct AnswersToStore<'c> {
    case: &'c Waiting,
    /// The object's answers before and after this one, if they differ.
    remembered: Option<(RememberedAnswers, RememberedAnswers)>,
    /// The answers about marking definitions, which other objects may share.
    markings: MarkingAnswers,
}

impl ReviewService {
    /// Resolves a review case: one of this hub's documents that was held back with open questions. Corrects the
    /// document as the reviewer's answer says, and then publishes it, or returns it if the request asks for that.
    pub async fn answer_case(
        &self,
        caller: Caller,
        request: ReviewAnswerRequest,
    ) -> Result<AnsweredCase, ServiceError> {
        self.answer_case_for(caller, request, &PublishQuery::default()).await
    }

    /// Like [`Self::answer_case`]. If `recipients` names hubs or groups, they replace those of the original publish.
    pub(crate) async fn answer_case_for(
        &self,
        caller: Caller,
        request: ReviewAnswerRequest,
        recipients: &PublishQuery,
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
        let answers = AnswersToStore { case: own, remembered, markings };

        // Tell the reviewer what to correct in the system from which the document came.
        let at_the_source = describe_source_corrections(corrected.at_the_source, options);

        let mut order = own.order.clone();
        if recipients.names_recipients_or_lane() {
            let named = self.publisher.resolve_parameters(recipients)?;
            let only = order.addressing.only && !named.lifts_recipients;
            order.addressing = Addressing { only, ..named.addressing };
            order.lifts_recipients = named.lifts_recipients;
            order.serves_constituents = named.serves_constituents;
        }

        // Prepare it for publishing like any incoming document, except that the answer has already applied the label.
        let without_label = IntakeOptions { label: None, ..options };
        let (native, parameters) = self
            .publisher
            .normalise_document_and_pin_inputs(corrected.native, without_label, caller.uid, order)
            .await?;

        // The reviewer may ask for the corrected document instead of a publish.
        if request.document {
            self.save_object_answers(&answers)?;
            answers.markings.save(&self.publisher)?;
            self.record_review_action(uid, reason, &describe_answer(&request), &case);
            let document = String::from_utf8(native).map_err(ServiceError::internal)?;
            return Ok(AnsweredCase { at_the_source, document: Some(document), published: None });
        }

        // The release records what was overridden by hand, and by whom.
        let version = read_document_version_with_minimum(format, &native, version)?;
        let parameters = merge_overrides_into_parameters(parameters, own, version, options, request.false_alarm, uid);
        let published = self.save_answers_and_release(&answers, native, parameters, caller).await?;
        self.record_review_action(uid, reason, &describe_answer(&request), &case);

        // The answer may also settle other objects that were waiting on the same markings.
        self.release_waiting_objects(answers.markings, own).await?;
        Ok(AnsweredCase { at_the_source, document: None, published: Some(published) })
    }

    /// Saves the answers, and then releases the corrected document, whose release reads them. If the release
    /// fails, rolls the answers back, so that they do not affect the next publish.
    async fn save_answers_and_release(
        &self,
        answers: &AnswersToStore<'_>,
        native: Vec<u8>,
        parameters: PublishParameters,
        caller: Caller,
    ) -> Result<PublishResponse, ServiceError> {
        let release = ReleaseRequest {
            native: native.into(),
            mode: PublishMode::Order(parameters),
            publisher: caller.uid,
            hold_s: None,
        };

        self.save_object_answers(answers)?;
        answers.markings.save(&self.publisher)?;

        let outcome = self.publisher.release_or_hold(release).await;
        if outcome.is_err() {
            if let Some((previous_answers, _)) = &answers.remembered {
                previous_answers.save(&self.store, &answers.case.uuid)?;
            }
            answers.markings.discard(&self.publisher)?;
        }
        outcome
    }

    /// Stores the answers that apply when the same object is published again.
    fn save_object_answers(&self, answers: &AnswersToStore<'_>) -> Result<(), ServiceError> {
        if let Some((_, new_answers)) = &answers.remembered {
            new_answers.save(&self.store, &answers.case.uuid)?;
        }
        Ok(())
    }

    /// Releases other objects that were waiting for an answer about the same markings as this case.
    async fn release_waiting_objects(&self, markings: MarkingAnswers, case: &Waiting) -> Result<(), ServiceError> {
        let publisher = self.publisher.clone();
        let answered = case.uuid;
        let released =
            cresset_tasks::spawn_blocking(move || markings.publish_documents_awaiting_answers(&publisher, &answered))
                .await;
        released.map_err(|_| ServiceError::internal("the publishing task ended unexpectedly"))??;
        Ok(())
    }

    /// Corrects the document `native` as the reviewer's answer says. Without an answer it stays as it is.
    fn apply_answer(
        &self,
        format: &(dyn Format + Sync),
        case: &Waiting,
        native: Vec<u8>,
        answer: Option<&ReviewerAnswer>,
    ) -> Result<(AppliedAnswer, MarkingAnswers), ServiceError> {
        let Some(answer) = answer else {
            let corrected = CorrectedDocument { native, at_the_source: String::new() };
            let unchanged = AppliedAnswer { corrected, version: case.version, remembered: None };
            return Ok((unchanged, MarkingAnswers::default()));
        };

        let parsed = publish::parse_single_object_with_warnings(&self.publisher, format, &native)?;
        let applied = review::apply_answer(&self.review, format, case, (&native, &parsed), answer)?;
        let markings = MarkingAnswers::from_correction(&applied.corrected.native, &parsed.warnings);
        Ok((applied, markings))
    }
}

/// Refuses an answer about another hub's object, and a distribution that the case does not ask for.
fn require_answerable_case(case: &ReviewQueueCase, options: IntakeOptions, id: u64) -> Result<&Waiting, ServiceError> {
    let ReviewQueueCase::Own(own) = case else {
        return Err(ServiceError::usage_error("that is another hub's object; only its owner can correct it")
            .with_hint("use `cresset review approve` or `cresset review reject`"));
    };
    if own.has_doubtful_predecessor(None) {
        return Err(ServiceError::usage_error(format!("it waits as a whole: {}", own.describe()))
            .with_hint(format!("first approve or reject it, as in `cresset inbox approve review-{id}`")));
    }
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
/// Merges the overrides of the reviewer's answer (`options`) with those of the original publish (`case`), and files
/// them under the `version` that will be published.
fn merge_overrides_into_parameters(
    mut parameters: PublishParameters,
    case: &Waiting,
    version: ObjectVersion,
    options: IntakeOptions,
    is_false_alarm: bool,
    user: u32,
) -> PublishParameters {
    // Where both override the same thing, this answer wins.
    let amended = parameters.amendments.entry((case.uuid, version)).or_default();
    let original = case.overrides.unwrap_or_default();
    let current = amended.overrides.unwrap_or_default();
    let label = options.label.or(original.label);
    let distribution = current.distribution.or(original.distribution);

    // Nothing was overridden, and no warning was dismissed as a false alarm.
    if label.is_none() && distribution.is_none() && !is_false_alarm {
        return parameters;
    }

    // The version that the source stated is recorded only if another one is published.
    let source_version = original.stated_version.unwrap_or(case.version);
    let stated_version = if source_version == version { None } else { Some(source_version) };

    // An answer that overrides nothing leaves the original publisher responsible.
    let has_new_override = options != IntakeOptions::default() || is_false_alarm;
    let user = if has_new_override { Some(user) } else { original.user };

    amended.overrides = Some(Overrides { label, distribution, stated_version, user });
    parameters
}

/// Returns the version that a document states, raised to at least `min_version`.
fn read_document_version_with_minimum(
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
