//! Making and executing the console's plans, as `cresset publish --dry-run` and `cresset publish` do.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_alerts::cases::restate_case_hubs;
use cresset_control::inbox::require_replaceable;
use cresset_gateway::GatewayContext;
use cresset_hub::access::{Reader, Visibility};
use cresset_hub::config::SecondPersonRule;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::{AffectedObject, PublishResponse};
use cresset_interop::feed::refuse_feed_header;
use cresset_policy::Engine;
use cresset_policy::release::ReleaseAudit;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_ui::SignIn;

use super::caller::{block_on, derive_reader_user_number};
use super::dry_run::{build_handle, plan_release};
use super::pending::{PendingPlan, PendingPlans, PlanInput};
use super::policy::explain_decisions;
use super::release::{HubPlan, PlannedObject, ReleaseOptions};

/// Manages the console's plans. A plan is visible only to its creator.
pub(crate) struct ConsoleReleasePlanner {
    pub(super) context: GatewayContext,
    pub(crate) pending: Arc<PendingPlans>,
}

/// A plan as its page shows it.
pub(crate) struct ReleasePlanView {
    pub(crate) stored: Arc<PendingPlan>,
    pub(crate) expires: UnixSeconds,
    /// Descriptions of the rules that require a second person's approval.
    pub(crate) second_person: BTreeSet<String>,
    pub(crate) objects: Vec<PlannedObject>,
}

impl ConsoleReleasePlanner {
    /// Makes a dry run and keeps its plan; returns the plan's number.
    pub(crate) fn create_and_store_plan(
        &self,
        reader: &Reader<'_>,
        mut input: PlanInput,
        options: ReleaseOptions,
    ) -> Result<u64, ServiceError> {
        if input.form.is_some() {
            restate_case_hubs(&self.context.hub, &mut input.document, &options.to);
        }
        let plan = plan_release(&self.context, derive_reader_user_number(reader), input, options)?;
        plan.plan.objects.iter().try_for_each(|object| require_replaceable(reader, &object.table.object))?;

        let id = plan.id;
        self.remove_stale_plans()?;
        self.pending.remove_edited(&plan.input);
        self.pending.add(Arc::new(plan))?;
        Ok(id)
    }

    /// Makes a plan's dry run again with other options, in its place.
    pub(crate) fn replace_plan(
        &self,
        reader: &Reader<'_>,
        plan: &PendingPlan,
        options: ReleaseOptions,
    ) -> Result<u64, ServiceError> {
        let id = self.create_and_store_plan(reader, plan.input.clone(), options)?;
        self.pending.remove(plan.id);
        Ok(id)
    }

    /// Says whether a list replaces the stored one that it resembles, and makes the dry run again.
    pub(crate) fn identify_list(
        &self,
        reader: &Reader<'_>,
        plan: &PendingPlan,
        is_new: bool,
    ) -> Result<u64, ServiceError> {
        let mut input = plan.input.clone();
        input.query.new = is_new;
        if !is_new {
            input.query.replaces = plan.plan.objects.first().map(|object| object.table.object.hyphenated());
        }

        let id = self.create_and_store_plan(reader, input, plan.options.clone())?;
        self.pending.remove(plan.id);
        Ok(id)
    }

    /// Opens a plan for its page. Reading TLP:RED is logged.
    pub(crate) fn load_plan_view(
        &self,
        reader: &Reader<'_>,
        plan: Arc<PendingPlan>,
    ) -> Result<ReleasePlanView, ServiceError> {
        let engine = self.context.publisher.policy().current_engine();
        let author = reader.with_red().unredacted_if_author(true);

        let mut objects = Vec::new();
        let mut second_person = BTreeSet::new();
        for (object, planned) in plan.objects.iter().zip(&plan.plan.objects) {
            let handle = build_handle(&self.context, &plan.plan, &object.view);
            let view = author.open_draft(&handle, object.view.clone())?.ok_or_else(not_found_error)?;

            let warnings = [describe_visible_changes(reader, &object.affected)?, object.warnings.clone()].concat();
            let hubs = self.explain_decisions_per_hub(&engine, &planned.table);
            objects.push(PlannedObject { view, hubs, not_released: object.not_released.clone(), warnings });
            second_person.extend(planned.table.second_person_rules(&engine).iter().map(|rule| rule.words.clone()));
        }

        Ok(ReleasePlanView { expires: plan.expires_at(), stored: plan, second_person, objects })
    }

