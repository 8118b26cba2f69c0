//! `cresset review plan`.

use std::path::PathBuf;

use clap::Subcommand;
use cresset_api::client::{ControlClient, QueryStringBuilder};
use cresset_api::output::plans;
use cresset_api::{CommandResult, Output, files};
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

pub fn show_or_approve_plan(client: &ControlClient, command: &PlanCommand, output: Output) -> CommandResult {
    let (route, plan, documents, options, reason) = match command {
        PlanCommand::Show { plan, file, options } => ("/v1/plans", plan, file, options, None),
        PlanCommand::Approve { plan, file, options, reason } => {
            ("/v1/plans/approve", plan, file, options, reason.as_ref())
        }
    };
    // The body is the plan followed by the documents, and `plan_bytes` says where the plan ends.
    let mut body = files::read_file_or_stdin(plan, PLAN_FILE_BYTES_MAX)?;
    let query = QueryStringBuilder::from_parameter("plan_bytes", (!documents.is_empty()).then_some(body.len()));
    if !documents.is_empty() {
        let mut documents = ValidatedFiles::read_and_validate(documents, &options.fetch_earlier_columns(client)?)?;
        let all = documents.require_single_batch()?;
        body = documents.append_batch(body, all)?;
    }
    output.print_success(&client.upload(route, query.with_parameter("reason", reason), body)?, |plan| {
        plans::format_plan_response(plan, output)
    })
}
