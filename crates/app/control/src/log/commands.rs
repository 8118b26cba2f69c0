//! `cresset log`.

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::{CommandResult, Output};

use super::static_log::{ExportTilesArguments, ProveArguments};
use super::text;
use super::types::LogQuery;

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct LogArguments {
    #[command(subcommand)]
    pub command: Option<LogCommand>,
    /// Country, domain or origin of the log [default: this hub's log].
    pub(crate) origin: Option<String>,
    /// Index of the first entry [default: show the newest entries].
    #[arg(long, value_name = "N")]
    pub(crate) from: Option<u64>,
    /// Show at most this many entries.
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u64>,
}

#[derive(Debug, Subcommand)]
pub enum LogCommand {
    /// Check all stored data for damage.
    Fsck(FsckArguments),
    /// Export a log as static files for a web server.
    ///
    /// The layout is C2SP tlog-tiles, without an Ed25519 signature. Use one directory per log; running it again adds the new entries.
    ExportTiles(ExportTilesArguments),
    /// Write an inclusion proof for one log entry (C2SP tlog-proof, without an Ed25519 signature).
    Prove(ProveArguments),
}

pub fn show_log(client: &ControlClient, arguments: &LogArguments, output: Output) -> CommandResult {
    let query = LogQuery { origin: arguments.origin.clone(), from: arguments.from, limit: arguments.limit };
    output.print_success(&client.call(super::READ, &query)?, text::render_log)
}

#[derive(Debug, Args)]
pub struct FsckArguments {
    /// Repair damage; the hub must be stopped. It fetches missing data from other hubs at its next start. Data that only a backup has is listed.
    #[arg(long)]
    pub repair: bool,
    /// Discard objects and drafts that cannot be decrypted. Try restoring a backup first.
    #[arg(long, requires = "repair")]
    pub discard_unreadable: bool,
}
