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
use cresset_protocol::ids::ObjectUuid;
use cresset_ui::SignIn;

use super::caller::{block_on, derive_reader_user_number};
use super::dry_run::{build_handle, plan_release};
use super::pending::{PendingPlan, PendingPlans, PlanInput};
use super::policy::explain_decisions;
use super::release::{DocumentSource, HubPlan, PlannedObject, ReleaseOptions, ReleasePlanView, SourceForm};

/// Manages the console's plans. A plan is visible only to its creator.
pub(crate) struct ConsoleReleasePlanner {
    pub(super) context: GatewayContext,
    pub(super) pending: Arc<PendingPlans>,
}

impl ConsoleReleasePlanner {
    /// Makes a dry run and keeps its plan; returns the plan's number.
    pub(crate) fn create_and_store_plan(
        &self,
        reader: &Reader<'_>,
        source: DocumentSource,
        options: ReleaseOptions,
    ) -> Result<u64, ServiceError> {
        let replaced = if let DocumentSource::Plan(id) = source { Some(id) } else { None };
        let mut input = self.load_plan_input(reader, source)?;
        if input.form.is_some() {
            restate_case_hubs(&self.context.hub, &mut input.document, &options.to);
        }
        let plan = plan_release(&self.context, derive_reader_user_number(reader), input, options)?;
        plan.plan.objects.iter().try_for_each(|object| require_replaceable(reader, &object.table.object))?;

        let id = plan.id;
        self.remove_stale_plans()?;
        self.pending.remove_edited(&plan.input);
        self.pending.add(Arc::new(plan))?;
        if let Some(replaced) = replaced {
            self.pending.remove(replaced);
        }
        Ok(id)
    }

    /// The form in which the document of a plan was written, if it was.
    pub(crate) fn find_source_form(&self, id: u64) -> Option<SourceForm> {
        self.pending.list().iter().find(|plan| plan.id == id)?.input.form.clone()
    }

    /// Opens a plan for its page. Reading TLP:RED is logged.
    pub(crate) fn load_plan_view(&self, reader: &Reader<'_>, id: u64) -> Result<ReleasePlanView, ServiceError> {
        let plan = self.find_plan(reader, id)?;
        let engine = self.context.publisher.policy().current_engine();
        let author = reader.with_red().unredacted_if_author(true);

        let mut objects = Vec::new();
        let mut second_person = BTreeSet::new();
        for ((object, planned), affected) in plan.objects.iter().zip(&plan.plan.objects).zip(&plan.affected) {
            let handle = build_handle(&self.context, &plan.plan, &object.view);
            let view = author.open_draft(&handle, object.view.clone())?.ok_or_else(not_found_error)?;

            let warnings = [describe_visible_changes(reader, affected)?, object.warnings.clone()].concat();
            let hubs = self.explain_decisions_per_hub(&engine, &planned.table);
            objects.push(PlannedObject { view, hubs, not_released: object.not_released.clone(), warnings });
            second_person.extend(planned.table.second_person_rules(&engine).iter().map(|rule| rule.words.clone()));
        }

        Ok(ReleasePlanView {
            digest: plan.plan.digest().to_string(),
            options: plan.options.clone(),
            is_written: plan.input.form.is_some(),
            edit_address: plan.input.form.as_ref().map(SourceForm::address),
            expires: plan.expires_at(),
            second_person,
            causes: plan.causes.clone(),
            asks_about_text: plan.input.has_unread_text(),
            layout: plan.input.layout.clone(),
            objects,
        })
    }

    pub(crate) fn discard_plan(&self, reader: &Reader<'_>, id: u64) -> Result<(), ServiceError> {
        self.pending.remove(self.find_plan(reader, id)?.id);
        Ok(())
    }

    /// Publishes exactly the plan `id`, or nothing. `is_text_read` says that the operator has read any free text in it that the hub
    /// cannot interpret.
    pub(crate) fn publish_plan(
        &self,
        reader: &Reader<'_>,
        sign_in: SignIn,
        id: u64,
        is_text_read: bool,
    ) -> Result<PublishResponse, ServiceError> {
        let plan = self.find_plan(reader, id)?;
        if plan.input.has_unread_text() && !is_text_read {
            return Err(ServiceError::usage_error("the list has text that the hub does not understand")
                .with_hint("read it and confirm that it allows this release, or discard the plan"));
        }
        plan.plan.objects.iter().try_for_each(|object| require_replaceable(reader, &object.table.object))?;

        // Releasing a plan confirms the withdrawals in it, if the person was shown them all.
        let affected = plan.affected.concat();
        let confirm_withdrawals = affected.iter().any(|object| object.needs_confirmation)
            && describe_visible_changes(reader, &affected)?.len() == affected.len();
        let plan_bytes = Some(plan.file.len() as u64);
        let query =
            PublishQuery { plan_bytes, hold_s: plan.options.hold_s, confirm_withdrawals, ..PublishQuery::default() };

        // The two-person rule compares the publisher with the approver, and asks how each has signed in.
        let asks_method = self.context.publisher.policy().second_person != SecondPersonRule::Any;
        let needs_approval = plan.causes.iter().any(|cause| cause.starts_with("second-person:"));
        let person = sign_in.identify_person(&reader.principal().account);
        let publisher = if asks_method || needs_approval { person } else { plan.maker };

        // Remove the plan first, so that a double click releases it only once.
        if !self.pending.remove(id) {
            return Err(not_found_error());
        }
        let body = [plan.file.as_slice(), &plan.input.document].concat();
        let result = block_on(self.context.publisher.publish(Some(publisher), body, query));
        if result.is_err() {
            self.pending.add(plan)?;
        }
        result
    }

    /// Loads the document to plan, with its publish options.
    fn load_plan_input(&self, reader: &Reader<'_>, source: DocumentSource) -> Result<PlanInput, ServiceError> {
        match source {
            DocumentSource::File(content, mut query) => {
                // The plan page asks for confirmation, so the import need not hold the list for review.
                query.asks_about_text = true;

                let (document, notes, layout) =
                    block_on(self.context.publisher.import_with_layout(content, &mut query))?;
                refuse_feed_header(&document)
                    .map_err(|error| ServiceError::usage_error(error.cause).with_hint(error.hint))?;
                Ok(PlanInput { document, query: *query, may_widen: true, notes, layout, form: None })
            }
            DocumentSource::Derived { document, inputs } => {
                Ok(PlanInput::new(document, PublishQuery { derived_from: Some(inputs), ..PublishQuery::default() }))
            }
            DocumentSource::Written { document, query, layout, form } => {
                Ok(PlanInput { layout, form: Some(form), ..PlanInput::new(document, *query) })
            }
            DocumentSource::Plan(id) => Ok(self.find_plan(reader, id)?.input.clone()),
        }
    }

    fn find_plan(&self, reader: &Reader<'_>, id: u64) -> Result<Arc<PendingPlan>, ServiceError> {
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
