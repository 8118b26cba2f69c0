//! `cresset account activity` and `cresset audit activity`.

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::{CommandResult, ExitCode, Output};
use cresset_cli::period;
use cresset_protocol::ids::UnixSeconds;

use super::text;
use super::types::{ActivityQuery, SinceQuery};

#[derive(Debug, Args)]
pub struct AccountActivityArguments {
    /// Name or id of the account, or `uid:1000` for a Unix user.
    account: String,
    /// Only activity since that day: a duration (24h, 7d), a year, month or day (2026-12-01), or a time, in UTC.
    #[arg(long, value_name = "WHEN", value_parser = period::parse_start, default_value = "30d")]
    since: UnixSeconds,
}

#[derive(Debug, Subcommand)]
pub enum ActivityCommand {
    /// Compare the activity record with the digests in this hub's signed log. Exits with 9 if they differ.
    Verify {
        /// Only digests since then: a duration (24h, 7d), a year, month or day (2026-12-01), or a time, in UTC.
        #[arg(long, value_name = "WHEN", value_parser = period::parse_start)]
        since: Option<UnixSeconds>,
    },
}

pub(crate) fn show_account_activity(
    client: &ControlClient,
    arguments: &AccountActivityArguments,
    output: Output,
) -> CommandResult {
    let fetch_page = |after: Option<String>| {
        let since = Some(arguments.since.0);
        client.call(super::REPORT, &ActivityQuery { account: arguments.account.clone(), since, after, limit: None })
    };

    let mut report = fetch_page(None)?;
    while report.next.is_some() {
        let page = fetch_page(report.next.take())?;
        report.objects.extend(page.objects);
        report.next = page.next;
    }
    output.print_success(&report, text::render_report)
}

pub fn run_activity_command(client: &ControlClient, command: &ActivityCommand, output: Output) -> CommandResult {
    let ActivityCommand::Verify { since } = command;
    let result = client.call(super::VERIFY, &SinceQuery { since: since.map(|time| time.0) })?;

    output.print(&result, text::render_verification);
    Ok(if result.findings.is_empty() { ExitCode::Ok } else { ExitCode::Integrity })
}
