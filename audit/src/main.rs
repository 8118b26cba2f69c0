//! `cresset-audit`: replays provenance bundles offline.

mod cli;
mod locate;

use std::process::ExitCode;

/// The exit code that all Cresset programs use for a general failure.
const FAILURE: u8 = 1;

fn main() -> ExitCode {
    let cli: cli::Cli = cresset_cli::parse_arguments_or_exit(&cli::HELP);
    let json = cli.json;
    ExitCode::from(cli.run_subcommand().unwrap_or_else(|error| {
        let misuse = error.downcast_ref::<locate::AuditUsageError>();
        let code = misuse.map_or(FAILURE, |misuse| misuse.exit_code);
        cresset_cli::print_error(json, &*error, misuse.map(|misuse| misuse.hint.as_str()), code);
        code
    }))
}
