//! Says which values of a plan will stay out of block lists, by reading it as the block lists will.

use std::sync::Arc;

use cresset_api::reading::internal_principal;
use cresset_gateway::GatewayContext;
use cresset_hub::access::{CarriedMarkings, ObjectHandle, OutputTarget, Reader};
use cresset_hub::detection::{ExclusionReason, IndicatorAssessor, Use};
use cresset_interop::indicator::{Indicator, indicators};
use cresset_policy::{Client, ExportSurface};
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_ui::text::format_count_with_noun;

/// A sentence for each reason why values that are marked for detection will not be blocked.
pub(super) fn describe_unblocked_values(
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
