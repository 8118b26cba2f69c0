//! Sends requests for information, answers and false-positive reports. Each stays within the marking and the audience of its object,
//! and is withdrawn with it.
//!
//! A value that is reported as a false positive leaves detection at this hub at once, without waiting for its owner.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_hub::access::AuthorisedView;
use cresset_hub::error::ServiceError;
use cresset_hub::inputs::{DerivationInput, DerivationInputs};
use cresset_hub::membership::MembershipSnapshot;
use cresset_hub::order::PublishParameters;
use cresset_interop::alert::{FieldErrors, MESSAGE_MEDIA_TYPE, Message, MessageKind};
use cresset_interop::indicator::indicators;
use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_policy::Addressing;
use cresset_protocol::ids::{HubId, ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::{Marking, Tlp};

use crate::author::AlertAuthor;
use crate::error::AlertError;
use crate::forms::{AlertFormParser, MessageForm, new_time_ordered_id};
use crate::release::{AlertRelease, build_exclusive_addressing, build_urgent_parameters};
use crate::send::validate_addressing;
use crate::service::{AlertService, is_imported_from_other_consortium, parse_optional_uuid};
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
            addressing =
                build_exclusive_addressing(if addressing.only { addressing.to } else { subject.audience.clone() });
            subject.set_inherited_fields(&mut message);
        }

        // Ask policy who may get it, with the object's restrictions as the minimum (`floor`), and send it.
        let floor = subject.as_ref().map(|subject| &subject.marking);
        let inputs = subject.iter().map(|subject| subject.input).collect();
        let release = self.plan_message(&message, floor, build_message_parameters(addressing, inputs))?;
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
            match self.record_false_positive_sighting(author, &target) {
                Ok(warning) => result.warnings.extend(warning.map(str::to_owned)),
                Err(error) => result.warnings.push(format!("the value stays in block lists and streams: {error}")),
            }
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
            about_version: subject.version(),
            unit: request.unit,
            ..answer.clone()
        };
        let marking = subject.marking.merge(&release.planned.parsed.object.marking);
        let parameters = build_message_parameters(build_exclusive_addressing(others), vec![subject.input]);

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

    /// Sends the copy of an answer that is stored. It is withdrawn with the answer too.
    fn send_answer_copy(
        &self,
        author: &AlertAuthor,
        answer: &Message,
        copy: AnswerCopy,
    ) -> Result<AlertSendResult, AlertError> {
        let uuid = ObjectUuid::parse_hyphenated(&answer.id).map_err(ServiceError::internal)?;
        let mut parameters = copy.parameters;
        parameters.derived_from.get_or_insert_default().0.insert(DerivationInput { uuid, version: None });
        Ok(self.record_owner_and_publish(author, self.plan_message(&copy.message, Some(&copy.marking), parameters)?)?)
    }

    /// Refuses a label that is weaker than the subject's, and recipients outside its audience.
    fn check_label_and_audience(
        &self,
        subject: &MessageSubject,
        label: Option<Tlp>,
        addressing: &Addressing,
    ) -> Result<(), AlertError> {
        let tlp = subject.tlp;
        if label.is_some_and(|label| label < tlp) {
            return Err(FieldErrors::of("label", format!("is weaker than the object's {tlp}")).into());
        }

        if !addressing.to.is_subset(&subject.audience) {
            let hubs: Vec<String> =
                self.list_sorted_hub_names(&subject.audience).into_iter().map(|hub| hub.country).collect();
            let reason = format!("a message about this object may go to {} only", hubs.join(", "));
            return Err(FieldErrors::of("to", reason).into());
        }
        Ok(())
    }

    /// Works out the marking and the audience that a message inherits from the object `id`, or from one `unit` of
    /// it.
    ///
    /// A unit is a part of an object, such as one attribute. The marking has its TLP label and handling rules, and
    /// its holders are the hubs that are known to have it.
    fn load_message_subject(
        &self,
        author: &AlertAuthor,
        kind: MessageKind,
        id: &ObjectUuid,
        unit: Option<&ObjectUuid>,
    ) -> Result<MessageSubject, AlertError> {
        // Open the object with the author's rights. One that is hidden from them is reported as unknown.
        let opened = self.reader(author).get(id).map_err(ServiceError::from)?.ok_or_else(unknown_object_error)?;
        let handle = opened.handle();
        check_answer_has_request(kind, &opened)?;
        let marking = find_inherited_marking(&opened, unit)?;

        // Each holder has the strictest label that it got. Of another hub's object, only the owner counts.
        let mut holders = if self.is_published_here(handle) {
            self.publisher.find_unit_recipients(id, unit)?
        } else {
            [(handle.origin, opened.view().units().markings().map(|marking| marking.tlp).fold(Tlp::Clear, Tlp::max))]
                .into()
        };

        // Only the holders that are still members can get the message.
        let snapshot = self.hub.membership();
        holders.retain(|hub, _| snapshot.roster.hub(hub).is_some());

        let unreached = self.describe_unreached_consortia(&opened, kind, marking.tlp, &holders, &snapshot);

        // The text may quote the object, which can raise the label and narrow the audience.
        let (audience, quotable_tlp) = select_audience_and_label(&opened, unit, holders);
        if audience.is_empty() {
            return Err(FieldErrors::of("about", "no other hub has this object").into());
        }
        let tlp = marking.tlp.max(quotable_tlp);
        Ok(MessageSubject { input: handle.as_input(), marking, tlp, audience, unreached })
    }

    /// Words a warning for each party in another consortium that would expect the message, which cannot cross to it.
    fn describe_unreached_consortia(
        &self,
        object: &AuthorisedView,
        kind: MessageKind,
        tlp: Tlp,
        holders: &BTreeMap<HubId, Tlp>,
        snapshot: &MembershipSnapshot,
    ) -> Vec<String> {
        if is_imported_from_other_consortium(object) {
            return vec![AUTHOR_NOT_REACHED.to_owned()];
        }
        let corrects_own_object = kind == MessageKind::FalsePositive && self.is_published_here(object.handle());
        if !corrects_own_object {
            return Vec::new();
        }

        // A partner may have the object if the hub that links to it does, and the label is within the agreed limit.
        let mut warnings = Vec::new();
        for partner in snapshot.partners() {
            let has_object = partner.hub == self.hub.id() || holders.contains_key(&partner.hub);
            if has_object && tlp <= partner.ceiling {
                warnings.push(format!("the partner `{}` {PARTNER_NOT_TOLD}", partner.name));
            }
        }
        warnings
    }

    /// Acts at this hub on an analyst's report that an indicator, such as an address, is harmless. It stores a
    /// false-positive sighting, a record that takes the indicator out of this hub's block lists without waiting for
    /// the hub that published it. Returns a warning for the analyst if indicators stay in detection, and `None` if
    /// the sighting was stored or there was nothing to remove.
    fn record_false_positive_sighting(
        &self,
        author: &AlertAuthor,
        target: &FalsePositiveTarget,
    ) -> Result<Option<&'static str>, ServiceError> {
        // Find the indicators in use for detection, in the reported part (unit) or else in the whole object.
        let Some(opened) = self.reader(author).get(&target.object)? else { return Ok(None) };
        let schema = self.access.formats().schema(&opened.view().share().media_type);
        let mut matching = indicators(schema, opened.view())
            .filter(|indicator| indicator.to_detect && target.unit.is_none_or(|unit| unit == indicator.uuid));

        // A sighting is about one indicator, so the report must single one out.
        let Some(indicator) = matching.next() else { return Ok(None) };
        if matching.next().is_some() {
            return Ok(Some(NO_UNIT));
        }

        // Sightings are shared too. If the author named recipients or chose a stricter label than the indicator's,
        // a sighting could reach hubs that the report does not, so store none.
        if target.names_recipients || target.label > Some(indicator.marking.tlp) {
            return Ok(Some(RESTRICTED));
        }

        let sighting = Sighting {
            uuid: ObjectUuid(uuid::Uuid::new_v4().into_bytes()),
            event: target.object,
            attribute: indicator.uuid,
            seen: UnixSeconds(self.now()),
            kind: SightingKind::FalsePositive,
        };
        self.sightings.store_reported(&author.principal(), vec![(sighting, SOURCE.to_owned())])?;
        Ok(None)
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
    result.waiting = result.waiting.or(other.waiting);
    result.warnings.extend(other.warnings);
}

