//! `cresset contribution`: what accounts of the national side hand in.

use cresset_hub::publish::response::PublishAnswer;
use cresset_misp::contributions::{ContributionList, ContributionSummary, PublishContribution, RefuseContribution};

use super::{CommandError, Outcome, block_on, files};
use crate::cli::ContributionCommand;
use crate::client::{Client, Query};
use crate::control::contributions::ContributionAnswer;
use crate::exit_code::ExitCode;
use crate::output::{Output, contributions, publish};

pub(crate) fn run(client: &Client, command: &ContributionCommand, output: Output) -> Outcome {
    match command {
        ContributionCommand::List => {
            let answer: ContributionList = block_on(client.get("/v1/contributions", Query::default()))?;
            output.print(&answer, contributions::list);
        }
        ContributionCommand::Show(arguments) => {
            let path = format!("/v1/contributions/{}", arguments.id);
            let answer: ContributionAnswer = block_on(client.get(&path, Query::default()))?;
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
            let body = serde_json::to_vec(&request).map_err(CommandError::Json)?;
            let answer: PublishAnswer = block_on(client.post("/v1/contributions/publish", Query::default(), body))?;
            output.print(&answer, publish::text);
            return Ok(if arguments.dry_run { ExitCode::Ok } else { super::publish::exit_code(&answer) });
        }
        ContributionCommand::Refuse(arguments) => {
            let request = RefuseContribution { id: arguments.id, reason: arguments.reason.clone() };
            let body = serde_json::to_vec(&request).map_err(CommandError::Json)?;
            let answer: ContributionSummary =
                block_on(client.post("/v1/contributions/refuse", Query::default(), body))?;
            output.print(&answer, contributions::refused);
        }
    }
    Ok(ExitCode::Ok)
}
