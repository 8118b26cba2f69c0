//! Stores the values of a false positive when it is reported, and deletes them with the report.

use std::collections::{BTreeMap, HashMap};

use cresset_interop::indicator::{Indicator, indicators};
use cresset_interop::sightings::SightingKind;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::sightings::SightingName;

use super::false_positive_store::FalsePositive;
use super::false_positives::canonical_values;
use super::{ReportedSighting, SightingAuthority, SightingReporter, SightingService, find, load_for_event};
use crate::access::Principal;
use crate::catalog::SearchTerm;

impl SightingService {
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
                values.extend(self.build_false_positive_per_value(&record, reported, indicator)?);
            }
        }
        Ok(values)
    }

    /// One record for each value of a reported indicator in `event`. Empty for a report from another hub.
    fn build_false_positive_per_value(
        &self,
        event: &ObjectRecord,
        reported: &ReportedSighting,
        indicator: &Indicator,
    ) -> Result<Vec<FalsePositive>, StoreError> {
        let SightingReporter::Account { organisation, .. } = reported.reporter else { return Ok(Vec::new()) };

        // The record outlives the attribute, so it holds only keyed hashes of the value.
        let mut values = Vec::new();
        for value in canonical_values(indicator) {
            values.push(FalsePositive {
                sighting: reported.sighting.uuid,
                event: event.object.uuid,
                organisation,
                authority: reported.authority,

                // A report cannot be dated later than its arrival.
                reported: reported.sighting.seen.min(reported.stored),
                origin: event.origin,
                stored: event.stored,
                marking: indicator.marking.clone(),
                digest: self.publisher.suppressions().key.value_digest(&value),
                locator: self.catalog.build_locator(&value)?,
            });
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

fn is_binding_false_positive(reported: &ReportedSighting) -> bool {
    reported.sighting.kind == SightingKind::FalsePositive && reported.authority != SightingAuthority::None
}
