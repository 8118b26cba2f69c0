//! The entry points for publishing: at once, after a hold window, or by a saved plan.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_interop::Format;
use cresset_policy::Addressing;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::{DiskTrouble, StoreError};
use data_encoding::BASE64;

use super::{Document, Publisher, affected, derived, destroy_by, related, returning, unconfirmed};
use crate::error::ServiceError;
use crate::membership::Snapshot;
use crate::order::PublishOrder;
use crate::policy::national;
use crate::publish::hold::{self, HOLD_SECONDS_MAX};
use crate::publish::intake::{self, Options};
use crate::publish::report::{hold_answer, outcome_answer, plan_answer, planned_answer};
use crate::publish::request::{Lane, PublishQuery};
use crate::publish::response::{AffectedObject, Effect, PlanOut, PublishAnswer, PublishedObject};
use crate::publish::{self, ApprovedPlan, Planned};
use crate::{parallel, review};

#[cfg(test)]
mod tests;

/// Attempts to plan a document while the membership changes.
const ATTEMPTS: usize = 3;

/// What a document is published under.
pub enum Terms {
    /// To whom it is addressed.
    Order(PublishOrder),
    /// A plan that was made before.
    Plan(Box<ApprovedPlan>),
}

/// A document to be released.
pub struct Request {
    /// The normalised document.
    pub native: Document,
    /// To whom it goes.
    pub terms: Terms,
    /// The Unix user who publishes, if known.
    pub publisher: Option<u32>,
    /// Hold window in seconds; the configured one if absent.
    pub hold_s: Option<u64>,
    /// Store what no other hub may get, instead of only saying why.
    pub keep_at_home: bool,
}

/// Who sends a request.
#[derive(Clone, Copy)]
enum Sender {
    /// A person or their script. The response names the stored objects that change, and many withdrawals need a confirmation.
    Operator { confirms: bool },
    /// A gateway, a connector or the hub itself. Nobody is there to confirm, and the source's restriction is obeyed in full.
    Service,
}

impl Request {
    fn format<'s>(&self, service: &'s Publisher) -> &'s dyn Format {
        service.format(match &self.terms {
            Terms::Order(order) => order.media_type.as_deref(),
            Terms::Plan(approved) => approved.file.media_type.as_deref(),
        })
    }
}

impl Publisher {
    /// Publishes a document, or explains what would be published. A plan file or trial policies precede the document in
    /// the body.
    pub async fn publish(
        self: &Arc<Self>,
        user: Option<u32>,
        mut body: Vec<u8>,
        query: PublishQuery,
    ) -> Result<PublishAnswer, ServiceError> {
        let options = options(query.label.as_deref(), query.distribution.as_deref())?;
        if let Some(length) = query.policy_bytes {
            if !query.dry_run || query.plan_out || query.plan_bytes.is_some() {
                return Err(ServiceError::usage("under policies that are not in force there is only a dry run"));
            }
            let policies = String::from_utf8(take_front(&mut body, length)?)
                .map_err(|_| ServiceError::usage("the policies are not UTF-8 text"))?;
            let (native, order) = self.take_in(body, options, user, self.order(&query)?).await?;
            return self.try_out(policies, native, order).await;
        }
        let (native, terms) = match query.plan_bytes {
            None => {
                let (native, order) = self.take_in(body, options, user, self.order(&query)?).await?;
                (native, Terms::Order(order))
            }
            Some(_) if query.is_addressed() || query.dry_run || options != Options::default() => {
                return Err(ServiceError::usage("a plan says itself to whom and how urgently it is released"));
            }
            Some(_) if query.destroy_by.is_some() || query.retention.is_some() => {
                return Err(ServiceError::usage("a plan has its own destroy-by time"));
            }
            Some(_) if query.matchable => return Err(ServiceError::usage("a plan says itself what is matchable")),
            Some(_) if query.derived_from.is_some() => return Err(ServiceError::usage("a plan has its own inputs")),
            Some(length) => {
                let plan = self.approved(user, &take_front(&mut body, length)?)?;
                let options = Options::of_plan(&plan.file);
                let order = PublishOrder { media_type: plan.file.media_type.clone(), ..PublishOrder::default() };
                let (native, _) = self.take_in(body, options, user, order).await?;
                (native, Terms::Plan(Box::new(plan)))
            }
        };
        match terms {
            Terms::Order(order) if query.dry_run => self.plan_only(native, order, user, query).await,
            terms => {
                let native = native.into();
                let hold_s = query.hold_s;
                let request = Request { native, terms, publisher: user, hold_s, keep_at_home: false };
                self.release_for(request, Sender::Operator { confirms: query.confirm_withdrawals }).await
            }
        }
    }

