//! `cresset-audit`: replays provenance bundles offline.

#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

mod cli;
mod locate;

use std::process::ExitCode;

/// Codes from the table that all programs share.
const FAILURE: u8 = 1;
const USAGE: u8 = 2;

fn main() -> ExitCode {
    let cli: cli::Cli = cresset_cli::parse(&cli::HELP);
    let json = cli.json;
    ExitCode::from(cli.run().unwrap_or_else(|error| {
        let hint = error.downcast_ref::<locate::Misuse>().map(locate::Misuse::hint);
        let code = if hint.is_some() { USAGE } else { FAILURE };
        cresset_cli::print_error(json, &*error, hint, code);
        code
    }))
}
