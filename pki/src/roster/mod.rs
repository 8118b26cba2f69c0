//! Roster versions: make, sign, assemble, show, compare, verify.

mod changes;
pub(crate) mod extensions;
mod groups;
mod next;
pub(crate) mod recovery;
pub(crate) mod show;
mod sign;

use std::path::Path;

use clap::Subcommand;

use crate::error::Result;
use crate::report::CommandReport;

pub(crate) use self::next::{LIFE_DAYS, apply_departure, draft_next_version, encrypt_groups, is_departure};
pub(crate) use self::show::{SuspendedHubs, current_roster_to_json, describe_current_roster};
pub(crate) use changes::describe_officer_keys;
pub(crate) use sign::check_and_print_proposal;

#[derive(Subcommand)]
pub(crate) enum RosterCommand {
    /// Propose the next version; writes an unsigned body.
    Next(Box<next::NextArguments>),
    /// Show what a proposal changes, and sign it.
    Sign(sign::SignArguments),
    /// Add a proposal and its signatures to the roster file.
    Assemble(sign::AssembleArguments),
    /// Show the members, suspensions and expiry of the newest version.
    Show(show::MembersArguments),
    /// Verify every version of a roster file.
    Verify(show::VerifyArguments),
    /// Show the changes between two versions.
    Diff(show::DiffArguments),
    /// Show every version: when, by whom, and what it changed.
    History(show::ShowArguments),
    /// Show the sharing groups; needs an officer's key.
    Groups(groups::GroupsArguments),
    /// Sign a proposal with the root key, when too few officers are left.
    Endorse(sign::EndorseArguments),
}

/// `exchange` is the exchange folder of the working directory, if there is one.
pub(crate) fn run_roster_command(command: &RosterCommand, exchange: Option<&Path>) -> Result<CommandReport> {
    match command {
        RosterCommand::Next(arguments) => {
            let report = next::propose_next_roster(arguments)?;
            if let (Some(bundle), Some(exchange)) = (&arguments.policy, exchange) {
                crate::policy::copy_bundle_to_exchange_folder(bundle, exchange)?;
            }
            Ok(report)
        }
        RosterCommand::Sign(arguments) => sign::review_and_sign_proposal(arguments),
        RosterCommand::Assemble(arguments) => sign::assemble_signed_roster(arguments),
        RosterCommand::Show(arguments) => show::show_current_roster(arguments, exchange),
        RosterCommand::Verify(arguments) => show::verify_and_report_chain(arguments),
        RosterCommand::Diff(arguments) => show::diff(arguments),
        RosterCommand::History(arguments) => show::show_history(arguments),
        RosterCommand::Groups(arguments) => groups::show_groups(arguments),
        RosterCommand::Endorse(arguments) => sign::review_and_endorse_roster(arguments),
    }
}
