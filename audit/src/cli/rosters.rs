//! Options of the commands that need only the consortium's rosters for verification.

use std::path::PathBuf;

use anyhow::{Context, Result, bail};
use clap::Args;
use cresset_audit::evidence;
use cresset_cli::FileKind;
use cresset_protocol::ids::ConsortiumId;
use cresset_protocol::limits::ROSTER_FILE_BYTES_MAX;
use cresset_protocol::membership::chain::RosterChain;

use super::audit_args::parse_or_read_consortium_id;
use super::streams::read_file_with_size_limit;
use crate::locate::open_bundle_source;

/// The exit code that all Cresset programs use for a failed verification.
pub(super) const DOES_NOT_VERIFY: u8 = 9;

#[derive(Args)]
pub(super) struct RosterSourceArgs {
    /// Consortium id, from a source that you trust: hexadecimal, digits, or a file.
    #[arg(long, value_name = "ID", value_parser = parse_or_read_consortium_id)]
    consortium: ConsortiumId,
    /// Read the roster from this bundle.
    #[arg(long, value_name = "BUNDLE", required_unless_present = "roster", conflicts_with = "roster")]
    bundle: Option<PathBuf>,
    /// Read the roster from this file.
    #[arg(long, value_name = "FILE")]
    roster: Option<PathBuf>,
}

impl RosterSourceArgs {
    pub(super) fn load_verified_roster_chain(&self) -> Result<RosterChain> {
        let chain = match (&self.bundle, &self.roster) {
            (Some(bundle), _) => evidence::chain_of_bundle(&*open_bundle_source(bundle)?, &self.consortium),
            (None, Some(file)) => {
                let bytes = read_file_with_size_limit(file, ROSTER_FILE_BYTES_MAX)?;
                if let Some(kind) = FileKind::detect(&bytes).filter(|kind| *kind != FileKind::Roster) {
                    bail!(
                        "`{}` is {}; --roster needs {}",
                        file.display(),
                        kind.name_with_article(),
                        FileKind::Roster.name_with_article()
                    );
                }
                evidence::chain_of_file(&bytes, &self.consortium)
            }
            (None, None) => bail!("name the rosters with --bundle or --roster"),
        };
        chain.map_err(anyhow::Error::msg).context("the roster does not verify")
    }
}
