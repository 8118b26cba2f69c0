//! `cresset roster`: importing what the officers have signed.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use cresset_api::client::{Client, Query};
use cresset_api::{Outcome, Output, files};

use crate::consent::RosterConsentArguments;
use crate::output::views;

#[derive(Debug, Subcommand)]
pub enum RosterCommand {
    /// Import a newer roster, a suspension or a policy bundle, and pass it on to the other hubs.
    Import {
        /// Roster file, or a file from `cresset-pki suspend`, `reinstate` or `policy bundle`.
        file: PathBuf,
    },
    /// Approve a roster when too few officers are left to sign it.
    Consent(RosterConsentArguments),
}

pub fn import(client: &Client, file: &Path, output: Output) -> Outcome {
    let bytes = files::read(file, cresset_protocol::limits::ROSTER_CHAIN_BYTES_MAX)?;
    output.finish(&client.upload("/v1/roster", Query::default(), bytes)?, views::roster)
}