/// Builds the parameters to publish a message at normal priority.
fn build_message_parameters(addressing: Addressing, inputs: Vec<DerivationInput>) -> PublishParameters {
    let derived_from = (!inputs.is_empty()).then(|| Box::new(DerivationInputs::from_iter(inputs)));
    PublishParameters { urgent: false, derived_from, ..build_urgent_parameters(MESSAGE_MEDIA_TYPE, addressing) }
}

const AUTHOR_NOT_REACHED: &str = "this cannot reach the object's author, who is in another consortium: messages do not cross a bridge \
                                  or go back over an air gap; tell the author by another channel";

const PARTNER_NOT_TOLD: &str = "may have this object and is not told, because messages do not cross a bridge; \
                                publish a corrected version or withdraw the object, which does cross";

/// What a message inherits from the object that it is about.
struct MessageSubject {
    input: DerivationInput,
    marking: Marking,
    tlp: Tlp,
    audience: BTreeSet<HubId>,
    /// Warnings about recipients that the author may expect but the message cannot reach.
    unreached: Vec<String>,
}

impl MessageSubject {
    fn version(&self) -> Option<u64> {
        self.input.version.map(|version| version.0)
    }

    /// Gives `message` the label, the exercise flag and the version that it inherits.
    fn set_inherited_fields(&self, message: &mut Message) {
        message.tlp = message.tlp.max(self.tlp);
        message.exercise = self.marking.exercise;
        message.about_version = self.version();
    }

