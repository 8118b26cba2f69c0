//! The publish path: from a normalised document to signed leaves in this hub's log. [`publish_document`] is its entry.
//!
//! It follows `protocol-spec/01-overview.md`, 1.6 (steps 1 to 5), and `protocol-spec/06-policy.md`, 7 to 9. The caller has run the
//! file through intake, which gives each object a UUID and a version.
//!
//! # Steps, and what each refuses
//!
//! 1. **Check the hub.** Refuses everything while the first roster is unconfirmed, the hub is leaving, or the disk is full.
//! 2. **Plan.** Each object is parsed into marked units, and policy decides which hub gets which of them: its *view*. Refuses the
//!    whole document
//!    - if it does not parse, is classified, exceeds a limit of size, or names an unknown recipient;
//!    - if it has an unknown retention class, or a retention tag on only part of an object;
//!    - if an input that the caller names (an object that this one is derived from) is unknown, withdrawn or marked more strictly,
//!      or there are too many;
//!    - if a saved plan no longer gives the same result;
//!    - if this hub is not in the roster, or the policy that the roster names is not in force.
//! 3. **Forecast.** An operator learns which stored STIX objects the document changes. If it withdraws versions of more than five,
//!    those withdrawals wait for the operator's confirmation, but only where every holder gets the successor. The publish
//!    does not wait, and nothing waits for other callers. Refuses an operator's document that would end another hub's indicator.
//! 4. **Decide** (`decide.rs`), where a dry run ends, and **commit** (`commit.rs`). An object with a cause, such as a missing approval
//!    or a hold window, waits and is decided again when it leaves (`waiting.rs`). Any other is stored, also if no hub gets it: the
//!    commit asks about its unclear units, encrypts each view, and appends the leaves. An object is refused
//!    - that has erased or withdrawn content;
//!    - that inherits an input from its earlier version which is withdrawn or marked more strictly;
//!    - that belongs to another hub or came by transfer;
//!    - whose version is withdrawn, outdated, or shared with other content;
//!    - that fails a quality requirement, is too large, or finds the waiting room full;
//!    - if the log accepts nothing;
//!    - if it has recipients, and releases are stopped or the roster lists this hub as suspended, removed or left (one
//!      officer's temporary suspension only delays delivery);
//!    - if the roster or the policy has changed since planning, or a recipient was blocked. After a change of members,
//!      a single object without a saved plan is first planned again, up to three times.
//!
//! # Invariants
//!
//! - A hub gets only the units that policy permits, and the log records that decision ahead of the views, in the same append.
//! - A version has one content. Publishing it again to the same hubs is harmless.
//! - A new version supersedes the earlier ones, also for hubs that may not have it.
//! - A refused object releases nothing, and does not block the document's other objects.
//! - A version that waits replaces its waiting predecessor, and what it takes away from a released one ends at once.
//! - A version that is refused for erased content, but states a stricter TLP on an existing unit, still has the served
//!   version withdrawn, if that unit has a UUID, lacks the erased content and needs no review.
//!   Its other restrictions take effect only when it is published without that content.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_interop::Format;
use cresset_interop::convert::to_stix;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::marking::Marking;
use cresset_provenance::queues::QueueNumber;

use super::commit::{Committed, add_new_entries, commit};
use super::decide::{Decision, Submission, decide};
use super::forecast;
use super::report::describe_held_publish;
use crate::activity::WriteAction;
use crate::catalog::ownership::Owner;
use crate::error::ServiceError;
use crate::membership::MembershipSnapshot;
use crate::order::PublishParameters;
use crate::publish::error::HOLD_SECONDS_MAX;
use crate::publish::intake::related;
use crate::publish::plan::suppressed;
use crate::publish::response::{AffectedObject, Outcome, PublishResponse};
use crate::publish::{ApprovedPlan, PlannedPublish, PublishDocument, Publisher};
use crate::{parallel, publish};

/// Maximum planning attempts if the membership keeps changing.
const ATTEMPTS: usize = 3;
const SIGNING_POLL: Duration = Duration::from_millis(20);
/// Maximum STIX ids that an error names.
const NAMED_IDS_MAX: usize = 20;

/// Specifies how a document is published.
#[expect(clippy::large_enum_variant, reason = "a request has one")]
pub enum PublishMode {
    /// Make a new plan with these recipients and options.
    Order(PublishParameters),
    /// Execute a saved plan.
    Plan(Box<ApprovedPlan>),
}

