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
mod known_feeds;
mod migrate;
mod owner;
mod recover;
mod run;
mod signer;
#[cfg(test)]
mod tests;
mod version;
#[cfg(test)]
mod withdrawal_tests;

use std::process::ExitCode as ProcessExitCode;

use clap::CommandFactory;
use cresset_api::{ExitCode, Output};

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
        version::print_version(output);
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
