//! `cresset plan`.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use cresset_api::client::{Client, Query};
use cresset_api::plans::PlanAnswer;
use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;

use crate::documents::{Documents, FileOptions};
use crate::output::plans;
use crate::{CommandError, Outcome, Output, files};

#[derive(Debug, Subcommand)]
pub enum PlanCommand {
    /// Show what a plan would send, and who approved it.
    Show(PlanShowArguments),
    /// Approve a plan. You must be a different Unix user than the publisher.
    Approve(PlanApproveArguments),
}

#[derive(Debug, Args)]
pub struct PlanShowArguments {
    /// Plan file from `cresset publish --dry-run --plan-out`.
    pub(crate) plan: PathBuf,
    /// The document, to check that the plan is for it and is still valid.
    pub file: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) options: FileOptions,
}

#[derive(Debug, Args)]
pub struct PlanApproveArguments {
    /// Plan file from `cresset publish --dry-run --plan-out`.
    pub(crate) plan: PathBuf,
    /// The document that you reviewed.
    #[arg(required = true)]
    pub file: Vec<PathBuf>,
    #[command(flatten)]
    pub(crate) options: FileOptions,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    pub(crate) reason: Option<String>,
}

pub fn run(client: &Client, command: &PlanCommand, output: Output) -> Outcome {
    let answer: PlanAnswer = match command {
        PlanCommand::Show(arguments) => {
            let (query, body) = read(&arguments.plan, &arguments.file, &arguments.options)?;
            client.upload("/v1/plans", query, body)?
        }
        PlanCommand::Approve(arguments) => {
            let (query, body) = read(&arguments.plan, &arguments.file, &arguments.options)?;
            let query = query.with("reason", arguments.reason.as_ref());
            client.upload("/v1/plans/approve", query, body)?
        }
    };
    output.finish(&answer, plans::plan)
}

/// A plan with the document behind it, and the query that tells them apart.
fn read(plan: &Path, documents: &[PathBuf], options: &FileOptions) -> Result<(Query, Vec<u8>), CommandError> {
    let body = files::read(plan, PLAN_FILE_BYTES_MAX)?;
    if documents.is_empty() {
        return Ok((Query::default(), body));
    }
    let query = Query::default().with("plan_bytes", Some(body.len()));
    let mut documents = Documents::check(documents, options)?;
    let all = documents.one_batch()?;
    Ok((query, documents.body(body, all)?))
}
