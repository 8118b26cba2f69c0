//! Sends requests for information, answers and false-positive reports. Each stays within the marking and the
//! audience of its object.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_hub::error::ServiceError;
use cresset_hub::inputs::{DerivationInput, DerivationInputs};
use cresset_hub::order::PublishParameters;
use cresset_interop::alert::{FieldErrors, MESSAGE_MEDIA_TYPE, Message, MessageKind};
use cresset_policy::Addressing;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::marking::{Marking, Tlp};

use crate::author::AlertAuthor;
use crate::compose::{AlertFormParser, new_time_ordered_id};
use crate::error::AlertError;
use crate::false_positive::FalsePositiveTarget;
use crate::forms::MessageForm;
use crate::message_subject::MessageSubject;
use crate::release::{AlertRelease, build_exclusive_addressing, build_urgent_parameters};
use crate::send::validate_addressing;
use crate::service::{AlertService, parse_optional_uuid};
use crate::views::AlertSendResult;

/// The validated fields of a [`MessageForm`].
struct ParsedMessage {
    message: Message,
    addressing: Addressing,
    about: Option<ObjectUuid>,
    unit: Option<ObjectUuid>,
    /// The label that the author chose, if any.
    label: Option<Tlp>,
}

/// An answer for the other holders of an object.
struct AnswerCopy {
    message: Message,
    marking: Marking,
    parameters: PublishParameters,
}

impl AlertService {
    /// Sends a request, an answer or a false-positive report.
    ///
    /// A message about another hub's object is sent to that hub, since only the owner knows who else has the object. A message
    /// about this hub's object is sent to the object's recipients.
    pub async fn send_message(
        self: &Arc<Self>,
        author: &AlertAuthor,
        form: MessageForm,
    ) -> Result<AlertSendResult, AlertError> {
        author.check_may_send()?;
        let author = author.clone();
        self.run_blocking_with_service(move |alerts| alerts.send_message_form(&author, &form)).await
    }

    /// Validates and sends a message. Once it is sent, a failure of a later step is only a warning in the result.
    ///
    /// A message is a request for information, an answer or a false-positive report. Its subject, if it has one, is
    /// the shared object that it is about.
    fn send_message_form(&self, author: &AlertAuthor, form: &MessageForm) -> Result<AlertSendResult, AlertError> {
        let ParsedMessage { mut message, mut addressing, about, unit, label } = self.parse_message_form(form)?;

        // A message about an object stays within that object's label and audience.
        let subject = match &about {
            Some(about) => Some(self.load_message_subject(author, message.kind, about, unit.as_ref())?),
            None => None,
        };
        if let Some(subject) = &subject {
            self.check_label_and_audience(subject, label, &addressing)?;
            addressing = subject.select_recipients(addressing);
            subject.set_inherited_fields(&mut message);
        }

        // Ask policy who may get it, with the object's restrictions as the minimum (`floor`), and send it.
        let floor = subject.as_ref().map(|subject| &subject.marking);
        let release = self.plan_message(&message, floor, build_message_parameters(addressing))?;
        let mut result = self.publish_message_and_copy(author, form, &message, release)?;

        // Tell the author if the inherited limits changed the label or leave somebody out.
        if let Some(subject) = subject {
            result.warnings.extend(subject.collect_delivery_and_label_warnings(label, message.tlp));
        }

        // A false-positive report also takes the value out of this hub's own block lists, or warns that it could
        // not.
        if message.kind == MessageKind::FalsePositive
            && let Some(object) = about
        {
            let target = FalsePositiveTarget { object, unit, label, names_recipients: !form.to.is_empty() };
            result.warnings.extend(self.exclude_false_positive_from_detection(author, &target));
        }
        Ok(result)
    }

    /// Releases a planned message and, if the form asks for it, a copy for the other holders of its object.
    fn publish_message_and_copy(
        &self,
        author: &AlertAuthor,
        form: &MessageForm,
        message: &Message,
        release: AlertRelease,
    ) -> Result<AlertSendResult, AlertError> {
        // Plan the copy before sending, so that nothing is sent if the copy is refused.
        let copy =
            if form.all_holders { self.prepare_answer_for_other_holders(author, message, &release)? } else { None };
        let mut result = self.record_owner_and_publish(author, release)?;

        if let Some(copy) = copy {
            match self.send_answer_copy(author, message, copy) {
                Ok(copy_result) => merge_send_results(&mut result, copy_result),
                Err(error) => result.warnings.push(format!("the other holders did not get the answer: {error}")),
            }
        } else if form.all_holders {
            result.warnings.push("no further hub is known to hold the object".to_owned());
        }
        Ok(result)
    }

