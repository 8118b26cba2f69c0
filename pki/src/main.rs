//! `cresset-pki`: ceremonies, enrolment, approval and the roster, for officers with tokens.
//!
//! Every step reads and writes small files, so that each officer works on their own machine. Only the issuing service listens on
//! the network. Private keys stay in key stores, or are wrapped by them.
//!
//! Each family of commands keeps its arguments in its own module.

mod associate;
mod authority;
mod bundle;
mod ceremony;
mod certificate;
mod clock;
mod crl;
mod error;
mod fetch;
mod fetched;
mod files;
mod inspect;
mod issuing;
mod issuing_service;
mod keyholder;
mod membership;
mod offer;
mod policy;
mod report;
mod request;
mod root;
mod roster;
mod suspend;
mod token;
mod token_check;
mod workdir;

use std::process::ExitCode;

use clap::{CommandFactory, Parser, Subcommand};
use cresset_cli::HelpLayout;

use associate::AssociateCommand;
use ceremony::CeremonyCommand;
use crl::CrlArguments;
use error::Result;
use inspect::InspectArguments;
use issuing::{IssueArguments, IssuingCommand};
use issuing_service::IssuingServiceArguments;
use offer::OfficerCommand;
use policy::PolicyCommand;
use report::CommandReport;
use request::{ApproveArguments, RejectArguments, ReviewArguments};
use root::RootCommand;
use roster::RosterCommand;
use suspend::{ReinstateArguments, SuspendArguments};
use token::TokenCommand;
use workdir::Workdir;
use workdir::found::FoundArguments;
use workdir::init::InitArguments;
use workdir::invite::InviteArguments;
use workdir::steps::ContinueArguments;

