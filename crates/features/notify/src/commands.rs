//! `cresset connector notify`: the mail and webhook channels of the configuration.

use clap::Subcommand;
use cresset_api::client::ControlClient;
use cresset_api::output::target;
use cresset_api::{CommandResult, ExitCode, Output, Table};
use cresset_hub::text::{escape_untrusted, format_utc_time};

use crate::channel::ChannelStatus;
use crate::feature::{STATUS, TEST};

/// The examples that `--help` shows.
pub const EXAMPLES: &[&str] = &["cresset connector notify status", "cresset connector notify test duty"];

/// The subcommands of `cresset connector notify`.
#[derive(Debug, Subcommand)]
pub enum NotifyCommand {
    /// Show each channel's subscriptions, backlog and last error.
    Status,
    /// Send a test message through a channel.
    Test {
        /// The channel's name in the configuration.
        name: String,
    },
}

/// Runs `cresset connector notify`.
pub fn run(client: &ControlClient, command: &NotifyCommand, output: Output) -> CommandResult {
    match command {
        NotifyCommand::Status => {
            let list = client.call(STATUS, &())?;
            output.print_success(&list, |list| {
                target::format_connector_list(&list.channels, format_channel, "notification channel", "notify")
            })
        }
        NotifyCommand::Test { name } => {
            let channel = client.call(TEST.at(name), &())?;
            output.print(&channel, |channel| match channel.target.error {
                None => format!("The test message was accepted: {}\n", escape_untrusted(&channel.destination)),
                Some(_) => format_channel(channel),
            });
            Ok(if channel.target.error.is_none() { ExitCode::Ok } else { ExitCode::Failure })
        }
    }
}

/// Formats one channel for `cresset connector notify status`: what it reports, and whether delivery works.
fn format_channel(channel: &ChannelStatus) -> String {
    let mut table = Table::new(2);
    let topics: Vec<String> = channel.topics.iter().map(ToString::to_string).collect();
    table.add_row(["reports", &topics.join(", ")]);

    // Filters are shown only if they are set.
    if let Some(severity) = channel.severity {
        table.add_row(["severity", &format!("{severity} and above")]);
    }
    if !channel.sectors.is_empty() {
        table.add_row(["sectors", &channel.sectors.join(", ")]);
    }
    if channel.watched > 0 {
        table.add_row(["watched values", &channel.watched.to_string()]);
    }

    if let Some(change) = &channel.changed {
        let at = format_utc_time(change.at);
        let account = &change.account;
        let note = format!("in the console at {at} by account {account}; this replaces the configuration");
        table.add_row(["changed", &note]);
    }

    table.add_row(["content", &format!("up to {}", channel.ceiling)]);
    table.add_row(["delivery", &target::format_connector_health(&channel.target)]);
    for (name, text) in target::build_error_and_hint_rows(channel.target.error.as_ref()) {
        table.add_row([name, &text]);
    }

    format!(
        "{}: {}\n{}",
        escape_untrusted(&channel.target.name),
        escape_untrusted(&channel.destination),
        table.render()
    )
}