/// A document to be released.
pub struct ReleaseRequest {
    /// The normalised document.
    pub native: PublishDocument,
    /// Its recipients, or a saved plan.
    pub mode: PublishMode,
    /// The Unix user who publishes, if known.
    pub publisher: Option<u32>,
    /// Hold window in seconds; the configured one if absent.
    pub hold_s: Option<u64>,
}

#[derive(Clone, Copy)]
pub(in crate::publish) enum PublishCaller {
    /// A person or script. The response lists the affected stored objects, and a large number of withdrawals needs confirmation.
    Operator { confirms: bool },
    /// A gateway, a connector or the hub itself. These cannot confirm, so all resulting withdrawals are applied.
    Service,
    /// The hub itself, with a version that removes or restricts parts of a stored one. It may use the disk's reserve.
    Restriction,
}

impl ReleaseRequest {
    /// A request with no person, and so no approvals. Content that no other hub may receive stays at this hub.
    pub fn unattended(native: impl Into<PublishDocument>, order: PublishParameters) -> Self {
        let mode = PublishMode::Order(PublishParameters { keeps_readers: true, ..order });
        Self { native: native.into(), mode, publisher: None, hold_s: None }
    }

    /// A request without a hold window, for a version that this hub has made from a stored one.
    pub(in crate::publish) fn for_revision(
        native: PublishDocument,
        parameters: PublishParameters,
        publisher: Option<u32>,
    ) -> Self {
        Self { native, mode: PublishMode::Order(parameters), publisher, hold_s: Some(0) }
    }

    pub(in crate::publish) fn document_format<'s>(&self, service: &'s Publisher) -> &'s dyn Format {
        service.find_format(match &self.mode {
            PublishMode::Order(parameters) => parameters.media_type.as_deref(),
            PublishMode::Plan(approved) => approved.file.media_type.as_deref(),
        })
    }
}

/// The plans for a document under one membership snapshot.
pub(in crate::publish) struct DocumentPlans {
    pub(in crate::publish) membership: Arc<MembershipSnapshot>,
    pub(in crate::publish) plans: Vec<PlannedPublish>,
    pub(in crate::publish) parameters: PublishParameters,
}

impl DocumentPlans {
    /// Plans each object of a request, and flags those that have erased or withdrawn content.
    pub(in crate::publish) fn plan_request(
        service: &Publisher,
        request: &ReleaseRequest,
    ) -> Result<Self, ServiceError> {
        let membership = service.membership.snapshot();
        let (mut plans, parameters) = match &request.mode {
            PublishMode::Order(parameters) => {
                (publish::parse_and_plan(service, &request.native.bytes(), parameters)?, parameters.clone())
            }
            PublishMode::Plan(approved) => {
                publish::replan_and_require_unchanged(service, &request.native.bytes(), approved)?
            }
        };

        suppressed::screen_and_schedule_withdrawals(service, &mut plans, request.publisher)?;
        Ok(Self { membership, plans, parameters })
    }
}

/// For each plan, the other stored objects that it changes. Empty for formats whose documents do not depend on each other.
/// Fails if the document tries a change that would have no effect.
pub(in crate::publish) fn forecast_affected_objects(
    service: &Publisher,
    native: &[u8],
    plans: &[PlannedPublish],
    parameters: &PublishParameters,
    is_confirmed: bool,
) -> Result<Vec<Vec<AffectedObject>>, ServiceError> {
    if !related::format_has_cross_document_dependencies(service.find_format(parameters.media_type.as_deref())) {
        return Ok(Vec::new());
    }
    check_ends_no_foreign_indicator(service, native)?;

    let mut affected = forecast::simulate_propagation(service, native, plans)?;
    if !is_confirmed {
        forecast::flag_withdrawals_needing_confirmation(&mut affected);
    }
    Ok(affected)
}

/// Refuses the revocation, earlier end or new pattern of another hub's indicator. Every hub follows only the owner's
/// versions, so the publish would seem to succeed while the value stays blocked.
fn check_ends_no_foreign_indicator(service: &Publisher, native: &[u8]) -> Result<(), ServiceError> {
    let catalog = &service.catalog;
    let mut replaced = Vec::new();
    for view in service.parse_draft_views(Some(STIX_MEDIA_TYPE), native)? {
        // Other objects, such as an author, are in every file of a source, and would cost more with each.
        let stix = to_stix(&catalog.formats, &view).map_err(ServiceError::internal)?;
        let indicators = stix.objects.iter().filter(|object| object.id.starts_with("indicator--"));
        replaced
            .extend(catalog.find_replaced_stix(indicators.map(|object| object.json.as_str()), Some(Owner::Operator))?);
    }

    replaced.retain(|content| content.is_ended && !Owner::Operator.may_change(content.owner));
    let mut ids = Vec::from_iter(replaced.into_iter().map(|content| content.id));
    if ids.is_empty() {
        return Ok(());
    }

    let count = ids.len();
    ids.truncate(NAMED_IDS_MAX);
    let message = format!(
        "the file revokes or changes indicators that belong to another hub, which published them first ({count}): {}",
        ids.join(", ")
    );
    Err(ServiceError::usage_error(message).with_hint(
        "leave them out, and ask that hub to publish these versions; to stop blocking a value here, report it as a false positive",
    ))
}

