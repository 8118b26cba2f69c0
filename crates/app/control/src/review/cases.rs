//! Listing review cases, and releasing or dropping them.

use cresset_api::caller::Caller;
use cresset_api::orders::validate_operator_reason;
use cresset_hub::access::ObjectHandle;
use cresset_hub::error::ServiceError;
use cresset_hub::ingest::{
    HeldObjectDecision, find_conflict_with_stored, find_format_fault, find_refusal_reason, rule_on_held_object,
};
use cresset_hub::publish;
use cresset_hub::review::{self, ReceivedCase, ReviewQueueCase, Waiting, summarise_by_source};
use cresset_interop::attachment::without_key;
use cresset_interop::intake::StatedLabel;
use cresset_interop::{Format, ParsedObject, Warning};
use cresset_protocol::codec;
use cresset_protocol::limits::SHARE_BYTES_MAX;

use cresset_protocol::object::cti::{Attribute, CtiObject, Unit};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};
use cresset_provenance::queues::{Queue, QueueNumber};

use super::{
    CaseSummary, CaseUnit, HeldContentResponse, ReviewCaseResponse, ReviewDecisionRequest, ReviewListResponse,
    ReviewService,
};
use crate::objects::label_unit;

struct ReviewCaseDetails {
    native: Vec<u8>,
    units: Vec<CaseUnit>,
    advice: Vec<String>,
}

impl ReviewService {
    pub fn list_cases(&self) -> Result<ReviewListResponse, ServiceError> {
        let mut cases = review::load_cases(&self.review)?;
        cases.retain(|(_, case)| !matches!(case, ReviewQueueCase::Own(waiting) if waiting.questions.is_empty()));
        Ok(ReviewListResponse {
            cases: cases.iter().map(|(number, case)| self.summarise_case(*number, case)).collect(),
        })
    }

    /// One case with its document.
    pub fn load_case(&self, id: u64) -> Result<ReviewCaseResponse, ServiceError> {
        let (number, case) = self.find_case(id)?;
        let ReviewCaseDetails { native, units, advice } = match &case {
            ReviewQueueCase::Received(received) => self.load_received_case_details(id, received)?,
            ReviewQueueCase::Own(own) => {
                let native = self.load_document(number)?;
                let format = self.publisher.find_format(own.order.media_type.as_deref());
                let parsed = publish::parse_single_object_with_warnings(&self.publisher, format, &native)?;
                ReviewCaseDetails {
                    units: list_units_with_review_questions(format.schema(), own, &parsed.object),
                    advice: suggest_actions_for_own_case(format, id, own, &parsed, &native),
                    native,
                }
            }
        };
        let native = serde_json::from_slice(&native).map_err(ServiceError::internal)?;
        Ok(ReviewCaseResponse { summary: self.summarise_case(number, &case), units, native, advice })
    }

    /// Releases or drops a review case, and records the operator who decided.
    pub fn decide_case(&self, caller: Caller, request: ReviewDecisionRequest) -> Result<CaseSummary, ServiceError> {
        let uid = caller.require_uid()?;
        let (id, reason, decision) = match request {
            ReviewDecisionRequest::Release { id, reason } => (id, reason, HeldObjectDecision::Admit),
            ReviewDecisionRequest::Drop { id, reason } => (id, reason, HeldObjectDecision::Drop),
        };
        let reason = validate_operator_reason(reason)?;

        // The lock prevents a concurrent decision, and the arrival of another version of the object.
        let _intake_guard = self.ingest.ingest_lock.lock();
        let (number, case) = self.find_case(id)?;
        match (&case, decision) {
            (ReviewQueueCase::Received(received), decision) => self.decide_received_case(number, received, decision)?,
            (ReviewQueueCase::Own(_), HeldObjectDecision::Drop) => drop(self.publisher.reject_waiting(&[number])?),
            (ReviewQueueCase::Own(own), HeldObjectDecision::Admit) if !own.causes.is_empty() => {
                return Err(ServiceError::usage_error(format!("it waits as a whole: {}", own.describe()))
                    .with_hint(format!("`cresset inbox approve review-{id}` approves it")));
            }
            (ReviewQueueCase::Own(_), HeldObjectDecision::Admit) => {
                return Err(ServiceError::usage_error(
                    "this hub's own objects are released by answering their open questions",
                )
                .with_hint(format!("`cresset review show {id}` lists the open questions")));
            }
        }

        let verb = if decision == HeldObjectDecision::Admit { "release" } else { "drop" };
        self.record_review_action(uid, reason, verb, &case);
        Ok(self.summarise_case(number, &case))
    }

