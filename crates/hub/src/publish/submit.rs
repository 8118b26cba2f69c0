//! The entry points for publishing: at once, after a hold window, or by a saved plan.

use std::sync::Arc;

use cresset_policy::Addressing;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::{StorageProblem, StoreError};
use data_encoding::BASE64;

use super::dispatch::{PublishCaller, forecast, keep_unreleased, release, release_for};
pub use super::dispatch::{PublishMode, ReleaseRequest};
use super::still_held::StillHeld;
use super::{
    PublishDocument, Publisher, affected, derived, destroy_by, planning, related, repeat, republish, returning,
};
use crate::error::ServiceError;
use crate::order::PublishParameters;
use crate::policy::national;
use crate::publish::intake::{self, IntakeOptions};
use crate::publish::report::{plan_answer, planned_answer};
use crate::publish::request::{Lane, PublishQuery};
use crate::publish::response::{EncodedPlanFile, PublishResponse, PublishedObject, RepublishEffect};
use crate::publish::{self, PlannedPublish};

#[cfg(test)]
mod tests;

impl Publisher {
    /// Publishes a document, or explains what would be published. A plan file or trial policies precede the document in
    /// the body.
    pub async fn publish(
        self: &Arc<Self>,
        user: Option<u32>,
        mut body: Vec<u8>,
        query: PublishQuery,
    ) -> Result<PublishResponse, ServiceError> {
        let options = options(query.label.as_deref(), query.distribution.as_deref())?;
        if let Some(length) = query.policy_bytes {
            if !query.dry_run || query.plan_out || query.plan_bytes.is_some() {
                return Err(ServiceError::usage("trial policies can only be used in a dry run, without a plan file"));
            }
            let policies = String::from_utf8(take_front(&mut body, length)?)
                .map_err(|_| ServiceError::usage("the policies are not UTF-8 text"))?;
            let (native, order) = self.take_in(body, options, user, self.order(&query)?).await?;
            return self.try_out(policies, native, order).await;
        }
        let conflict = |what: &str| ServiceError::usage(format!("a saved plan cannot be combined with {what}"));
        let (native, terms) = match query.plan_bytes {
            None => {
                let (native, order) = self.take_in(body, options, user, self.order(&query)?).await?;
                (native, PublishMode::Order(order))
            }
            Some(_) if query.is_addressed() || query.dry_run || options != IntakeOptions::default() => {
                return Err(conflict("recipients, a lane, a label, a distribution or a dry run"));
            }
            Some(_) if query.destroy_by.is_some() || query.retention.is_some() => {
                return Err(conflict("a destroy-by time or retention class"));
            }
            Some(_) if query.matchable => return Err(conflict("`matchable`")),
            Some(_) if query.derived_from.is_some() => return Err(conflict("a list of inputs")),
            Some(length) => {
                let plan = self.approved(user, &take_front(&mut body, length)?)?;
                let options = IntakeOptions::of_plan(&plan.file);
                let order =
                    PublishParameters { media_type: plan.file.media_type.clone(), ..PublishParameters::default() };
                let (native, _) = self.take_in(body, options, user, order).await?;
                (native, PublishMode::Plan(Box::new(plan)))
            }
        };
        match terms {
            PublishMode::Order(order) if query.dry_run => self.plan_only(native, order, user, query).await,
            terms => {
                let native = native.into();
                let hold_s = query.hold_s;
                let request = ReleaseRequest { native, terms, publisher: user, hold_s, keep_at_home: false };
                self.release_for(request, PublishCaller::Operator { confirms: query.confirm_withdrawals }).await
            }
        }
    }

    /// Publishes a gateway's document unchanged, without a user or approvals. Objects without a recipient are still stored locally.
    pub async fn publish_from_gateway(
        self: &Arc<Self>,
        native: PublishDocument,
    ) -> Result<PublishResponse, ServiceError> {
        let terms = PublishMode::Order(PublishParameters::default());
        self.release(ReleaseRequest { native, terms, publisher: None, hold_s: None, keep_at_home: true }).await
    }

