//! Plans a publish request, and then releases it or puts it on hold.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_interop::Format;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};

use super::limits::HOLD_SECONDS_MAX;
use super::report::{hold_answer, outcome_answer, planned_answer};
use super::response::{AffectedObject, PublishResponse, PublishedObject};
use super::still_held::StillHeld;
use super::{
    ApprovedPlan, PlannedPublish, PublishDocument, Publisher, derived, hold, related, repeat, returning, unconfirmed,
};
use crate::error::ServiceError;
use crate::membership::MembershipSnapshot;
use crate::order::PublishParameters;
use crate::{parallel, publish};

/// Maximum planning attempts if the membership keeps changing.
const ATTEMPTS: usize = 3;

/// Specifies how a document is published.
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
    pub terms: PublishMode,
    /// The Unix user who publishes, if known.
    pub publisher: Option<u32>,
    /// Hold window in seconds; the configured one if absent.
    pub hold_s: Option<u64>,
    /// Whether to store an object locally even if no other hub may receive it.
    pub keep_at_home: bool,
}

#[derive(Clone, Copy)]
pub(super) enum PublishCaller {
    /// A person or script. The response lists the affected stored objects, and a large number of withdrawals needs confirmation.
    Operator { confirms: bool },
    /// A gateway, a connector or the hub itself. These cannot confirm, so all resulting withdrawals are applied.
    Service,
}

impl ReleaseRequest {
    /// A request without a hold window, for a version that this hub has made from a stored one.
    pub(super) fn revision(native: PublishDocument, order: PublishParameters, publisher: Option<u32>) -> Self {
        Self { native, terms: PublishMode::Order(order), publisher, hold_s: Some(0), keep_at_home: true }
    }

    pub(super) fn format<'s>(&self, service: &'s Publisher) -> &'s dyn Format {
        service.format(match &self.terms {
            PublishMode::Order(order) => order.media_type.as_deref(),
            PublishMode::Plan(approved) => approved.file.media_type.as_deref(),
        })
    }
}

/// The plans for a document under one membership snapshot.
pub(super) struct DocumentPlans {
    pub(super) membership: Arc<MembershipSnapshot>,
    pub(super) plans: Vec<PlannedPublish>,
    pub(super) order: PublishParameters,
}

impl DocumentPlans {
    pub(super) fn of(service: &Publisher, request: &ReleaseRequest) -> Result<Self, ServiceError> {
        let membership = service.membership.snapshot();
        let (mut plans, order) = match &request.terms {
            PublishMode::Order(order) => (publish::plan(service, &request.native.bytes(), order)?, order.clone()),
            PublishMode::Plan(approved) => publish::plan_again(service, &request.native.bytes(), approved)?,
        };
        returning::screen_release(service, &mut plans, request.publisher)?;
        Ok(Self { membership, plans, order })
    }
}

/// For each plan, the other stored objects that it changes. Empty for formats whose documents do not depend on each other.
pub(super) fn forecast(
    service: &Publisher,
    native: &[u8],
    plans: &[PlannedPublish],
    order: &PublishParameters,
    is_confirmed: bool,
) -> Result<Vec<Vec<AffectedObject>>, ServiceError> {
    if !related::applies_to(service.format(order.media_type.as_deref())) {
        return Ok(Vec::new());
    }
    let mut affected = super::forecast::forecast(service, native, plans)?;
    if !is_confirmed {
        unconfirmed::flag(&mut affected);
    }
    Ok(affected)
}

pub(super) fn release(service: &Publisher, request: &ReleaseRequest) -> Result<PublishResponse, ServiceError> {
    release_for(service, request, PublishCaller::Service)
}

pub(super) fn release_for(
    service: &Publisher,
    request: &ReleaseRequest,
    sender: PublishCaller,
) -> Result<PublishResponse, ServiceError> {
    service.check_may_publish()?;
    if related::applies_to(request.format(service)) {
        related::note_self_marked(&service.store, &request.native.bytes())?;
    }
    let is_urgent = matches!(&request.terms, PublishMode::Order(order) if order.urgent);
    parallel::with_urgency(is_urgent, || {
        let draft = DocumentPlans::of(service, request)?;
        let PublishCaller::Operator { confirms } = sender else { return carry_out(service, request, draft) };
        let affected = forecast(service, &request.native.bytes(), &draft.plans, &draft.order, confirms)?;
        unconfirmed::note(service, &draft.plans, &affected)?;
        let mut answer = carry_out(service, request, draft)?;
        for (object, affected) in answer.objects.iter_mut().zip(affected).filter(|(it, _)| it.refused.is_none()) {
            object.affected = affected;
        }
        Ok(answer)
    })
}

pub(super) fn carry_out(
    service: &Publisher,
    request: &ReleaseRequest,
    draft: DocumentPlans,
) -> Result<PublishResponse, ServiceError> {
    let still_held = StillHeld::find(service, &draft.plans);
    let mut answer = carry_out_with_retries(service, request, draft)?;
    still_held.warn(&mut answer.objects);
    Ok(answer)
}

