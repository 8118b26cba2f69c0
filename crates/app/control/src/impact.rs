//! `cresset peer impact`: what a hub has received from this one.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use clap::Args;
use cresset_api::client::ControlClient;
use cresset_api::{CommandError, CommandResult, Operation, Output, Routes, Table};
use cresset_cli::period;
use cresset_hub::error::ServiceError;
use cresset_hub::text::format_utc_time;
use cresset_hub::withdrawal::Withdrawals;
use cresset_policy::release::ReleaseAudit;
use cresset_protocol::ids::{HubId, LeafIndex, UnixSeconds};
use cresset_protocol::log::kinds::RecordKind;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::membership::roster::LogEntry;
use cresset_protocol::object::marking::{IdentifierRole, Tlp};
use cresset_provenance::{Store, StoreError};
use serde::{Deserialize, Serialize};

use crate::limits::COUNTED_MAX;
use crate::log::LogQueryService;

/// Request: `hub`, `since`.
/// Response: what this hub released to another, by marking and personal-data class; in `held`, `held_releases` and
/// `held_unreadable` the same for earlier releases that it may still have held at `since`.
const IMPACT: Operation<ImpactQuery, ImpactResponse> = Operation::get("/v1/impact");

const ENTRIES_PER_READ: usize = 1_024;

pub(crate) const EXAMPLES: &[&str] = &["cresset peer impact EE --since 2026-12-01"];

/// Maximum number of releases in the text output; `--json` lists all.
const RELEASES_SHOWN: usize = 20;

pub(crate) fn routes(logs: LogQueryService, withdrawals: Arc<Withdrawals>) -> Router {
    Routes::new((logs, withdrawals))
        .blocking(IMPACT, |(logs, withdrawals), _, query| report_releases_to_hub(logs, withdrawals.clone(), query))
        .finish()
}

/// Reports what this hub has released to another hub since a given time, for example to assess the damage if that
/// hub was compromised. The answer comes from the records in this hub's log, including earlier logs (generations)
/// that were replaced after a loss or fork.
fn report_releases_to_hub(
    logs: &LogQueryService,
    withdrawals: Arc<Withdrawals>,
    query: ImpactQuery,
) -> Result<ImpactResponse, ServiceError> {
    let LogQueryService { log: local, store } = logs;

    // Look up the other hub, and our own logs, in the consortium's member list.
    let snapshot = local.membership.snapshot();
    let hub = snapshot.roster.find(&query.hub).map_err(ServiceError::not_found_with_message)?.clone();
    let own_logs = snapshot.roster.hub(&local.me).map_or_default(|own| own.logs.clone());
    let since = UnixSeconds(query.since);

    // Add up the releases in each of this hub's logs, and count the deliveries that are still queued.
    let mut impact = ImpactScan {
        withdrawals,
        hub: hub.id,
        since,
        released: ImpactTotals::default(),
        held: ImpactTotals::default(),
    };
    for log in &own_logs {
        impact.add_releases_from_log(store, log)?;
    }
    let ImpactScan { released, held, .. } = impact;
    let waiting = store.queues.deliveries_to(&hub.id, COUNTED_MAX)?.len() as u64;

    Ok(ImpactResponse {
        country: hub.country.to_string(),
        domain: hub.domain,
        since: since.0,

        // Totals by sharing label and kind of personal data.
        classes: released.list_totals_by_marking(),
        releases: released.releases,
        unreadable: released.unreadable,
        held: held.list_totals_by_marking(),
        held_releases: held.releases,
        held_unreadable: held.unreadable,
        waiting,
    })
}

/// Marking and personal-data class, ascending by strictness.
type MarkingClassKey = (Tlp, IdentifierRole);

/// Sorts this hub's releases to `hub` by whether they were made before or after `since`.
struct ImpactScan {
    withdrawals: Arc<Withdrawals>,
    hub: HubId,
    since: UnixSeconds,
    released: ImpactTotals,
    /// Earlier releases, unless the hub had destroyed them by then.
    held: ImpactTotals,
}