    /// Runs a file through intake, and records the resulting amendments in `order`.
    pub async fn take_in(
        self: &Arc<Self>,
        bytes: Vec<u8>,
        options: IntakeOptions,
        user: Option<u32>,
        order: PublishParameters,
    ) -> Result<(Vec<u8>, PublishParameters), ServiceError> {
        self.blocking(move |service| {
            let format = service.format(order.media_type.as_deref());
            let destroy_by = destroy_by::requested(&order, service.log.now());
            let options = IntakeOptions { matchable: options.matchable || order.matchable, destroy_by, ..options };
            let (native, amendments) = intake::take_in(service, format, bytes, options, user)?;
            let pinned = order.derived_from.as_deref().map(|inputs| derived::pin(&service.catalog, inputs));
            let derived_from = pinned.transpose()?.map(Box::new);
            Ok((native, PublishParameters { amendments, derived_from, ..order }))
        })
        .await
    }

    async fn plan_only(
        self: &Arc<Self>,
        native: Vec<u8>,
        order: PublishParameters,
        user: Option<u32>,
        PublishQuery { plan_out, confirm_withdrawals, .. }: PublishQuery,
    ) -> Result<PublishResponse, ServiceError> {
        self.blocking(move |service| {
            let mut plans = publish::plan(service, &native, &order)?;
            returning::screen(service, &mut plans, user)?;
            if plan_out || plans.len() == 1 {
                plans.iter().try_for_each(returning::check)?;
                plans.iter().try_for_each(|planned| repeat::check(service, planned))?;
            }
            keep_unreleased(service, &mut plans)?;
            plans.iter_mut().try_for_each(|planned| publish::preview(service, planned, &order))?;
            let mut others = forecast(service, &native, &plans, &order, confirm_withdrawals)?.into_iter();
            let mut objects = Vec::with_capacity(plans.len());
            for planned in &plans {
                let itself = Some(affected::describe(service, planned, RepublishEffect::Replaced)?);
                let itself = itself.filter(|it| !it.withdrawn_from.is_empty() || !it.derived.is_empty());
                let affected = itself.into_iter().chain(others.next().unwrap_or_default()).collect();
                let mut object = PublishedObject { affected, ..planned_answer(service, planned) };
                if let Err(error) = repeat::check(service, planned) {
                    object.refused.get_or_insert(error.to_string());
                }
                objects.push(object);
            }
            StillHeld::find(service, &plans).warn(&mut objects);
            let plan = if plan_out { Some(write_down(service, &plans, &order)?) } else { None };
            Ok(PublishResponse { objects, plan, hold: None })
        })
        .await
    }

    /// A dry run under other national policies.
    async fn try_out(
        self: &Arc<Self>,
        policies: String,
        native: Vec<u8>,
        order: PublishParameters,
    ) -> Result<PublishResponse, ServiceError> {
        self.blocking(move |service| {
            let engine = national::try_out(&service.policy, &policies)?;
            let plans = planning::plan_document(service, &service.membership.snapshot(), &engine, &native, &order)?;
            let objects = plans.iter().map(|planned| plan_answer(&engine, planned)).collect();
            Ok(PublishResponse { objects, plan: None, hold: None })
        })
        .await
    }

    /// Publishes a document now, or puts it on hold.
    pub async fn release(self: &Arc<Self>, request: ReleaseRequest) -> Result<PublishResponse, ServiceError> {
        self.release_for(request, PublishCaller::Service).await
    }

    async fn release_for(
        self: &Arc<Self>,
        request: ReleaseRequest,
        sender: PublishCaller,
    ) -> Result<PublishResponse, ServiceError> {
        self.blocking(move |service| {
            if !related::applies_to(request.format(service)) {
                return release(service, &request);
            }
            let before = service.catalog.head()?;
            let mut answer = release_for(service, &request, sender)?;
            republish::after_release(service, before, &mut answer);
            Ok(answer)
        })
        .await
    }