    /// Summarises, by source, the content that is held for a missing or unclear label.
    pub fn summarise_held_content(&self) -> Result<HeldContentResponse, ServiceError> {
        let own =
            self.review.list_waiting()?.into_iter().map(|(_, waiting)| waiting).filter(|own| !own.questions.is_empty());
        Ok(HeldContentResponse { sources: summarise_by_source(&Vec::from_iter(own)) })
    }

    pub(crate) fn describe_overdue_reviews(&self) -> Option<String> {
        match review::count_backlog(&self.review) {
            Ok(review::ReviewBacklog { overdue: 0, .. }) => None,
            Ok(review::ReviewBacklog { overdue, received, own, .. }) => Some(format!(
                "{overdue} of {} review items are overdue; `cresset review list` shows them",
                received + own
            )),
            Err(error) => Some(error.to_string()),
        }
    }

    /// Counts the received objects that were not admitted, by reason. Zero counts are omitted.
    pub fn count_unadmitted_by_reason(&self) -> std::collections::BTreeMap<String, u64> {
        let counts = self.ingest.not_accepted.counts_by_code().into_iter().filter(|(_, count)| *count > 0);
        counts.map(|(code, count)| (code.to_owned(), count)).collect()
    }

    /// Contributions have commands and ids of their own, so none is found here.
    pub fn find_case(&self, id: u64) -> Result<(QueueNumber, ReviewQueueCase), ServiceError> {
        let number = QueueNumber(id);
        let entry = self.store.queues.entry(Queue::Review, number)?;
        let case =
            entry.as_deref().map(ReviewQueueCase::from_bytes).transpose().map_err(ServiceError::integrity_error)?;
        let case = case.filter(|case| case.contributor().is_none()).ok_or_else(|| {
            ServiceError::not_found_with_message(format!("there is no review item {id}"))
                .with_hint("`cresset review list` shows the waiting items")
        })?;
        Ok((number, case))
    }

    /// Looks up the object that is held for review, so that the caller can open it through a `Reader`, which applies policy.
    pub fn find_object_handle(&self, case: &ReceivedCase) -> Result<Option<ObjectHandle>, ServiceError> {
        Ok(self.store.objects.object(&case.object)?.map(ObjectHandle::from))
    }

    pub fn load_document(&self, number: QueueNumber) -> Result<Vec<u8>, ServiceError> {
        let document = self.store.queues.document(Queue::Review, number)?;
        document.map(|document| document.to_vec()).ok_or_else(|| ServiceError::not_found("its document"))
    }

    /// Admits or drops another hub's object that is held for review.
    fn decide_received_case(
        &self,
        number: QueueNumber,
        case: &ReceivedCase,
        decision: HeldObjectDecision,
    ) -> Result<(), ServiceError> {
        if decision == HeldObjectDecision::Admit {
            let record =
                self.store.objects.object(&case.object)?.ok_or_else(|| ServiceError::not_found("the object"))?;
            self.ensure_releasable(case, &record)?;
        }

        rule_on_held_object(&self.ingest, number, case, decision)?;
        if decision == HeldObjectDecision::Admit {
            self.ingest.received.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        }
        Ok(())
    }

    /// Checks that a reviewer may accept another hub's object that was stopped on arrival. Time has passed since
    /// then, so the checks are repeated. A reviewer cannot override a conflict with another object, the current
    /// policy or a format fault; each error says what to do instead.
    fn ensure_releasable(&self, case: &ReceivedCase, record: &ObjectRecord) -> Result<(), ServiceError> {
        // A reason that has its own remedy cannot be settled by approval.
        if let Some(remedy) = case.reason.remedy() {
            return Err(ServiceError::usage_error(format!(
                "`{}` cannot be released: {}",
                case.reason.code(),
                case.words
            ))
            .with_hint(format!("{remedy}; `cresset review reject` removes it")));
        }

        // Since the object was held, another hub may have published the same UUID, or its owner different content for this version.
        if let Some((reason, cause)) =
            find_conflict_with_stored(&self.ingest, record.origin, &case.object, record.object_root)?
        {
            return Err(ServiceError::usage_error(format!("it cannot be released any more: {cause}"))
                .with_hint(format!("{}; `cresset review reject` removes it", reason.remedy().unwrap_or_default())));
        }

        // The policy or the sender's status may have changed, or a date in the marking may have passed.
        let view = self.open_stored_view(case)?;
        let leaf = self.store.logs.entry(&case.object.log, case.object.index)?.leaf;
        if let Some(cause) = find_refusal_reason(&self.ingest, record.origin, &leaf, &view) {
            return Err(ServiceError::usage_error(format!("the policy in force refuses it: {cause}"))
                .with_hint("`cresset review reject` removes it"));
        }

        if let Some(fault) = find_format_fault(&self.catalog.formats, &view) {
            return Err(ServiceError::usage_error(fault).with_hint("upgrade Cresset on this hub first"));
        }
        Ok(())
    }

