//! `cresset hub init`: a commented configuration and an empty data directory. Never overwrites anything.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};

use clap::Args;
use cresset_api::{CommandError, ExitCode, Output, files};
use cresset_hub::state::data_dir::DataDir;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::membership::spoken::read_consortium_id;
use serde::Serialize;

use crate::cli::error::{NodeCommandResult, NodeError};
use crate::config::{Config, EXAMPLE};
use crate::service::ServiceUser;

const CONSORTIUM_FILE_BYTES_MAX: usize = 256;

#[derive(Debug, Args)]
pub(crate) struct InitArguments {
    /// Consortium id from an officer: hexadecimal, digit groups, or a file that contains it.
    #[arg(long, value_name = "ID")]
    consortium: String,
}

#[derive(Debug, Serialize)]
struct InitReport {
    config: String,
    config_written: bool,
    data_dir: String,
    consortium: String,
}

pub(crate) fn run_init_command(path: &Path, arguments: &InitArguments, output: Output) -> NodeCommandResult {
    let consortium = parse_or_load_consortium_id(&arguments.consortium)?;
    let config_written = write_example_config_if_absent(path)?;
    let config = Config::load(path)?;
    let data_dir = &config.hub.data_dir;
    match ServiceUser::find_owner_if_root(data_dir) {
        Some(user) => rerun_as_user(user, path, &consortium)?,
        None => create_data_dir(&config, &consortium)?,
    }

    let report = InitReport {
        config: path.display().to_string(),
        config_written,
        data_dir: data_dir.display().to_string(),
        consortium: consortium.to_string(),
    };
    Ok(output.print_success(&report, format_report)?)
}

/// Creates the data directory for a consortium. Refuses one that belongs to another.
pub(super) fn create_data_dir(config: &Config, consortium: &ConsortiumId) -> Result<(), NodeError> {
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(&config.hub.data_dir);
    created.map_err(|source| CommandError::file_error(&config.hub.data_dir, source))?;
    let data_dir = DataDir::new(&config.hub);
    data_dir.create_directories()?;
    Ok(data_dir.set_consortium(consortium)?)
}

/// Runs `init` again as the service user, so that the new files are that user's.
fn rerun_as_user(user: ServiceUser, config: &Path, consortium: &ConsortiumId) -> Result<(), NodeError> {
    let mut command = Command::new("/proc/self/exe");
    command.args(["hub", "init", "--consortium", &consortium.to_string(), "--config"]).arg(config);
    if cresset_cli::has_json_flag() {
        command.arg("--json");
    }
    let status = command.uid(user.uid).gid(user.gid).stdout(Stdio::null()).status().map_err(NodeError::Runtime)?;
    if !status.success() {
        // The child has printed the error.
        std::process::exit(status.code().unwrap_or(ExitCode::Failure as i32));
    }
    Ok(())
}

fn format_report(report: &InitReport) -> String {
    let state = if report.config_written { "written, with every key explained" } else { "found and kept" };
    format!(
        "configuration  {} ({state})\ndata           {}\nconsortium     {}\n\nNext: read the configuration, then `cresset doctor` \
         and `cresset hub enrol request`.\n",
        report.config, report.data_dir, report.consortium
    )
}

/// Parses a consortium id given in hexadecimal, as digit groups, or as a file with either.
pub(super) fn parse_or_load_consortium_id(text: &str) -> Result<ConsortiumId, NodeError> {
    let to_error = |source| NodeError::ConsortiumId { text: text.to_owned(), source };
    // Parse the text first, so that a file named like an id cannot substitute another id.
    let parsed = read_consortium_id(text);
    if parsed.is_ok() || !Path::new(text).is_file() {
        return parsed.map_err(to_error);
    }
    let file = files::read_file_or_stdin(Path::new(text), CONSORTIUM_FILE_BYTES_MAX)?;
    read_consortium_id(&String::from_utf8_lossy(&file)).map_err(to_error)
}

/// Writes the example configuration unless the file exists, and returns whether it did.
fn write_example_config_if_absent(path: &Path) -> Result<bool, CommandError> {
    let to_error = |source| CommandError::file_error(path, source);
    if let Some(directory) = path.parent().filter(|directory| !directory.as_os_str().is_empty()) {
        fs::create_dir_all(directory).map_err(to_error)?;
    }
    // The service user must be able to read it, and it holds no secrets.
    match OpenOptions::new().write(true).create_new(true).mode(0o644).open(path) {
        Ok(mut file) => {
            file.write_all(EXAMPLE.as_bytes()).and_then(|()| file.sync_all()).map(|()| true).map_err(to_error)
        }
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        Err(error) => Err(to_error(error)),
    }
}
