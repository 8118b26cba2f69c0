//! `cresset-audit`: replays provenance bundles offline.

#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

mod cli;
mod locate;

use std::process::ExitCode;

use clap::Parser;

/// "Wrong use of the command line" in the table of exit codes that all programs share.
const USAGE: u8 = 2;

fn main() -> ExitCode {
    match cli::Cli::parse().run() {
        Ok(code) => ExitCode::from(code),
        Err(error) => {
            eprintln!("cresset-audit: {error:#}");
            if error.is::<locate::Misuse>() { ExitCode::from(USAGE) } else { ExitCode::FAILURE }
        }
    }
}
