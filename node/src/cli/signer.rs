//! `cresset signer`: the token's module in a process of its own. The running hub starts it; nobody else has a use for it.

use std::os::unix::process::CommandExt;
use std::process::Command;

use cresset_api::ExitCode;
use cresset_token::isolated::ServeError;
use rustix::process::{Signal, getpid, kill_process};
use tokio::signal::unix::{SignalKind, signal};

use crate::cli::error::{NodeError, Outcome};

/// The command that starts it: this very program, also after an update has put another one in its place.
pub(super) fn command() -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("cresset").arg("signer");
    command
}

pub(super) fn run() -> Outcome {
    outlive_signals().map_err(NodeError::Runtime)?;
    match cresset_token::isolated::serve() {
        // The hub has been told why, and says it.
        Err(ServeError::Token(_)) => return Ok(ExitCode::Token),
        served => served?,
    }
    // A call may hang in the module, and then the end of a process in order would hang as well.
    let _ = kill_process(getpid(), Signal::KILL);
    Ok(ExitCode::Ok)
}

/// Service managers and terminals ask all processes of a service to end at once, and the hub has to sign a last time.
fn outlive_signals() -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let _context = runtime.enter();
    // Whoever listened once is never ended by the signal again.
    for kind in [SignalKind::terminate(), SignalKind::interrupt()] {
        signal(kind).map(drop)?;
    }
    Ok(())
}