impl ImpactScan {
    /// Scans one of this hub's logs, and adds what was released to the hub to the totals.
    /// Missing records are counted as `unreadable`, because they could have released anything.
    fn add_releases_from_log(&mut self, store: &Store, log: &LogEntry) -> Result<(), StoreError> {
        let size = match store.logs.log_size(&log.id) {
            // The whole log is missing from this store, which counts as one unreadable record.
            Err(StoreError::UnknownLog { .. }) => {
                self.released.unreadable += 1;
                return Ok(());
            }
            size => size?.0,
        };

        // Read in batches to bound memory. Releases are logged as private leaves: entries whose record other hubs
        // cannot read.
        for from in (0..size).step_by(ENTRIES_PER_READ) {
            let to = from.saturating_add(ENTRIES_PER_READ as u64).min(size);
            for (index, entry) in (from..).map(LeafIndex).zip(store.logs.entries(&log.id, from..to)?) {
                if entry.leaf.kind == LeafKind::Private {
                    self.tally_leaf_if_release(store, log, index, entry.leaf.time)?;
                }
            }
        }
        Ok(())
    }

    /// Examines one private log entry (leaf), while adding up what was shared with the hub. If it records a release,
    /// adds that to the totals; other records are ignored. If its data is missing or damaged, counts it as
    /// unreadable, because it may have been a release.
    fn tally_leaf_if_release(
        &mut self,
        store: &Store,
        log: &LogEntry,
        index: LeafIndex,
        time: UnixSeconds,
    ) -> Result<(), StoreError> {
        // The log holds only a hash of the record. The record itself, its opening, is stored separately.
        let opening = store.logs.opening(&log.id, index)?;
        if let Some(opening) = &opening
            && RecordKind::of_share(&opening.share) != Some(RecordKind::Release)
        {
            return Ok(());
        }

        // The audit part is the table of which hub got what. A release is readable only with both that and its opening.
        let table = match store.logs.audit_part(&log.id, index)? {
            Some(part) if opening.is_some() => ReleaseAudit::from_bytes(&part.audit).ok(),
            _ => None,
        };

        let is_earlier = time < self.since;
        if is_earlier
            && let Some(table) = &table
            && self.was_destroyed_before_period(table)?
        {
            return Ok(());
        }

        let totals = if is_earlier { &mut self.held } else { &mut self.released };
        match table {
            Some(table) => totals.add_release(&table, &self.hub, time, &log.origin, index),
            None => totals.unreadable += 1,
        }
        Ok(())
    }

    /// Whether the hub had destroyed a release before the period. A replaced or hidden version stays on its disk.
    fn was_destroyed_before_period(&self, table: &ReleaseAudit) -> Result<bool, StoreError> {
        let Some(recipient) = table.recipients.iter().position(|recipient| recipient.hub == self.hub) else {
            return Ok(false);
        };

        // A holder destroys a whole version when its first unit expires.
        let mut classes =
            table.released_classes(recipient).into_iter().filter_map(|class| table.classes.get(class as usize));
        if classes.any(|class| class.destroy_by.is_some_and(|time| time < self.since)) {
            return Ok(true);
        }

        let withdrawal = self.withdrawals.find_record(&table.object)?;
        Ok(withdrawal.is_some_and(|record| record.was_destroyed_before(&self.hub, table.version, self.since)))
    }
}

#[derive(Default)]
struct ImpactTotals {
    /// Units and releases of each class.
    classes: BTreeMap<MarkingClassKey, (u64, u64)>,
    releases: Vec<ImpactRelease>,
    unreadable: u64,
}

impl ImpactTotals {
    /// Lists the totals for each marking, the strictest first.
    fn list_totals_by_marking(&self) -> Vec<ImpactClass> {
        let classes = self.classes.iter().rev().map(|(&(tlp, role), &(units, releases))| ImpactClass {
            tlp: tlp.to_string(),
            personal: personal_data_label(role).to_owned(),
            units,
            releases,
        });
        classes.collect()
    }

