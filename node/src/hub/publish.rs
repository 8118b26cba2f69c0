//! Publishing as the control API offers it: at once, after a hold window, or exactly as planned before.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_policy::Addressing;
use cresset_protocol::ids::ObjectUuid;
use data_encoding::BASE64;

use super::Hub;
use super::holds::hold_answer;
use super::published::{outcome_answer, plan_answer, planned_answer};
use crate::api::socket::Caller;
use crate::api::types::{Lane, PlanOut, PublishAnswer, PublishQuery, PublishedObject};
use crate::first_contact;
use crate::hub_error::HubError;
use crate::membership::Snapshot;
use crate::parts::Parts;
use crate::policy::national;
use crate::publish::hold::{self, HOLD_SECONDS_MAX};
use crate::publish::{self, ApprovedPlan, Planned, PublishOrder};
use crate::review;

#[cfg(test)]
mod tests;

/// How often a document is planned while the membership changes.
const ATTEMPTS: usize = 3;

/// What a document is published under.
pub(super) enum Terms {
    /// To whom it is addressed.
    Order(PublishOrder),
    /// A plan that was made before.
    Plan(Box<ApprovedPlan>),
}

/// A document on its way out.
pub(super) struct Request {
    pub(super) native: Arc<Vec<u8>>,
    pub(super) terms: Terms,
    /// Unix user who publishes, if the kernel tells.
    pub(super) publisher: Option<u32>,
    /// Hold window in seconds; the configured one if absent.
    pub(super) hold_s: Option<u64>,
}

impl Hub {
    /// Publishes a native document, or explains what would be published. A plan that it is to follow, or policies that are to be tried,
    /// stand before it in the body.
    pub(crate) async fn publish(
        &self,
        caller: Caller,
        mut body: Vec<u8>,
        query: PublishQuery,
    ) -> Result<PublishAnswer, HubError> {
        if let Some(length) = query.policy_bytes {
            if !query.dry_run || query.plan_out || query.plan_bytes.is_some() {
                return Err(HubError::usage("under policies that are not in force there is only a dry run"));
            }
            let policies = String::from_utf8(take_front(&mut body, length)?)
                .map_err(|_| HubError::usage("the policies are no text"))?;
            return self.try_out(policies, body, self.order(&query)?).await;
        }
        let terms = match query.plan_bytes {
            None => Terms::Order(self.order(&query)?),
            Some(_) if query.is_addressed() || query.dry_run => {
                return Err(HubError::usage("a plan says itself to whom and how urgently it is released"));
            }
            Some(length) => {
                let plan = take_front(&mut body, length)?;
                Terms::Plan(Box::new(self.approved(caller, &plan)?))
            }
        };
        match terms {
            Terms::Order(order) if query.dry_run => self.plan_only(body, order, query.plan_out).await,
            terms => {
                let native = Arc::new(body);
                self.release(Request { native, terms, publisher: caller.uid, hold_s: query.hold_s }).await
            }
        }
    }

    /// Publishes a document of the national side as it is. No Unix user asks: whoever hands events in can approve nothing.
    pub(crate) async fn publish_handed_in(&self, native: Arc<Vec<u8>>) -> Result<PublishAnswer, HubError> {
        let terms = Terms::Order(self.order(&PublishQuery::default())?);
        self.release(Request { native, terms, publisher: None, hold_s: None }).await
    }

    async fn plan_only(&self, native: Vec<u8>, order: PublishOrder, plan_out: bool) -> Result<PublishAnswer, HubError> {
        let parts = self.parts.clone();
        blocking(move || {
            let plans = publish::plan(&parts, &native, &order)?;
            let objects = plans.iter().map(|planned| planned_answer(&parts, planned, Vec::new(), None)).collect();
            let plan = if plan_out { Some(write_down(&parts, &plans)?) } else { None };
            Ok(PublishAnswer { objects, plan, hold: None })
        })
        .await
    }

    /// What would be published if these were the national policies.
    async fn try_out(&self, policies: String, native: Vec<u8>, order: PublishOrder) -> Result<PublishAnswer, HubError> {
        let parts = self.parts.clone();
        blocking(move || {
            let engine = national::try_out(&parts, &policies)?;
            let plans = publish::plan_as_if(&parts, &engine, &native, &order)?;
            let objects = plans.iter().map(|planned| plan_answer(&engine, planned)).collect();
            Ok(PublishAnswer { objects, plan: None, hold: None })
        })
        .await
    }

    /// Publishes a document now, or puts it on hold.
    pub(super) async fn release(&self, request: Request) -> Result<PublishAnswer, HubError> {
        first_contact::check(&self.parts)?;
        self.parts.leaving.check()?;
        self.disk_takes_writes()?;
        let parts = self.parts.clone();
        blocking(move || release(&parts, &request)).await
    }

    pub(super) fn order(&self, query: &PublishQuery) -> Result<PublishOrder, HubError> {
        let snapshot = self.parts.membership.snapshot();
        let mut addressing = Addressing { only: query.only, ..Addressing::default() };
        for text in words(&query.to) {
            let hub = snapshot.roster.find(text).map_err(|error| HubError::usage(error.to_string()))?;
            addressing.to.insert(hub.id);
        }
        for text in words(&query.group) {
            let named = snapshot.groups.values().find(|group| group.name == text || group.id.to_string() == text);
            let group = named.ok_or_else(|| {
                HubError::usage(format!("this hub is in no sharing group `{text}`"))
                    .hint("`cresset status` lists its groups")
            })?;
            addressing.groups.insert(group.id);
        }
        Ok(PublishOrder { addressing, urgent: query.lane == Lane::Urgent })
    }
}

