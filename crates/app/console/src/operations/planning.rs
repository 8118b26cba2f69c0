//! Making and executing the console's plans, as `cresset publish --dry-run` and `cresset publish` do.

use std::collections::BTreeSet;
use std::sync::Arc;

use cresset_alerts::cases::restate_case_hubs;
use cresset_api::output::publish::format_totals;
use cresset_api::reading::internal_principal;
use cresset_control::inbox::{find_user_name, require_replaceable};
use cresset_gateway::GatewayContext;
use cresset_hub::access::{CarriedMarkings, ObjectHandle, OutputTarget, Reader, Visibility};
use cresset_hub::config::SecondPersonRule;
use cresset_hub::detection::{ExclusionReason, IndicatorAssessor, Use};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::{Lane, PublishQuery};
use cresset_hub::publish::response::{AffectedObject, PublishResponse, PublishedObject};
use cresset_hub::publish::{queued, submit};
use cresset_interop::feed::refuse_feed_header;
use cresset_interop::indicator::{Indicator, indicators};
use cresset_policy::plan::file::PlanFile;
use cresset_policy::release::ReleaseAudit;
use cresset_policy::{Client, Engine, ExportSurface};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_ui::SignIn;
use cresset_ui::text::format_count_with_noun;
use data_encoding::BASE64;

use super::caller::{block_on, derive_reader_user_number};
use super::monitor::explain_decisions;
use super::release::{HubPlan, PendingObject, PendingPlan, PendingPlans, PlanInput, PlannedObject, ReleaseOptions};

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

/// Maximum number of objects in a plan, which a person has to review.
const OBJECTS_MAX: usize = 1_000;

/// Publishes the document as a dry run for the user `maker`, and returns the resulting plan. Releases nothing.
fn plan_release(
    context: &GatewayContext,
    maker: u32,
    input: PlanInput,
    options: ReleaseOptions,
) -> Result<PendingPlan, ServiceError> {
    // The options must not override what the document's author has decided.
    if options.widens_distribution && !input.may_widen {
        return Err(ServiceError::usage_error("only the author of this event can change its distribution"));
    }

    // A version that names nobody would inherit the very recipients that its author has unticked, and one that lifts them would
    // go to those of `sharing.toml`.
    let had_recipients = input.query.to.iter().chain(&input.query.group).any(|names| !names.is_empty());
    if had_recipients && !input.query.only && options.to.is_empty() && options.groups.is_empty() {
        return Err(ServiceError::usage_error("an event with named recipients must keep at least one")
            .with_hint("withdraw it to take it from all of them; TLP:GREEN and TLP:CLEAR go to all hubs either way"));
    }

    let query = build_dry_run_query(&input.query, &options);
    let views = parse_objects(context, maker, &input.document, &query)?;

    let publisher = &context.publisher;
    let response = block_on(publisher.publish(Some(maker), input.document.clone(), query))?;
    let file = response.plan.and_then(|plan| BASE64.decode(plan.file.as_bytes()).ok());
    let file = file.ok_or_else(|| ServiceError::internal("the dry run returned no plan"))?;
    let plan = publisher.decode_and_validate_plan(&file)?;

    let maker_name = find_user_name(&context.accounts, maker);
    let causes = response.objects.iter().flat_map(|object| object.causes.clone()).collect();
    let totals = format_totals(&response.objects, 0);
    let is_import = views.len() > 1;

    let mut file_notes = input.notes.clone();
    let mut objects = Vec::new();
    for (view, object) in views.into_iter().zip(response.objects) {
        // The notes on the file as a whole are shown once, with the first object.
        let mut warnings = describe_unblocked_values(context, &build_handle(context, &plan, &view), &view)?;
        warnings.append(&mut file_notes);
        warnings.extend(collect_warnings(&object, maker, &maker_name));
        if is_import {
            warnings.extend(object.causes.iter().map(|cause| format!("waits in the inbox as `{cause}`")));
        }
        let not_released = object.not_released.map(|refusal| refusal.reason);
        objects.push(PendingObject { view, not_released, warnings, affected: object.affected });
    }

    Ok(PendingPlan { id: derive_plan_id(&plan), plan, file, maker, input, options, objects, causes, totals })
}

/// Parses a document as a publish would, and refuses more objects than a person can review.
fn parse_objects(
    context: &GatewayContext,
    maker: u32,
    document: &[u8],
    query: &PublishQuery,
) -> Result<Vec<VerifiedView>, ServiceError> {
    let publisher = &context.publisher;
    let options = submit::parse_intake_options(query.label.as_deref(), query.distribution.as_deref())?;
    let parameters = publisher.resolve_parameters(query)?;
    let (native, _) =
        block_on(publisher.normalise_document_and_pin_inputs(document.to_vec(), options, Some(maker), parameters))?;

    let views = publisher.parse_draft_views(query.media_type.as_deref(), &native)?;
    if views.len() > OBJECTS_MAX {
        return Err(ServiceError::usage_error(format!("the file has more than {OBJECTS_MAX} objects"))
            .with_hint("release it with `cresset publish`"));
    }
    Ok(views)
}