    /// Publishes a gateway's document unchanged. There is no Unix user, so nothing can be approved. What no other hub
    /// may get is stored at this one.
    pub async fn publish_handed_in(self: &Arc<Self>, native: Document) -> Result<PublishAnswer, ServiceError> {
        let terms = Terms::Order(PublishOrder::default());
        self.release(Request { native, terms, publisher: None, hold_s: None, keep_at_home: true }).await
    }

    /// Passes a file through the intake, and notes in the order what the options did to it.
    pub async fn take_in(
        self: &Arc<Self>,
        bytes: Vec<u8>,
        options: Options,
        user: Option<u32>,
        order: PublishOrder,
    ) -> Result<(Vec<u8>, PublishOrder), ServiceError> {
        self.blocking(move |service| {
            let format = service.format(order.media_type.as_deref());
            let options = Options { matchable: options.matchable || order.matchable, ..options };
            let (native, amendments) = intake::take_in(service, format, bytes, options, user)?;
            let pinned = order.derived_from.as_deref().map(|inputs| derived::pin(&service.catalog, inputs));
            let derived_from = pinned.transpose()?.map(Box::new);
            Ok((native, PublishOrder { amendments, derived_from, ..order }))
        })
        .await
    }

    async fn plan_only(
        self: &Arc<Self>,
        native: Vec<u8>,
        order: PublishOrder,
        user: Option<u32>,
        PublishQuery { plan_out, confirm_withdrawals, .. }: PublishQuery,
    ) -> Result<PublishAnswer, ServiceError> {
        self.blocking(move |service| {
            let mut plans = publish::plan(service, &native, &order)?;
            returning::screen(service, &mut plans, user)?;
            if plan_out || plans.len() == 1 {
                plans.iter().try_for_each(returning::check)?;
            }
            plans.iter_mut().try_for_each(|planned| publish::preview(service, planned, &order))?;
            let mut others = forecast(service, &native, &plans, &order, confirm_withdrawals)?.into_iter();
            let mut objects = Vec::with_capacity(plans.len());
            for planned in &plans {
                let itself = Some(affected::describe(service, planned, Effect::Replaced)?);
                let itself = itself.filter(|it| !it.withdrawn_from.is_empty() || !it.derived.is_empty());
                let affected = itself.into_iter().chain(others.next().unwrap_or_default()).collect();
                objects.push(PublishedObject { affected, ..planned_answer(service, planned, Vec::new(), None) });
            }
            let plan = if plan_out { Some(write_down(service, &plans, &order)?) } else { None };
            Ok(PublishAnswer { objects, plan, hold: None })
        })
        .await
    }

    /// A dry run under other national policies.
    async fn try_out(
        self: &Arc<Self>,
        policies: String,
        native: Vec<u8>,
        order: PublishOrder,
    ) -> Result<PublishAnswer, ServiceError> {
        self.blocking(move |service| {
            let engine = national::try_out(&service.policy, &policies)?;
            let plans = publish::plan_document(service, &service.membership.snapshot(), &engine, &native, &order)?;
            let objects = plans.iter().map(|planned| plan_answer(&engine, planned)).collect();
            Ok(PublishAnswer { objects, plan: None, hold: None })
        })
        .await
    }

    /// Publishes a document now, or puts it on hold.
    pub async fn release(self: &Arc<Self>, request: Request) -> Result<PublishAnswer, ServiceError> {
        self.release_for(request, Sender::Service).await
    }

    async fn release_for(self: &Arc<Self>, request: Request, sender: Sender) -> Result<PublishAnswer, ServiceError> {
        self.blocking(move |service| {
            if !related::applies_to(request.format(service)) {
                return release(service, &request);
            }
            let before = service.catalog.head()?;
            let mut answer = release_for(service, &request, sender)?;
            related::after_release(service, before, &mut answer);
            Ok(answer)
        })
        .await
    }

    /// Resolves the hubs and groups that a request names.
    pub fn order(&self, query: &PublishQuery) -> Result<PublishOrder, ServiceError> {
        let snapshot = self.membership.snapshot();
        let mut addressing = Addressing { only: query.only, ..Addressing::default() };
        for text in words(&query.to) {
            let hub = snapshot.roster.find(text).map_err(ServiceError::usage)?;
            addressing.to.insert(hub.id);
        }
        for text in words(&query.group) {
            let named = snapshot.groups.values().find(|group| group.name == text || group.id.to_string() == text);
            let group = named.ok_or_else(|| {
                ServiceError::usage(format!("this hub is in no sharing group `{text}`"))
                    .hint("`cresset status` lists its groups")
            })?;
            addressing.groups.insert(group.id);
        }
        let media_type = query.media_type.clone();
        let time = |text| destroy_by::parse_time(text, self.log.now());
        let period = |class| destroy_by::period_of(&self.retention_classes, class);
        let destroy_by = query.destroy_by.as_deref().map(time).transpose()?;
        let retain_s = query.retention.as_deref().map(period).transpose()?;
        let urgent = query.lane == Lane::Urgent;
        let derived_from = query.derived_from.clone().map(Box::new);
        Ok(PublishOrder {
            addressing,
            urgent,
            media_type,
            destroy_by,
            retain_s,
            derived_from,
            matchable: query.matchable,
            ..PublishOrder::default()
        })
    }

