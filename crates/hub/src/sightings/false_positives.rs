//! False-positive reports apply to their values, in whichever object those are. The values are stored and deleted with the report.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use cresset_interop::indicator::{Indicator, indicators};
use cresset_interop::observable::Observable;
use cresset_interop::sightings::SightingKind;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::sightings::SightingName;

use super::reported::{FalsePositive, FalsePositiveIndex};
use super::{
    AttributeSightings, LatestSightingTimes, ReportedSighting, SightingAuthority, SightingReporter, SightingService,
    find, load_for_event, to_u32_seconds,
};
use crate::access::{Principal, Reader, SearchTerm};
use crate::suppression::SuppressionKey;

/// The reported values at one time.
#[derive(Clone)]
pub struct FalsePositives {
    index: Arc<FalsePositiveIndex>,
    key: SuppressionKey,
}

impl FalsePositives {
    /// Whether nobody has reported any.
    pub fn is_empty(&self) -> bool {
        self.index.by_digest.is_empty()
    }

    /// Adds the reports of a canonical value, for all organisations with the reader's rights.
    pub fn merge_value_reports_into_sightings(
        &self,
        sightings: &mut AttributeSightings,
        reader: &Reader<'_>,
        value: &str,
    ) {
        for report in self.reports_for_value(value).iter().filter(|report| report.is_visible_to(reader)) {
            let false_positive = to_u32_seconds(report.reported.0).max(1);
            let times = LatestSightingTimes { false_positive, ..LatestSightingTimes::default() };
            match report.authority {
                SightingAuthority::Hub => sightings.common.merge(times),
                SightingAuthority::Organisation => {
                    sightings.disputes.entry(report.organisation).or_default().merge(times)
                }
                SightingAuthority::None => {}
            }
        }
    }

    /// `sighted`, with the reports of a canonical value that count for the reader.
    pub fn merge_into_sighting_times(
        &self,
        sighted: LatestSightingTimes,
        reader: &Reader<'_>,
        value: &str,
    ) -> LatestSightingTimes {
        let mut sightings = AttributeSightings { common: sighted, ..AttributeSightings::default() };
        self.merge_value_reports_into_sightings(&mut sightings, reader, value);
        sightings.latest_times_for_organisation(&reader.principal().organisation)
    }

    /// The UUIDs of the sightings that exclude an indicator's values for the reader.
    pub fn find_sightings_excluding_indicator(
        &self,
        reader: &Reader<'_>,
        indicator: &Indicator,
    ) -> BTreeSet<ObjectUuid> {
        let values = canonical_values(indicator);
        let reports = values.iter().flat_map(|value| self.reports_for_value(value));
        reports.filter(|report| report.applies_to(reader)).map(|report| report.sighting).collect()
    }

    fn reports_for_value(&self, value: &str) -> &[FalsePositive] {
        self.index.by_digest.get(&self.key.value_digest(value)).map_or_default(Vec::as_slice)
    }
}

impl FalsePositive {
    /// A value that vanishes from a list would tell of the reported attribute, so only those who could see that are affected.
    fn is_visible_to(&self, reader: &Reader<'_>) -> bool {
        reader.decider.may_count_sighting(&self.origin, &self.marking, self.stored)
    }

    fn applies_to(&self, reader: &Reader<'_>) -> bool {
        let is_bound = self.authority == SightingAuthority::Hub || self.organisation == reader.principal().organisation;
        is_bound && self.is_visible_to(reader)
    }
}

impl SightingService {
    /// The values that are reported now.
    pub fn load_false_positives(&self) -> Result<FalsePositives, StoreError> {
        Ok(FalsePositives { index: self.reported_values.load_index()?, key: self.publisher.suppressions().key.clone() })
    }

    /// The objects that may have a value whose reports differ between two times, hidden ones included. Never to be served.
    pub fn find_objects_with_changed_reports(
        &self,
        before: &FalsePositives,
        after: &FalsePositives,
    ) -> Result<BTreeSet<ObjectUuid>, StoreError> {
        if before.index.revision == after.index.revision {
            return Ok(BTreeSet::new());
        }
        let before = &before.index.by_digest;
        let after = &after.index.by_digest;

        let changed = before.iter().chain(after).filter(|(digest, _)| before.get(digest) != after.get(digest));
        let locators = changed.filter_map(|(_, reports)| Some(&reports.first()?.locator));
        Ok(self.catalog.locate_values(locators)?.into_iter().flatten().collect())
    }

    /// For each object that may have a reported value, the UUIDs of the sightings that count for the reader. Never to be served.
    pub(crate) fn find_false_positives_by_object(
        &self,
        reader: &Reader<'_>,
        reported: &FalsePositives,
    ) -> Result<BTreeMap<ObjectUuid, BTreeSet<ObjectUuid>>, StoreError> {
        let all_reports = reported.index.by_digest.values().flatten();
        let reports: Vec<_> = all_reports.filter(|report| report.applies_to(reader)).collect();
        let located = self.catalog.locate_values(reports.iter().map(|report| &report.locator))?;

        let mut by_object = BTreeMap::<ObjectUuid, BTreeSet<ObjectUuid>>::new();
        for (report, objects) in reports.iter().zip(located) {
            for object in objects {
                by_object.entry(object).or_default().insert(report.sighting);
            }
        }
        Ok(by_object)
    }

