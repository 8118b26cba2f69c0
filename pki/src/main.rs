//! `cresset-pki`: ceremonies, enrolment, approval and the roster, for officers with tokens.
//!
//! Every step reads and writes small files, so that each officer works on their own machine. Only the issuing service listens on
//! the network. Private keys stay in key stores, or are wrapped by them.

#![cfg_attr(not(test), deny(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic))]

mod associate;
mod authority;
mod ceremony;
mod certificate;
mod cli;
mod clock;
mod consent;
mod crl;
mod desk;
mod error;
mod files;
mod hubs;
mod inspect;
mod issuing;
mod issuing_renewal;
mod keyholder;
mod membership;
mod offer;
mod officer;
mod packet;
mod policy;
mod report;
mod request;
mod review;
mod root;
mod root_ml_dsa;
mod roster;
mod suspend;
mod token;
mod token_check;
mod workdir;

use std::process::ExitCode;

use clap::CommandFactory;

use crate::cli::{Cli, Command};
use crate::error::Result;
use crate::report::CommandReport;
use crate::token::TokenCommand;
use crate::workdir::Workdir;

fn main() -> ExitCode {
    // Ignore unusable settings here; `status` reports the problem.
    let workdir = Workdir::find().ok().flatten();
    let program = match &workdir {
        Some(workdir) => workdir.with_defaults(Cli::command(), Workdir::has_consortium()),
        None => Cli::command(),
    };
    let matches = cresset_cli::parse_matches_or_exit(cli::HELP.add_help_and_completions(program));
    let cli: Cli = cresset_cli::convert_matches_or_exit(&matches);

    // cryptoki logs an error for each mechanism that it has no name for; we ask only for those that it knows.
    let filter = tracing_subscriber::EnvFilter::new("info,cryptoki=off");
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();

    let refreshed = workdir.as_ref().map_or(Ok(()), |workdir| workdir.refresh_roster_if_used(&matches));
    match refreshed.and_then(|()| dispatch_command(&cli.command, workdir.as_ref())) {
        Ok(report) => report.print(cli.json),
        Err(error) => {
            cresset_cli::print_error(cli.json, &error, error.hint(), error.exit_code());
            ExitCode::from(error.exit_code())
        }
    }
}

/// Passes a subcommand of `cresset-pki`, the tool that manages a consortium's members and certificates, to the
/// module that implements it. Returns the report to print. `workdir` is the user's working directory, if they are
/// in one.
fn dispatch_command(command: &Command, workdir: Option<&Workdir>) -> Result<CommandReport> {
    match command {
        // Guided commands, which work out the next step from the working directory. The others each do one step.
        Command::Init(arguments) => workdir::init::initialise_workdir(arguments),
        Command::Status => workdir::status::report_status_and_save_roster(),
        Command::Continue(arguments) => workdir::steps::run_pending_steps(arguments),
        Command::Connect(arguments) => workdir::online::run_connect_command(arguments),

        // Founding and admission.
        Command::Ceremony(command) => ceremony::run_ceremony_command(command),
        Command::Review(arguments) => review::review_request_file(arguments),
        Command::Officer(command) => offer::create_officer_offer(command),
        Command::Associate(command) => associate::run_associate_command(command),
        Command::Approve(arguments) => request::approve(arguments),
        Command::Reject(arguments) => request::reject(arguments),

        // Certificates.
        Command::Issue(arguments) => issuing::issue_hub_certificate(arguments),
        Command::Issuing(command) => issuing_renewal::run_issuing_command(command),
        Command::Root(command) => root::run_root_replacement_step(command),
        Command::Crl(arguments) => crl::revoke_certificates_and_issue_crl(arguments),
        Command::Desk(arguments) => desk::run_issuing_service(arguments),

        // Changes to membership and policy.
        Command::Roster(command) => {
            // The exchange folder holds the files that the key holders pass to each other.
            roster::run_roster_command(command, workdir.map(|workdir| workdir.exchange.as_path()))
        }
        Command::Policy(command) => policy::create_policy_bundle(command),
        Command::Suspend(arguments) => suspend::issue_suspension(arguments),
        Command::Reinstate(arguments) => suspend::reinstate(arguments),

        // Tools for the key device and for unknown files.
        Command::Token(TokenCommand::Init(arguments)) => token::initialise_token_and_report(arguments),
        Command::Token(TokenCommand::Doctor(arguments)) => token::diagnose_token(arguments),
        Command::Token(TokenCommand::Check { files }) => workdir::check_token::sign_and_save_check(files),
        Command::Inspect(arguments) => inspect::describe_and_verify_file(arguments),
    }
}
