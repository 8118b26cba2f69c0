//! `cresset signer`: hosts the PKCS#11 module in a separate process. Only the running hub starts it.

use std::os::unix::process::CommandExt;
use std::process::Command;

use cresset_api::ExitCode;
use cresset_token::isolated::ServeError;
use rustix::process::{Signal, getpid, kill_process};

use crate::cli::error::{NodeCommandResult, NodeError};
use crate::service::ignore_stop_signals;

/// The command that starts the signer. `/proc/self/exe` is the running binary, even after an upgrade has replaced the file.
pub(super) fn build_signer_process_command() -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("cresset").arg("signer");
    command
}

pub(super) fn run_signer_process() -> NodeCommandResult {
    // The hub still has to sign during shutdown.
    ignore_stop_signals().map_err(NodeError::Runtime)?;
    match cresset_token::isolated::serve() {
        // The error was sent to the hub, which reports it.
        Err(ServeError::Token(_)) => return Ok(ExitCode::Token),
        served => served?,
    }
    // Kill the process, because an orderly exit would hang if a call is stuck in the module.
    let _ = kill_process(getpid(), Signal::KILL);
    Ok(ExitCode::Ok)
}
