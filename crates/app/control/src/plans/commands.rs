//! `cresset plan`.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use cresset_api::client::{ControlClient, QueryStringBuilder};
use cresset_api::output::plans;
use cresset_api::plans::PlanResponse;
use cresset_api::{CommandError, CommandResult, Output, files};
use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;

use crate::documents::{FileOptions, ValidatedFiles};

#[derive(Debug, Subcommand)]
pub enum PlanCommand {
    /// Show what a plan would send, and who approved it.
    Show {
        /// Plan file from `cresset publish --dry-run --plan-out`.
        plan: PathBuf,
        /// The document, to check that the plan is for it and is still valid.
        file: Vec<PathBuf>,
        #[command(flatten)]
        options: FileOptions,
    },
    /// Approve a plan. You must be a different Unix user than the publisher.
    Approve {
        /// Plan file from `cresset publish --dry-run --plan-out`.
        plan: PathBuf,
        /// The document that you reviewed.
        #[arg(required = true)]
        file: Vec<PathBuf>,
        #[command(flatten)]
        options: FileOptions,
        /// Reason; recorded with your user id.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
}

pub fn run(client: &ControlClient, command: &PlanCommand, output: Output) -> CommandResult {
    let answer: PlanResponse = match command {
        PlanCommand::Show { plan, file, options } => {
            let (query, body) = read(plan, file, options)?;
            client.upload("/v1/plans", query, body)?
        }
        PlanCommand::Approve { plan, file, options, reason } => {
            let (query, body) = read(plan, file, options)?;
            client.upload("/v1/plans/approve", query.with("reason", reason.as_ref()), body)?
        }
    };
    output.finish(&answer, plans::plan)
}

/// Builds a body from the plan followed by the document, and a query that gives the plan's length.
fn read(
    plan: &Path,
    documents: &[PathBuf],
    options: &FileOptions,
) -> Result<(QueryStringBuilder, Vec<u8>), CommandError> {
    let body = files::read(plan, PLAN_FILE_BYTES_MAX)?;
    if documents.is_empty() {
        return Ok((QueryStringBuilder::default(), body));
    }
    let query = QueryStringBuilder::default().with("plan_bytes", Some(body.len()));
    let mut documents = ValidatedFiles::check(documents, options)?;
    let all = documents.one_batch()?;
    Ok((query, documents.body(body, all)?))
}
