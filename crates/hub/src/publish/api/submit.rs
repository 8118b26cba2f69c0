//! Reads publish requests, runs their files through intake and answers dry runs. Every release continues in `dispatch.rs`.

use std::sync::Arc;

use cresset_policy::{Addressing, Engine};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::{StorageProblem, StoreError};
use data_encoding::BASE64;

use crate::error::ServiceError;
use crate::order::{OPERATORS, PublishParameters};
use crate::policy::national;
use crate::publish::intake::normalise::{self, IntakeOptions};
use crate::publish::intake::{Identity, destroy_by, related};
use crate::publish::plan::{planner, suppressed};
use crate::publish::release::commit::{add_new_entries, has_room};
use crate::publish::release::decide::{Decision, Submission, build_entry};
use crate::publish::release::dispatch::{
    PublishCaller, build_submission, decide_all, forecast_affected_objects, publish_as_service, publish_document,
};
use crate::publish::release::report::describe_plan_with_engine;
use crate::publish::request::{Lane, PublishQuery};
use crate::publish::response::{EncodedPlanFile, Outcome, PublishResponse, PublishedObject, RepublishEffect};
use crate::publish::revise::republish;
use crate::publish::versions::narrowing;
use crate::publish::{self, PlannedPublish, PublishDocument, PublishError, Publisher, derived};
use crate::review::Cause;

pub use crate::publish::release::dispatch::{PublishMode, ReleaseRequest};

#[cfg(test)]
mod tests;

/// The words of `to` that name no hub.
const ALL: &str = "all";
const CONSTITUENTS: &str = "constituents";

/// A request whose document has been through intake.
pub(in crate::publish) enum PreparedPublish {
    DryRun(DryRun),
    Release(ReleaseRequest),
}

/// A request that only shows what policy would decide.
pub(in crate::publish) struct DryRun {
    native: Vec<u8>,
    parameters: PublishParameters,
    /// Policies to try in place of those in force.
    trial: Option<Arc<Engine>>,
}

impl DryRun {
    pub(in crate::publish) fn plan(&self, service: &Publisher) -> Result<Vec<PlannedPublish>, ServiceError> {
        let Self { native, parameters, trial } = self;
        Ok(match trial {
            Some(engine) => {
                planner::plan_document(service, &service.membership.snapshot(), engine, native, parameters)?
            }
            None => publish::parse_and_plan(service, native, parameters)?,
        })
    }

    pub(in crate::publish) fn describe(
        &self,
        service: &Publisher,
        plans: Vec<PlannedPublish>,
        user: Option<u32>,
        query: &PublishQuery,
    ) -> Result<PublishResponse, ServiceError> {
        let Some(engine) = &self.trial else {
            return dry_run(service, &self.native, plans, &self.parameters, user, query);
        };

        let mut objects = Vec::from_iter(plans.iter().map(|planned| describe_plan_with_engine(engine, planned)));
        for object in objects.iter_mut().filter(|object| !object.second_person.is_empty()) {
            object.outcome = Outcome::Waiting;
            object.causes.extend(object.second_person.iter().map(|rule| Cause::SecondPerson(rule.rule.clone()).name()));
        }
        Ok(PublishResponse { objects, plan: None, hold: None })
    }
}

impl Publisher {
    /// Handles an operator's request to publish a document or, in a dry run, to see which hub would get what. In
    /// `body`, the document may be preceded by policies to try out, or by a plan saved from an earlier dry run;
    /// `query` gives their length. Each path first runs intake, which normalises the document and assigns UUIDs and
    /// versions.
    pub async fn publish(
        self: &Arc<Self>,
        user: Option<u32>,
        body: Vec<u8>,
        query: PublishQuery,
    ) -> Result<PublishResponse, ServiceError> {
        match self.prepare_publish(user, body, &query).await? {
            PreparedPublish::DryRun(dry_run) => {
                self.run_blocking_with_service(move |service| {
                    dry_run.describe(service, dry_run.plan(service)?, user, &query)
                })
                .await
            }
            // Publish it, now or after a waiting time, and update the stored documents that inherit markings from it.
            PreparedPublish::Release(request) => {
                let caller = PublishCaller::Operator { confirms: query.confirm_withdrawals };
                let other_lists = collect_lists_not_replaced(&request);
                let response = self.publish_and_update_dependent_markings(request, caller).await?;
                if !other_lists.is_empty() {
                    self.run_blocking_with_service(move |service| end_questions_about(service, &other_lists)).await?;
                }
                Ok(response)
            }
        }
    }

