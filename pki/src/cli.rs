//! The command line. Each family of commands keeps its arguments in its own module.

use clap::{Parser, Subcommand};
use cresset_cli::HelpLayout;

use crate::associate::AssociateCommand;
use crate::ceremony::CeremonyCommand;
use crate::crl::CrlArguments;
use crate::desk::IssuingServiceArguments;
use crate::hubs::ConnectArguments;
use crate::inspect::InspectArguments;
use crate::issuing::IssueArguments;
use crate::issuing_renewal::IssuingCommand;
use crate::offer::OfficerCommand;
use crate::policy::PolicyCommand;
use crate::request::{ApproveArguments, RejectArguments};
use crate::review::ReviewArguments;
use crate::root::RootCommand;
use crate::roster::RosterCommand;
use crate::suspend::{ReinstateArguments, SuspendArguments};
use crate::token::TokenCommand;
use crate::workdir::init::InitArguments;
use crate::workdir::steps::ContinueArguments;

/// Found a consortium, admit hubs, and maintain the roster (the signed list of members).
#[derive(Parser)]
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

#[derive(Subcommand)]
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

/// The groups and examples of `--help`. The examples assume a working directory.
pub(crate) const HELP: HelpLayout = HelpLayout {
    groups: &[
        ("Every day, in your working directory", &["init", "status", "continue", "connect"]),
        ("Found a consortium", &["token", "ceremony"]),
        ("Admit members", &["review", "approve", "reject", "officer", "associate"]),
        ("Change the roster", &["roster", "policy", "suspend", "reinstate"]),
        ("Certificates", &["issue", "crl", "desk", "issuing", "root"]),
        ("Look at files", &["inspect"]),
    ],
    examples: &[
        "cresset-pki init plan.toml --role officer-1 --module /usr/lib/softhsm/libsofthsm2.so",
        "cresset-pki init --role issuing --consortium consortium.id",
        "cresset-pki status",
        "cresset-pki connect https://hub-at.example:8443 --key-file hub.key --ca certificate.pem",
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
        "cresset-pki associate openings bundle-ee --hub AT -o bundle-at",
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
    use clap::CommandFactory;

    use super::*;
    use crate::cli::Cli;
    use crate::workdir::Workdir;

    #[test]
    fn every_command_has_a_group_and_an_example_that_parses() {
        let workdir: Workdir = toml::from_str("role = \"officer-1\"\nexchange = \"exchange\"").unwrap();
        assert_eq!(HELP.find_problems(&workdir.with_defaults(Cli::command(), true)), [""; 0]);
    }
}
