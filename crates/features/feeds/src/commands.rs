//! `cresset blocklist`: the sources of the block lists, and decisions on their growth.

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::{CommandResult, Output, Table};
use cresset_hub::text::format_utc_time;

use crate::blocklist::{BlockListStatus, GrowthAction};
use crate::control::{DECIDE, GrowthRequest, GrowthResponse, PAP_FINDING, PAP_REMEDY, STATUS};

/// The examples that `--help` shows.
pub const EXAMPLES: &[&str] = &[
    "cresset blocklist status",
    "cresset blocklist approve EE --reason \"new feed, confirmed by telephone\"",
    "cresset blocklist reject EE --reason \"a list of popular sites\"",
    "cresset blocklist limit EE 50000 --reason \"daily scanner feed\"",
];

/// The subcommands of `cresset blocklist`.
#[derive(Debug, Subcommand)]
pub enum BlocklistCommand {
    /// Show each source's value count and daily limit, and the objects awaiting a decision.
    Status,
    /// Add a source's waiting values to the block lists.
    Approve {
        /// The source and the reason.
        #[command(flatten)]
        about: GrowthSourceArguments,
        /// Also add the values that were rejected earlier.
        #[arg(long)]
        rejected: bool,
    },
    /// Keep the waiting values of a source out of block lists and detection.
    Reject(GrowthSourceArguments),
    /// Set how many new values a source may add within a day.
    Limit {
        /// The source and the reason.
        #[command(flatten)]
        about: GrowthSourceArguments,
        /// The daily limit. Omit it to restore the automatic limit.
        values: Option<usize>,
    },
}

/// The source that a decision is about.
#[derive(Debug, Args)]
pub struct GrowthSourceArguments {
    /// Country or domain of the hub that published the values.
    source: String,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    reason: String,
}

/// Runs `cresset blocklist`.
pub fn run(client: &ControlClient, command: &BlocklistCommand, output: Output) -> CommandResult {
    let (about, action) = match command {
        BlocklistCommand::Status => return output.print_success(&client.call(STATUS, &())?, format_status),
        BlocklistCommand::Approve { about, rejected: false } => (about, GrowthAction::Accept),
        BlocklistCommand::Approve { about, rejected: true } => (about, GrowthAction::AcceptRejected),
        BlocklistCommand::Reject(about) => (about, GrowthAction::Reject),
        BlocklistCommand::Limit { about, values } => (about, GrowthAction::Limit(*values)),
    };

    let request = GrowthRequest { source: about.source.clone(), order: action, reason: about.reason.clone() };
    let response = client.call(DECIDE, &request)?;
    output.print_success(&response, |GrowthResponse { source, values }| match action {
        GrowthAction::Accept | GrowthAction::AcceptRejected => format!("Accepted {values} values of {source}.\n"),
        GrowthAction::Reject => format!("Rejected {values} values of {source}. They stay searchable.\n"),
        GrowthAction::Limit(Some(limit)) => format!("{source} may add {limit} new values within a day.\n"),
        GrowthAction::Limit(None) => format!("{source} now has the automatic daily limit of new values.\n"),
    })
}

/// Formats the table of sources, followed by the objects that await a decision and any warning about PAP.
fn format_status(status: &BlockListStatus) -> String {
    let mut text = match status.in_use_since {
        Some(_) => render_sources(status),
        None => "Daily limits on new values are not enforced yet: they start when a client first fetches a non-empty block list.\n".to_owned(),
    };

    if status.sources.iter().any(|source| source.waiting > 0) {
        let mut table = Table::with_heading(0, &["waiting object", "source", "stored", "new values"]);
        for source in &status.sources {
            for object in &source.waiting_objects {
                table.add_row([
                    &object.uuid,
                    &source.source,
                    &format_utc_time(object.stored),
                    &object.values.to_string(),
                ]);
            }
        }
        text += &format!("\n{}\n", table.render());
        text += "Read them with `cresset show UUID`. Then run `cresset blocklist approve SOURCE` or `reject SOURCE`.\n";
    }

    if status.withheld_by_pap {
        text.push_str(&format!("\nwarning: {PAP_FINDING}\nhint: {PAP_REMEDY}\n"));
    }
    text
}

/// Renders the table of sources with their counts.
fn render_sources(status: &BlockListStatus) -> String {
    let mut table = Table::with_heading(0, &["source", "values", "daily limit", "waiting", "rejected"]);
    for source in &status.sources {
        let counts = [source.values, source.limit, source.waiting, source.rejected];
        let [values, limit, waiting, rejected] = counts.map(|count| count.to_string());
        table.add_row([&source.source, &values, &limit, &waiting, &rejected]);
    }
    table.render()
}
