//! Hands `fetch` to `cresset-pki`, so that the verifier has no code for networks or tokens.

use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

use clap::Args;

use crate::locate::AuditUsageError;

const PKI_PROGRAM: &str = "cresset-pki";

#[derive(Args)]
pub(super) struct FetchArgs {
    /// Where the records are kept. It is created if needed, and each run continues the last.
    directory: PathBuf,
}

impl FetchArgs {
    /// Returns only if `cresset-pki` cannot be started.
    pub(super) fn replace_process(self, json: bool) -> AuditUsageError {
        // The program beside this one is of the same release.
        let beside = std::env::current_exe().map(|own| own.with_file_name(PKI_PROGRAM));
        let mut command = Command::new(beside.ok().filter(|path| path.is_file()).unwrap_or(PKI_PROGRAM.into()));
        command.args(json.then_some("--json")).args(["associate", "fetch", "--"]).arg(self.directory);

        let cause = format!("cannot start `{PKI_PROGRAM}`: {}", command.exec());
        AuditUsageError::usage(&cause, "install the package `cresset-pki`, which uses your token")
    }
}