fn main() -> ExitCode {
    // Ignore unusable settings here; `status` reports the problem.
    let workdir = Workdir::find().ok().flatten();
    let program = match &workdir {
        Some(workdir) => workdir.with_defaults(Cli::command(), Workdir::has_consortium()),
        None => Cli::command(),
    };
    let matches = cresset_cli::parse_matches_or_exit(HELP.add_help_and_completions(program));
    let cli: Cli = cresset_cli::convert_matches_or_exit(&matches);

    // cryptoki logs an error for each mechanism that it has no name for; we ask only for those that it knows.
    let filter = tracing_subscriber::EnvFilter::new("info,cryptoki=off");
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr).init();

    let workdir = workdir.map(|workdir| workdir.offline_if(cli.offline));
    let refreshed = workdir.as_ref().map_or(Ok(None), |workdir| workdir.refresh_roster_if_used(&matches));
    match refreshed.and_then(|as_of| Ok(dispatch_command(&cli, workdir.as_ref())?.with_as_of(as_of))) {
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
fn dispatch_command(cli: &Cli, workdir: Option<&Workdir>) -> Result<CommandReport> {
    let require_workdir = || Workdir::find_or_fail().map(|workdir| workdir.offline_if(cli.offline));
    match &cli.command {
        // Guided commands, which work out the next step from the working directory. The others each do one step.
        Command::Init(arguments) => workdir::init::initialise_workdir(arguments),
        Command::Status => workdir::status::report_status_and_save_roster(&require_workdir()?),
        Command::Continue(arguments) => workdir::steps::run_pending_steps(&require_workdir()?, arguments),
        Command::Invite(arguments) => workdir::invite::invite_hub(&require_workdir()?, arguments),

        // Founding and admission.
        Command::Found(arguments) => workdir::found::found_consortium(arguments),
        Command::Ceremony(command) => ceremony::run_ceremony_command(command),
        Command::Review(arguments) => request::review_request_file(arguments),
        Command::Officer(command) => offer::create_officer_offer(command),
        Command::Associate(command) => associate::run_associate_command(command),
        Command::Approve(arguments) => request::approve(arguments),
        Command::Reject(arguments) => match workdir {
            Some(workdir) => workdir::invite::reject_invitation_or_request(workdir, arguments),
            None => request::reject(arguments),
        },

        // Certificates.
        Command::Issue(arguments) => issuing::issue_hub_certificate(arguments),
        Command::Issuing(command) => issuing::run_issuing_command(command),
        Command::Root(command) => root::run_root_replacement_step(command),
        Command::Crl(arguments) => crl::revoke_certificates_and_issue_crl(arguments),
        Command::Desk(arguments) => issuing_service::run_issuing_service(arguments),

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
        Command::Token(TokenCommand::Check { files }) => {
            workdir::check_token::sign_and_save_check(&require_workdir()?, files)
        }
        Command::Inspect(arguments) => inspect::describe_and_verify_file(arguments),
    }
}

/// Found a consortium, admit hubs, and maintain the roster (the signed list of members).
#[derive(Parser)]
#[command(name = "cresset-pki", version, propagate_version = true)]
#[command(
    after_help = "Start with `cresset-pki found` or `init`. In a working directory, commands need no --roster, --consortium or --officer."
)]
struct Cli {
    /// Print results and errors as JSON.
    #[arg(long, global = true)]
    json: bool,
    /// Do not call the issuing service; use what this working directory has.
    #[arg(long, global = true)]
    offline: bool,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Make this directory your working directory, and prepare your token.
    Init(InitArguments),
    /// Show members, expiry dates, pending tasks and your next command.
    Status,
    /// Run your pending tasks: found, approve, sign, issue. Asks before signing.
    Continue(ContinueArguments),
    /// Invite a hub to join. A quorum must still sign, each after a call to the hub's operator.
    Invite(InviteArguments),
    /// Found a consortium on one machine that has all tokens, and write each key holder's working directory.
    Found(FoundArguments),
    /// Run the founding ceremony step by step, or verify it.
    #[command(subcommand)]
    Ceremony(CeremonyCommand),
    /// Check a request to join, and show the result of each check.
    Review(ReviewArguments),
    /// Create the keys of a new officer.
    #[command(subcommand)]
    Officer(OfficerCommand),
    /// Join without running a hub: as coordinator, EU body, partner or auditor.
    #[command(subcommand)]
    Associate(AssociateCommand),
    /// Approve a request to join.
    Approve(ApproveArguments),
    /// Reject a request to join, or end an invitation.
    Reject(RejectArguments),
    /// Issue a TLS certificate to a hub that is in the roster.
    Issue(IssueArguments),
    /// Renew the issuing CA's own certificate.
    #[command(subcommand)]
    Issuing(IssuingCommand),
    /// Replace the root key.
    #[command(subcommand)]
    Root(RootCommand),
    /// Revoke certificates, and write the revocation list.
    Crl(CrlArguments),
    /// Run the service at which hubs renew their certificates, and officers exchange signatures.
    Desk(IssuingServiceArguments),
    /// Propose, sign and show roster versions.
    #[command(subcommand)]
    Roster(RosterCommand),
    /// Build the consortium's policy bundle.
    #[command(subcommand)]
    Policy(PolicyCommand),
    /// Suspend a hub for up to 48 hours. One officer is enough.
    Suspend(SuspendArguments),
    /// End a suspension early. Only the officer who signed it can.
    Reinstate(ReinstateArguments),
    /// Initialise or test a PKCS#11 token.
    #[command(subcommand)]
    Token(TokenCommand),
    /// Show what a file is and what it contains.
    Inspect(InspectArguments),
}