    /// Removes a reported value from detection at this hub. Returns a warning if it stays.
    fn exclude_false_positive_from_detection(
        &self,
        author: &AlertAuthor,
        target: &FalsePositiveTarget,
    ) -> Option<String> {
        match self.record_false_positive_sighting(author, target) {
            Ok(warning) => warning.map(str::to_owned),
            Err(error) => Some(format!("the value stays in block lists and streams: {error}")),
        }
    }

    /// Builds a message and its addressing from a form. The error lists every invalid field.
    ///
    /// A message is a question, an answer or a false-positive report for other hubs. It may be `about` a shared
    /// object, or about one part (`unit`) of it. Only the form is checked here; the caller loads that object.
    fn parse_message_form(&self, form: &MessageForm) -> Result<ParsedMessage, AlertError> {
        let mut parser = AlertFormParser::new(self.now());
        let kind =
            parser.parse_field("kind", &form.kind, parse_message_kind, "expected request, answer or false-positive");
        let about = parser.parse_uuid("about", &form.about);
        let unit = parser.parse_uuid("unit", &form.unit);
        let label = parser.parse_label(&form.label);

        // An invalid field gets a stand-in value, so that all errors are reported together.
        let message = Message {
            id: new_time_ordered_id().hyphenated(),
            kind: parser.require_field("kind", kind).unwrap_or(MessageKind::Request),
            tlp: label.unwrap_or(Tlp::Clear),
            exercise: false,
            at: self.now(),
            about: about.map(|about| about.hyphenated()),
            about_version: None,
            deadline: None,
            unit: unit.map(|unit| unit.hyphenated()),
            text: form.text.trim().to_owned(),
        };
        parser.add_errors(message.faults());

        // `all_holders` sends an answer to every hub that has the object, which contradicts a list of recipients.
        if form.all_holders && (message.kind != MessageKind::Answer || !form.to.is_empty()) {
            parser.faults.add("all_holders", "is only for an answer that names no recipients");
        }

        // Without an object to inherit them from, the label and the recipients must come from the form. A mistyped
        // `about` has its own error, and does not cause these as well.
        let addressing = self.resolve_recipients(&form.to, &[], &mut parser.faults);
        if about.is_none() && parser.faults.reason("about").is_none() {
            parser.require_field("label", label);
            validate_addressing(message.tlp, &addressing, &mut parser.faults);
        }

        parser.faults.into_result()?;
        Ok(ParsedMessage { message, addressing, about, unit, label })
    }

    fn plan_message(
        &self,
        message: &Message,
        floor: Option<&Marking>,
        parameters: PublishParameters,
    ) -> Result<AlertRelease, AlertError> {
        let release = self.plan_release(message, floor, parameters)?;
        self.check_has_recipients(&release)?;
        // A message is useless if policy withholds its text, so ask the author to reword it.
        if release.planned.plan.hubs.iter().any(|hub| hub.view.is_some() && !hub.held.is_empty()) {
            return Err(FieldErrors::of("text", self.describe_withheld_parts(&release).join("; ")).into());
        }
        Ok(release)
    }

