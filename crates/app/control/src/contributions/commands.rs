//! `cresset review contribution`: reviews the documents that accounts have submitted.

use std::path::PathBuf;

use clap::Subcommand;
use cresset_api::client::ControlClient;
use cresset_api::output::publish;
use cresset_api::{CommandResult, ExitCode, Output, files};
use cresset_misp::contributions::{PublishContribution, RefuseContribution};

use super::text;

#[derive(Debug, Subcommand)]
pub enum ContributionCommand {
    /// List the pending contributions, oldest first.
    List,
    /// Show a contribution.
    Show {
        /// Its number in `cresset review contribution list`.
        id: u64,
        /// Also save the document to a file, for example to make a plan for approval.
        #[arg(long, short, value_name = "FILE")]
        out: Option<PathBuf>,
    },
    /// Approve a contribution and publish it, under the same rules as `cresset publish`.
    Approve {
        /// Its number in `cresset review contribution list`.
        id: u64,
        /// Sharing groups by name or id, comma-separated.
        #[arg(long, value_name = "GROUP,..")]
        group: Option<String>,
        /// Hubs by country, domain or id, comma-separated.
        #[arg(long, value_name = "HUB,..")]
        to: Option<String>,
        /// Show who would receive what, and send nothing.
        #[arg(long)]
        dry_run: bool,
    },
    /// Reject a contribution. The author of a MISP event sees the reason; any other document is deleted.
    Reject {
        /// Its number in `cresset review contribution list`.
        id: u64,
        /// Reason; shown to the author.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
}

/// Runs a `cresset review contribution` subcommand and prints its result.
pub fn run_contribution_command(
    client: &ControlClient,
    command: &ContributionCommand,
    output: Output,
) -> CommandResult {
    match command {
        ContributionCommand::List => output.print_success(&client.call(super::LIST, &())?, text::render_list),
        ContributionCommand::Show { id, out } => {
            let answer = client.call(super::SHOW.at(id), &())?;
            if let Some(path) = out {
                files::write_private(path, answer.native.as_bytes())?;
            }
            output.print_success(&answer, text::render_contribution)
        }
        ContributionCommand::Approve { id, group, to, dry_run } => {
            let request = PublishContribution { id: *id, group: group.clone(), to: to.clone(), dry_run: *dry_run };
            let answer = client.call(super::PUBLISH, &request)?;
            output.print(&answer, |answer| publish::PublishText::new(output).format_response(answer));
            Ok(if *dry_run { ExitCode::Ok } else { cresset_api::output::publish::exit_code(&answer) })
        }
        ContributionCommand::Reject { id, reason } => {
            let request = RefuseContribution { id: *id, reason: reason.clone() };
            output.print_success(&client.call(super::REFUSE, &request)?, text::render_refusal)
        }
    }
}
