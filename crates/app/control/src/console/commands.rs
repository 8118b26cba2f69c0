//! `cresset account link`: creates sign-in links for the web console.

use clap::Subcommand;
use cresset_api::client::ControlClient;
use cresset_api::{CommandResult, Output};
use cresset_hub::text::{escape_untrusted, format_utc_time};

use super::{ISSUE_LINK, LinkRequest};

pub(crate) const EXAMPLES: &[&str] = &["cresset account link anna"];

#[derive(Debug, Subcommand)]
pub enum ConsoleCommand {
    /// Print a single-use sign-in link that is valid for ten minutes.
    Link {
        /// Name or id of a person's or auditor's account [default: the only one].
        account: Option<String>,
    },
}

pub fn create_sign_in_link(
    client: &ControlClient,
    ConsoleCommand::Link { account }: &ConsoleCommand,
    output: Output,
) -> CommandResult {
    let link = client.call(ISSUE_LINK, &LinkRequest { account: account.clone() })?;
    output.print_success(&link, |link| {
        eprintln!(
            "This link signs {} in, once, until {}:",
            escape_untrusted(&link.name),
            format_utc_time(link.expires)
        );
        format!("{}\n", link.url)
    })
}
