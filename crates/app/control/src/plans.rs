//! `cresset review plan`: saved release plans, and their approval by a second person.

use std::path::PathBuf;

use axum::Router;
use clap::Subcommand;
use cresset_api::client::ControlClient;
use cresset_api::output::plans;
use cresset_api::plans::{PlanApprovalService, PlanQuery, PlanResponse};
use cresset_api::{CommandResult, Operation, Output, Routes, files};
use cresset_hub::publish::intake::DOCUMENT_BYTES_MAX;
use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;
use cresset_tasks::block_in_place;

use crate::documents::{FileOptions, ValidatedFiles};

/// Request: `plan_bytes`; body: a plan file, and the document behind it if `plan_bytes` says where it begins.
/// Response: what the plan would release, who approved it, whether the document fits, why it is outdated.
const SHOW: Operation<PlanQuery, PlanResponse> = Operation::post_query("/v1/plans").reading();

/// Request: `plan_bytes`, `reason`; body: a plan file, then its document.
/// Response: as `POST /v1/plans`, with the caller's approval, by Unix user.
const APPROVE: Operation<PlanQuery, PlanResponse> = Operation::post_query("/v1/plans/approve");

pub(crate) const EXAMPLES: &[&str] =
    &["cresset review plan show event.plan", "cresset review plan approve event.plan event.json"];

pub(crate) fn routes(plans: PlanApprovalService) -> Router {
    Routes::new(plans)
        .awaiting(SHOW, async |plans, mut call, query| {
            let body = call.read_upload(max_body_bytes(&query)).await?;
            Ok(block_in_place(|| plans.report_plan_status(&query, &body))?)
        })
        .awaiting(APPROVE, async |plans, mut call, query| {
            let body = call.read_upload(max_body_bytes(&query)).await?;
            Ok(block_in_place(|| plans.approve_plan(call.caller, query, &body))?)
        })
        .finish()
}

fn max_body_bytes(query: &PlanQuery) -> usize {
    let document = if query.plan_bytes.is_some() { DOCUMENT_BYTES_MAX } else { 0 };
    document.saturating_add(PLAN_FILE_BYTES_MAX)
}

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
    let (operation, plan, documents, options, reason) = match command {
        PlanCommand::Show { plan, file, options } => (SHOW, plan, file, options, None),
        PlanCommand::Approve { plan, file, options, reason } => (APPROVE, plan, file, options, reason.clone()),
    };
    // The body is the plan followed by the documents, and `plan_bytes` says where the plan ends.
    let mut body = files::read_file_or_stdin(plan, PLAN_FILE_BYTES_MAX)?;
    let plan_bytes = (!documents.is_empty()).then_some(body.len() as u64);
    if !documents.is_empty() {
        let mut documents = ValidatedFiles::read_and_validate(documents, &options.fetch_earlier_columns(client)?)?;
        let all = documents.require_single_batch()?;
        body = documents.append_batch(body, all)?;
    }
    let query = PlanQuery { plan_bytes, reason: reason.unwrap_or_default() };
    output.print_success(&client.upload(operation, &query, body)?, |plan| plans::format_plan_response(plan, output))
}
