//! `cresset export`: an audit bundle.

use std::path::{Path, PathBuf};

use clap::Args;

use super::client::{Client, Query};
use super::exit_code::ExitCode;
use super::output::{Output, views};
use super::{CommandError, Outcome, block_on};
use crate::control::export::{ExportAnswer, ExportRequest};

#[derive(Debug, Args)]
pub(crate) struct ExportArguments {
    /// A new directory. The running hub writes it, so it must be allowed to.
    pub(crate) directory: PathBuf,
    /// Export the private records of this earlier generation of the hub's log instead of the current one.
    #[arg(long, value_name = "NUMBER")]
    pub(crate) generation: Option<u32>,
}

pub(super) fn run(client: &Client, directory: &Path, generation: Option<u32>, output: Output) -> Outcome {
    // The daemon has another working directory than the person who asks.
    let absolute = std::path::absolute(directory).map_err(|source| CommandError::file(directory, source))?;
    let request = ExportRequest { directory: absolute.to_string_lossy().into_owned(), generation };
    let body = serde_json::to_vec(&request).map_err(CommandError::Json)?;
    let answer: ExportAnswer =
        block_on(client.post("/v1/export", Query::default(), body)).map_err(CommandError::with_write_hint)?;
    output.print(&answer, views::export);
    Ok(ExitCode::Ok)
}