/// [`publish_document`] for a gateway, a connector or the hub itself.
pub(in crate::publish) fn publish_as_service(
    service: &Publisher,
    request: &ReleaseRequest,
) -> Result<PublishResponse, ServiceError> {
    publish_document(service, request, PublishCaller::Service)
}

/// Like [`publish_as_service`], for a version that removes or restricts parts of a stored one.
pub(in crate::publish) fn publish_restriction(
    service: &Publisher,
    request: &ReleaseRequest,
) -> Result<PublishResponse, ServiceError> {
    publish_document(service, request, PublishCaller::Restriction)
}

/// Publishes a normalised document now, or puts it on hold. The module comment says what each step refuses.
pub(in crate::publish) fn publish_document(
    service: &Publisher,
    request: &ReleaseRequest,
    caller: PublishCaller,
) -> Result<PublishResponse, ServiceError> {
    // 1. Check that this hub can publish at all.
    match caller {
        PublishCaller::Restriction => service.check_may_restrict()?,
        PublishCaller::Operator { .. } | PublishCaller::Service => service.check_may_publish()?,
    }

    // The log of a restored hub may still grow, so wait before planning.
    let deadline = Instant::now() + service.signing_wait;
    while !service.log.is_gate_open() && Instant::now() < deadline {
        std::thread::sleep(SIGNING_POLL);
    }

    // Later STIX documents must be able to tell an object's own marking from the label that the operator added.
    // This record stays even if the document is refused.
    if related::format_has_cross_document_dependencies(request.document_format(service)) {
        related::record_self_marked_objects(&service.store, &request.native.bytes())?;
    }

    let is_urgent = matches!(&request.mode, PublishMode::Order(parameters) if parameters.urgent);
    parallel::run_with_urgency_flag(is_urgent, || {
        // 2. Parse the document, and let policy decide which hub gets which units.
        let draft = DocumentPlans::plan_request(service, request)?;

        // 3. Find the stored objects that change, and record the withdrawals that must wait for the operator.
        let mut affected = Vec::new();
        if let PublishCaller::Operator { confirms } = caller {
            affected =
                forecast_affected_objects(service, &request.native.bytes(), &draft.plans, &draft.parameters, confirms)?;
            forecast::record_unconfirmed_withdrawals(service, &draft.plans, &affected)?;
        }

        // 4. Let each object wait, or check, encrypt and log it now.
        let mut response = hold_or_commit(service, request, draft)?;

        // The forecast assumes that the object is published, so leave it out for a refused one.
        for (object, affected) in response.objects.iter_mut().zip(affected) {
            if object.refused.is_none() {
                object.affected = affected;
            }
        }
        Ok(response)
    })
}

/// Decides on the objects of a planned document, and commits them.
pub(in crate::publish) fn hold_or_commit(
    service: &Publisher,
    request: &ReleaseRequest,
    mut draft: DocumentPlans,
) -> Result<PublishResponse, ServiceError> {
    for _ in 1..ATTEMPTS {
        let membership = draft.membership.clone();
        let result = decide_and_commit(service, request, draft);
        let is_same_membership = Arc::ptr_eq(&membership, &service.membership.snapshot());
        if result.is_ok() || is_same_membership || matches!(request.mode, PublishMode::Plan(_)) {
            return result;
        }

        // The membership changed before anything was released. Redo the plan and the hold window, as the new plan may release more.
        draft = DocumentPlans::plan_request(service, request)?;
    }
    decide_and_commit(service, request, draft)
}

pub(in crate::publish) fn check_hold_time(seconds: u64) -> Result<(), ServiceError> {
    if seconds > HOLD_SECONDS_MAX {
        return Err(ServiceError::usage_error(format!(
            "the hold time must not exceed {} days",
            HOLD_SECONDS_MAX / 86_400
        )));
    }
    Ok(())
}