    /// Adds the units (labelled parts of an object) that one release gave to `hub` to the totals, by class: their
    /// TLP and their kind of personal data. `origin` and `index` locate the release in the log. A release that gave
    /// the hub nothing is not listed.
    fn add_release(&mut self, table: &ReleaseAudit, hub: &HubId, time: UnixSeconds, origin: &str, index: LeafIndex) {
        // `table` says which recipient got which unit, and refers to recipients by position.
        let Some(recipient) = table.recipients.iter().position(|recipient| recipient.hub == *hub) else { return };
        let released = table.released_classes(recipient);

        let mut units_by_class: BTreeMap<MarkingClassKey, u64> = BTreeMap::new();
        for class in table.unit_classes().filter(|class| released.contains(class)) {
            if let Some(marking) = usize::try_from(class).ok().and_then(|class| table.classes.get(class)) {
                *units_by_class.entry((marking.tlp, marking.identifier_role)).or_default() += 1;
            }
        }

        // List the release under the strictest (greatest) TLP and kind of personal data. No units means no entry.
        let Some(tlp) = units_by_class.keys().map(|(tlp, _)| *tlp).max() else { return };
        let Some(role) = units_by_class.keys().map(|(_, role)| *role).max() else { return };

        let mut markings: BTreeMap<String, u64> = BTreeMap::new();
        for ((class_tlp, _), units) in &units_by_class {
            *markings.entry(class_tlp.to_string()).or_default() += units;
        }

        self.releases.push(ImpactRelease {
            uuid: table.object.hyphenated(),
            version: table.version.0,
            at: time.0,
            origin: origin.to_owned(),
            index: index.0,
            units: units_by_class.values().sum(),
            markings,
            tlp: tlp.to_string(),
            personal: personal_data_label(role).to_owned(),
        });

        // A release counts once in every class of which it gave units.
        for (class, units) in units_by_class {
            let (total_units, releases) = self.classes.entry(class).or_default();
            *total_units += units;
            *releases += 1;
        }
    }
}

fn personal_data_label(role: IdentifierRole) -> &'static str {
    match role {
        IdentifierRole::Attacker => "none",
        IdentifierRole::Unknown => "unknown",
        IdentifierRole::Bystander => "bystander",
        IdentifierRole::Victim => "victim",
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ImpactQuery {
    /// Country, domain or hexadecimal id.
    pub hub: String,
    /// Start of the period, in POSIX seconds.
    #[serde(default)]
    pub since: u64,
}

/// What this hub released to another.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ImpactResponse {
    /// The hub's two-letter country code.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// Start of the period, in POSIX seconds.
    pub since: u64,
    /// Totals by TLP label and personal-data class, strictest first.
    pub classes: Vec<ImpactClass>,
    /// Each release, oldest first.
    pub releases: Vec<ImpactRelease>,
    /// Totals of the earlier releases that the hub may still have held at `since`.
    #[serde(default)]
    pub held: Vec<ImpactClass>,
    /// Each of those releases, oldest first.
    #[serde(default)]
    pub held_releases: Vec<ImpactRelease>,
    /// Number of private leaves before `since` that cannot be read.
    #[serde(default)]
    pub held_unreadable: u64,
    /// Number of private leaves and log generations that cannot be read, and may contain further releases.
    pub unreadable: u64,
    /// Number of deliveries that are still queued for the hub.
    pub waiting: u64,
}

/// Units of one marking and personal-data class.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImpactClass {
    /// Effective TLP.
    pub tlp: String,
    /// Whom the units may identify: `victim`, `bystander`, `unknown`, or `none` if nobody needs protection.
    pub personal: String,
    /// Number of released units in this class.
    pub units: u64,
    /// Number of releases that contain such units.
    pub releases: u64,
}

