//! `cresset contribution`: what accounts of the national side hand in.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cresset_api::client::Client;
use cresset_api::contributions::ContributionAnswer;
use cresset_hub::publish::response::PublishAnswer;
use cresset_misp::contributions::{PublishContribution, RefuseContribution};

use crate::output::{contributions, publish};
use crate::{ExitCode, Outcome, Output, files};

#[derive(Debug, Subcommand)]
pub enum ContributionCommand {
    /// List the waiting items, oldest first.
    List,
    /// Show a contribution.
    Show(ContributionShowArguments),
    /// Publish a contribution, under the same rules as `cresset publish`.
    Publish(ContributionPublishArguments),
    /// Refuse a contribution. Its author sees the reason.
    Refuse(ContributionRefuseArguments),
}

#[derive(Debug, Args)]
pub struct ContributionShowArguments {
    /// Its number in `cresset contribution list`.
    pub(crate) id: u64,
    /// Also save the event to a file, for example to make a plan for approval.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct ContributionPublishArguments {
    /// Its number in `cresset contribution list`.
    pub(crate) id: u64,
    /// Sharing groups by name or id, comma-separated.
    #[arg(long, value_name = "GROUP,..")]
    pub(crate) group: Option<String>,
    /// Hubs by country, domain or id, comma-separated.
    #[arg(long, value_name = "HUB,..")]
    pub(crate) to: Option<String>,
    /// Show who would receive what, and send nothing.
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Debug, Args)]
pub struct ContributionRefuseArguments {
    /// Its number in `cresset contribution list`.
    pub(crate) id: u64,
    /// Reason; shown to the author.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
}

pub fn run(client: &Client, command: &ContributionCommand, output: Output) -> Outcome {
    match command {
        ContributionCommand::List => {
            output.print(&client.get("/v1/contributions")?, contributions::list);
        }
        ContributionCommand::Show(arguments) => {
            let path = format!("/v1/contributions/{}", arguments.id);
            let answer: ContributionAnswer = client.get(&path)?;
            if let Some(path) = &arguments.out {
                files::write_private(path, answer.native.as_bytes())?;
            }
            output.print(&answer, contributions::one);
        }
        ContributionCommand::Publish(arguments) => {
            let request = PublishContribution {
                id: arguments.id,
                group: arguments.group.clone(),
                to: arguments.to.clone(),
                dry_run: arguments.dry_run,
            };
            let answer: PublishAnswer = client.post("/v1/contributions/publish", &request)?;
            output.print(&answer, publish::text);
            return Ok(if arguments.dry_run { ExitCode::Ok } else { super::publish::exit_code(&answer) });
        }
        ContributionCommand::Refuse(arguments) => {
            let request = RefuseContribution { id: arguments.id, reason: arguments.reason.clone() };
            output.print(&client.post("/v1/contributions/refuse", &request)?, contributions::refused);
        }
    }
    Ok(ExitCode::Ok)
}
