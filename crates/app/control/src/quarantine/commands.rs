//! `cresset peer quarantine`.

use clap::Args;
use cresset_api::client::ControlClient;
use cresset_api::output::pluralise_count;
use cresset_api::{CommandResult, Output, Table};
use cresset_cli::period;
use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_protocol::ids::UnixSeconds;

use super::{QuarantineRequest, QuarantineResponse};

/// Maximum number of UUIDs in each list of the text output; `--json` lists all.
const UUIDS_SHOWN: usize = 20;

#[derive(Debug, Args)]
pub struct QuarantineArguments {
    /// Country, domain or hub id.
    hub: String,
    /// When the breach may have begun: a duration (24h, 7d), a day (2026-12-01), or a time, in UTC.
    #[arg(long, value_name = "TIME", value_parser = period::parse_start, required_unless_present = "lift")]
    since: Option<UnixSeconds>,
    /// End the quarantine, and serve again what the hub has not withdrawn.
    #[arg(long, conflicts_with = "since")]
    lift: bool,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    reason: String,
}

pub(crate) fn run_quarantine_command(
    client: &ControlClient,
    arguments: &QuarantineArguments,
    output: Output,
) -> CommandResult {
    let request = QuarantineRequest {
        hub: arguments.hub.clone(),
        since: arguments.since.map(|time| time.0),
        lift: arguments.lift,
        reason: arguments.reason.clone(),
    };
    let answer = client.call(super::ORDER, &request)?;
    output.print_success(&answer, |answer| if answer.lifted { render_lifted(answer) } else { render_imposed(answer) })
}

fn render_imposed(answer: &QuarantineResponse) -> String {
    let QuarantineResponse { country, domain, .. } = answer;
    let mut text =
        format!("What {country} {domain} has sent since {} is in quarantine.\n", format_utc_time(answer.since));
    if let Some(earlier) = answer.replaced_since.filter(|earlier| *earlier != answer.since) {
        text.push_str(&format!("This replaces the quarantine since {}.\n", format_utc_time(earlier)));
    }

    text.push_str(&format!("Set aside: {}, and its duty contacts.\n", describe_amount(answer)));
    if !answer.formats.is_empty() {
        let mut table = Table::with_heading(2, &["format", "objects"]);
        for (format, count) in &answer.formats {
            table.add_row([&escape_untrusted(format), &count.to_string()]);
        }
        text.push_str(&table.render());
    }
    if answer.reverted > 0 {
        text.push_str(&format!("Served in the last earlier version: {}.\n", count_objects(answer.reverted)));
    }
    text.push_str(&render_uuids(
        "Not served at all, because the earlier version is withdrawn, restricted or destroyed, as old editions of feeds are",
        &answer.not_reverted,
    ));
    text.push_str(&render_uuids(
        "Derived from it at this hub, and still shared; check or withdraw them",
        &answer.derived,
    ));
    text.push_str(&render_waiting_destructions(answer));

    if answer.receives {
        text.push_str(&format!("This hub still shares with {country}; `cresset peer block {domain}` stops that.\n"));
    }
    text + "Connectors follow in their next round. Other hubs must order their own quarantine.\n"
}

fn render_lifted(answer: &QuarantineResponse) -> String {
    let QuarantineResponse { country, domain, .. } = answer;
    let mut text = format!(
        "The quarantine of {country} {domain} is lifted.\nNo longer set aside: {}, and any that waited unopened.\n",
        describe_amount(answer)
    );
    text.push_str(&render_waiting_destructions(answer));
    if !answer.receives {
        text.push_str(&format!("{country} is still blocked, suspended or no member; see `cresset peer list`.\n"));
    }
    text
}

fn describe_amount(answer: &QuarantineResponse) -> String {
    format!("{} of {}", pluralise_count(answer.versions as usize, "version"), count_objects(answer.objects))
}

fn count_objects(count: u64) -> String {
    pluralise_count(count as usize, "object")
}

fn render_uuids(heading: &str, uuids: &[String]) -> String {
    if uuids.is_empty() {
        return String::new();
    }

    let mut text = format!("{heading}:\n");
    text.extend(uuids.iter().take(UUIDS_SHOWN).map(|uuid| format!("  {uuid}\n")));
    if uuids.len() > UUIDS_SHOWN {
        text.push_str(&format!("  and {} more, which --json lists\n", uuids.len() - UUIDS_SHOWN));
    }
    text
}

fn render_waiting_destructions(answer: &QuarantineResponse) -> String {
    if answer.awaiting_confirmation == 0 {
        return String::new();
    }
    format!(
        "Withdrawn by {}, and destroyed only if you confirm it: {}; see `cresset object withdrawals`.\n",
        answer.country,
        count_objects(answer.awaiting_confirmation)
    )
}
