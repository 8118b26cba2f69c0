//! The `releases` query: one row for every release and recipient.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::HubId;
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::object::marking::Tlp;

use super::output::{AuditQueryError, QueryTable, Row, RowGenerator, passes_filter, to_time_cell};
use crate::exits::{ExitList, format_exit_counts};
use crate::facts::{ReleaseFacts, TlpSet};
use crate::formatting::{format_count, format_list, format_thousands};
use crate::history::{AuditHistory, LogHistory, RecipientCopy};
use crate::report::Report;
use crate::rule::parse_tlp;
use crate::titles::ObjectTitles;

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
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ReleaseFilter {
    /// The sender: country, domain or id. Repeatable.
    #[arg(long, value_name = "HUB", value_delimiter = ',')]
    pub from: Vec<String>,
    /// The recipient. Repeatable.
    #[arg(long, value_name = "HUB", value_delimiter = ',')]
    pub to: Vec<String>,
    /// When it was released.
    #[arg(skip)]
    pub period: Period,
    /// A label of anything that the recipient received: clear, green, amber (includes amber+strict), amber+strict or red. Repeatable.
    #[arg(long, value_name = "LABEL", value_delimiter = ',', value_parser = parse_tlp)]
    pub tlp: Vec<Tlp>,
    /// Only recipients that the publisher did not name.
    #[arg(long)]
    pub unnamed: bool,
}

impl ReleaseFilter {
    fn matches_labels(&self, labels: TlpSet) -> bool {
        let is_present = |tlp: Tlp| labels.contains(tlp) || (tlp == Tlp::Amber && labels.contains(Tlp::AmberStrict));
        self.tlp.is_empty() || self.tlp.iter().copied().any(is_present)
    }
}

struct SelectedReleases<'h> {
    history: &'h AuditHistory,
    filter: &'h ReleaseFilter,
    from: Vec<HubId>,
    to: Vec<HubId>,
    exits: ExitList<'h>,
}

/// The totals of the selected deliveries.
struct DeliveryCounts {
    /// Deliveries that `--unnamed` leaves out of the other counts.
    named: u64,
    /// By each delivery's strictest label.
    by_tlp: BTreeMap<Tlp, u64>,
    /// The same for deliveries that lack the labels asked for, but have a stricter one.
    stricter: BTreeMap<Tlp, u64>,
    objects: u64,
}

/// Lists the releases that pass `filter`, with one row for each recipient.
pub(super) fn build_table<'h>(
    history: &'h AuditHistory,
    filter: &'h ReleaseFilter,
    report: &'h Report,
) -> Result<QueryTable<'h>, AuditQueryError> {
    let selected = SelectedReleases::new(history, filter)?;

    let mut summary = selected.format_summary(report);
    if selected.exits.messages > 0 {
        let messages = format_count(selected.exits.messages, "message");
        summary += &format!("\nNot counted: {messages} of private matching. See `cresset-audit matches`.");
    }

    if !selected.exits.others.is_empty() {
        let others = format_exit_counts(selected.exits.others.iter().copied());
        summary += &format!("\nNot counted: {others}. `cresset-audit check --rule only-to=` lists every exit.");
    }

    let main_columns = if report.titles.is_empty() { MAIN_COLUMNS } else { TITLED_COLUMNS };
    let rows: RowGenerator<'h> = Box::new(move |sink| {
        for (log, release, copy) in selected.listed_copies() {
            sink(&build_row(history, &report.titles, log, release, &copy))?;
        }
        Ok(())
    });

    Ok(QueryTable { summary, columns: COLUMNS, main_columns, rows })
}

pub(super) fn build_history_table<'h>(
    history: &'h AuditHistory,
    filter: &'h ReleaseFilter,
    report: &'h Report,
) -> Result<QueryTable<'h>, AuditQueryError> {
    let mut selected = SelectedReleases::new(history, filter)?;
    selected.exits.releases.retain(|(_, release)| release.history.is_some());
    Ok(QueryTable {
        summary: format!("As history: {}", selected.format_summary(report)),
        columns: HISTORY_COLUMNS,
        main_columns: HISTORY_MAIN_COLUMNS,
        rows: Box::new(move |sink| {
            let mut rows = selected
                .listed_copies()
                .filter_map(|(log, release, holding)| build_history_row(history, log, release, &holding));
            rows.try_for_each(|row| sink(&row))
        }),
    })
}

impl<'h> SelectedReleases<'h> {
    fn new(history: &'h AuditHistory, filter: &'h ReleaseFilter) -> Result<Self, AuditQueryError> {
        let find = |names| history.names.resolve_names(names).map_err(AuditQueryError::UnknownHub);
        let from = find(&filter.from)?;
        let to = find(&filter.to)?;
        let exits = ExitList::collect(history, &from, &filter.period);
        Ok(Self { history, filter, from, to, exits })
    }

    /// The copies that match the recipient filter, whatever their labels and whether named or not.
    fn recipients_copies(&self) -> impl Iterator<Item = (&'h LogHistory, &'h ReleaseFacts, RecipientCopy<'h>)> {
        self.exits.deliveries().filter(|(.., copy)| passes_filter(&self.to, &copy.hub))
    }

    /// The copies that pass all filters, and so get a row.
    fn listed_copies(&self) -> impl Iterator<Item = (&'h LogHistory, &'h ReleaseFacts, RecipientCopy<'h>)> {
        let matching = self.recipients_copies().filter(|(.., copy)| self.filter.matches_labels(copy.labels));
        matching.filter(|(.., copy)| !(self.filter.unnamed && copy.is_named))
    }

