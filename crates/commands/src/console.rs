//! `cresset console`: the way into the web console.

use clap::Subcommand;
use cresset_api::client::{Client, Query};
use cresset_api::console::{Link, LinkRequest};
use cresset_hub::text::{clean, time};

use crate::exit_code::ExitCode;
use crate::output::Output;
use crate::{CommandError, Outcome, block_on};

#[derive(Debug, Subcommand)]
pub enum ConsoleCommand {
    /// Print a link that signs a person in, once and within ten minutes.
    Link {
        /// Name or id of a person's or auditor's account [default: the only one].
        account: Option<String>,
    },
}

pub fn run(client: &Client, ConsoleCommand::Link { account }: &ConsoleCommand, output: Output) -> Outcome {
    let body = serde_json::to_vec(&LinkRequest { account: account.clone() }).map_err(CommandError::Json)?;
    let link: Link = block_on(client.post("/v1/console/link", Query::default(), body))?;
    output.print(&link, |link| {
        eprintln!("This link signs {} in, once, until {}:", clean(&link.name), time(link.expires));
        format!("{}\n", link.url)
    });
    Ok(ExitCode::Ok)
}
