//! Roster versions: make, sign, assemble, show, compare, verify.

mod arguments;
mod assemble;
mod changes;
mod endorse;
pub(crate) mod extensions;
mod groups;
mod history;
mod hubs;
pub(crate) mod inspect;
mod next;
mod officers;
mod opened;
mod partners;
mod place;
mod recall;
mod show;
mod sign;
mod suspended;
mod words;

use std::path::Path;

pub(crate) use arguments::{LIFE_DAYS, RosterCommand};
pub(crate) use changes::officer_words;
pub(crate) use extensions::encode_next;
pub(crate) use next::{draft, encrypt_groups};
pub(crate) use show::to_json;
pub(crate) use sign::present;
pub(crate) use suspended::SuspendedHubs;
pub(crate) use words::describe;

use crate::error::Result;
use crate::report::CommandReport;

/// `exchange` is the exchange folder of the working directory, if there is one.
pub(crate) fn run(command: &RosterCommand, exchange: Option<&Path>) -> Result<CommandReport> {
    match command {
        RosterCommand::Next(arguments) => {
            let report = next::run(arguments)?;
            if let (Some(bundle), Some(exchange)) = (&arguments.policy, exchange) {
                crate::policy::copy_to_exchange(bundle, exchange)?;
            }
            Ok(report)
        }
        RosterCommand::Sign(arguments) => sign::run(arguments),
        RosterCommand::Assemble(arguments) => assemble::run(arguments),
        RosterCommand::Show(arguments) => show::show(arguments, exchange),
        RosterCommand::Verify(arguments) => show::verify(arguments),
        RosterCommand::Diff(arguments) => history::diff(arguments),
        RosterCommand::History(arguments) => history::all(arguments),
        RosterCommand::Groups(arguments) => groups::show(arguments),
        RosterCommand::Endorse(arguments) => endorse::run(arguments),
    }
}