    fn open_stored_view(&self, case: &ReceivedCase) -> Result<VerifiedView, ServiceError> {
        self.catalog.open(&case.object)?.ok_or_else(|| ServiceError::not_found("the object"))
    }

    fn load_received_case_details(&self, id: u64, case: &ReceivedCase) -> Result<ReviewCaseDetails, ServiceError> {
        let records = self.store.catalog.object_records(&case.object.uuid)?;
        if let Some(record) = records.iter().find(|record| record.object == case.object) {
            self.log.activity.record_operator_read(record)?;
        }

        let view = self.open_stored_view(case)?;
        let schema = self.catalog.formats.schema(&view.share().media_type);
        let mut advice = match case.reason.remedy() {
            Some(remedy) => vec![remedy.to_owned()],
            None => vec![format!("`cresset review approve {id} --reason ...` accepts it unchanged")],
        };
        advice.push(format!("`cresset review reject {id} --reason ...` destroys it and tells its owner"));
        // If this program version cannot rebuild the document, show only its units.
        let native = self.catalog.formats.rebuild(&view).unwrap_or_else(|_| b"null".to_vec());
        Ok(ReviewCaseDetails { native, units: list_received_units(schema, view, case.reason.code()), advice })
    }

    /// Builds the entry of a review case in the list: its object, its source, why it is held, and when it is due.
    fn summarise_case(&self, number: QueueNumber, case: &ReviewQueueCase) -> CaseSummary {
        let due = review::case_deadline(&self.review, case);
        let (uuid, version) = case.object();
        let mut summary = CaseSummary {
            id: number.0,
            uuid: uuid.hyphenated(),
            version: version.0,
            since: case.opened_at().0,
            due: due.0,
            overdue: due <= self.log.now(),
            ..CaseSummary::default()
        };

        match case {
            ReviewQueueCase::Received(received) => {
                summary.kind = "received".to_owned();
                summary.reason = received.reason.code().to_owned();
                summary.words.clone_from(&received.words);

                // A dropped or unreadable object is listed without its title, size and label.
                if let Ok(Some(record)) = self.store.objects.object(&received.object)
                    && record.standing != ObjectStatus::Dropped
                {
                    if let Ok(marking) = codec::decode::<Marking>(&record.marking, SHARE_BYTES_MAX) {
                        summary.words += &format!(" ({})", marking.tlp);
                    }
                    summary.units = record.units;
                    summary.title = record.title;
                }

                if let Some(owner) = self.log.membership.snapshot().roster.hub_by_log(&received.object.log) {
                    summary.source = owner.country.to_string();
                }
            }
            ReviewQueueCase::Own(own) => {
                let rules: Vec<&str> = own.questions.iter().map(|question| question.rule.as_str()).collect();

                summary.kind = "own".to_owned();
                summary.title.clone_from(&own.title);
                summary.source.clone_from(&own.source);
                summary.reason = rules.join(", ");
                summary.words = own.describe();
                summary.units = own.questioned_units().len() as u64;
            }
        }
        summary
    }

    pub(crate) fn record_review_action(&self, uid: u32, reason: String, verb: &str, case: &ReviewQueueCase) {
        let (uuid, version) = case.object();
        let action = format!("review: {verb} {} version {version}", uuid.hyphenated());
        self.action_log.record_action(uid, action, reason);
    }
}

fn list_units_with_review_questions(schema: &dyn Schema, own: &Waiting, object: &CtiObject) -> Vec<CaseUnit> {
    // Whoever approves a whole version must be able to read all of it.
    if own.questions.is_empty() {
        return object.units.iter().enumerate().map(|(at, unit)| describe_unit(schema, at, &unit, "")).collect();
    }

    let asked = own.questions.iter().flat_map(|question| {
        let units = object.units.numbered(&question.units);
        units.map(|(at, unit)| describe_unit(schema, at as usize, &unit, &question.rule))
    });
    asked.collect()
}

fn describe_unit(schema: &dyn Schema, position: usize, unit: &Unit, rule: &str) -> CaseUnit {
    CaseUnit { unit: label_unit(position, unit), value: format_unit_value(schema, unit), rule: rule.to_owned() }
}

