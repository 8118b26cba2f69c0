//! The `releases` query: one row for every release and recipient.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::object::marking::Tlp;

use super::table::{AuditQueryError, QueryTable, Row, admits, time};
use crate::facts::ReleaseFacts;
use crate::history::{AuditHistory, LogHistory, RecipientCopy};
use crate::report::Report;
use crate::titles::ObjectTitles;
use crate::words::{count, list, thousands};

const COLUMNS: &[&str] = &[
    "time",
    "from",
    "to",
    "tlp",
    "named",
    "object",
    "version",
    "units",
    "state",
    "from_domain",
    "to_domain",
    "object_units",
    "decided",
    "received",
    "withdrawn",
    "stopped_serving",
    "destroyed",
    "kept_on",
    "leaf",
    "format",
    "unverified_title",
];
const MAIN_COLUMNS: &[&str] = &["time", "from", "to", "tlp", "named", "object", "format", "version", "units", "state"];
/// If a bundle has titles, the title replaces the version and unit columns.
const TITLED_COLUMNS: &[&str] =
    &["time", "from", "to", "tlp", "named", "object", "format", "state", "unverified_title"];
const HISTORY_COLUMNS: &[&str] = &[
    "time",
    "from",
    "to",
    "tlp",
    "object",
    "first_released",
    "group",
    "approved_by",
    "state",
    "version",
    "leaf",
    "parent_leaf",
];
const HISTORY_MAIN_COLUMNS: &[&str] =
    &["time", "from", "to", "tlp", "object", "first_released", "group", "approved_by", "state"];

/// Selects releases. An empty list matches everything.
#[derive(Clone, Debug, Default)]
pub struct ReleaseFilter {
    /// Senders, by country, domain or id.
    pub from: Vec<String>,
    /// Recipients.
    pub to: Vec<String>,
    /// When it was released.
    pub period: Period,
    /// The strictest label that the recipient received.
    pub tlp: Vec<Tlp>,
    /// Only recipients that the publisher did not name.
    pub unnamed: bool,
}

struct SelectedReleases<'h> {
    history: &'h AuditHistory,
    filter: &'h ReleaseFilter,
    from: Vec<HubId>,
    to: Vec<HubId>,
    releases: Vec<(&'h LogHistory, &'h ReleaseFacts)>,
}

pub(super) fn table<'h>(
    history: &'h AuditHistory,
    filter: &'h ReleaseFilter,
    report: &'h Report,
) -> Result<QueryTable<'h>, AuditQueryError> {
    let mut selected = SelectedReleases::new(history, filter)?;
    let releases = &mut selected.releases;
    let all = releases.len();
    releases.retain(|(_, release)| !release.is_message());
    let left_out = match (all - releases.len()) as u64 {
        0 => String::new(),
        left_out => {
            format!("\nNot counted: {} of private matching. See `cresset-audit matches`.", count(left_out, "message"))
        }
    };
    let titles = &report.titles;
    Ok(QueryTable {
        summary: selected.summary(report) + &left_out,
        columns: COLUMNS,
        main_columns: if titles.is_empty() { MAIN_COLUMNS } else { TITLED_COLUMNS },
        rows: Box::new(move |sink| {
            let mut wanted = selected.holdings().filter(|(.., holding)| !(filter.unnamed && holding.is_named));
            wanted.try_for_each(|(log, release, holding)| sink(&row(history, titles, log, release, &holding)))
        }),
    })
}

pub(super) fn history_table<'h>(
    history: &'h AuditHistory,
    filter: &'h ReleaseFilter,
    report: &'h Report,
) -> Result<QueryTable<'h>, AuditQueryError> {
    let mut selected = SelectedReleases::new(history, filter)?;
    selected.releases.retain(|(_, release)| release.history.is_some());
    Ok(QueryTable {
        summary: format!("As history: {}", selected.summary(report)),
        columns: HISTORY_COLUMNS,
        main_columns: HISTORY_MAIN_COLUMNS,
        rows: Box::new(move |sink| {
            let mut rows =
                selected.holdings().filter_map(|(log, release, holding)| history_row(history, log, release, &holding));
            rows.try_for_each(|row| sink(&row))
        }),
    })
}

impl<'h> SelectedReleases<'h> {
    fn new(history: &'h AuditHistory, filter: &'h ReleaseFilter) -> Result<Self, AuditQueryError> {
        let find = |names| history.names.find(names).map_err(AuditQueryError::UnknownHub);
        let from = find(&filter.from)?;
        let to = find(&filter.to)?;
        let mut releases = history.all_releases();
        releases.retain(|(log, release)| admits(&from, &log.hub) && filter.period.contains(UnixSeconds(release.time)));
        Ok(Self { history, filter, from, to, releases })
    }