    /// Resolves the hubs and groups that a request names.
    pub fn order(&self, query: &PublishQuery) -> Result<PublishParameters, ServiceError> {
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
        let time = |text| destroy_by::parse_time(text, self.log.now());
        let period = |class| destroy_by::period_of(&self.retention_classes, class);
        Ok(PublishParameters {
            addressing,
            urgent: query.lane == Lane::Urgent,
            media_type: query.media_type.clone(),
            destroy_by: query.destroy_by.as_deref().map(time).transpose()?,
            retain_s: query.retention.as_deref().map(period).transpose()?,
            derived_from: query.derived_from.clone().map(Box::new),
            matchable: query.matchable,
            ..PublishParameters::default()
        })
    }

    /// Fails if the first roster is unconfirmed, the hub is leaving, or the disk is full (at once, and not after a timeout).
    pub(crate) fn check_may_publish(&self) -> Result<(), ServiceError> {
        self.first_contact.check(self.log.now())?;
        self.log.leaving.check()?;
        match self.store.trouble() {
            Some(StorageProblem::Full) => Err(StoreError::DiskFull { path: self.store.path().to_owned() }.into()),
            _ => Ok(()),
        }
    }

    pub(super) async fn blocking<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, ServiceError> + Send + 'static,
    ) -> Result<T, ServiceError> {
        let service = self.clone();
        cresset_tasks::spawn_blocking(move || work(&service))
            .await
            .map_err(|_| ServiceError::internal("the publish task ended unexpectedly"))?
    }
}

/// Reads `--label` and `--distribution`.
pub fn options(label: Option<&str>, distribution: Option<&str>) -> Result<IntakeOptions, ServiceError> {
    let distribution = distribution.map(|name| match name.trim().to_lowercase().as_str() {
        "connected" | "2" => Ok(2),
        "all" | "3" => Ok(3),
        _ => Err(ServiceError::usage("invalid distribution: expected `connected` (2) or `all` (3)")),
    });
    let label = label.map(colour).transpose()?;
    Ok(IntakeOptions { label, distribution: distribution.transpose()?, ..IntakeOptions::default() })
}

fn colour(text: &str) -> Result<Tlp, ServiceError> {
    let name = text.to_uppercase().replace(' ', "").replace("WHITE", "CLEAR");
    let name = format!("TLP:{}", name.trim_start_matches("TLP:"));
    let tlp = Tlp::ALL.into_iter().find(|tlp| tlp.label() == name);
    tlp.ok_or_else(|| ServiceError::usage("invalid label: expected clear, green, amber, amber+strict or red"))
}

/// Splits off the bytes that precede the document.
pub(super) fn take_front(body: &mut Vec<u8>, length: u64) -> Result<Vec<u8>, ServiceError> {
    if length == 0 {
        // Splitting would copy the whole document.
        return Ok(Vec::new());
    }
    let length = usize::try_from(length).ok().filter(|length| *length <= body.len());
    let document = body
        .split_off(length.ok_or_else(|| ServiceError::usage("the request body is shorter than its declared prefix"))?);
    Ok(std::mem::replace(body, document))
}

pub(super) fn write_down(
    service: &Publisher,
    plans: &[PlannedPublish],
    order: &PublishParameters,
) -> Result<EncodedPlanFile, ServiceError> {
    let file = publish::write_down(service, plans, order)?;
    let bytes = file.to_bytes().map_err(ServiceError::usage)?;
    Ok(EncodedPlanFile { digest: file.digest().to_string(), file: BASE64.encode(&bytes) })
}

fn words(list: &Option<String>) -> impl Iterator<Item = &str> {
    list.as_deref().unwrap_or_default().split(',').map(str::trim).filter(|word| !word.is_empty())
}