/// Says when the objects of a request may leave.
pub(in crate::publish) fn build_submission<'a>(
    service: &Publisher,
    plans: &[PlannedPublish],
    parameters: &'a PublishParameters,
    user: Option<u32>,
    hold_s: Option<u64>,
) -> Result<Submission<'a>, ServiceError> {
    let window_s = match hold_s {
        Some(requested) => requested,
        None if parameters.urgent => 0,
        None => service.checks.hold_window_s(plans.iter().map(|planned| &planned.quality)),
    };
    check_hold_time(window_s)?;

    Ok(Submission {
        held_until: (window_s > 0).then(|| UnixSeconds(service.log.now().0 + window_s)),
        awaits_signing: !service.log.is_gate_open(),
        ..Submission::immediate(parameters, user)
    })
}

fn decide_and_commit(
    service: &Publisher,
    request: &ReleaseRequest,
    draft: DocumentPlans,
) -> Result<PublishResponse, ServiceError> {
    let submission = build_submission(service, &draft.plans, &draft.parameters, request.publisher, request.hold_s)?;
    submit_plans(service, &request.native, draft.plans, submission, None)
}

/// Takes the plans of a document through the last two stages. The refusal of its only object is an error; with several
/// objects, the response reports each refusal. `floor` is the marking that a follow-up takes from its object.
pub(in crate::publish) fn submit_plans(
    service: &Publisher,
    document: &PublishDocument,
    plans: Vec<PlannedPublish>,
    submission: Submission<'_>,
    floor: Option<&Marking>,
) -> Result<PublishResponse, ServiceError> {
    let _locks = service.room.locks.lock(plans.iter().map(|planned| planned.plan.object).collect());
    let mut decisions = decide_all(service, plans, submission)?;
    for entry in decisions.iter_mut().filter_map(|decision| decision.entry.as_mut()) {
        entry.floor = floor.cloned();
    }
    add_new_entries(service, &mut decisions, document)?;

    // Only a retry reads the document again, so save memory while its views are encrypted.
    document.compress_if_large_and_unshared();
    let mut response = build_response(commit(service, decisions, submission.parameters)?)?;

    if submission.held_until.is_some() {
        let numbers = response.objects.iter().filter(|object| object.causes.iter().any(|cause| cause == "hold"));
        let entries = service.review.load_waiting(numbers.filter_map(|object| object.waiting.map(QueueNumber)))?;
        response.hold = describe_held_publish(service, &entries);
    }

    for object in response.objects.iter().filter(|object| object.outcome != Outcome::Refused) {
        let Ok(uuid) = ObjectUuid::parse_hyphenated(&object.uuid) else { continue };
        let is_for_hubs = object.hubs.iter().any(|hub| !hub.released.is_empty());
        let action = match object.outcome {
            Outcome::Waiting if !is_for_hubs || !object.second_person.is_empty() => WriteAction::Saved,
            _ if is_for_hubs => WriteAction::Published,
            _ => WriteAction::Stored,
        };
        service.log.activity.record_write(action, uuid);
    }
    Ok(response)
}

pub(in crate::publish) fn decide_all(
    service: &Publisher,
    plans: Vec<PlannedPublish>,
    submission: Submission<'_>,
) -> Result<Vec<Decision>, ServiceError> {
    let decisions = parallel::PUBLISH.map(plans, |planned| decide(service, planned, submission));
    Ok(decisions.into_iter().collect::<Result<_, _>>()?)
}

fn build_response(mut committed: Vec<Committed>) -> Result<PublishResponse, ServiceError> {
    if let [(_, refusal)] = &mut committed[..]
        && let Some(error) = refusal.take()
    {
        return Err(error);
    }
    Ok(PublishResponse { objects: committed.into_iter().map(|(object, _)| object).collect(), plan: None, hold: None })
}

/// Asks the questions of a document without storing it, so that other hubs keep the current version meanwhile.
pub(in crate::publish) fn ask_without_storing(
    service: &Publisher,
    request: &ReleaseRequest,
    draft: DocumentPlans,
) -> Result<PublishResponse, ServiceError> {
    let _locks = service.room.locks.lock(draft.plans.iter().map(|planned| planned.plan.object).collect());
    let submission = Submission::immediate(&draft.parameters, request.publisher);
    let mut decisions = decide_all(service, draft.plans, submission)?;
    add_new_entries(service, &mut decisions, &request.native)?;

    let mut replaced = Vec::from_iter(decisions.iter().flat_map(Decision::list_replaced_entries));
    replaced.retain(|(_, waiting)| waiting.causes.is_empty());
    service.review.remove_waiting(&replaced)?;
    build_response(decisions.into_iter().map(|decision| (decision.describe(service), decision.refusal)).collect())
}