    /// Prepares a copy of an answer for the hubs that have the object in question, but do not get the answer itself
    /// (`release`). For example, one hub asks about an event, and the answer is useful to all who have that event.
    /// The copy refers to the object, because those hubs may not know of the request. Returns `None` if there is no
    /// such hub. Nothing is sent here.
    fn prepare_answer_for_other_holders(
        &self,
        author: &AlertAuthor,
        answer: &Message,
        release: &AlertRelease,
    ) -> Result<Option<AnswerCopy>, AlertError> {
        // Follow the answer to its request, and the request to its object.
        let (request, about) = self.load_answered_request(author, answer)?;
        let unit = parse_optional_uuid(request.unit.as_deref());
        let subject = self.load_message_subject(author, MessageKind::Request, &about, unit.as_ref())?;

        // An answer may quote its request, so refuse to spread it if the request is more restricted than the
        // object.
        if request.tlp > subject.tlp {
            let reason = "the request has a stricter label than its object, so only its hub is answered";
            return Err(FieldErrors::of("all_holders", reason).into());
        }

        let others = self.find_holders_outside_release(&about, &subject, release)?;
        if others.is_empty() {
            return Ok(None);
        }

        // The copy is marked as strictly as both the answer and the object.
        let message = Message {
            id: new_time_ordered_id().hyphenated(),
            tlp: answer.tlp.max(subject.tlp),
            about: request.about,
            about_version: Some(subject.version),
            unit: request.unit,
            ..answer.clone()
        };
        let marking = subject.marking.merge(&release.planned.parsed.object.marking);
        let parameters = build_message_parameters(build_exclusive_addressing(others));

        // Fail now if policy would refuse the copy. The result is dropped, because policy is asked again on
        // sending.
        self.plan_message(&message, Some(&marking), parameters.clone())?;
        Ok(Some(AnswerCopy { message, marking, parameters }))
    }

    /// Loads the request that `answer` answers, and the id of the object that the request is about.
    fn load_answered_request(
        &self,
        author: &AlertAuthor,
        answer: &Message,
    ) -> Result<(Message, ObjectUuid), AlertError> {
        let no_object = || FieldErrors::of("all_holders", "the request is not about an object");
        let request_id = parse_optional_uuid(answer.about.as_deref()).ok_or_else(no_object)?;
        let opened = self.reader(author).get(&request_id).map_err(ServiceError::from)?.ok_or_else(no_object)?;
        let request = Message::from_view(opened.view()).ok_or_else(no_object)?;
        let about = parse_optional_uuid(request.about.as_deref()).ok_or_else(no_object)?;
        Ok((request, about))
    }

    /// Finds the hubs that hold the object `about` and do not get `release`.
    fn find_holders_outside_release(
        &self,
        about: &ObjectUuid,
        subject: &MessageSubject,
        release: &AlertRelease,
    ) -> Result<BTreeSet<HubId>, ServiceError> {
        // For another hub's object, the audience so far is only its owner.
        let mut holders = subject.audience.clone();
        let is_foreign = self.publisher.find_live_local_version(about)?.is_none();
        if is_foreign && subject.unreached.is_empty() {
            holders.extend(self.publisher.find_other_holders(about)?);
        }

        let answered = BTreeSet::from_iter(release.recipients().copied());
        Ok(&holders - &answered)
    }

    /// Sends the copy of an answer that is stored. It is derived from the answer, so that it is withdrawn with it.
    fn send_answer_copy(
        &self,
        author: &AlertAuthor,
        answer: &Message,
        copy: AnswerCopy,
    ) -> Result<AlertSendResult, AlertError> {
        let uuid = ObjectUuid::parse_hyphenated(&answer.id).map_err(ServiceError::internal)?;
        let inputs = DerivationInputs::from_iter([DerivationInput { uuid, version: None }]);
        let parameters = PublishParameters { derived_from: Some(Box::new(inputs)), ..copy.parameters };
        Ok(self.record_owner_and_publish(author, self.plan_message(&copy.message, Some(&copy.marking), parameters)?)?)
    }
}

/// Parses the kinds of message that a form may ask for, which excludes receipts and acknowledgements.
fn parse_message_kind(name: &str) -> Option<MessageKind> {
    MessageKind::from_name(name).filter(|kind| !matches!(kind, MessageKind::Receipt | MessageKind::Acknowledgement))
}

fn merge_send_results(result: &mut AlertSendResult, other: AlertSendResult) {
    result.recipients.extend(other.recipients);
    result.recipients.sort();
    result.queued.extend(other.queued);
    result.warnings.extend(other.warnings);
}

/// Builds the parameters to publish a message at normal priority.
fn build_message_parameters(addressing: Addressing) -> PublishParameters {
    PublishParameters { urgent: false, ..build_urgent_parameters(MESSAGE_MEDIA_TYPE, addressing) }
}