/// The groups and examples of `--help`. The examples assume a working directory.
const HELP: HelpLayout = HelpLayout {
    groups: &[
        ("Every day, in your working directory", &["init", "status", "continue", "invite"]),
        ("Found a consortium", &["found", "token", "ceremony"]),
        ("Admit members", &["review", "approve", "reject", "officer", "associate"]),
        ("Change the roster", &["roster", "policy", "suspend", "reinstate"]),
        ("Certificates", &["issue", "crl", "desk", "issuing", "root"]),
        ("Look at files", &["inspect"]),
    ],
    examples: &[
        "cresset-pki init plan.toml --role officer-1 --module /usr/lib/softhsm/libsofthsm2.so",
        "cresset-pki init --role issuing --consortium consortium.id",
        "cresset-pki status",
        "cresset-pki invite hub-ee.example --country EE --evidence act-ee.pdf",
        "cresset-pki found plan.toml --module /usr/lib/softhsm/libsofthsm2.so --out consortium",
        "cresset-pki continue officer-1.packet --evidence act-at.pdf act-ee.pdf",
        "cresset-pki token init --module /usr/lib/softhsm/libsofthsm2.so --label cresset",
        "cresset-pki token doctor --module /usr/lib/softhsm/libsofthsm2.so --label cresset",
        "cresset-pki token check officer-1.packet",
        "cresset-pki ceremony found --plan plan.toml --root r.toml --issuing i.toml --officer 1.toml --officer 2.toml --out public",
        "cresset-pki ceremony keys exchange --officer holder.toml",
        "cresset-pki ceremony draft exchange --root holder.toml",
        "cresset-pki ceremony sign exchange --officer holder.toml",
        "cresset-pki ceremony status exchange",
        "cresset-pki ceremony finish exchange",
        "cresset-pki ceremony verify exchange/transcript.cbor --consortium consortium.id",
        "cresset-pki ceremony id consortium.id",
        "cresset-pki review exchange/hub-at.request --evidence act-at.pdf",
        "cresset-pki approve exchange/hub-at.request --vet-again 2030-12-31",
        "cresset-pki reject exchange/hub-at.request --reason \"not designated\"",
        "cresset-pki officer offer -o exchange/officer-4.offer",
        "cresset-pki associate request --role auditor --jurisdiction EU --evidence mandate.pdf -o exchange/court.request",
        "cresset-pki associate open contacts.copy",
        "cresset-pki associate fetch records",
        "cresset-pki associate openings ee.tar --hub AT -o bundle-at",
        "cresset-pki roster next --remove EE",
        "cresset-pki roster next --recovery exchange/hub-at.recovery",
        "cresset-pki roster next --group energy=AT,LU",
        "cresset-pki roster sign exchange/officer-1.body",
        "cresset-pki roster assemble exchange/officer-1.body --signature exchange/officer-1.*.signature",
        "cresset-pki roster show exchange/roster.cbor",
        "cresset-pki roster verify exchange/roster.cbor --consortium consortium.id",
        "cresset-pki roster diff exchange/roster.cbor --from 1 --to 3",
        "cresset-pki roster history exchange/roster.cbor",
        "cresset-pki roster groups",
        "cresset-pki roster endorse exchange/rescue.body --root holder.toml -o exchange/root.endorsement",
        "cresset-pki policy bundle agreement/ --version 2 -o agreement.bundle",
        "cresset-pki suspend EE --reason \"token reported lost\" -o exchange/ee.suspension",
        "cresset-pki reinstate exchange/ee.suspension -o exchange/ee.lifted",
        "cresset-pki issue --issuing holder.toml --request exchange/hub-at.renewal --welcome exchange/hub-at.welcome",
        "cresset-pki crl --issuing holder.toml --revoke LU --reason key-compromise",
        "cresset-pki desk --issuing holder.toml --listen 0.0.0.0:7480",
        "cresset-pki issuing request --issuing holder.toml -o exchange/issuing.request",
        "cresset-pki issuing certify exchange/issuing.request --root holder.toml -o exchange/issuing.pem",
        "cresset-pki root offer --root holder.toml -o exchange/root.offer",
        "cresset-pki root hand-over exchange/root.offer --root holder.toml -o exchange/root.handover",
        "cresset-pki inspect exchange/hub-at.request",
    ],
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_a_group_and_an_example_that_parses() {
        let workdir: Workdir = toml::from_str("role = \"officer-1\"\nexchange = \"exchange\"").unwrap();
        assert_eq!(HELP.find_problems(&workdir.with_defaults(Cli::command(), true)), [""; 0]);
    }
}
