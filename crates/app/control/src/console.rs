//! `cresset account link`: sign-in links for the web console.

use clap::Subcommand;
use cresset_api::client::ControlClient;
use cresset_api::{CommandResult, Operation, Output};
use cresset_hub::text::{escape_untrusted, format_utc_time};
use serde::{Deserialize, Serialize};

/// Request: `account` (name or id; optional if there is one person).
/// Response: `url` that signs this person in once, `account`, `name`, `expires`.
pub const ISSUE_LINK: Operation<LinkRequest, SignInLink> = Operation::post("/v1/console/link");

pub(crate) const EXAMPLES: &[&str] = &["cresset account link anna"];

/// A request for a sign-in link.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct LinkRequest {
    /// Id or name of an account; may be absent if only one can sign in.
    pub account: Option<String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SignInLink {
    /// The single-use URL.
    pub url: String,
    /// Id of the account.
    pub account: String,
    /// Name of the person.
    pub name: String,
    /// Expiry time, in POSIX seconds.
    pub expires: u64,
}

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
