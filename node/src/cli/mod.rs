//! The `cresset` command line: parses the arguments, runs the command, and prints its error.

mod arguments;
mod backup;
mod backup_check;
mod config;
mod dispatch;
mod doctor;
mod enrol;
mod error;
mod export;
mod fsck;
mod help;
mod hub_deadlines;
mod init;
mod keys;
mod migrate;
mod owner;
mod recover;
mod run;
mod signer;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod withdrawal_tests;

use std::process::ExitCode as ProcessExitCode;

use clap::CommandFactory;
use cresset_api::{ExitCode, Output};
use cresset_network::transport::SUPPORTED_VERSIONS;
use cresset_protocol::suite::Suite;
use cresset_provenance::SCHEMA_VERSION;
use serde::Serialize;

use self::arguments::{Cli, Command, HubCommand};
use self::dispatch::dispatch_command;
use self::error::NodeError;
use self::help::HELP;
use crate::telemetry;

/// The entry point of the `cresset` program: parses the command line, sets up logging, runs the command and returns
/// its exit code. With `--json`, results and errors are both printed as JSON for scripts.
pub fn main() -> ProcessExitCode {
    if let Some(code) = crate::parser::serve_or_install() {
        return code;
    }

    let cli = cresset_cli::parse_arguments_or_exit::<Cli>(&HELP);
    match cli.command {
        Some(Command::Hub(HubCommand::Recover(_))) if cli.log_format.is_none() && cli.verbose == 0 => {
            telemetry::init_error_logging()
        }
        _ => telemetry::init_logging(cli.log_format, cli.verbose),
    }
    let output = Output { json: cli.json, verbose: cli.verbose > 0 };

    // Handled here and not by the argument parser, so that the version can be printed as JSON too.
    if cli.version {
        print_version(output);
        return ExitCode::Ok.into();
    }

    // Without a command, a person gets the help text, and a script an error in JSON.
    let Some(command) = &cli.command else {
        if cli.json {
            NodeError::NoCommand.print(true);
        } else {
            eprintln!("{}", HELP.add_help_and_completions(Cli::command()).render_help());
        }
        return ExitCode::Usage.into();
    };

    // A command prints its own results. Errors are printed here, each kind with its own exit code.
    match dispatch_command(command, &cli.config, output) {
        Ok(code) => code.into(),
        Err(error) => {
            error.print(cli.json);
            error.exit_code().into()
        }
    }
}

#[derive(Debug, Serialize)]
struct VersionReport {
    version: &'static str,
    /// Lowest and highest wire version that this program speaks.
    protocol: u16,
    protocol_max: u16,
    schema: u32,
    suite: &'static str,
}

fn print_version(output: Output) {
    let version = VersionReport {
        version: env!("CARGO_PKG_VERSION"),
        protocol: SUPPORTED_VERSIONS.min,
        protocol_max: SUPPORTED_VERSIONS.max,
        schema: SCHEMA_VERSION,
        suite: Suite::Hybrid2026.name(),
    };
    output.print(&version, |VersionReport { version, protocol, protocol_max, schema, suite }| {
        format!("cresset {version} (protocol {protocol} to {protocol_max}, schema {schema}, suite {suite})\n")
    });
}