    /// Warns of those who miss the message, and of a label `tlp` that its author may not expect.
    fn collect_delivery_and_label_warnings(self, requested_label: Option<Tlp>, tlp: Tlp) -> Vec<String> {
        let mut warnings = self.unreached;
        if requested_label.is_none() && self.tlp > self.marking.tlp {
            warnings.push(format!("the message inherits {tlp} from a part of the object; name a unit to avoid that"));
        }
        warnings
    }
}

fn unknown_object_error() -> FieldErrors {
    FieldErrors::of("about", "there is no such object")
}

/// Refuses an answer to anything but a request for information.
fn check_answer_has_request(kind: MessageKind, about: &AuthorisedView) -> Result<(), FieldErrors> {
    let is_request = Message::from_view(about.view()).is_some_and(|message| message.kind == MessageKind::Request);
    if kind == MessageKind::Answer && !is_request {
        return Err(FieldErrors::of("about", "must be a request for information"));
    }
    Ok(())
}

/// Returns the marking of `object`, merged with that of `unit` if one is named.
fn find_inherited_marking(object: &AuthorisedView, unit: Option<&ObjectUuid>) -> Result<Marking, FieldErrors> {
    let units = object.view().units();
    let mut marking = units.first().ok_or_else(unknown_object_error)?.marking.clone();
    if unit.is_some() {
        let found = units.iter().find(|known| known.uuid.as_ref() == unit);
        marking = marking.merge(&found.ok_or_else(|| FieldErrors::of("unit", "is not in this object"))?.marking);
    }
    Ok(marking)
}

/// Selects the holders that may get a message, and the label that it needs for the other parts which it may quote.
fn select_audience_and_label(
    object: &AuthorisedView,
    unit: Option<&ObjectUuid>,
    mut holders: BTreeMap<HubId, Tlp>,
) -> (BTreeSet<HubId>, Tlp) {
    if unit.is_some() {
        return (holders.into_keys().collect(), Tlp::Clear);
    }

    // Cap each label at the strictest one that the author can see, or the message's label would reveal that hidden parts exist.
    for tlp in holders.values_mut() {
        *tlp = object.grant().strictest_tlp().min(*tlp);
    }

    // A message about the whole object may quote any part, so it goes only to the hubs that received the strictest part.
    let strictest = holders.values().copied().max().unwrap_or(Tlp::Clear);
    holders.retain(|_, tlp| *tlp >= strictest);
    (holders.into_keys().collect(), strictest)
}

const SOURCE: &str = "false-positive report";
const NO_UNIT: &str =
    "the object's values stay in block lists and streams: to remove one, report the unit (attribute) that contains it";
const RESTRICTED: &str = "the value stays in block lists and streams, because a sighting would reach more hubs than this report; \
                          `cresset blocklist benign add` removes it here without telling anybody";

/// The subject of a false-positive report, and the restrictions that its author set.
struct FalsePositiveTarget {
    object: ObjectUuid,
    unit: Option<ObjectUuid>,
    label: Option<Tlp>,
    names_recipients: bool,
}
