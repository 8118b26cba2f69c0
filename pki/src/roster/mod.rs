//! Roster versions: make, sign, assemble, show, compare, verify.

mod arguments;
mod assemble;
mod changes;
mod display;
mod endorse;
pub(crate) mod extensions;
mod group_review;
mod groups;
mod history;
mod hub_settings;
mod hubs;
pub(crate) mod inspect;
mod next;
mod officers;
mod partners;
pub(crate) mod recovery;
mod show;
mod sign;
mod suspended;
mod withdrawal_warnings;

use std::path::Path;

pub(crate) use arguments::{LIFE_DAYS, RosterCommand};
pub(crate) use changes::describe_officer_keys;
pub(crate) use display::describe_current_roster;
pub(crate) use extensions::encode_next_roster;
pub(crate) use next::{draft_next_version, encrypt_groups};
pub(crate) use show::current_roster_to_json;
pub(crate) use sign::check_and_print_proposal;
pub(crate) use suspended::SuspendedHubs;

use crate::error::Result;
use crate::report::CommandReport;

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
        RosterCommand::Assemble(arguments) => assemble::assemble_signed_roster(arguments),
        RosterCommand::Show(arguments) => show::show_current_roster(arguments, exchange),
        RosterCommand::Verify(arguments) => show::verify_and_report_chain(arguments),
        RosterCommand::Diff(arguments) => history::diff(arguments),
        RosterCommand::History(arguments) => history::show_history(arguments),
        RosterCommand::Groups(arguments) => groups::show_groups(arguments),
        RosterCommand::Endorse(arguments) => endorse::review_and_endorse_roster(arguments),
    }
}