    /// Splits the body of a request, and runs its document through intake.
    pub(super) async fn prepare_publish(
        self: &Arc<Self>,
        user: Option<u32>,
        mut body: Vec<u8>,
        query: &PublishQuery,
    ) -> Result<PreparedPublish, ServiceError> {
        let options = parse_intake_options(query.label.as_deref(), query.distribution.as_deref())?;
        let policies =
            query.policy_bytes.map(|length| split_off_trial_policies(&mut body, length, query)).transpose()?;

        // A saved plan brings its own options; otherwise the query has them.
        let (native, mode) = if let Some(length) = query.plan_bytes {
            check_options_for_saved_plan(query, options)?;

            // Split a body into an approved plan and its document, and normalise the document with the plan's options.
            let mut plan =
                self.load_approved_plan(user, query.source.as_deref(), &split_off_prefix(&mut body, length)?)?;
            let parameters =
                PublishParameters { media_type: plan.file.media_type.clone(), ..PublishParameters::default() };
            let (native, found) = self
                .normalise_document_and_pin_inputs(body, IntakeOptions::from_plan(&plan.file), user, parameters)
                .await?;
            plan.has_derived_uuid = found.amendments.values().any(|amendment| amendment.has_derived_uuid);
            (native, PublishMode::Plan(Box::new(plan)))
        } else {
            let options = IntakeOptions { identity: parse_identity(query)?, ..options };
            let (native, parameters) =
                self.normalise_document_and_pin_inputs(body, options, user, self.resolve_parameters(query)?).await?;
            if query.dry_run {
                let mut trial: Option<Arc<Engine>> = None;
                if let Some(policies) = policies {
                    let engine = self.run_blocking_with_service(move |service| {
                        Ok(national::build_dry_run_engine(&service.policy, &policies)?)
                    });
                    trial = Some(engine.await?.into());
                }
                return Ok(PreparedPublish::DryRun(DryRun { native, parameters, trial }));
            }
            (native, PublishMode::Order(parameters))
        };

        Ok(PreparedPublish::Release(ReleaseRequest {
            native: native.into(),
            mode,
            publisher: user,
            hold_s: query.hold_s,
        }))
    }

    /// Publishes a gateway's normalised document, without a user or approvals. Only a standing label changes it.
    pub async fn publish_from_gateway(
        self: &Arc<Self>,
        mut native: PublishDocument,
        parameters: PublishParameters,
    ) -> Result<PublishResponse, ServiceError> {
        let mut parameters = PublishParameters { keeps_readers: true, ..parameters };
        if self.find_standing_label(&parameters).is_some() {
            let bytes = native.bytes().to_vec();
            let labelled =
                self.normalise_document_and_pin_inputs(bytes, IntakeOptions::default(), None, parameters).await?;
            (native, parameters) = (labelled.0.into(), labelled.1);
        }

        let mode = PublishMode::Order(parameters);
        self.release_or_hold(ReleaseRequest { native, mode, publisher: None, hold_s: None }).await
    }

    /// Runs a file through intake, and returns it with `parameters` plus the resulting amendments and pinned
    /// inputs.
    pub async fn normalise_document_and_pin_inputs(
        self: &Arc<Self>,
        bytes: Vec<u8>,
        options: IntakeOptions,
        user: Option<u32>,
        parameters: PublishParameters,
    ) -> Result<(Vec<u8>, PublishParameters), ServiceError> {
        self.run_blocking_with_service(move |service| {
            let format = service.find_format(parameters.media_type.as_deref());
            let unlabelled = service.find_standing_label(&parameters);
            let options = IntakeOptions { unlabelled, ..options };
            let (native, amendments) = normalise::prepare_document(service, format, bytes, options, user)?;

            let derived_from = match &parameters.derived_from {
                Some(inputs) => Some(Box::new(derived::pin_input_versions(&service.catalog, inputs)?)),
                None => None,
            };
            Ok((native, PublishParameters { amendments, derived_from, ..parameters }))
        })
        .await
    }

