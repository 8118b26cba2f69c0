//! `cresset sharing history`.

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::{CommandResult, Output};

use super::text;
use super::types::{HistoryApprovalRequest, HistoryRetryRequest};

#[derive(Debug, Args)]
pub struct HistoryArguments {
    #[command(subcommand)]
    command: Option<HistoryCommand>,
}

#[derive(Debug, Subcommand)]
enum HistoryCommand {
    /// Release this hub's earlier TLP:AMBER objects of a sharing group to the group's new members.
    Approve {
        /// The sharing group.
        group: String,
        /// Reason; recorded at this hub with your user id.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// Decide again on the objects that were withheld, for example after a change of policy.
    Retry {
        /// Reason; recorded at this hub with your user id.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
}

pub fn run_history_command(client: &ControlClient, arguments: &HistoryArguments, output: Output) -> CommandResult {
    let (progress, result) = match &arguments.command {
        None => return output.print_success(&client.call(super::PROGRESS, &())?, text::render_progress),
        Some(HistoryCommand::Approve { group, reason }) => {
            let request = HistoryApprovalRequest { group: group.clone(), reason: reason.clone() };
            (client.call(super::APPROVE, &request)?, "Approved")
        }
        Some(HistoryCommand::Retry { reason }) => {
            (client.call(super::RETRY, &HistoryRetryRequest { reason: reason.clone() })?, "Started")
        }
    };
    output.print_success(&progress, |_| format!("{result}. `cresset sharing history` shows the progress.\n"))
}