    /// Fails at once if the disk is full, and not after a timeout.
    pub(crate) fn disk_takes_writes(&self) -> Result<(), ServiceError> {
        match self.store.trouble() {
            Some(DiskTrouble::Full) => Err(StoreError::DiskFull { path: self.store.path().to_owned() }.into()),
            _ => Ok(()),
        }
    }

    /// Runs a step of publishing on a thread that may block.
    pub(super) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, ServiceError> + Send + 'static,
    ) -> Result<T, ServiceError> {
        let service = self.clone();
        tokio::task::spawn_blocking(move || work(&service))
            .await
            .map_err(|_| ServiceError::internal("publishing stopped"))?
    }
}

/// Reads `--label` and `--distribution`.
pub fn options(label: Option<&str>, distribution: Option<&str>) -> Result<Options, ServiceError> {
    let distribution = distribution.map(|name| match name.trim().to_lowercase().as_str() {
        "connected" | "2" => Ok(2),
        "all" | "3" => Ok(3),
        _ => Err(ServiceError::usage("a distribution is `connected` (2) or `all` (3)")),
    });
    Ok(Options { label: label.map(colour).transpose()?, distribution: distribution.transpose()?, matchable: false })
}

fn colour(text: &str) -> Result<Tlp, ServiceError> {
    let name = text.to_uppercase().replace(' ', "").replace("WHITE", "CLEAR");
    let name = format!("TLP:{}", name.trim_start_matches("TLP:"));
    let tlp = Tlp::ALL.into_iter().find(|tlp| tlp.label() == name);
    tlp.ok_or_else(|| ServiceError::usage("a label is clear, green, amber, amber+strict or red"))
}

/// Splits off the bytes that precede the document.
pub(super) fn take_front(body: &mut Vec<u8>, length: u64) -> Result<Vec<u8>, ServiceError> {
    if length == 0 {
        // Splitting would copy the whole document.
        return Ok(Vec::new());
    }
    let length = usize::try_from(length).ok().filter(|length| *length <= body.len());
    let document = body.split_off(length.ok_or_else(|| ServiceError::usage("the body is shorter than it says"))?);
    Ok(std::mem::replace(body, document))
}

pub(super) fn write_down(
    service: &Publisher,
    plans: &[Planned],
    order: &PublishOrder,
) -> Result<PlanOut, ServiceError> {
    let file = publish::write_down(service, plans, order)?;
    let bytes = file.to_bytes().map_err(ServiceError::usage)?;
    Ok(PlanOut { digest: file.digest().to_string(), file: BASE64.encode(&bytes) })
}

/// The plans for a document under one membership snapshot.
struct Draft {
    membership: Arc<Snapshot>,
    plans: Vec<Planned>,
    order: PublishOrder,
}

impl Draft {
    fn of(service: &Publisher, request: &Request) -> Result<Self, ServiceError> {
        let membership = service.membership.snapshot();
        let (mut plans, order) = match &request.terms {
            Terms::Order(order) => (publish::plan(service, &request.native.bytes(), order)?, order.clone()),
            Terms::Plan(approved) => publish::plan_again(service, &request.native.bytes(), approved)?,
        };
        returning::screen_release(service, &mut plans, request.publisher)?;
        Ok(Self { membership, plans, order })
    }
}

/// For each plan, the other stored objects that it changes. Empty for formats whose documents do not depend on each other.
fn forecast(
    service: &Publisher,
    native: &[u8],
    plans: &[Planned],
    order: &PublishOrder,
    is_confirmed: bool,
) -> Result<Vec<Vec<AffectedObject>>, ServiceError> {
    if !related::applies_to(service.format(order.media_type.as_deref())) {
        return Ok(Vec::new());
    }
    let mut affected = related::forecast(service, native, plans)?;
    if !is_confirmed {
        unconfirmed::flag(&mut affected);
    }
    Ok(affected)
}

pub(super) fn release(service: &Publisher, request: &Request) -> Result<PublishAnswer, ServiceError> {
    release_for(service, request, Sender::Service)
}

