//! `cresset object attachment approve`.

use std::fs::File;
use std::path::PathBuf;

use clap::Args;
use cresset_api::client::ControlClient;
use cresset_api::output::plans;
use cresset_api::{CommandError, CommandResult, Output, files};
use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;
use data_encoding::HEXLOWER;

use super::partial_download::hash_file;
use crate::control::{APPROVE, ApprovalQuery};

#[derive(Debug, Args)]
pub struct ApproveArguments {
    /// Plan file from `cresset object attachment add --plan-out`.
    plan: PathBuf,
    /// The file that you reviewed.
    file: PathBuf,
    /// Reason; recorded with your user id.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

pub(super) fn run_approve_command(
    client: &ControlClient,
    arguments: &ApproveArguments,
    output: Output,
) -> CommandResult {
    let plan = files::read_file_or_stdin(&arguments.plan, PLAN_FILE_BYTES_MAX)?;
    let hashed = File::open(&arguments.file).and_then(|mut file| hash_file(&mut file));
    let (hash, _) = hashed.map_err(|source| CommandError::file_error(&arguments.file, source))?;
    let sha256 = HEXLOWER.encode(hash.finish().as_ref());
    let query = ApprovalQuery { sha256, reason: arguments.reason.clone().unwrap_or_default() };
    output.print_success(&client.upload(APPROVE, &query, plan)?, |plan| plans::format_plan_response(plan, output))
}