    /// Publishes a document now, or puts it on hold.
    pub async fn release_or_hold(self: &Arc<Self>, request: ReleaseRequest) -> Result<PublishResponse, ServiceError> {
        self.publish_and_update_dependent_markings(request, PublishCaller::Service).await
    }

    /// Publishes a document. If it is STIX, then updates the markings of the stored documents that depend on it.
    async fn publish_and_update_dependent_markings(
        self: &Arc<Self>,
        request: ReleaseRequest,
        caller: PublishCaller,
    ) -> Result<PublishResponse, ServiceError> {
        self.run_blocking_with_service(move |service| {
            if !related::format_has_cross_document_dependencies(request.document_format(service)) {
                return publish_as_service(service, &request);
            }

            let feed_head = service.catalog.feed_head()?;
            let mut response = publish_document(service, &request, caller)?;
            republish::propagate_after_release(service, feed_head, &mut response);
            Ok(response)
        })
        .await
    }

    /// Turns a query into publish parameters. Fails for an unknown hub, group or retention class, or an invalid
    /// time.
    pub fn resolve_parameters(&self, query: &PublishQuery) -> Result<PublishParameters, ServiceError> {
        let parse_time = |text| destroy_by::parse_future_time(text, self.log.now());
        let parse_period = |class| destroy_by::resolve_retention_class(&self.retention_classes, class);
        let is_lifted = |limit: &&str| limit.eq_ignore_ascii_case("none");
        let destroy_by = query.destroy_by.as_deref();
        let retention = query.retention.as_deref();
        let names = |word| split_at_commas(&query.to).any(|text| text.eq_ignore_ascii_case(word));
        if query.only && names(ALL) {
            return Err(ServiceError::usage_error("`--to all` lifts `--only`; give one of them"));
        }

        Ok(PublishParameters {
            addressing: self.resolve_addressing(query)?,
            lifts_recipients: names(ALL),
            serves_constituents: names(CONSTITUENTS),
            lifts_destroy_by: destroy_by.iter().chain(&retention).any(is_lifted),
            urgent: query.lane == Lane::Urgent,
            media_type: query.media_type.clone(),
            destroy_by: destroy_by.filter(|time| !is_lifted(time)).map(parse_time).transpose()?,
            retain_s: retention.filter(|class| !is_lifted(class)).map(parse_period).transpose()?,
            derived_from: query.derived_from.clone().map(Box::new),
            matchable: query.matchable,
            source: Some(query.source.as_deref().unwrap_or(OPERATORS).to_owned()),
            account: query.account,
            ..PublishParameters::default()
        })
    }

    /// Looks up the hubs and sharing groups that a query names.
    fn resolve_addressing(&self, query: &PublishQuery) -> Result<Addressing, ServiceError> {
        let snapshot = self.membership.snapshot();
        let mut addressing = Addressing { only: query.only, ..Addressing::default() };
        for text in split_at_commas(&query.to) {
            if text.eq_ignore_ascii_case(ALL) || text.eq_ignore_ascii_case(CONSTITUENTS) {
                continue;
            }
            let hub = snapshot.roster.find(text).map_err(ServiceError::usage_error)?;
            addressing.to.insert(hub.id);
        }

        for text in split_at_commas(&query.group) {
            let group = snapshot.groups.values().find(|group| group.name == text || group.id.to_string() == text);
            let Some(group) = group else {
                return Err(ServiceError::usage_error(format!("this hub is in no sharing group `{text}`"))
                    .with_hint("`cresset status` lists its groups"));
            };
            addressing.groups.insert(group.id);
        }
        Ok(addressing)
    }

    /// Fails if the first roster is unconfirmed, the hub is leaving, or the disk is full (at once, and not after a timeout).
    pub(crate) fn check_may_publish(&self) -> Result<(), ServiceError> {
        self.check_may_restrict()?;
        Ok(self.log.disk.check_room_for_content()?)
    }

    /// Like [`Self::check_may_publish`], for a version that only takes something back. That may use the disk's reserve.
    pub(in crate::publish) fn check_may_restrict(&self) -> Result<(), ServiceError> {
        self.first_contact.require_confirmed_roster(self.log.now())?;
        self.log.leaving.check_not_leaving()?;
        match self.store.trouble() {
            Some(StorageProblem::Full) => Err(StoreError::DiskFull { path: self.store.path().to_owned() }.into()),
            _ => Ok(()),
        }
    }