/// One version of an object that the hub was given.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ImpactRelease {
    /// Hyphenated UUID.
    pub uuid: String,
    pub version: u64,
    /// Time of the release, in POSIX seconds.
    pub at: u64,
    /// Origin of the log that holds the decision.
    pub origin: String,
    /// Index of the log leaf that records the release decision.
    pub index: u64,
    /// Units that the hub got.
    pub units: u64,
    /// Number of units per TLP label.
    pub markings: BTreeMap<String, u64>,
    /// Strictest TLP among the released units.
    pub tlp: String,
    /// Strictest personal-data class among the released units.
    pub personal: String,
}

#[derive(Debug, Args)]
pub struct ImpactArguments {
    /// Country, domain or hub id.
    pub(crate) hub: String,
    /// Start of the period: a duration (24h, 7d), a year, month or day (2026-12-01), or a time, in UTC.
    #[arg(long, value_name = "DATE", value_parser = period::parse_start)]
    pub(crate) since: Option<UnixSeconds>,
}

pub fn show_impact_report(client: &ControlClient, arguments: &ImpactArguments, output: Output) -> CommandResult {
    output.print_success(&fetch_releases_made_to_hub(client, arguments)?, render_impact)
}

/// Fetches what was released to a hub since a given time.
pub fn fetch_releases_made_to_hub(
    client: &ControlClient,
    arguments: &ImpactArguments,
) -> Result<ImpactResponse, CommandError> {
    let query = ImpactQuery { hub: arguments.hub.clone(), since: arguments.since.map_or(0, |time| time.0) };
    Ok(client.call(IMPACT, &query)?)
}

/// Renders what was released to a hub: the totals by marking, the newest releases, and what the list may lack.
fn render_impact(answer: &ImpactResponse) -> String {
    let name = format!("{} {}", answer.country, answer.domain);
    let since = format_utc_time(answer.since);

    let mut text = if answer.releases.is_empty() {
        format!("No release to {name} since {since} is on record here.\n")
    } else {
        format!(
            "This hub released to {name} since {since}:\n{}\nThe newest of {} releases:\n{}",
            render_totals(&answer.classes),
            answer.releases.len(),
            render_newest_releases(&answer.releases)
        )
    };

    if !answer.held_releases.is_empty() {
        text.push_str(&format!(
            "\nFrom before, {} may still have held these, which an intruder could read too:\n{}\nThe newest of {} earlier releases:\n{}",
            answer.country,
            render_totals(&answer.held),
            answer.held_releases.len(),
            render_newest_releases(&answer.held_releases)
        ));
    }
    if answer.held_unreadable > 0 {
        text.push_str(&format!(
            "NOT COMPLETE: {} earlier records are missing; `cresset hub recover` brings them back.\n",
            answer.held_unreadable
        ));
    }
    format!("{text}{}Ask the other hubs what they released to it.\n", render_caveats(answer))
}

/// Renders how much was released under each marking.
fn render_totals(totals: &[ImpactClass]) -> String {
    let mut classes = Table::with_heading(0, &["marking", "personal data of", "units", "releases"]);
    for class in totals {
        classes.add_row([&class.tlp, &class.personal, &class.units.to_string(), &class.releases.to_string()]);
    }
    classes.render()
}

/// Renders a row for each of the newest releases.
fn render_newest_releases(all: &[ImpactRelease]) -> String {
    let mut releases = Table::with_heading(0, &["when", "object", "version", "units", "strictest", "personal data of"]);
    for release in all.iter().rev().take(RELEASES_SHOWN) {
        let version = release.version.to_string();
        let units = release.units.to_string();
        releases.add_row([
            &format_utc_time(release.at),
            &release.uuid,
            &version,
            &units,
            &release.tlp,
            &release.personal,
        ]);
    }
    releases.render()
}

pub(crate) fn render_caveats(answer: &ImpactResponse) -> String {
    let mut text = String::new();
    if answer.waiting > 0 {
        text.push_str(&format!(
            "{} deliveries to that hub are still queued; `cresset peer block {}` stops them.\n",
            answer.waiting, answer.country
        ));
    }
    if answer.unreadable > 0 {
        text.push_str(&format!("NOT COMPLETE: {} records are missing, and may contain further releases; `cresset hub recover` brings them back.\n", answer.unreadable));
    }
    text
}
