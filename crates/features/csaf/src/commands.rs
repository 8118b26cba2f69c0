//! `cresset connector csaf`: the hub as a CSAF provider.

use clap::Subcommand;
use cresset_api::client::ControlClient;
use cresset_api::{CommandResult, Output};

use crate::control::{REPLACE_KEY, SHOW_KEY};

/// The examples that `--help` shows.
pub const EXAMPLES: &[&str] = &["cresset connector csaf key", "cresset connector csaf key --replace"];

/// The subcommands of `cresset connector csaf`.
#[derive(Debug, Subcommand)]
pub enum CsafCommand {
    /// Print the fingerprint of the OpenPGP key that signs the advisories. Makes the key if there is none.
    Key {
        /// Make a new key first. It signs all advisories from now on, so clients that pin the fingerprint need the new one.
        #[arg(long)]
        replace: bool,
    },
}

/// Runs `cresset connector csaf`: sends the subcommand to the hub's control socket, and prints the response.
pub fn run(client: &ControlClient, command: &CsafCommand, output: Output) -> CommandResult {
    let (operation, notice) = match command {
        CsafCommand::Key { replace: false } => (SHOW_KEY, ""),
        CsafCommand::Key { replace: true } => {
            (REPLACE_KEY, "Replaced the key. Tell the provider's clients, and make a backup.\n")
        }
    };

    let response = client.call(operation, &())?;
    output.print_success(&response, |response| format!("{notice}fingerprint {}", response.fingerprint))
}