/// Applies the operator's options to a document's own publish options.
fn build_dry_run_query(base: &PublishQuery, options: &ReleaseOptions) -> PublishQuery {
    let join = |names: &[String]| if names.is_empty() { None } else { Some(names.join(",")) };

    PublishQuery {
        to: join(&options.to),
        group: join(&options.groups),
        label: options.label.clone(),
        distribution: options.widens_distribution.then(|| "connected".to_owned()),
        lane: if options.is_urgent { Lane::Urgent } else { Lane::Normal },
        dry_run: true,
        plan_out: true,
        ..base.clone()
    }
}

/// The handle under which an object of a plan is read. The top byte keeps its number apart from those of queues and drafts.
fn build_handle(context: &GatewayContext, plan: &PlanFile, view: &VerifiedView) -> ObjectHandle {
    context.access.draft_handle(view.share().uuid, view.share().version, 0xff << 56 | derive_plan_id(plan), plan.made)
}

/// Takes the first six bytes of the plan's digest.
fn derive_plan_id(plan: &PlanFile) -> u64 {
    let [a, b, c, d, e, f, ..] = plan.digest().0;
    u64::from_be_bytes([0, 0, a, b, c, d, e, f])
}

/// Lists what an operator should know before releasing an object. `name` is shown in place of the user number `maker`.
fn collect_warnings(object: &PublishedObject, maker: u32, name: &str) -> Vec<String> {
    let mut warnings = object.warnings.clone();
    warnings.extend(queued::describe_recipients(&object.queued).iter().map(|text| format!("it would be {text}")));
    warnings.extend(object.overridden.as_ref().map(|text| text.replace(&format!("user {maker}"), name)));

    warnings.extend(object.quality.lacks.iter().map(|lack| format!("it lacks {}: {}", lack.what, lack.advice)));
    warnings.extend(object.quality.listed.iter().map(|listed| {
        format!("unit {} is on the warning list \"{}\": a likely false positive", listed.position, listed.list)
    }));
    warnings.extend(object.quality.guarded.iter().map(|guarded| {
        format!("{} is {}: it is shared as context, but left out of block lists", guarded.value, guarded.reason)
    }));

    if !object.superseded_at.is_empty() {
        let hubs = object.superseded_at.join(", ");
        warnings.push(format!("{hubs} will stop serving the earlier versions, even without this one"));
    }
    warnings.extend(object.earlier.iter().map(|earlier| earlier.format_summary(object)));
    warnings
}

/// A sentence for each reason why values that are marked for detection will not be blocked. It reads the plan as the block
/// lists will.
fn describe_unblocked_values(
    context: &GatewayContext,
    handle: &ObjectHandle,
    view: &VerifiedView,
) -> Result<Vec<String>, StoreError> {
    let schema = context.access.formats().schema(&view.share().media_type);
    let list_marked = |view: &VerifiedView| {
        Vec::from_iter(
            indicators(schema, view).filter(|indicator| indicator.to_detect && !indicator.observables.is_empty()),
        )
    };
    let marked = list_marked(view).len();
    if marked == 0 {
        return Ok(Vec::new());
    }

    let request = Arc::new(());
    let principal = internal_principal("block lists", Client::ORGANISATION);
    let output = OutputTarget::for_machine(ExportSurface::BlockList, CarriedMarkings::None);
    let reader = context.access.reader(principal, output, Arc::downgrade(&request)).for_internal_use();
    let list_readable = |reader: &Reader<'_>| -> Result<Vec<Indicator>, StoreError> {
        Ok(reader.open_draft(handle, view.clone())?.map_or_default(|readable| list_marked(readable.view())))
    };
    let served = list_readable(&reader)?;
    let but_for_pap = if served.len() < marked { list_readable(&reader.ignoring_pap())?.len() } else { marked };

    // The plan names benign values by itself.
    let decisions =
        IndicatorAssessor::for_use(&reader, &context.sightings, Use::Block, None)?.assess_indicators(None, &served)?;
    let excluded =
        decisions.iter().filter_map(|decision| decision.exclusion).filter(|reason| *reason != ExclusionReason::Benign);

    let reasons = [
        (excluded.count(), "stale, not valid now, or reported as false positives"),
        (
            but_for_pap.saturating_sub(served.len()),
            "blocking needs PAP:GREEN or PAP:CLEAR. Without a PAP, only hubs whose operators allow it will block",
        ),
        (marked.saturating_sub(but_for_pap), "policy keeps their marking out of block lists"),
    ];

    let reasons = reasons.into_iter().filter(|(count, _)| *count > 0);
    Ok(reasons
        .map(|(count, reason)| format!("{} will not be blocked: {reason}", format_count_with_noun(count, "value")))
        .collect())
}
