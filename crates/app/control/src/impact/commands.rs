//! `cresset peer impact`.

use clap::Args;
use cresset_api::client::ControlClient;
use cresset_api::{CommandError, CommandResult, Output, Table};
use cresset_cli::period;
use cresset_hub::text::format_utc_time;
use cresset_protocol::ids::UnixSeconds;

use super::{ImpactClass, ImpactQuery, ImpactRelease, ImpactResponse};

pub(crate) const EXAMPLES: &[&str] = &["cresset peer impact EE --since 2026-12-01"];

/// Maximum number of releases in the text output; `--json` lists all.
const RELEASES_SHOWN: usize = 20;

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
    Ok(client.call(super::IMPACT, &query)?)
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
