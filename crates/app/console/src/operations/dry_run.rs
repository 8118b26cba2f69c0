//! Turns a document into a release plan with its warnings, by publishing it as a dry run.

use std::sync::Arc;

use cresset_api::output::publish::format_totals;
use cresset_api::reading::internal_principal;
use cresset_control::inbox::find_user_name;
use cresset_gateway::GatewayContext;
use cresset_hub::access::{CarriedMarkings, ObjectHandle, OutputTarget, Reader};
use cresset_hub::detection::{ExclusionReason, IndicatorAssessor, Use};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::{Lane, PublishQuery};
use cresset_hub::publish::response::PublishedObject;
use cresset_hub::publish::{queued, submit};
use cresset_interop::indicator::{Indicator, indicators};
use cresset_policy::plan::file::PlanFile;
use cresset_policy::{Client, ExportSurface};
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_ui::text::format_count_with_noun;
use data_encoding::BASE64;

use super::caller::block_on;
use super::pending::{PendingObject, PendingPlan, PlanInput};
use super::release::ReleaseOptions;

/// Maximum number of objects in a plan, which a person has to review.
const OBJECTS_MAX: usize = 1_000;

/// Publishes the document as a dry run for the user `maker`, and returns the resulting plan. Releases nothing.
pub(super) fn plan_release(
    context: &GatewayContext,
    maker: u32,
    input: PlanInput,
    options: ReleaseOptions,
) -> Result<PendingPlan, ServiceError> {
    // The options must not override what the document's author has decided.
    if options.widens_distribution && !input.may_widen {
        return Err(ServiceError::usage_error("only the author of this event can change its distribution"));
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

    // A version that names nobody would inherit the very recipients that its author has just unticked.
    let had_recipients = base.to.iter().chain(&base.group).any(|names| !names.is_empty());
    let lifts_recipients = had_recipients && !base.only && options.to.is_empty() && options.groups.is_empty();

    PublishQuery {
        to: if lifts_recipients { Some("all".to_owned()) } else { join(&options.to) },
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
pub(super) fn build_handle(context: &GatewayContext, plan: &PlanFile, view: &VerifiedView) -> ObjectHandle {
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
        Ok(reader.open_draft(handle, view.clone())?.map(|readable| list_marked(readable.view())).unwrap_or_default())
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
