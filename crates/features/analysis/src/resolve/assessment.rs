//! Scores a value from the objects that hold it.

use cresset_gateway::GatewayContext;
use cresset_hub::access::{ObjectHandle, Reader};
use cresset_hub::detection::{ExclusionReason, IndicatorAssessor, ValueAssessment, assess_reports};
use cresset_interop::indicator::Indicator;
use cresset_provenance::StoreError;

use super::holders::{HeldReport, Holder};

/// Scores how current and well confirmed a value is. Returns `None` if no object marks it for detection. `is_partial` means
/// that objects were left unread; reports that call the value a false positive still count then.
pub(super) fn assess_holders(
    context: &GatewayContext,
    reader: &Reader<'_>,
    holders: &[Holder],
    is_partial: bool,
) -> Result<Option<ValueAssessment>, StoreError> {
    let holders = Vec::from_iter(holders.iter().filter(|holder| holder.is_for_detection()));
    let Some(Holder { object, reports, .. }) = holders.first() else { return Ok(None) };
    let Some(HeldReport { indicator, .. }) = reports.first() else { return Ok(None) };

    // The holders may miss a false-positive report. If one is known, or objects were left unread, ask the hub's general
    // assessor, and use its answer only if it finds the value disputed.
    let is_reported =
        !context.sightings.load_false_positives()?.find_sightings_excluding_indicator(reader, indicator).is_empty();
    if (is_partial || is_reported)
        && let Some(disputed) = find_disputed_assessment(context, reader, &object.visible.handle, indicator)?
    {
        return Ok(Some(disputed));
    }

    // Objects that come from the same source count as one reporter. A single one need not be read for that.
    let objects = Vec::from_iter(holders.iter().map(|holder| holder.object.visible.clone()));
    let groups = if objects.len() > 1 { Some(reader.group_by_source(&objects)?) } else { None };
    let reports = holders.iter().enumerate().flat_map(|(position, holder)| {
        let reporter = groups.as_ref().and_then(|groups| groups.reporter(position));
        holder.reports.iter().map(move |held| (reporter, held.report.with_sightings(held.sighted)))
    });
    Ok(Some(assess_reports(reports, context.hub.now().0)))
}

/// Assesses `indicator` against all reports at this hub. Returns the result only if a sighting disputes the value.
fn find_disputed_assessment(
    context: &GatewayContext,
    reader: &Reader<'_>,
    handle: &ObjectHandle,
    indicator: &Indicator,
) -> Result<Option<ValueAssessment>, StoreError> {
    let assessor = IndicatorAssessor::new(reader, &context.sightings)?;
    let Some(decision) = assessor.assess_indicators(Some(handle), std::slice::from_ref(indicator))?.pop() else {
        return Ok(None);
    };

    // With a minimum score of 0, a low score is never the reason for exclusion.
    let is_disputed = matches!(
        decision.assessment.exclusion_reason(0),
        Some(ExclusionReason::ReportedFalsePositive(_) | ExclusionReason::ReportedExpired(_))
    );
    Ok(is_disputed.then_some(decision.assessment))
}
