//! `cresset connector siem`: the streams of indicators to search engines and syslog servers.

use clap::Subcommand;
use cresset_api::client::ControlClient;
use cresset_api::output::target;
use cresset_api::{CommandResult, Output};
use cresset_hub::text::{escape_untrusted, format_utc_time};

use crate::config::StreamContent;
use crate::gateway::STATUS;
use crate::status::StreamStatus;

/// The examples that `--help` shows.
pub const EXAMPLES: &[&str] = &["cresset connector siem status"];

/// The subcommands of `cresset connector siem`.
#[derive(Debug, Subcommand)]
pub enum SiemCommand {
    /// Show each stream's indicators, backlog and last error.
    Status,
}

/// Runs `cresset connector siem`.
pub fn run(client: &ControlClient, command: &SiemCommand, output: Output) -> CommandResult {
    let SiemCommand::Status = command;
    let list = client.call(STATUS, &())?;
    output.print_success(&list, |list| target::format_connector_list(&list.streams, format_stream, "SIEM", "siem"))
}

fn format_stream(stream: &StreamStatus) -> String {
    let comparing = if stream.comparing { ", plus a running check of all objects against the server" } else { "" };
    let is_activity = stream.content == StreamContent::Activity;
    let mut rows = if is_activity {
        vec![("content", "the activity record".to_owned()), ("next batch", format!("{} events", stream.backlog))]
    } else {
        vec![
            ("account", stream.account.clone()),
            ("indicators", stream.indicators.to_string()),
            ("backlog", format!("{} changes{comparing}", stream.backlog)),
        ]
    };
    rows.push(("last success", stream.last_success.map_or_else(|| "none since the start".to_owned(), format_utc_time)));

    match stream.problem() {
        Some(problem) => rows.extend(target::build_error_and_hint_rows(Some(&problem))),
        None if !is_activity && stream.indicators == 0 && stream.backlog == 0 && !stream.comparing => {
            rows.push(("hint", "only PAP:GREEN and PAP:CLEAR are sent; see [national.default_pap]".to_owned()));
        }
        None => {}
    }

    let rows: String =
        rows.iter().map(|(name, value)| format!("  {name:<12}  {}\n", escape_untrusted(value))).collect();
    format!("{}: {}\n{rows}", escape_untrusted(&stream.name), escape_untrusted(&stream.destination))
}
