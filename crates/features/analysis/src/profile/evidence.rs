//! Collects the indicators and sightings of a profile's subject, and scores them.

use std::collections::{BTreeMap, HashSet};

use cresset_gateway::GatewayContext;
use cresset_hub::access::{AuthorisedView, ObjectHandle, Reader, VisibleObject};
use cresset_hub::detection::{ExclusionReason, IndicatorAssessor, IndicatorReport, ValueAssessment, assess_reports};
use cresset_hub::sightings::{SightingReporter, VisibleSighting};
use cresset_interop::indicator::{Indicator, indicators};
use cresset_interop::observable::{Observable, SearchValue};
use cresset_interop::sightings::SightingKind;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::schema::Schema;
use cresset_provenance::StoreError;

use super::response::SightingTally;
use super::subject::ProfileSubject;

#[derive(Default)]
pub(super) struct ProfileEvidence {
    /// Each with the position of its object in `holders`.
    reports: Vec<(usize, IndicatorReport)>,
    holders: Vec<VisibleObject>,
    /// The indicator of the newest report, reduced to the value that matches the subject.
    newest: Option<(ObjectHandle, Indicator)>,
    /// Keyed by (from another hub, country), so that this hub sorts first.
    sightings: BTreeMap<(bool, Option<String>), SightingTally>,
    /// The object and the attribute that a new sighting is recorded on.
    pub(super) sighting_target: Option<(ObjectUuid, ObjectUuid)>,
}

impl ProfileEvidence {
    /// Adds one object's sightings and, for a value, its indicators. Objects must be added newest first.
    pub(super) fn add_object(
        &mut self,
        context: &GatewayContext,
        reader: &Reader<'_>,
        subject: &ProfileSubject,
        schema: &dyn Schema,
        object: &AuthorisedView,
    ) -> Result<(), StoreError> {
        let mut sightings = context.sightings.list_visible(reader, object.handle())?;

        // For a value, only the indicators that contain it count. For a tag or topic, the whole object does.
        if let ProfileSubject::Value { sought, .. } = subject {
            let matching =
                Vec::from_iter(indicators(schema, object.view()).filter(|indicator| has_value(indicator, sought)));
            let attributes = HashSet::<ObjectUuid>::from_iter(matching.iter().map(|indicator| indicator.uuid));
            sightings.retain(|visible| attributes.contains(&visible.reported.sighting.attribute));
            self.add_indicators(context, reader, subject, object, matching)?;
        }

        for sighting in &sightings {
            self.add_sighting_to_tally(context, sighting);
        }
        Ok(())
    }

    /// Records the indicators of `object` that cover the subject, for its score. The first suitable one becomes the target for
    /// new sightings.
    ///
    /// The subject is what the user has looked up, such as an address. A sighting is somebody's statement of having
    /// seen an indicator, or of having found it false.
    fn add_indicators(
        &mut self,
        context: &GatewayContext,
        reader: &Reader<'_>,
        subject: &ProfileSubject,
        object: &AuthorisedView,
        matching: Vec<Indicator>,
    ) -> Result<(), StoreError> {
        let handle = object.handle();
        let summaries = context.sightings.summarise_for_reader(reader, handle)?;
        if self.sighting_target.is_none() {
            self.sighting_target = find_sighting_target(subject, object, &matching);
        }

        // Only indicators that are marked for detection count towards the score.
        for indicator in matching.into_iter().filter(|indicator| indicator.to_detect) {
            let Some(value) = find_covering_value(subject, &indicator).cloned() else { continue };

            let report = IndicatorReport::from_indicator(&indicator, reader.load_report_time(handle)?);
            let summary = summaries.get(&indicator.uuid).copied().unwrap_or_default();
            self.add_report(object, report.with_sightings(summary));

            // Keep the newest indicator, reduced to the matching value, for the later check for false positives.
            // Objects are visited newest first, so that is the first one.
            if self.newest.is_none() {
                self.newest = Some((handle.clone(), Indicator { observables: vec![value], ..indicator }));
            }
        }
        Ok(())
    }

    /// Records a report, and the object that holds it. The reports of one object arrive together.
    fn add_report(&mut self, object: &AuthorisedView, report: IndicatorReport) {
        let handle = object.handle();
        let is_new_holder = self.holders.last().is_none_or(|last| last.handle.object != handle.object);
        if is_new_holder {
            self.holders.push(VisibleObject { handle: handle.clone(), grant: object.grant().clone() });
        }
        self.reports.push((self.holders.len() - 1, report));
    }