    /// Publishes exactly this plan, or nothing. `is_text_read` says that the operator has read any free text in it that the hub
    /// cannot interpret.
    pub(crate) fn publish_plan(
        &self,
        reader: &Reader<'_>,
        sign_in: SignIn,
        plan: &Arc<PendingPlan>,
        is_text_read: bool,
    ) -> Result<PublishResponse, ServiceError> {
        // The plan has the UUID of the stored list, so executing it would replace that unasked.
        if plan.resembles_list() {
            return Err(ServiceError::usage_error("say first whether it replaces the list that it resembles"));
        }
        if plan.input.has_unread_text() && !is_text_read {
            return Err(ServiceError::usage_error("the list has text that the hub does not understand")
                .with_hint("read it and confirm that it allows this release, or discard the plan"));
        }
        plan.plan.objects.iter().try_for_each(|object| require_replaceable(reader, &object.table.object))?;

        // Releasing a plan confirms the withdrawals in it, if the person was shown them all.
        let affected = Vec::from_iter(plan.objects.iter().flat_map(|object| object.affected.clone()));
        let confirm_withdrawals = affected.iter().any(|object| object.needs_confirmation)
            && describe_visible_changes(reader, &affected)?.len() == affected.len();
        let plan_bytes = Some(plan.file.len() as u64);
        let query =
            PublishQuery { plan_bytes, hold_s: plan.options.hold_s, confirm_withdrawals, ..PublishQuery::default() };

        // The two-person rule compares the publisher with the approver, and asks how each has signed in.
        let asks_method = self.context.publisher.policy().second_person != SecondPersonRule::Any;

        // Whatever waits may come to need an approval.
        let waits = !plan.causes.is_empty() || plan.options.hold_s > Some(0);
        let person = sign_in.identify_person(&reader.principal().account);
        let publisher = if asks_method || waits { person } else { plan.maker };

        // Remove the plan first, so that a double click releases it only once.
        if !self.pending.remove(plan.id) {
            return Err(not_found_error());
        }
        let body = [plan.file.as_slice(), &plan.input.document].concat();
        let result = block_on(self.context.publisher.publish(Some(publisher), body, query));
        if result.is_err() {
            self.pending.add(plan.clone())?;
        }
        result
    }

    /// Converts an uploaded file. `query` says how to read it, such as its format and encoding.
    pub(crate) fn import_file(&self, content: Vec<u8>, mut query: PublishQuery) -> Result<PlanInput, ServiceError> {
        // The plan page asks for confirmation, so the import need not hold the list for review.
        query.asks_about_text = true;

        let (document, notes, layout) = block_on(self.context.publisher.import_with_layout(content, &mut query))?;
        refuse_feed_header(&document).map_err(|error| ServiceError::usage_error(error.cause).with_hint(error.hint))?;
        Ok(PlanInput { document, query, may_widen: true, notes, layout, form: None })
    }

    pub(crate) fn find_plan(&self, reader: &Reader<'_>, id: u64) -> Result<Arc<PendingPlan>, ServiceError> {
        self.remove_stale_plans()?;
        let user = derive_reader_user_number(reader);
        self.pending.list().into_iter().find(|plan| plan.id == id && plan.maker == user).ok_or_else(not_found_error)
    }

    /// Drops the plans that have expired, or contain an object that has since been withdrawn.
    fn remove_stale_plans(&self) -> Result<(), ServiceError> {
        for plan in self.pending.list() {
            let mut is_stale = plan.expires_at() <= self.context.hub.now();
            for object in &plan.plan.objects {
                let withdrawal = self.context.withdrawals.find_record(&object.table.object)?;
                is_stale |= withdrawal.is_some_and(|withdrawal| withdrawal.at >= plan.plan.made);
            }
            if is_stale {
                self.pending.remove(plan.id);
            }
        }
        Ok(())
    }

    fn explain_decisions_per_hub(&self, engine: &Engine, table: &ReleaseAudit) -> Vec<HubPlan> {
        let snapshot = self.context.hub.membership();
        let hubs = table.recipients.iter().enumerate().filter_map(|(at, recipient)| {
            let hub = snapshot.roster.hub(&recipient.hub)?;
            let outcomes = explain_decisions(engine, table, at);
            Some(HubPlan { country: hub.country.to_string(), domain: hub.domain.clone(), outcomes })
        });
        let mut hubs: Vec<HubPlan> = hubs.collect();
        hubs.sort_by(|a, b| (&a.country, &a.domain).cmp(&(&b.country, &b.domain)));
        hubs
    }
}

fn not_found_error() -> ServiceError {
    ServiceError::not_found_with_message("you have no such plan")
        .with_hint("it may have been released, or have expired")
}

/// Describes how the release changes other stored objects, omitting those hidden from the reader.
fn describe_visible_changes(reader: &Reader<'_>, affected: &[AffectedObject]) -> Result<Vec<String>, ServiceError> {
    let mut sentences = Vec::new();
    for object in affected {
        let mut visible_part = object.clone();
        visible_part.derived.clear();
        for uuid in &object.derived {
            if is_object_visible(reader, uuid)? {
                visible_part.derived.push(uuid.clone());
            }
        }
        if is_object_visible(reader, &object.uuid)? {
            sentences.push(visible_part.format_summary());
        }
    }
    Ok(sentences)
}

fn is_object_visible(reader: &Reader<'_>, uuid: &str) -> Result<bool, ServiceError> {
    let uuid = ObjectUuid::parse_hyphenated(uuid).map_err(ServiceError::internal)?;
    let Some(stored) = reader.current_handle(&uuid)? else { return Ok(false) };
    Ok(matches!(reader.with_red().resolve_visibility(&stored)?, Visibility::Visible(_)))
}