    pub(super) async fn run_blocking_with_service<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Self) -> Result<T, ServiceError> + Send + 'static,
    ) -> Result<T, ServiceError> {
        let service = self.clone();
        cresset_tasks::spawn_blocking(move || work(&service))
            .await
            .map_err(|_| ServiceError::internal("the publish task ended unexpectedly"))?
    }
}

fn parse_identity(query: &PublishQuery) -> Result<Identity, ServiceError> {
    let Some(uuid) = &query.replaces else {
        return Ok(match (query.new, &query.source) {
            (true, _) => Identity::New,
            (false, None) => Identity::Ask,
            (false, Some(_)) => Identity::ByContent,
        });
    };

    if query.new {
        return Err(ServiceError::usage_error("`replaces` cannot be combined with `new`"));
    }
    let uuid = ObjectUuid::parse_hyphenated(uuid).map_err(|_| {
        ServiceError::usage_error("`replaces` is not a UUID")
            .with_hint("`cresset list --from self` shows this hub's objects")
    })?;
    Ok(Identity::Replaces(uuid))
}

/// The stored lists that files resemble which are published as new objects.
fn collect_lists_not_replaced(request: &ReleaseRequest) -> Vec<ObjectUuid> {
    let PublishMode::Order(parameters) = &request.mode else { return Vec::new() };
    let amendments = parameters.amendments.iter();
    amendments.filter_map(|((uuid, _), amendment)| amendment.resembles.filter(|list| list != uuid)).collect()
}

/// Removes from the waiting room what may have replaced these lists, because `--new` has answered that.
fn end_questions_about(service: &Publisher, lists: &[ObjectUuid]) -> Result<(), ServiceError> {
    for list in lists {
        let mut entries = service.review.find_waiting(list)?;
        entries.retain(|(_, waiting)| waiting.causes.contains(&Cause::SameList(*list)));
        service.review.remove_waiting(&entries)?;
    }
    Ok(())
}

/// Takes trial policies from the start of a body. They are not in force, so they must never decide a release.
fn split_off_trial_policies(body: &mut Vec<u8>, length: u64, query: &PublishQuery) -> Result<String, ServiceError> {
    if !query.dry_run || query.plan_out || query.plan_bytes.is_some() {
        return Err(ServiceError::usage_error("trial policies can only be used in a dry run, without a plan file"));
    }
    String::from_utf8(split_off_prefix(body, length)?)
        .map_err(|_| ServiceError::usage_error("the policies are not UTF-8 text"))
}

/// Fails if a query sets anything that its saved plan has fixed.
fn check_options_for_saved_plan(query: &PublishQuery, options: IntakeOptions) -> Result<(), ServiceError> {
    let conflict = if query.names_recipients_or_lane() || query.dry_run || options != IntakeOptions::default() {
        "recipients, a lane, a label, a distribution or a dry run"
    } else if query.destroy_by.is_some() || query.retention.is_some() {
        "a destroy-by time or retention class"
    } else if query.matchable || query.replaces.is_some() || query.new {
        "`matchable`, `replaces` or `new`"
    } else if query.derived_from.is_some() {
        "a list of inputs"
    } else {
        return Ok(());
    };
    Err(ServiceError::usage_error(format!("a saved plan cannot be combined with {conflict}")))
}