/// Splits off what stands before the document.
fn take_front(body: &mut Vec<u8>, length: u64) -> Result<Vec<u8>, HubError> {
    let length = usize::try_from(length).ok().filter(|length| *length <= body.len());
    let document = body.split_off(length.ok_or_else(|| HubError::usage("the body is shorter than it says"))?);
    Ok(std::mem::replace(body, document))
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, HubError> + Send + 'static,
) -> Result<T, HubError> {
    tokio::task::spawn_blocking(work).await.map_err(|_| HubError::internal("publishing stopped"))?
}

fn write_down(parts: &Parts, plans: &[Planned]) -> Result<PlanOut, HubError> {
    let file = publish::write_down(parts, plans)?;
    let bytes = file.to_bytes().map_err(|error| HubError::usage(error.to_string()))?;
    Ok(PlanOut { digest: file.digest().to_string(), file: BASE64.encode(&bytes) })
}

/// What becomes of a document under one state of the membership.
struct Draft {
    membership: Arc<Snapshot>,
    plans: Vec<Planned>,
    order: PublishOrder,
}

impl Draft {
    fn of(parts: &Parts, request: &Request) -> Result<Self, HubError> {
        let membership = parts.membership.snapshot();
        let (plans, order) = match &request.terms {
            Terms::Order(order) => (publish::plan(parts, &request.native, order)?, order.clone()),
            Terms::Plan(approved) => publish::plan_again(parts, &request.native, approved)?,
        };
        Ok(Self { membership, plans, order })
    }
}

fn release(parts: &Parts, request: &Request) -> Result<PublishAnswer, HubError> {
    carry_out(parts, request, Draft::of(parts, request)?)
}

fn carry_out(parts: &Parts, request: &Request, mut draft: Draft) -> Result<PublishAnswer, HubError> {
    for _ in 1..ATTEMPTS {
        let membership = draft.membership.clone();
        let answer = hold_or_release(parts, request, draft);
        let is_same = Arc::ptr_eq(&membership, &parts.membership.snapshot());
        if answer.is_ok() || is_same || matches!(request.terms, Terms::Plan(_)) {
            return answer;
        }
        // It changed between plan and execution: nothing has gone out, and nobody has to publish it again for that. The new plan may
        // release what the first one kept, so that all is decided anew, the hold window as well.
        draft = Draft::of(parts, request)?;
    }
    hold_or_release(parts, request, draft)
}

fn hold_or_release(parts: &Parts, request: &Request, draft: Draft) -> Result<PublishAnswer, HubError> {
    let Draft { plans, order, .. } = draft;
    let window_s = match request.hold_s {
        Some(asked) => asked,
        None if order.urgent => 0,
        None => parts.checks.window_s(parts.hold_s, plans.iter().map(|planned| &planned.quality)),
    };
    if window_s > HOLD_SECONDS_MAX {
        return Err(HubError::usage(format!("a publish is held for {} days at most", HOLD_SECONDS_MAX / 86_400)));
    }
    if window_s == 0 || plans.iter().all(|planned| planned.plan.releases_nothing()) {
        return at_once(parts, &request.native, plans, &order);
    }
    plans.iter().try_for_each(|planned| {
        publish::check_second_person(parts, planned)?;
        publish::check_quality(parts, planned)
    })?;
    let objects = plans.iter().map(|planned| planned_answer(parts, planned, Vec::new(), None)).collect();
    let plan = match &request.terms {
        Terms::Plan(approved) => ApprovedPlan::clone(approved),
        Terms::Order(_) => ApprovedPlan {
            file: publish::write_down(parts, &plans)?,
            publisher: request.publisher,
            approvers: BTreeSet::new(),
        },
    };
    let (number, held) = hold::put(parts, &request.native, plan, window_s)?;
    Ok(PublishAnswer { objects, plan: None, hold: Some(hold_answer(parts, number, &held)) })
}

fn at_once(parts: &Parts, native: &[u8], plans: Vec<Planned>, order: &PublishOrder) -> Result<PublishAnswer, HubError> {
    // What waits for an answer is on the desk before anything else happens: a crash forgets none of it.
    let settled = review::note(parts, native, &plans, order)?;
    // What goes nowhere is answered with its plan, in its place.
    let mut objects: Vec<Option<PublishedObject>> = plans
        .iter()
        .map(|planned| planned.plan.releases_nothing().then(|| planned_answer(parts, planned, Vec::new(), None)))
        .collect();
    let alone = plans.len() == 1;
    let released = plans.into_iter().filter(|planned| !planned.plan.releases_nothing()).collect();
    let mut outcomes = publish::execute(parts, &parts.audiences, released, order).into_iter();
    let mut refused: BTreeSet<ObjectUuid> = BTreeSet::new();
    for place in objects.iter_mut().filter(|place| place.is_none()) {
        *place = match outcomes.next().map(|outcome| outcome_answer(parts, outcome)) {
            Some(Err((_, error))) if alone => return Err(error),
            Some(Err((plan, error))) => {
                refused.extend(ObjectUuid::parse_hyphenated(&plan.uuid));
                Some(PublishedObject { refused: Some(error.to_string()), ..*plan })
            }
            Some(Ok(answer)) => Some(answer),
            None => None,
        };
    }
    settled.clear(parts, &refused)?;
    Ok(PublishAnswer { objects: objects.into_iter().flatten().collect(), plan: None, hold: None })
}

fn words(list: &Option<String>) -> impl Iterator<Item = &str> {
    list.as_deref().unwrap_or_default().split(',').map(str::trim).filter(|word| !word.is_empty())
}