fn release_for(service: &Publisher, request: &Request, sender: Sender) -> Result<PublishAnswer, ServiceError> {
    service.first_contact.check(service.log.now())?;
    service.log.leaving.check()?;
    service.disk_takes_writes()?;
    if related::applies_to(request.format(service)) {
        related::note_self_marked(&service.store, &request.native.bytes())?;
    }
    let is_urgent = matches!(&request.terms, Terms::Order(order) if order.urgent);
    parallel::with_urgency(is_urgent, || {
        let draft = Draft::of(service, request)?;
        let Sender::Operator { confirms } = sender else { return carry_out(service, request, draft) };
        let affected = forecast(service, &request.native.bytes(), &draft.plans, &draft.order, confirms)?;
        unconfirmed::note(service, &draft.plans, &affected)?;
        let mut answer = carry_out(service, request, draft)?;
        for (object, affected) in answer.objects.iter_mut().zip(affected).filter(|(it, _)| it.refused.is_none()) {
            object.affected = affected;
        }
        Ok(answer)
    })
}

fn carry_out(service: &Publisher, request: &Request, mut draft: Draft) -> Result<PublishAnswer, ServiceError> {
    for _ in 1..ATTEMPTS {
        let membership = draft.membership.clone();
        let answer = hold_or_release(service, request, draft);
        let is_same = Arc::ptr_eq(&membership, &service.membership.snapshot());
        if answer.is_ok() || is_same || matches!(request.terms, Terms::Plan(_)) {
            return answer;
        }
        // The membership changed between plan and execution, and nothing was released. Plan again, including the hold
        // window, since the new plan may release more.
        draft = Draft::of(service, request)?;
    }
    hold_or_release(service, request, draft)
}

fn hold_or_release(service: &Publisher, request: &Request, draft: Draft) -> Result<PublishAnswer, ServiceError> {
    let Draft { mut plans, order, .. } = draft;
    let window_s = match request.hold_s {
        Some(asked) => asked,
        None if order.urgent => 0,
        None => service.checks.window_s(plans.iter().map(|planned| &planned.quality)),
    };
    if window_s > HOLD_SECONDS_MAX {
        return Err(ServiceError::usage(format!("a publish is held for {} days at most", HOLD_SECONDS_MAX / 86_400)));
    }
    if window_s == 0 || plans.iter().all(|planned| planned.plan.releases_nothing()) {
        return at_once(service, request, plans, &order);
    }
    plans.iter_mut().try_for_each(|planned| {
        publish::preview(service, planned, &order)?;
        returning::check(planned)?;
        publish::check_second_person(service, planned)?;
        publish::check_quality(service, planned)
    })?;
    let objects = plans.iter().map(|planned| planned_answer(service, planned, Vec::new(), None)).collect();
    let plan = match &request.terms {
        Terms::Plan(approved) => ApprovedPlan::clone(approved),
        Terms::Order(_) => ApprovedPlan {
            file: publish::write_down(service, &plans, &order)?,
            publisher: request.publisher,
            approvers: BTreeSet::new(),
        },
    };
    let (number, held) = hold::put(service, &request.native.bytes(), plan, window_s)?;
    if order.derived_from.is_some() {
        plans.iter().try_for_each(|planned| derived::record_on_hold(service, planned))?;
    }
    Ok(PublishAnswer { objects, plan: None, hold: Some(hold_answer(service, number, &held)) })
}

fn at_once(
    service: &Publisher,
    request: &Request,
    mut plans: Vec<Planned>,
    order: &PublishOrder,
) -> Result<PublishAnswer, ServiceError> {
    // Store the review cases first, so that a crash loses none.
    let settled = review::note(
        &service.review,
        &request.native.bytes(),
        &publish::decided(service, &plans),
        order,
        request.publisher,
    )
    .map_err(publish::PublishError::from)?;
    if plans.iter().any(|planned| planned.plan.releases_nothing()) {
        // An earlier version that is still on hold must find the stricter one in the store when its time comes.
        let holds = hold::list(service).map_err(ServiceError::internal)?;
        let on_hold: BTreeSet<_> = holds.into_iter().flat_map(|(_, held)| held.objects).collect();
        for planned in plans.iter_mut().filter(|planned| planned.plan.releases_nothing()) {
            let earlier = (planned.plan.object, ObjectVersion(0))..(planned.plan.object, planned.plan.version);
            planned.keep_at_home |= request.keep_at_home || on_hold.range(earlier).next().is_some();
            publish::embargo::keep(service, planned);
        }
    }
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
    Ok(PublishAnswer { objects, plan: None, hold: None })
}

fn words(list: &Option<String>) -> impl Iterator<Item = &str> {
    list.as_deref().unwrap_or_default().split(',').map(str::trim).filter(|word| !word.is_empty())
}
