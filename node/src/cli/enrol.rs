//! `cresset hub enrol`: the hub's side of joining a consortium.

pub(super) mod finish;
mod recovery_key;
mod request;

use std::path::PathBuf;

use clap::Subcommand;
use cresset_api::Output;

use crate::cli::error::NodeCommandResult;
use crate::config::Config;

#[derive(Debug, Subcommand)]
pub(crate) enum EnrolCommand {
    /// Create the hub's keys on its token and write a request for the officers.
    Request(Box<request::EnrolRequestArguments>),
    /// Install the certificate and roster, from a file or from the issuing service.
    Finish(finish::EnrolFinishArguments),
    /// Check that a recovery file has the key that the roster lists for this hub.
    CheckRecoveryKey {
        /// The recovery file, from `cresset hub enrol request --recovery-key-out`.
        file: PathBuf,
    },
}

pub(crate) fn run_enrol_command(config: &Config, command: &EnrolCommand, output: Output) -> NodeCommandResult {
    match command {
        EnrolCommand::Request(arguments) => request::create_keys_and_enrolment_request(config, arguments, output),
        EnrolCommand::Finish(arguments) => finish::finish_enrolment(config, arguments, output),
        EnrolCommand::CheckRecoveryKey { file } => recovery_key::check_recovery_key(config, file, output),
    }
}
