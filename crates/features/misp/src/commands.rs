//! `cresset connector misp`: MISP servers that this hub exchanges events with.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::output::format_warning_lines;
use cresset_api::publish::print_published;
use cresset_api::{CommandResult, ExitCode, Operation, Output, Table};
use cresset_hub::text::{escape_untrusted, format_time_span, format_utc_time};

use crate::connector::{ConnectionTest, ConnectorInfo, ConnectorStatus, EventOutcome, SyncReport};
use crate::control;

/// The examples that `--help` shows.
pub const EXAMPLES: &[&str] = &[
    "cresset connector misp list",
    "cresset connector misp test national",
    "cresset connector misp pull national",
    "cresset connector misp push national",
    "cresset connector misp status national",
    "cresset connector misp withdraw national 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e",
];

/// The subcommands of `cresset connector misp`.
#[derive(Debug, Subcommand)]
pub enum MispCommand {
    /// List the configured servers and feeds.
    List,
    /// Test the connection and show this hub's permissions on the server.
    Test(MispArguments),
    /// Fetch the server's published events now, and publish them.
    Pull(MispArguments),
    /// Send the server the events that your organisation may see, now.
    Push(MispArguments),
    /// Show the synchronisation state and the events that need attention.
    Status(MispArguments),
    /// Withdraw an event that was deleted on the server.
    Withdraw {
        /// The server.
        #[command(flatten)]
        server: MispArguments,
        /// UUID of the event.
        event: String,
    },
}

/// The server that a subcommand is about.
#[derive(Debug, Args)]
pub struct MispArguments {
    /// The server's name in the configuration.
    pub(crate) name: String,
}

/// Runs `cresset connector misp`.
pub fn run(client: &ControlClient, command: &MispCommand, output: Output) -> CommandResult {
    match command {
        MispCommand::List => {
            output.print_success(&client.call(control::LIST, &())?, |list| format_servers(&list.servers))
        }
        MispCommand::Status(server) => {
            output.print_success(&client.call(control::STATUS.at(&server.name), &())?, format_status)
        }
        MispCommand::Test(server) => run_connection_test(client, &server.name, output),
        MispCommand::Pull(server) => run_sync(client, control::PULL.at(&server.name), output),
        MispCommand::Push(server) => run_sync(client, control::PUSH.at(&server.name), output),
        MispCommand::Withdraw { server, event } => {
            print_published(&client.call(control::WITHDRAW.at(&server.name).at(event), &())?, output)
        }
    }
}

/// Has the hub test a connection, and prints the result.
fn run_connection_test(client: &ControlClient, name: &str, output: Output) -> CommandResult {
    let response = client.call(control::TEST.at(name), &())?;
    output.print(&response, format_connection_test);
    Ok(if response.error.is_none() { ExitCode::Ok } else { ExitCode::Failure })
}

/// Has the hub pull or push, and prints the report.
fn run_sync(client: &ControlClient, operation: Operation<(), SyncReport>, output: Output) -> CommandResult {
    let response = client.call(operation, &())?;
    output.print(&response, format_sync_report);
    Ok(if response.error.is_none() { ExitCode::Ok } else { ExitCode::Failure })
}

fn format_servers(servers: &[ConnectorInfo]) -> String {
    if servers.is_empty() {
        return "No MISP server is configured. Add a [[misp]] section to the configuration.\n".to_owned();
    }

    let mut table = Table::with_heading(0, &["name", "events", "every", "address"]);
    for server in servers {
        let events = match (server.pull, server.push) {
            (true, true) => "both ways",
            (true, false) => "pull only",
            (false, true) => "push only",
            (false, false) => "none",
        };
        let every = if server.every_s == 0 { "by command".to_owned() } else { format_time_span(server.every_s) };
        table.add_row([&server.name, events, &every, &server.url]);
    }
    table.render()
}

fn format_status(status: &ConnectorStatus) -> String {
    let last = status.last.as_ref().map_or_else(
        || "No exchange yet.\n".to_owned(),
        |last| format!("Last {} at {}. {}", last.direction, format_utc_time(last.finished), format_sync_report(last)),
    );
    format!("{last}\nAll events so far: {}\n{}", format_outcome_counts(&status.outcomes), format_events(&status.events))
}

fn format_sync_report(run: &SyncReport) -> String {
    let mut text = format_outcome_counts(&run.outcomes);
    if run.sightings > 0 {
        text.push_str(&format!(" {} new sightings.", run.sightings));
    }
    text.push_str(&format!("\n{}", format_events(&run.events)));
    text.push_str(&format_error(run.error.as_deref(), run.hint.as_deref()));
    text
}

fn format_connection_test(test: &ConnectionTest) -> String {
    let text = match &test.error {
        None => format!("{} answers: {}.\n", escape_untrusted(&test.server.url), escape_untrusted(&test.version)),
        Some(_) => format_error(test.error.as_deref(), test.hint.as_deref()),
    };
    text + &format_warning_lines(&test.warnings)
}

fn format_error(error: Option<&str>, hint: Option<&str>) -> String {
    let error = error.map(|error| format!("Stopped early: {}\n", escape_untrusted(error)));
    error.into_iter().chain(hint.map(|hint| format!("hint: {}\n", escape_untrusted(hint)))).collect()
}

fn format_outcome_counts(outcomes: &BTreeMap<String, usize>) -> String {
    if outcomes.is_empty() {
        return "nothing new.".to_owned();
    }
    let counts = outcomes.iter().map(|(outcome, count)| format!("{count} {}", escape_untrusted(outcome)));
    format!("{}.", counts.collect::<Vec<_>>().join(", "))
}

fn format_events(events: &[EventOutcome]) -> String {
    let mut table = Table::new(2);
    events.iter().for_each(|event| table.add_row([&event.uuid, &event.outcome, &event.detail]));
    table.render()
}