/// Lists the commands with which a reviewer can resolve case `id`, which holds one of this hub's own objects.
fn suggest_actions_for_own_case(
    format: &dyn Format,
    id: u64,
    own: &Waiting,
    parsed: &ParsedObject,
    native: &[u8],
) -> Vec<String> {
    if own.questions.is_empty() {
        return vec![format!("`cresset inbox approve review-{id} --reason ...` or `reject` settles it")];
    }

    let mut advice = if own.has_distribution_question() {
        let events = format.summarise(native).unwrap_or_default();
        let has_label = events.iter().all(|event| matches!(event.label, StatedLabel::Tag(_)));
        let label = if has_label { "" } else { " --label green" };
        vec![format!("`cresset review answer {id}{label} --distribution connected --reason ...` allows sharing it")]
    } else {
        suggest_label_answers(id, own, parsed)
    };

    if !own.units_of_unknown_role(&parsed.object).is_empty() {
        advice.push(format!(
            "`cresset review answer {id} --role attacker --reason ...` says whose identifiers they are; --units 5,7 for some of them"
        ));
    }

    advice.push(format!("`cresset review reject {id} --reason ...` leaves them unreleased"));
    advice.push("`cresset review held` writes a request to the organisation that made it".to_owned());
    advice
}

/// Suggests the commands that resolve an unclear or missing label.
fn suggest_label_answers(id: u64, own: &Waiting, parsed: &ParsedObject) -> Vec<String> {
    let object = &parsed.object;
    let held_units = own.questioned_units();
    let lacks_clear_label = |unit: &Unit| unit.marking.tlp_is_default || unit.marking.held.is_some();

    let mut advice = Vec::new();
    if !review::unresolved_restriction_fingerprints(parsed).is_empty() {
        // A sign is text in the document that looks like a restriction.
        let signs = parsed.warnings.iter().filter(|warning| matches!(warning, Warning::Sign { is_held: true, .. }));
        advice.extend(signs.map(ToString::to_string));
        advice.push(format!("`cresset review answer {id} --label COLOUR --reason ...` says which label is meant"));
        advice.push(format!("`cresset review answer {id} --false-alarm --reason ...` says that nothing is restricted"));
    } else if object.units.numbered(&held_units).any(|(_, unit)| lacks_clear_label(&unit)) {
        advice.push(format!("`cresset review answer {id} --label green --reason ...` sets its label"));
    }
    advice
}

/// A unit's value for display, with all other text in the unit that a reviewer's answer would also apply to.
pub fn format_unit_value(schema: &dyn Schema, unit: &Unit) -> String {
    let shown = FieldRoles::VALUE | FieldRoles::TITLE | FieldRoles::LABEL | FieldRoles::PROSE | FieldRoles::DESCRIPTION;
    // A reviewer must also see fields that have no known role.
    let is_shown = |field: &Attribute| {
        let roles = schema.roles(unit, field);
        field.coarser_of().is_none() && (roles.has(shown) || roles.is_empty())
    };
    let is_alone = unit.attributes.len() == 1;
    let shown = unit.attributes.iter().filter(|attribute| is_alone || is_shown(attribute));
    let texts = shown.filter_map(|attribute| serde_json::from_str::<String>(&attribute.value).ok());
    texts.filter(|text| !text.is_empty()).collect::<Vec<_>>().join(" | ")
}

/// Lists the units of another hub's object. An attachment's decryption key is removed first, because [`format_unit_value`] would print it.
fn list_received_units(schema: &dyn Schema, view: VerifiedView, rule: &str) -> Vec<CaseUnit> {
    let view = without_key(view);
    let units = view.units().iter().enumerate();
    units.map(|(at, unit)| describe_unit(schema, at, &unit, rule)).collect()
}

#[cfg(test)]
mod tests {
    use cresset_interop::attachment::{AttachmentDescription, AttachmentFormat, ContentKey, Manifest};
    use cresset_protocol::ids::ObjectUuid;
    use cresset_protocol::object::attribute_tree::AttributeSeed;
    use cresset_protocol::object::marking::Tlp;
    use cresset_protocol::suite::Suite;

    use super::*;

    #[test]
    fn a_held_manifest_is_shown_without_its_key() {
        let description = AttachmentDescription {
            title: "Cable 2 from above".into(),
            name: "cable2.tif".into(),
            media_type: "image/tiff".into(),
            ..AttachmentDescription::default()
        };
        let manifest = Manifest {
            id: ObjectUuid([1; 16]),
            tlp: Tlp::Red,
            description,
            size: 5,
            sha256: "ab".repeat(32),
            root: [3; 32],
        };
        let object = AttachmentFormat.parse(manifest.document(&ContentKey([0xcd; 32])).to_string().as_bytes()).unwrap();
        let view = VerifiedView::of_own(object, Suite::Hybrid2026, AttributeSeed::new([7; 32])).unwrap();
        let units = list_received_units(AttachmentFormat.schema(), view, "a rule");
        let shown: String = units.into_iter().map(|unit| unit.value).collect();
        assert!(shown.contains("Cable 2") && !shown.contains("cdcd"), "{shown}");
    }
}
