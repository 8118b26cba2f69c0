//! Applies false-positive reports to their values, in whichever object those are.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_interop::indicator::Indicator;
use cresset_interop::observable::Observable;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::StoreError;

use super::SightingService;
use super::false_positive_store::{FalsePositive, FalsePositiveIndex};
use super::reported::SightingAuthority;
use super::summary::{AttributeSightings, LatestSightingTimes, to_u32_seconds};
use crate::access::Reader;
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
        self.index.by_digest.get(&self.key.value_digest(value)).map(Vec::as_slice).unwrap_or_default()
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
