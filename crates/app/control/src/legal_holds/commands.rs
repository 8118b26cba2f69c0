//! `cresset legal-hold`.

use clap::Subcommand;
use cresset_api::client::ControlClient;
use cresset_api::{CommandResult, Output, Table};
use cresset_hub::text::time;

use super::types::{LegalHoldRequest, LegalHoldsResponse};

const ROUTE: &str = "/v1/legal-holds";

#[derive(Debug, Subcommand)]
pub enum LegalHoldCommand {
    #[command(flatten)]
    Order(LegalHoldRequest),
    /// List the holds.
    List,
}

pub fn run(client: &ControlClient, command: &LegalHoldCommand, output: Output) -> CommandResult {
    let answer: LegalHoldsResponse = match command {
        LegalHoldCommand::Order(order) => client.post(ROUTE, order)?,
        LegalHoldCommand::List => client.get(ROUTE)?,
    };
    output.finish(&answer, |answer| match command {
        LegalHoldCommand::Order(LegalHoldRequest::Add { .. }) => {
            format!("{}\nMake a backup now: an older one does not have this hold.", text(answer))
        }
        _ => text(answer),
    })
}

fn text(answer: &LegalHoldsResponse) -> String {
    let mut table = Table::headed(0, &["object", "held since", "ground"]);
    answer.holds.iter().for_each(|hold| table.row([&hold.object, &time(hold.since), &hold.ground]));
    if answer.holds.is_empty() { "No object has a legal hold.".to_owned() } else { table.render() }
}