    /// The copies that match the recipient and TLP filters. The `unnamed` filter is not applied.
    fn holdings(&self) -> impl Iterator<Item = (&'h LogHistory, &'h ReleaseFacts, RecipientCopy<'h>)> {
        let all = self.releases.iter().flat_map(|&(log, release)| {
            self.history.holdings(log, release).into_iter().map(move |holding| (log, release, holding))
        });
        all.filter(|(.., holding)| admits(&self.to, &holding.hub) && admits(&self.filter.tlp, &holding.tlp))
    }

    fn summary(&self, report: &Report) -> String {
        let mut named = 0;
        let mut by_tlp = BTreeMap::<Tlp, u64>::new();
        let mut objects = BTreeSet::new();
        for (_, release, holding) in self.holdings() {
            if self.filter.unnamed && holding.is_named {
                named += 1;
            } else {
                *by_tlp.entry(holding.tlp).or_default() += 1;
                objects.insert(release.object);
            }
        }
        let names = &self.history.names;
        let senders = self.history.senders().into_iter().filter(|hub| admits(&self.from, hub));
        let senders: BTreeSet<&str> = senders.map(|hub| names.short(&hub)).collect();
        if senders.is_empty() {
            return "Unknown: the bundles do not contain the sender's private records.".to_owned();
        }
        let senders = list(senders);
        let recipients = list(self.to.iter().map(|hub| names.short(hub)));
        let whom = match (recipients.is_empty(), self.filter.unnamed) {
            (true, false) => "to other hubs".to_owned(),
            (true, true) => "to a hub that was not named".to_owned(),
            (false, false) => format!("to {recipients}"),
            (false, true) => format!("to {recipients} without naming the recipient"),
        };
        let scope = report.narrowed_to().map(|scope| format!(" ({scope})")).unwrap_or_default();
        let labels = list(self.filter.tlp.iter().map(|tlp| tlp.label()));
        let given = if objects.is_empty() {
            let what = if labels.is_empty() { "nothing".to_owned() } else { format!("no {labels}") };
            format!("{senders} gave {what} {whom}{scope}.")
        } else {
            let copies = list(by_tlp.iter().map(|(tlp, copies)| format!("{} {tlp}", thousands(*copies))));
            format!("{senders} gave {} {whom}{scope}. Deliveries: {copies}.", count(objects.len() as u64, "object"))
        };
        match (self.filter.unnamed, objects.is_empty()) {
            (false, _) => given,
            (true, true) => format!("No. {given} Deliveries to named hubs: {}.", thousands(named)),
            (true, false) => format!("Yes. {given}"),
        }
    }
}

fn row(
    history: &AuditHistory,
    titles: &ObjectTitles,
    log: &LogHistory,
    release: &ReleaseFacts,
    holding: &RecipientCopy<'_>,
) -> Row {
    let names = &history.names;
    vec![
        time(release.time),
        names.short(&log.hub).into(),
        names.short(&holding.hub).into(),
        holding.tlp.label().into(),
        holding.is_named.into(),
        release.object.hyphenated().into(),
        release.version.0.into(),
        holding.units.into(),
        holding.state.name().into(),
        names.domain(&log.hub).into(),
        names.domain(&holding.hub).into(),
        release.units.into(),
        holding.is_decided.into(),
        time(holding.received),
        time(holding.withdrawn.map(|(time, _)| time)),
        time(holding.stopped),
        time(holding.destroyed),
        holding.kept_on.into(),
        release.leaf.into(),
        release.format.as_deref().into(),
        titles.get(&log.id, &release.object).into(),
    ]
}

fn history_row(
    history: &AuditHistory,
    log: &LogHistory,
    release: &ReleaseFacts,
    holding: &RecipientCopy<'_>,
) -> Option<Row> {
    let record = release.history.as_deref()?;
    Some(vec![
        time(release.time),
        history.names.short(&log.hub).into(),
        history.names.short(&holding.hub).into(),
        holding.tlp.label().into(),
        release.object.hyphenated().into(),
        time(record.first_released.0),
        record.scope.group.map(|group| group.to_string()).into(),
        record.scope.approver.map(|approver| approver.user).into(),
        holding.state.name().into(),
        release.version.0.into(),
        release.leaf.into(),
        record.parent.index.0.into(),
    ])
}
