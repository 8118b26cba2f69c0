//! `cresset plan`.

use std::path::{Path, PathBuf};

use cresset_policy::plan::file::PLAN_FILE_BYTES_MAX;

use super::documents::Documents;
use super::{CommandError, Outcome, block_on, files};
use crate::cli::PlanCommand;
use crate::client::{Client, Query};
use crate::control::plans::PlanAnswer;
use crate::exit_code::ExitCode;
use crate::output::{Output, plans};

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
