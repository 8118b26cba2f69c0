//! `cresset review` and `cresset review held`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::output::publish::PublishText;
use cresset_api::{CommandError, CommandResult, ExitCode, Output, files};

use super::text;
use super::types::{ReviewAnswerRequest, ReviewDecisionRequest};

#[derive(Debug, Subcommand)]
pub enum ReviewCommand {
    /// List the waiting items, oldest first.
    List,
    /// Show one item: why it waits, its content, and your options.
    Show {
        /// Its number in `cresset review list`.
        id: u64,
    },
    #[command(flatten)]
    Order(ReviewDecisionRequest),
    /// Supply a missing label or role for your own object, or dismiss a false alarm, and publish the new version.
    Answer(ReviewAnswerArguments),
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("answer").required(true).multiple(true).args(["label", "role", "distribution", "false_alarm"]))]
pub struct ReviewAnswerArguments {
    #[command(flatten)]
    pub(crate) request: ReviewAnswerRequest,
    /// Write the corrected document instead of publishing it.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

pub fn run_review_command(client: &ControlClient, command: &ReviewCommand, output: Output) -> CommandResult {
    let (request, consequence) = match command {
        ReviewCommand::List => return output.print_success(&client.call(super::LIST, &())?, text::render_list),
        ReviewCommand::Show { id } => {
            return output.print_success(&client.call(super::SHOW.at(id), &())?, text::render_case);
        }
        ReviewCommand::Answer(arguments) => return answer_case(client, arguments, output),
        ReviewCommand::Order(request @ ReviewDecisionRequest::Release { .. }) => {
            (request, "It is served from now on, and its owner is told.")
        }
        ReviewCommand::Order(request @ ReviewDecisionRequest::Drop { .. }) => {
            (request, "It is removed from the review queue.")
        }
    };
    let case = client.call(super::DECIDE, request)?;
    output.print_success(&case, |case| text::render_decision(case, consequence))
}

pub fn show_held_content(client: &ControlClient, output: Output) -> CommandResult {
    output.print_success(&client.call(super::HELD, &())?, text::render_held_content)
}

fn answer_case(client: &ControlClient, arguments: &ReviewAnswerArguments, output: Output) -> CommandResult {
    let request = ReviewAnswerRequest { document: arguments.out.is_some(), ..arguments.request.clone() };
    let answer = client.call(super::ANSWER, &request)?;
    if let Some(path) = &arguments.out {
        let document = answer.document.as_ref().ok_or(CommandError::BadAnswer)?;
        files::write_private(path, document.as_bytes())?;
    }
    output.print(&answer, |answer| text::render_answered_case(answer, &PublishText::new(output)));
    Ok(answer.published.as_ref().map_or(ExitCode::Ok, cresset_api::output::publish::exit_code))
}