fn carry_out_with_retries(
    service: &Publisher,
    request: &ReleaseRequest,
    mut draft: DocumentPlans,
) -> Result<PublishResponse, ServiceError> {
    for _ in 1..ATTEMPTS {
        let membership = draft.membership.clone();
        let answer = hold_or_release(service, request, draft);
        let is_same = Arc::ptr_eq(&membership, &service.membership.snapshot());
        if answer.is_ok() || is_same || matches!(request.terms, PublishMode::Plan(_)) {
            return answer;
        }
        // The membership changed before anything was released. Redo the plan and the hold window, as the new plan may release more.
        draft = DocumentPlans::of(service, request)?;
    }
    hold_or_release(service, request, draft)
}

pub(super) fn check_hold_time(seconds: u64) -> Result<(), ServiceError> {
    if seconds > HOLD_SECONDS_MAX {
        return Err(ServiceError::usage(format!("the hold time must not exceed {} days", HOLD_SECONDS_MAX / 86_400)));
    }
    Ok(())
}

fn hold_or_release(
    service: &Publisher,
    request: &ReleaseRequest,
    draft: DocumentPlans,
) -> Result<PublishResponse, ServiceError> {
    let DocumentPlans { mut plans, order, .. } = draft;
    let window_s = match request.hold_s {
        Some(asked) => asked,
        None if order.urgent => 0,
        None => service.checks.window_s(plans.iter().map(|planned| &planned.quality)),
    };
    check_hold_time(window_s)?;
    if window_s == 0 || plans.iter().all(|planned| planned.plan.releases_nothing()) {
        return at_once(service, request, plans, &order);
    }
    plans.iter_mut().try_for_each(|planned| {
        publish::preview(service, planned, &order)?;
        returning::check(planned)?;
        repeat::check(service, planned)?;
        publish::check_second_person(service, planned)?;
        publish::check_quality(service, planned)
    })?;
    let objects = plans.iter().map(|planned| planned_answer(service, planned)).collect();
    let plan = match &request.terms {
        PublishMode::Plan(approved) => ApprovedPlan::clone(approved),
        PublishMode::Order(_) => ApprovedPlan {
            file: publish::write_down(service, &plans, &order)?,
            publisher: request.publisher,
            approvers: BTreeSet::new(),
        },
    };
    let (number, held) = hold::put(service, &request.native.bytes(), plan, window_s)?;
    if order.derived_from.is_some() {
        plans.iter().try_for_each(|planned| derived::record_on_hold(service, planned))?;
    }
    Ok(PublishResponse { objects, plan: None, hold: Some(hold_answer(service, number, &held)) })
}

/// Marks the versions that must be stored although they go to no hub. A dry run and a release both decide it here.
pub(super) fn keep_unreleased(service: &Publisher, plans: &mut [PlannedPublish]) -> Result<(), ServiceError> {
    if !plans.iter().any(|planned| planned.plan.releases_nothing()) {
        return Ok(());
    }

    // Store the stricter version if an earlier one is on hold, so that the earlier one is rejected when it becomes due.
    let holds = hold::list(service).map_err(ServiceError::internal)?;
    let on_hold: BTreeSet<_> = holds.into_iter().flat_map(|(_, held)| held.objects).collect();
    for planned in plans.iter_mut().filter(|planned| planned.plan.releases_nothing()) {
        let earlier = (planned.plan.object, ObjectVersion(0))..(planned.plan.object, planned.plan.version);
        planned.keep_at_home |= on_hold.range(earlier).next().is_some();
        publish::embargo::keep(service, planned);
    }
    Ok(())
}

fn at_once(
    service: &Publisher,
    request: &ReleaseRequest,
    mut plans: Vec<PlannedPublish>,
    order: &PublishParameters,
) -> Result<PublishResponse, ServiceError> {
    // Store the review cases first, so that a crash loses none.
    let settled = returning::open_review_cases(service, &request.native.bytes(), &plans, order, request.publisher)?;
    for planned in plans.iter_mut().filter(|planned| planned.plan.releases_nothing()) {
        planned.keep_at_home |= request.keep_at_home;
    }
    keep_unreleased(service, &mut plans)?;
    request.native.compress();
    let alone = plans.len() == 1;
    let mut objects = Vec::new();
    let mut refused = BTreeSet::new();
    for outcome in publish::execute(service, plans, order) {
        objects.push(match outcome_answer(service, outcome) {
            Err((_, error)) if alone => return Err(error),
            Err((plan, error)) => {
                refused.extend(ObjectUuid::parse_hyphenated(&plan.uuid));
                PublishedObject { refused: Some(error.to_string()), ..*plan }
            }
            Ok(answer) => answer,
        });
    }
    settled.clear(&service.review, &refused)?;
    Ok(PublishResponse { objects, plan: None, hold: None })
}
