//! Groups the known values of a list or log by the reports that have them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use cresset_interop::passage::kind_of_galaxy;
use cresset_interop::topic::Topic;

use crate::lookup::{LookupRow, LookupTable};
use crate::reference::NAMED_KINDS;
use crate::row::ObjectRow;

/// Names of actors and malware that are shown for a report.
const NAMES_MAX: usize = 3;

/// The values of one report that are hits, or those that are set apart.
pub struct ReportGroup<'t> {
    pub object: &'t ObjectRow,
    /// Whether its values call for action. Otherwise they are stale, benign or only context.
    pub is_hit: bool,
    /// The values, in the order of the table.
    pub values: Vec<GroupedValue<'t>>,
}

pub struct GroupedValue<'t> {
    /// Its position in the table.
    pub position: usize,
    pub row: &'t LookupRow,
    /// What the group's report says about it.
    pub comment: Option<&'t str>,
}

/// Returns the groups with hits, and then the others, each the largest first. A value can be in several.
pub fn group_by_report(table: &LookupTable) -> Vec<ReportGroup<'_>> {
    let mut values = BTreeMap::<(bool, &str), Vec<GroupedValue<'_>>>::new();
    for (position, row) in table.values.iter().enumerate() {
        // A report that only mentions an indicator is not the reason for its verdict.
        let is_detected = row.reports.iter().any(|report| report.for_detection);
        for report in row.reports.iter().filter(|report| report.for_detection || !is_detected) {
            let value = GroupedValue { position, row, comment: report.comment.as_deref() };
            values.entry((row.verdict.is_hit(), report.uuid.as_str())).or_default().push(value);
        }
    }

    let mut groups = Vec::new();
    for ((is_hit, uuid), values) in values {
        groups.extend(table.objects.get(uuid).map(|object| ReportGroup { object, is_hit, values }));
    }
    groups.sort_by_key(|group| Reverse((group.is_hit, group.values.len(), group.object.reported_at)));
    groups
}

impl ReportGroup<'_> {
    /// The report's title, or a word in its place.
    pub fn title(&self) -> &str {
        if self.object.title.is_empty() { "Untitled" } else { &self.object.title }
    }

    /// The actors, malware and campaigns in the report's galaxy tags.
    pub fn names(&self) -> String {
        let topics = self.object.tags.iter().filter_map(|tag| {
            let (galaxy, name) = tag.strip_prefix("misp-galaxy:")?.split_once('=')?;
            Topic::new(kind_of_galaxy(galaxy).filter(|kind| NAMED_KINDS.contains(kind))?, name.trim_matches('"'))
        });
        let mut names = Vec::from_iter(topics.map(|topic| topic.name));
        names.sort_unstable();
        names.dedup();
        names.truncate(NAMES_MAX);
        names.join(", ")
    }
}
