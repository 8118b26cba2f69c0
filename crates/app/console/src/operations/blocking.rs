//! Says which values of a plan will stay out of block lists, by reading it as the block lists will.

use std::sync::Arc;

use cresset_api::reading::internal_principal;
use cresset_hub::access::{AccessService, CarriedMarkings, ObjectHandle, OutputTarget, Reader};
use cresset_interop::indicator::indicators;
use cresset_policy::{Client, ExportSurface};
use cresset_protocol::object::view::VerifiedView;
use cresset_provenance::StoreError;
use cresset_ui::text::format_count_with_noun;

/// A sentence for each reason why values that are marked for detection will not be blocked.
pub(super) fn describe_unblocked_values(
    access: &AccessService,
    handle: &ObjectHandle,
    view: &VerifiedView,
) -> Result<Vec<String>, StoreError> {
    let schema = access.formats().schema(&view.share().media_type);
    let count_marked = |view: &VerifiedView| {
        indicators(schema, view).filter(|indicator| indicator.to_detect && !indicator.observables.is_empty()).count()
    };
    let marked = count_marked(view);
    if marked == 0 {
        return Ok(Vec::new());
    }

    let request = Arc::new(());
    let principal = internal_principal("block lists", Client::ORGANISATION);
    let output = OutputTarget::for_machine(ExportSurface::BlockList, CarriedMarkings::None);
    let reader = access.reader(principal, output, Arc::downgrade(&request)).for_internal_use();
    let count_readable = |reader: &Reader<'_>| -> Result<usize, StoreError> {
        Ok(reader.open_draft(handle, view.clone())?.map_or(0, |readable| count_marked(readable.view())))
    };

    let blocked = count_readable(&reader)?;
    let but_for_pap = if blocked < marked { count_readable(&reader.ignoring_pap())? } else { blocked };
    let reasons = [
        (
            but_for_pap.saturating_sub(blocked),
            "blocking needs PAP:GREEN or PAP:CLEAR. Without a PAP, only hubs whose operators allow it will block",
        ),
        (marked.saturating_sub(but_for_pap), "policy keeps their marking out of block lists"),
    ];

    let reasons = reasons.into_iter().filter(|(count, _)| *count > 0);
    Ok(reasons
        .map(|(count, reason)| format!("{} will not be blocked: {reason}", format_count_with_noun(count, "value")))
        .collect())
}
