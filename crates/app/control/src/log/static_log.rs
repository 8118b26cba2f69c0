//! `cresset log export-tiles` and `cresset log prove`.

use std::path::PathBuf;

use clap::Args;
use cresset_api::client::{ClientError, ControlClient};
use cresset_api::{CommandError, CommandResult, ExitCode, Output, files};

use super::text;
use super::types::{ProofQuery, TilesRequest};

#[derive(Debug, Args)]
pub struct ExportTilesArguments {
    /// Where to write the files.
    pub(crate) directory: PathBuf,
    /// Country, domain or origin of the log [default: this hub's log].
    #[arg(long, value_name = "LOG")]
    pub(crate) log: Option<String>,
}

#[derive(Debug, Args)]
pub struct ProveArguments {
    /// Index of the log entry.
    pub(crate) index: u64,
    /// Country, domain or origin of the log [default: this hub's log].
    #[arg(long, value_name = "LOG")]
    pub(crate) log: Option<String>,
    /// Where to write the proof [default: standard output].
    #[arg(long, short, value_name = "FILE")]
    pub(crate) out: Option<PathBuf>,
}

pub fn export_tiles(client: &ControlClient, arguments: &ExportTilesArguments, output: Output) -> CommandResult {
    let directory = files::to_absolute_path(&arguments.directory)?;
    let request = TilesRequest { directory: directory.to_string_lossy().into_owned(), origin: arguments.log.clone() };
    output.print_success(
        &client.call(super::EXPORT_TILES, &request).map_err(ClientError::with_write_hint)?,
        text::render_tile_export,
    )
}

pub fn write_proof(client: &ControlClient, arguments: &ProveArguments) -> CommandResult {
    let proof = fetch_proof(client, arguments.log.as_deref(), arguments.index)?;
    if let Some(file) = &arguments.out {
        files::write(file, proof.as_bytes())?;
    } else {
        cresset_cli::print_or_exit(proof.as_bytes());
    }
    Ok(ExitCode::Ok)
}

pub(crate) fn fetch_proof(client: &ControlClient, log: Option<&str>, index: u64) -> Result<String, CommandError> {
    Ok(client.call(super::PROVE, &ProofQuery { index, origin: log.map(String::from) })?.proof)
}