    /// Stores the values of the false positives among sightings that are about to be added.
    pub(super) fn store_false_positive_values(&self, sightings: &[ReportedSighting]) -> Result<(), StoreError> {
        let mut by_event = BTreeMap::<ObjectUuid, Vec<&ReportedSighting>>::new();
        for reported in sightings.iter().filter(|reported| is_binding_false_positive(reported)) {
            if find(&self.store, &reported.name())?.is_none() {
                by_event.entry(reported.sighting.event).or_default().push(reported);
            }
        }

        let mut values = Vec::new();
        for (event, sightings) in by_event {
            values.extend(self.collect_false_positives(&event, &sightings)?);
        }
        self.reported_values.add(values)
    }

    /// Stores the values of the false positives that earlier releases kept only as sightings.
    pub(crate) fn backfill_false_positive_values(&self) -> Result<(), StoreError> {
        let mut values = Vec::new();
        for event in self.refresh_and_list_disputed_objects()? {
            let all = load_for_event(&self.store, &event)?;
            let sightings: Vec<_> = all.iter().filter(|reported| is_binding_false_positive(reported)).collect();
            values.extend(self.collect_false_positives(&event, &sightings)?);
        }

        self.reported_values.add(values)
    }

    /// Deletes a false positive that the principal may delete, even if its object is destroyed. Returns whether there was one.
    pub(super) fn remove_false_positive(
        &self,
        principal: &Principal,
        accepts: &dyn Fn(&ObjectUuid) -> bool,
    ) -> Result<bool, StoreError> {
        let may_remove = |report: &FalsePositive| {
            report.organisation == principal.organisation
                || (report.authority == SightingAuthority::Hub && principal.client.kind.is_own())
        };
        let index = self.reported_values.load_index()?;
        let found = index.by_digest.values().flatten().find(|report| may_remove(report) && accepts(&report.sighting));
        let Some(report) = found else { return Ok(false) };

        // The sighting goes last, because that tells the outputs to read again.
        self.reported_values.remove(report)?;
        self.store.sightings.remove_sighting(&SightingName { event: report.event, uuid: report.sighting })?;
        Ok(true)
    }

    /// Turns our users' reports (`sightings`) that indicators in an event are false positives into one record for
    /// each value, such as an address. A report thus applies to the value itself, also beyond this event. The
    /// caller stores the records.
    fn collect_false_positives(
        &self,
        event: &ObjectUuid,
        sightings: &[&ReportedSighting],
    ) -> Result<Vec<FalsePositive>, StoreError> {
        let Some(record) = self.catalog.current_version(event)?.live() else { return Ok(Vec::new()) };
        let indicators = self.load_sighted_indicators(&record, sightings)?;

        let mut values = Vec::new();
        for reported in sightings {
            let Some(indicator) = indicators.get(&reported.sighting.attribute) else { continue };

            // Only indicators meant for detection matter. A TLP:RED one must not affect a value that is shared more
            // widely.
            if indicator.to_detect && indicator.marking.tlp != Tlp::Red {
                // Each value gets a record, unless the report is from another hub.
                let SightingReporter::Account { organisation, .. } = reported.reporter else { continue };

                // The record outlives the attribute, so it holds only keyed hashes of the value.
                for value in canonical_values(indicator) {
                    values.push(FalsePositive {
                        sighting: reported.sighting.uuid,
                        event: record.object.uuid,
                        organisation,
                        authority: reported.authority,

                        // A report cannot be dated later than its arrival.
                        reported: reported.sighting.seen.min(reported.stored),
                        origin: record.origin,
                        stored: record.stored,
                        marking: indicator.marking.clone(),
                        digest: self.publisher.suppressions().key.value_digest(&value),
                        locator: self.catalog.build_locator(&value)?,
                    });
                }
            }
        }
        Ok(values)
    }

    /// At least the sighted indicators of a version, by UUID, with markings that include the container's.
    fn load_sighted_indicators(
        &self,
        record: &ObjectRecord,
        sightings: &[&ReportedSighting],
    ) -> Result<HashMap<ObjectUuid, Indicator>, StoreError> {
        let terms: Vec<_> = sightings.iter().map(|reported| SearchTerm::Element(reported.sighting.attribute)).collect();
        let Some(part) = self.catalog.open_matching(record, &terms)? else { return Ok(HashMap::new()) };
        let container = part.view.units().of_kind(UnitKind::Container).next();

        let mut found = HashMap::new();
        for mut indicator in indicators(self.catalog.formats.schema(&record.format), &part.view) {
            if let Some(container) = &container {
                indicator.marking = indicator.marking.merge(&container.marking);
            }
            found.insert(indicator.uuid, indicator);
        }
        Ok(found)
    }
}

/// The canonical values by which reports in other objects are matched. Ports, file names, rules and text are ignored.
pub(crate) fn canonical_values(indicator: &Indicator) -> Vec<Box<str>> {
    let text = |observable: &Observable| match observable {
        Observable::Service(host, _) => Some(Observable::from(host.clone()).to_string()),
        Observable::FileName(_) | Observable::Vulnerability(_) | Observable::Text(_) => None,
        other => Some(other.to_string()),
    };
    let mut values: Vec<Box<str>> = indicator.observables.iter().filter_map(text).map(Box::from).collect();
    values.dedup();
    values
}

fn is_binding_false_positive(reported: &ReportedSighting) -> bool {
    reported.sighting.kind == SightingKind::FalsePositive && reported.authority != SightingAuthority::None
}
