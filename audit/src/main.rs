//! `cresset-audit`: replays provenance bundles offline.

mod cli;
mod locate;
mod workdir;

use std::process::ExitCode;

use clap::CommandFactory;

/// The exit code that all Cresset programs use for a general failure.
const FAILURE: u8 = 1;

/// A replay's threads free what others have allocated, which the C library's allocator does slowly.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    let program = cli::HELP.add_help_and_completions(workdir::with_defaults(cli::Cli::command()));
    let cli: cli::Cli = cresset_cli::convert_matches_or_exit(&cresset_cli::parse_matches_or_exit(program));
    let json = cli.json;
    ExitCode::from(cli.run_subcommand().unwrap_or_else(|error| {
        let misuse = error.downcast_ref::<locate::AuditUsageError>();
        let code = misuse.map_or(FAILURE, |misuse| misuse.exit_code);
        cresset_cli::print_error(json, &*error, misuse.map(|misuse| misuse.hint.as_str()), code);
        code
    }))
}
