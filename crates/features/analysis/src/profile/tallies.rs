//! Counts a profile's objects by reporter and by day.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::SECONDS_PER_DAY;

use super::response::{DayTally, ProfileCoverage, ReporterTally};
use crate::row::ObjectRow;

pub(super) fn describe_reports(coverage: ProfileCoverage, reporters: &[ReporterTally]) -> String {
    let countries = reporters.iter().filter_map(|tally| tally.imported_from.as_deref().or(tally.country.as_deref()));
    let countries = BTreeSet::from_iter(countries);
    let from = if countries.is_empty() { "" } else { " from " };
    let countries = Vec::from_iter(countries).join(", ");
    match (coverage.objects, coverage.more) {
        (0, _) => "It appears in no object that you may see.".to_owned(),
        (1, false) => format!("It is in 1 object{from}{countries}."),
        (objects, false) => format!("It is in {objects} objects{from}{countries}."),
        (objects, true) => format!("It is in more than {objects} objects{from}{countries}."),
    }
}

pub(super) fn tally_reporters(objects: &[ObjectRow]) -> Vec<ReporterTally> {
    let mut tallies = BTreeMap::new();
    for ObjectRow { country, imported_from, organisation, reported_at, .. } in objects {
        let tally = tallies.entry((country, imported_from, organisation)).or_insert_with(|| ReporterTally {
            country: country.clone(),
            imported_from: imported_from.clone(),
            organisation: organisation.clone(),
            objects: 0,
            first: *reported_at,
            last: *reported_at,
        });
        tally.objects += 1;
        tally.first = tally.first.min(*reported_at);
        tally.last = tally.last.max(*reported_at);
    }
    let mut tallies = Vec::from_iter(tallies.into_values());
    tallies.sort_by_key(|tally| tally.first);
    tallies
}

pub(super) fn count_objects_per_day(objects: &[ObjectRow]) -> Vec<DayTally> {
    let mut days = BTreeMap::<u64, usize>::new();
    objects
        .iter()
        .for_each(|object| *days.entry(object.reported_at - object.reported_at % SECONDS_PER_DAY).or_default() += 1);
    days.into_iter().map(|(day, objects)| DayTally { day, objects }).collect()
}