/// Shows what publishing a document (`native`) would do, without sending anything. Each of its objects gets a plan:
/// policy's decision on which hub gets which parts. With `plan_out`, the response also has these as a file, which
/// can be approved and published later.
fn dry_run(
    service: &Publisher,
    native: &[u8],
    mut plans: Vec<PlannedPublish>,
    parameters: &PublishParameters,
    user: Option<u32>,
    query: &PublishQuery,
) -> Result<PublishResponse, ServiceError> {
    suppressed::flag_suppressed_plans(service, &mut plans, user)?;
    let mut forecasts =
        forecast_affected_objects(service, native, &plans, parameters, query.confirm_withdrawals)?.into_iter();
    let plan = if query.plan_out { Some(encode_plan(service, &plans, parameters)?) } else { None };

    let submission =
        Submission { is_dry_run: true, ..build_submission(service, &plans, parameters, user, query.hold_s)? };
    let mut decisions = decide_all(service, plans, submission)?;
    if !has_room(service, &decisions)? {
        return Err(PublishError::RoomFull.into());
    }

    // A refusal is an error for a single object, or if the plan is to be saved. Otherwise it is reported with its object.
    if (query.plan_out || decisions.len() == 1)
        && let Some(error) = decisions.iter_mut().find_map(|decision| decision.refusal.take())
    {
        return Err(error);
    }

    let mut objects = Vec::with_capacity(decisions.len());
    for decision in &decisions {
        let mut affected = forecasts.next().unwrap_or_default();
        let own_effect =
            narrowing::describe_withdrawals_caused_by_version(service, &decision.planned, RepublishEffect::Replaced)?;
        if !own_effect.withdrawn_from.is_empty() || !own_effect.derived.is_empty() {
            affected.insert(0, own_effect);
        }
        objects.push(PublishedObject { affected, ..decision.describe(service) });
    }

    if query.saves_plan {
        save_in_waiting_room(service, native, decisions, submission)?;
    }
    Ok(PublishResponse { objects, plan, hold: None })
}

/// Lets what a saved plan would release wait for approval, in place of earlier plans. Nothing else changes.
fn save_in_waiting_room(
    service: &Publisher,
    native: &[u8],
    mut decisions: Vec<Decision>,
    submission: Submission<'_>,
) -> Result<(), ServiceError> {
    let mut outdated = Vec::new();
    for decision in &mut decisions {
        let planned = &mut decision.planned;
        planned.causes.retain(|cause| cause.ends_at().is_none());
        planned.causes.insert(0, Cause::Saved);

        let releases = !planned.plan.releases_nothing() && !decision.is_repeat;
        decision.entry = if releases { build_entry(service, planned, submission)? } else { None };
        decision.number = None;
        outdated.extend(decision.earlier.extract_if(.., |(_, waiting)| waiting.causes.contains(&Cause::Saved)));
    }

    add_new_entries(service, &mut decisions, &native.to_vec().into())?;
    Ok(service.review.remove_waiting(&outdated)?)
}

/// Reads `--label` and `--distribution`.
pub fn parse_intake_options(label: Option<&str>, distribution: Option<&str>) -> Result<IntakeOptions, ServiceError> {
    let distribution = distribution.map(|name| match name.trim().to_lowercase().as_str() {
        "connected" | "2" => Ok(2),
        "all" | "3" => Ok(3),
        _ => Err(ServiceError::usage_error("invalid distribution: expected `connected` (2) or `all` (3)")),
    });
    let label = label.map(parse_tlp).transpose()?;
    Ok(IntakeOptions { label, distribution: distribution.transpose()?, ..IntakeOptions::default() })
}

fn parse_tlp(text: &str) -> Result<Tlp, ServiceError> {
    Tlp::from_user_input(text)
        .ok_or_else(|| ServiceError::usage_error("invalid label: expected clear, green, amber, amber+strict or red"))
}

/// Splits off the bytes that precede the document.
pub(super) fn split_off_prefix(body: &mut Vec<u8>, length: u64) -> Result<Vec<u8>, ServiceError> {
    if length == 0 {
        // Splitting would copy the whole document.
        return Ok(Vec::new());
    }

    let Some(length) = usize::try_from(length).ok().filter(|length| *length <= body.len()) else {
        return Err(ServiceError::usage_error("the request body is shorter than its declared prefix"));
    };
    let document = body.split_off(length);
    Ok(std::mem::replace(body, document))
}

pub(super) fn encode_plan(
    service: &Publisher,
    plans: &[PlannedPublish],
    parameters: &PublishParameters,
) -> Result<EncodedPlanFile, ServiceError> {
    let file = publish::build_plan_file(service, plans, parameters)?;
    let bytes = file.to_bytes().map_err(ServiceError::usage_error)?;
    Ok(EncodedPlanFile { digest: file.digest().to_string(), file: BASE64.encode(&bytes) })
}

fn split_at_commas(list: &Option<String>) -> impl Iterator<Item = &str> {
    list.as_deref().unwrap_or_default().split(',').map(str::trim).filter(|word| !word.is_empty())
}
