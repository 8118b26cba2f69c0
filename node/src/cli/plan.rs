//! `cresset plan`.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;

use super::client::{Client, Query};
use super::documents::Documents;
use super::exit_code::ExitCode;
use super::output::{Output, plans};
use super::{CommandError, Outcome, block_on, files};
use crate::control::plans::PlanAnswer;

#[derive(Debug, Subcommand)]
pub(crate) enum PlanCommand {
    /// Say in words what a plan releases, and who approved it.
    Show(PlanShowArguments),
    /// Approve a plan, as somebody else than who publishes it.
    Approve(PlanApproveArguments),
}

#[derive(Debug, Args)]
pub(crate) struct PlanShowArguments {
    /// What `cresset publish --dry-run --plan-out` wrote.
    pub(crate) plan: PathBuf,
    /// The document: is it the one that the plan was made for, and would it still go out like this?
    pub(crate) file: Vec<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct PlanApproveArguments {
    /// What `cresset publish --dry-run --plan-out` wrote.
    pub(crate) plan: PathBuf,
    /// The document, as you have read it.
    #[arg(required = true)]
    pub(crate) file: Vec<PathBuf>,
    /// Why; recorded with the user's id.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
}

pub(crate) fn run(client: &Client, command: &PlanCommand, output: Output) -> Outcome {
    let answer: PlanAnswer = match command {
        PlanCommand::Show(arguments) => {
            let (query, body) = read(&arguments.plan, &arguments.file)?;
            block_on(client.post("/v1/plans", query, body))?
        }
        PlanCommand::Approve(arguments) => {
            let (query, body) = read(&arguments.plan, &arguments.file)?;
            let query = query.with("reason", arguments.reason.as_ref());
            block_on(client.post("/v1/plans/approve", query, body))?
        }
    };
    output.print(&answer, plans::plan);
    Ok(ExitCode::Ok)
}

/// A plan with the document behind it, and the query that tells them apart.
fn read(plan: &Path, documents: &[PathBuf]) -> Result<(Query, Vec<u8>), CommandError> {
    let mut body = files::read(plan, PLAN_FILE_BYTES_MAX)?;
    if documents.is_empty() {
        return Ok((Query::default(), body));
    }
    let query = Query::default().with("plan_bytes", Some(body.len()));
    body.extend(Documents::check(documents)?.joined()?);
    Ok((query, body))
}