    /// Says who gave how many objects to whom, with the number of deliveries for each TLP label.
    fn format_summary(&self, report: &Report) -> String {
        let sender_ids = self.history.audited_hubs().into_iter().filter(|hub| passes_filter(&self.from, hub));
        let sender_names: BTreeSet<&str> = sender_ids.map(|hub| self.history.names.short_name(&hub)).collect();
        if sender_names.is_empty() {
            return "Unknown: the bundles do not contain the sender's private records.".to_owned();
        }

        let counts = self.count_deliveries();
        let mut sentence = self.describe_deliveries(&format_list(sender_names), &counts, report);

        // Who asks about one label must not conclude that nothing more sensitive went out.
        if !counts.stricter.is_empty() {
            sentence += &format!(" Stricter deliveries, not listed: {}.", format_label_counts(&counts.stricter));
        }

        // `--unnamed` asks a yes-or-no question: did anything reach a hub that was not named?
        if !self.filter.unnamed {
            sentence
        } else if counts.objects == 0 {
            format!("No. {sentence} Deliveries to named hubs: {}.", format_thousands(counts.named))
        } else {
            format!("Yes. {sentence}")
        }
    }

    /// Counts the selected deliveries, and the distinct objects among them.
    fn count_deliveries(&self) -> DeliveryCounts {
        let mut named = 0;
        let mut by_tlp = BTreeMap::<Tlp, u64>::new();
        let mut stricter = BTreeMap::<Tlp, u64>::new();
        let mut objects = BTreeSet::new();
        for (_, release, copy) in self.recipients_copies() {
            let is_match = self.filter.matches_labels(copy.labels);
            if self.filter.unnamed && copy.is_named {
                named += u64::from(is_match);
            } else if is_match {
                *by_tlp.entry(copy.tlp).or_default() += 1;
                objects.insert(release.object);
            } else if self.filter.tlp.iter().any(|asked| copy.tlp > *asked) {
                *stricter.entry(copy.tlp).or_default() += 1;
            }
        }
        DeliveryCounts { named, by_tlp, stricter, objects: objects.len() as u64 }
    }

    /// Says what `senders` gave to whom.
    fn describe_deliveries(&self, senders: &str, counts: &DeliveryCounts, report: &Report) -> String {
        let whom = self.describe_recipients();
        let scope = report.format_scope_suffix();

        if counts.objects == 0 {
            let labels = format_list(self.filter.tlp.iter().map(|tlp| tlp.label()));
            let what = if labels.is_empty() { "nothing".to_owned() } else { format!("no {labels}") };
            return format!("{senders} gave {what} {whom}{scope}.");
        }

        let objects = format_count(counts.objects, "object");
        let copies = format_label_counts(&counts.by_tlp);
        format!("{senders} gave {objects} {whom}{scope}. Deliveries by their strictest label: {copies}.")
    }

    fn describe_recipients(&self) -> String {
        let recipients = format_list(self.to.iter().map(|hub| self.history.names.short_name(hub)));
        match (recipients.is_empty(), self.filter.unnamed) {
            (true, false) => "to other hubs".to_owned(),
            (true, true) => "to a hub that was not named".to_owned(),
            (false, false) => format!("to {recipients}"),
            (false, true) => format!("to {recipients} without naming the recipient"),
        }
    }
}

fn format_label_counts(counts: &BTreeMap<Tlp, u64>) -> String {
    format_list(counts.iter().map(|(tlp, copies)| format!("{} {tlp}", format_thousands(*copies))))
}

/// Builds one row of the auditor's table of who shared what with whom, in the order of [`COLUMNS`]. `release` is
/// the decision to share an object, found in the sender's `log`, and `copy` is what one recipient got.
fn build_row(
    history: &AuditHistory,
    titles: &ObjectTitles,
    log: &LogHistory,
    release: &ReleaseFacts,
    copy: &RecipientCopy<'_>,
) -> Row {
    let names = &history.names;

    vec![
        // When, from whom, to whom, how confidential, and whether the sender named this recipient.
        to_time_cell(release.time),
        names.short_name(&log.hub).into(),
        names.short_name(&copy.hub).into(),
        copy.tlp.label().into(),
        copy.is_named.into(),
        // Which object, how many of its parts (units) the recipient got, and the state of its copy.
        release.object.hyphenated().into(),
        release.version.0.into(),
        copy.units.into(),
        copy.state.name().into(),
        // Both hubs' domains, the size of the whole object, and whether a decision covers this copy.
        names.domain(&log.hub).into(),
        names.domain(&copy.hub).into(),
        release.units.into(),
        copy.units.is_some().into(),
        // What happened to the copy later, and the legal ground if it was kept.
        to_time_cell(copy.received),
        to_time_cell(copy.withdrawn.map(|(time, _)| time)),
        to_time_cell(copy.stopped),
        to_time_cell(copy.destroyed),
        copy.kept_on.into(),
        // The decision's position in the log, and the object's format and title if known.
        release.leaf.into(),
        release.format.as_deref().into(),
        titles.get(&log.id, &release.object).into(),
    ]
}

/// Returns the cells in the order of [`HISTORY_COLUMNS`], or `None` if the release is not history for a new member.
fn build_history_row(
    history: &AuditHistory,
    log: &LogHistory,
    release: &ReleaseFacts,
    copy: &RecipientCopy<'_>,
) -> Option<Row> {
    let record = release.history.as_deref()?;

    Some(vec![
        to_time_cell(release.time),
        history.names.short_name(&log.hub).into(),
        history.names.short_name(&copy.hub).into(),
        copy.tlp.label().into(),
        release.object.hyphenated().into(),
        to_time_cell(record.first_released.0),
        record.scope.group.map(|group| group.to_string()).into(),
        record.scope.approver.map(|approver| approver.user).into(),
        copy.state.name().into(),
        release.version.0.into(),
        release.leaf.into(),
        record.parent.index.0.into(),
    ])
}
