//! `cresset object legal-hold`.

use clap::Subcommand;
use cresset_api::client::ControlClient;
use cresset_api::{CommandResult, Output, Table};
use cresset_hub::text::format_utc_time;

use super::{LegalHoldRequest, LegalHoldsResponse};

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset object legal-hold add 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e --ground \"court order 12/345\"",
    "cresset object legal-hold remove 5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e --reason \"case closed\"",
    "cresset object legal-hold list",
];

#[derive(Debug, Subcommand)]
pub enum LegalHoldCommand {
    #[command(flatten)]
    Order(LegalHoldRequest),
    /// List the holds.
    List,
}

pub fn run_legal_hold_command(client: &ControlClient, command: &LegalHoldCommand, output: Output) -> CommandResult {
    let answer = match command {
        LegalHoldCommand::Order(order) => client.call(super::ORDER, order)?,
        LegalHoldCommand::List => client.call(super::LIST, &())?,
    };
    output.print_success(&answer, |answer| match command {
        LegalHoldCommand::Order(LegalHoldRequest::Add { .. }) => {
            format!("{}\nMake a backup now: an older one does not have this hold.", render_holds(answer))
        }
        _ => render_holds(answer),
    })
}

fn render_holds(answer: &LegalHoldsResponse) -> String {
    let mut table = Table::with_heading(0, &["object", "held since", "ground"]);
    answer.holds.iter().for_each(|hold| table.add_row([&hold.object, &format_utc_time(hold.since), &hold.ground]));
    if answer.holds.is_empty() { "No object has a legal hold.".to_owned() } else { table.render() }
}
