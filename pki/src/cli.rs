//! The command line. Each family of commands keeps its arguments in its own module.

use clap::{Parser, Subcommand};

use crate::associate::AssociateCommand;
use crate::ceremony::CeremonyCommand;
use crate::crl::CrlArguments;
use crate::desk::IssuingServiceArguments;
use crate::hubs::connect::ConnectArguments;
use crate::inspect::InspectArguments;
use crate::issue::IssueArguments;
use crate::issuing_renewal::IssuingCommand;
use crate::offer::OfficerCommand;
use crate::policy::PolicyCommand;
use crate::request::{ApproveArguments, RejectArguments};
use crate::review::ReviewArguments;
use crate::root::commands::RootCommand;
use crate::roster::RosterCommand;
use crate::suspend::{ReinstateArguments, SuspendArguments};
use crate::token::TokenCommand;
use crate::workdir::init::InitArguments;
use crate::workdir::steps::ContinueArguments;

/// Found a consortium, admit hubs, and maintain the roster (the signed list of members).
#[derive(Debug, Parser)]
#[command(name = "cresset-pki", version, propagate_version = true)]
#[command(
    after_help = "Start with `cresset-pki init`. In that directory, commands need no --roster, --consortium or --officer."
)]
pub(crate) struct Cli {
    /// Print results and errors as JSON.
    #[arg(long, global = true)]
    pub(crate) json: bool,
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Make this directory your working directory, and prepare your token.
    Init(InitArguments),
    /// Show members, expiry dates, pending tasks and your next command.
    Status,
    /// Run your pending tasks: found, approve, sign, issue. Asks before signing.
    Continue(ContinueArguments),
    /// Let `status` and `continue` exchange requests and signatures through a hub, in place of files.
    Connect(ConnectArguments),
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
    /// Reject a request to join.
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
    /// Run the service at which hubs renew their certificates automatically.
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
