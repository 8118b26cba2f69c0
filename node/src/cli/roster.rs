//! `cresset roster`: importing what the officers have signed.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};

use super::client::{Client, Query};
use super::consent::RosterConsentArguments;
use super::exit_code::ExitCode;
use super::output::{Output, views};
use super::{Outcome, block_on, files};
use crate::control::roster::RosterAnswer;

#[derive(Debug, Subcommand)]
pub(crate) enum RosterCommand {
    /// Put the newer versions of a roster chain file in force, or an officer's suspension, here and at every hub. Also takes the
    /// policy bundle that a roster names.
    Import(RosterImportArguments),
    /// Agree in this hub's log to a version that no quorum of officers is left to sign.
    Consent(RosterConsentArguments),
}

#[derive(Debug, Args)]
pub(crate) struct RosterImportArguments {
    /// Roster chain file, or what `cresset-pki suspend`, `reinstate` or `policy bundle` wrote.
    pub(crate) file: PathBuf,
}

pub(super) fn import(client: &Client, file: &Path, output: Output) -> Outcome {
    let bytes = files::read(file, cresset_protocol::limits::ROSTER_CHAIN_BYTES_MAX)?;
    let answer: RosterAnswer = block_on(client.post("/v1/roster", Query::default(), bytes))?;
    output.print(&answer, views::roster);
    Ok(ExitCode::Ok)
}
