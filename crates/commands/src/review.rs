//! `cresset review` and `cresset held`.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use cresset_api::client::Client;
use cresset_api::review::{AnswerRequest, AnsweredCase, CaseSummary, ReviewOrder};

use crate::output::review;
use crate::{CommandError, ExitCode, Outcome, Output, files};

#[derive(Debug, Subcommand)]
pub enum ReviewCommand {
    /// List the waiting items, oldest first.
    List,
    /// Show one item: why it waits, its content, and your options.
    Show {
        /// Its number in `cresset review list`.
        id: u64,
    },
    /// Accept another hub's object unchanged.
    Release(CaseOrderArguments),
    /// Erase another hub's object, or leave your own held content unsent.
    Drop(CaseOrderArguments),
    /// Supply a missing label or role for your own object, or dismiss a false alarm, and publish the new version.
    Answer(ReviewAnswerArguments),
}

#[derive(Debug, Args)]
pub struct CaseOrderArguments {
    /// Its number in `cresset review list`.
    pub(crate) id: u64,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
}

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("answer").required(true).multiple(true).args(["label", "role", "distribution", "false_alarm"]))]
pub struct ReviewAnswerArguments {
    /// Its number in `cresset review list`.
    pub(crate) id: u64,
    /// TLP for content with a missing or unreadable label, or an unclear sign of restriction: clear, green, amber, amber+strict, red.
    #[arg(long, value_name = "TLP")]
    pub(crate) label: Option<String>,
    /// Replace the MISP distribution that holds back your own event: connected, all.
    #[arg(long, value_name = "LEVEL")]
    pub(crate) distribution: Option<String>,
    /// Whom the identifiers belong to: attacker, victim, bystander.
    #[arg(long, conflicts_with = "label")]
    pub(crate) role: Option<String>,
    /// The words that were taken for a restriction are none: the content keeps its label.
    #[arg(long, conflicts_with_all = ["label", "role"])]
    pub(crate) false_alarm: bool,
    /// Numbers of the units that --role applies to [default: all that need a role].
    #[arg(long, value_name = "N,..", value_delimiter = ',', requires = "role")]
    pub(crate) units: Vec<u32>,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: String,
    /// Write the corrected document instead of publishing it.
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

pub fn run(client: &Client, command: &ReviewCommand, output: Output) -> Outcome {
    let (order, words) = match command {
        ReviewCommand::List => return output.finish(&client.get("/v1/review")?, review::list),
        ReviewCommand::Show { id } => return output.finish(&client.get(&format!("/v1/review/{id}"))?, review::case),
        ReviewCommand::Answer(arguments) => return answer(client, arguments, output),
        ReviewCommand::Release(arguments) => {
            let order = ReviewOrder::Release { id: arguments.id, reason: arguments.reason.clone() };
            (order, "It is served from now on, and its owner is told.")
        }
        ReviewCommand::Drop(arguments) => {
            (ReviewOrder::Drop { id: arguments.id, reason: arguments.reason.clone() }, "It does not wait any more.")
        }
    };
    let case: CaseSummary = client.post("/v1/review", &order)?;
    output.finish(&case, |case| review::decided(case, words))
}

pub fn held(client: &Client, output: Output) -> Outcome {
    output.finish(&client.get("/v1/held")?, review::held)
}

fn answer(client: &Client, arguments: &ReviewAnswerArguments, output: Output) -> Outcome {
    let request = AnswerRequest {
        id: arguments.id,
        reason: arguments.reason.clone(),
        label: arguments.label.clone(),
        distribution: arguments.distribution.clone(),
        role: arguments.role.clone(),
        false_alarm: arguments.false_alarm,
        units: arguments.units.clone(),
        document: arguments.out.is_some(),
    };
    let answer: AnsweredCase = client.post("/v1/review/answer", &request)?;
    if let Some(path) = &arguments.out {
        let document = answer.document.as_ref().ok_or(CommandError::BadAnswer)?;
        files::write_private(path, document.as_bytes())?;
    }
    output.print(&answer, review::answered);
    Ok(answer.published.as_ref().map_or(ExitCode::Ok, super::publish::exit_code))
}
