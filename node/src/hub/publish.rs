//! Publishing as the control API offers it: at once, after a hold window, or exactly as planned before.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_policy::Addressing;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::marking::Tlp;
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
use crate::publish::intake::{self, Options};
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
    /// Store what no other hub may get, instead of only saying why.
    pub(super) keep_at_home: bool,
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
        let options = options(query.label.as_deref(), query.distribution.as_deref())?;
        if let Some(length) = query.policy_bytes {
            if !query.dry_run || query.plan_out || query.plan_bytes.is_some() {
                return Err(HubError::usage("under policies that are not in force there is only a dry run"));
            }
            let policies = String::from_utf8(take_front(&mut body, length)?)
                .map_err(|_| HubError::usage("the policies are no text"))?;
            let (native, order) = self.take_in(body, options, caller, self.order(&query)?).await?;
            return self.try_out(policies, native, order).await;
        }
        let (native, terms) = match query.plan_bytes {
            None => {
                let (native, order) = self.take_in(body, options, caller, self.order(&query)?).await?;
                (native, Terms::Order(order))
            }
            Some(_) if query.is_addressed() || query.dry_run || options != Options::default() => {
                return Err(HubError::usage("a plan says itself to whom and how urgently it is released"));
            }
            Some(length) => {
                let plan = self.approved(caller, &take_front(&mut body, length)?)?;
                let options = Options::of_plan(&plan.file);
                let (native, _) = self.take_in(body, options, caller, PublishOrder::default()).await?;
                (native, Terms::Plan(Box::new(plan)))
            }
        };
        match terms {
            Terms::Order(order) if query.dry_run => self.plan_only(native, order, query.plan_out).await,
            terms => {
                let (native, hold_s) = (Arc::new(native), query.hold_s);
                self.release(Request { native, terms, publisher: caller.uid, hold_s, keep_at_home: false }).await
            }
        }
    }

    /// Publishes a document of the national side as it is. No Unix user asks: whoever hands events in can approve nothing. What no
    /// other hub may get is published at this one.
    pub(crate) async fn publish_handed_in(&self, native: Arc<Vec<u8>>) -> Result<PublishAnswer, HubError> {
        let terms = Terms::Order(PublishOrder::default());
        self.release(Request { native, terms, publisher: None, hold_s: None, keep_at_home: true }).await
    }

    /// Passes a file through the intake, and notes in the order what the options did to it.
    pub(super) async fn take_in(
        &self,
        bytes: Vec<u8>,
        options: Options,
        caller: Caller,
        order: PublishOrder,
    ) -> Result<(Vec<u8>, PublishOrder), HubError> {
        let parts = self.parts.clone();
        let (native, amendments) = blocking(move || Ok(intake::take_in(&parts, bytes, options, caller.uid)?)).await?;
        Ok((native, PublishOrder { amendments, ..order }))
    }

    async fn plan_only(&self, native: Vec<u8>, order: PublishOrder, plan_out: bool) -> Result<PublishAnswer, HubError> {
        let parts = self.parts.clone();
        blocking(move || {
            let mut plans = publish::plan(&parts, &native, &order)?;
            plans.iter_mut().try_for_each(|planned| publish::preview(&parts, planned, &order))?;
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
        Ok(PublishOrder { addressing, urgent: query.lane == Lane::Urgent, ..PublishOrder::default() })
    }
}

/// Reads `--label` and `--distribution`.
pub(super) fn options(label: Option<&str>, distribution: Option<&str>) -> Result<Options, HubError> {
    let distribution = distribution.map(|name| match name.trim().to_lowercase().as_str() {
        "connected" | "2" => Ok(2),
        "all" | "3" => Ok(3),
        _ => Err(HubError::usage("a distribution is `connected` (2) or `all` (3)")),
    });
    Ok(Options { label: label.map(colour).transpose()?, distribution: distribution.transpose()? })
}

fn colour(text: &str) -> Result<Tlp, HubError> {
    let name = text.to_uppercase().replace(' ', "").replace("WHITE", "CLEAR");
    let name = format!("TLP:{}", name.trim_start_matches("TLP:"));
    let tlp = Tlp::ALL.into_iter().find(|tlp| tlp.label() == name);
    tlp.ok_or_else(|| HubError::usage("a label is clear, green, amber, amber+strict or red"))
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
    let Draft { mut plans, order, .. } = draft;
    let window_s = match request.hold_s {
        Some(asked) => asked,
        None if order.urgent => 0,
        None => parts.checks.window_s(parts.hold_s, plans.iter().map(|planned| &planned.quality)),
    };
    if window_s > HOLD_SECONDS_MAX {
        return Err(HubError::usage(format!("a publish is held for {} days at most", HOLD_SECONDS_MAX / 86_400)));
    }
    if window_s == 0 || plans.iter().all(|planned| planned.plan.releases_nothing()) {
        return at_once(parts, request, plans, &order);
    }
    plans.iter_mut().try_for_each(|planned| {
        publish::preview(parts, planned, &order)?;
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

fn at_once(
    parts: &Parts,
    request: &Request,
    mut plans: Vec<Planned>,
    order: &PublishOrder,
) -> Result<PublishAnswer, HubError> {
    // What waits for an answer is on the desk before anything else happens: a crash forgets none of it.
    let settled = review::note(parts, &request.native, &plans, order, request.publisher)?;
    if plans.iter().any(|planned| planned.plan.releases_nothing()) {
        // An earlier version that is still on hold must find the stricter one in the store when its time comes.
        let holds = hold::list(parts).map_err(|error| HubError::internal(error.to_string()))?;
        let on_hold: BTreeSet<_> = holds.into_iter().flat_map(|(_, held)| held.objects).collect();
        for planned in plans.iter_mut().filter(|planned| planned.plan.releases_nothing()) {
            let earlier = (planned.plan.object, ObjectVersion(0))..(planned.plan.object, planned.plan.version);
            planned.keep_at_home = request.keep_at_home || on_hold.range(earlier).next().is_some();
        }
    }
    let alone = plans.len() == 1;
    let (mut objects, mut refused) = (Vec::new(), BTreeSet::new());
    for outcome in publish::execute(parts, &parts.audiences, plans, order) {
        objects.push(match outcome_answer(parts, outcome) {
            Err((_, error)) if alone => return Err(error),
            Err((plan, error)) => {
                refused.extend(ObjectUuid::parse_hyphenated(&plan.uuid));
                PublishedObject { refused: Some(error.to_string()), ..*plan }
            }
            Ok(answer) => answer,
        });
    }
    settled.clear(parts, &refused)?;
    Ok(PublishAnswer { objects, plan: None, hold: None })
}

fn words(list: &Option<String>) -> impl Iterator<Item = &str> {
    list.as_deref().unwrap_or_default().split(',').map(str::trim).filter(|word| !word.is_empty())
}