    fn add_sighting_to_tally(
        &mut self,
        context: &GatewayContext,
        VisibleSighting { reported, is_attributable }: &VisibleSighting,
    ) {
        let hub = match &reported.reporter {
            SightingReporter::Account { .. } => Some(context.hub.id()),
            SightingReporter::Hub { hub, is_passed_on, .. } => (*is_attributable && !is_passed_on).then_some(*hub),
        };
        let tally = self.get_or_insert_sighting_tally(context, hub);

        match reported.sighting.kind {
            SightingKind::Seen => tally.seen += 1,
            SightingKind::FalsePositive => tally.false_positives += 1,
            SightingKind::Expired => tally.expired += 1,
        }
        tally.last = tally.last.max(reported.sighting.seen.min(reported.stored).0);
    }

    /// Returns the tally for the sightings of `hub`, which is `None` for an unnamed reporter.
    fn get_or_insert_sighting_tally(&mut self, context: &GatewayContext, hub: Option<HubId>) -> &mut SightingTally {
        let country = hub.and_then(|hub| context.hub.membership().roster.hub(&hub).map(|hub| hub.country.to_string()));
        let this_hub = hub == Some(context.hub.id());
        let key = (!this_hub, country.clone());
        self.sightings.entry(key).or_insert_with(|| SightingTally { country, this_hub, ..SightingTally::default() })
    }

    pub(super) fn list_sighting_tallies(&self) -> Vec<SightingTally> {
        self.sightings.values().cloned().collect()
    }

    /// Scores how current and well confirmed the value is that the user looked up, from the reports collected so
    /// far. Returns `None` if no object marks it for detection. `is_partial` means that older objects were left
    /// unread; reports that call the value a false positive still count then.
    pub(super) fn score_value_from_reports(
        &self,
        context: &GatewayContext,
        reader: &Reader<'_>,
        is_partial: bool,
    ) -> Result<Option<ValueAssessment>, StoreError> {
        let Some((handle, indicator)) = &self.newest else { return Ok(None) };

        // The collected reports may miss a false-positive report. If one is known, or objects were left unread, ask
        // the hub's general assessor, and use its answer only if it finds the value disputed.
        let is_reported =
            !context.sightings.load_false_positives()?.find_sightings_excluding_indicator(reader, indicator).is_empty();
        if (is_partial || is_reported)
            && let Some(disputed) = find_false_positive_assessment(context, reader, handle, indicator)?
        {
            return Ok(Some(disputed));
        }

        // Otherwise score the collected reports. Objects that come from the same source count as one reporter.
        let groups = reader.group_by_source(&self.holders)?;
        let reports = self.reports.iter().map(|(holder, report)| (groups.reporter(*holder), *report));
        Ok(Some(assess_reports(reports, context.hub.now().0)))
    }
}

/// Assesses `indicator` against all reports at this hub. Returns the result only if it is a reported false positive.
fn find_false_positive_assessment(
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
    let is_disputed =
        matches!(decision.assessment.exclusion_reason(0), Some(ExclusionReason::ReportedFalsePositive(_)));
    Ok(is_disputed.then_some(decision.assessment))
}

/// Finds the first of `indicators` that can take a sighting of the subject. Returns the object's UUID and its own.
fn find_sighting_target(
    subject: &ProfileSubject,
    object: &AuthorisedView,
    indicators: &[Indicator],
) -> Option<(ObjectUuid, ObjectUuid)> {
    // Only attributes take sightings.
    let attributes: HashSet<_> =
        object.view().units().of_kind(UnitKind::Attribute).filter_map(|unit| unit.uuid).collect();

    for indicator in indicators {
        let Some(value) = find_covering_value(subject, indicator) else { continue };

        // Do not record a sighting on an enclosing network, which would refresh the score of all its addresses.
        let is_wider = matches!(value, Observable::Network(_)) && !subject.equals_value(value);
        if !is_wider && attributes.contains(&indicator.uuid) {
            return Some((object.handle().object.uuid, indicator.uuid));
        }
    }
    None
}

/// Finds the first value of `indicator` that covers the subject.
fn find_covering_value<'i>(subject: &ProfileSubject, indicator: &'i Indicator) -> Option<&'i Observable> {
    indicator.observables.iter().find(|value| covers_subject(subject, value))
}

/// Whether one of the indicator's values, or a part of one, is the `sought` value.
fn has_value(indicator: &Indicator, sought: &SearchValue) -> bool {
    let is_sought = |value: &Observable| sought.accepts(value) || value.parts().iter().any(|part| sought.accepts(part));
    indicator.observables.iter().any(is_sought)
}

/// Whether `value` covers the subject as it would in a block list: ports are ignored, and a network covers its addresses.
fn covers_subject(subject: &ProfileSubject, value: &Observable) -> bool {
    let ProfileSubject::Value { itself, .. } = subject else { return false };
    match (value, itself) {
        (Observable::Network(network), Observable::Address(address)) => network.contains(address),
        (Observable::Service(host, _), _) if Observable::from(host.clone()) == *itself => true,
        _ => subject.equals_value(value),
    }
}
