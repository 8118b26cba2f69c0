//! Option defaults from the working directory. Without one, these options are required.

use std::path::Path;

use clap::parser::ValueSource;
use clap::{ArgMatches, Command};
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::packet::Packet;

use super::{HOLDER_FILE, Workdir};
use crate::ceremony::{ID_FILE, ISSUING, ROOT, ROSTER_FILE};
use crate::error::{PkiError, Result};
use crate::keyholder::SigningJournal;
use crate::report;

/// Commands that get no defaults: their options select the key holder, or they must work even if the saved roster is damaged.
const WITHOUT_DEFAULTS: [&str; 5] = ["init", "continue", "inspect", "ceremony found", "ceremony keys"];

impl Workdir {
    /// Whether the holder has confirmed a consortium id.
    pub(crate) fn has_consortium() -> bool {
        Path::new(ID_FILE).exists()
    }

    /// Gives the program's options their defaults; `--help` shows them.
    pub(crate) fn with_defaults(&self, program: Command, has_consortium: bool) -> Command {
        program.mut_subcommands(|command| self.apply_defaults(command.get_name().to_owned(), command, has_consortium))
    }

    /// Fetches if the command is about to use the saved roster, and returns how recent that is. Fails if it cannot serve the command.
    pub(crate) fn refresh_roster_if_used(&self, program: &ArgMatches) -> Result<Option<UnixSeconds>> {
        let mut matches = program;
        let mut is_draft = false;
        while let Some((name, inner)) = matches.subcommand() {
            is_draft = name == "next";
            matches = inner;
        }

        let has_roster = matches.try_contains_id("roster").unwrap_or(false);
        if !has_roster || matches.value_source("roster") != Some(ValueSource::DefaultValue) {
            return Ok(None);
        }
        let Some(id) = super::load_consortium_id()? else { return Ok(None) };

        let contact = self.exchange_with_service(&Packet::default())?;
        contact.warnings.iter().for_each(|warning| report::tell_person(&format!("warning: {warning}")));
        let chain = self.load_stored_chain(&id)?.ok_or(PkiError::NoSavedRoster)?;
        super::save_chain(&chain)?;

        if is_draft {
            check_next_version_is_unsigned(&chain)?;
        }
        Ok(self.print_age(&chain, &contact))
    }

    fn apply_defaults(&self, path: String, command: Command, has_consortium: bool) -> Command {
        if WITHOUT_DEFAULTS.contains(&path.as_str()) {
            return command;
        }
        let command = command.mut_subcommands(|inner| {
            self.apply_defaults(format!("{path} {}", inner.get_name()), inner, has_consortium)
        });
        command.mut_args(|option| match self.option_default(&path, option.get_id().as_str(), has_consortium) {
            // clap keeps defaults for the life of the program.
            Some(value) => option.required(false).default_value(&*value.leak()),
            None => option,
        })
    }

    fn option_default(&self, command: &str, option: &str, has_consortium: bool) -> Option<String> {
        let text = |path: &Path| path.to_str().map(str::to_owned);
        match (command, option) {
            (_, "roster" | "consortium") if !has_consortium => None,
            // The issuing service runs for months, so it reads the exchange directory's roster, which others keep up to date.
            ("desk", "roster") | ("roster assemble", "out") => text(&self.shared_roster_path()),
            ("roster next", "out") => text(&self.exchange.join(format!("{}.body", self.role))),
            (_, "roster") => Some(ROSTER_FILE.to_owned()),
            (_, "consortium") => Some(ID_FILE.to_owned()),
            (_, "ceremony" | "folder") => text(&self.exchange),
            (_, "officer" | "member") if !self.is_authority() => Some(HOLDER_FILE.to_owned()),
            (_, ISSUING | ROOT) if option == self.role => Some(HOLDER_FILE.to_owned()),
            _ => None,
        }
    }
}

/// Refuses a draft that its author could never sign, and whose version the others may have completed meanwhile.
fn check_next_version_is_unsigned(chain: &RosterChain) -> Result<()> {
    let version = chain.draft().version;
    match SigningJournal::open(Path::new("."))?.find_signed_digest(version) {
        Some(signed) => Err(PkiError::SecondDraft { version, signed }),
        None => Ok(()),
    }
}
