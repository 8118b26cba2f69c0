//! `cresset legal-hold`.

use clap::Subcommand;
use cresset_api::client::Client;
use cresset_api::legal_holds::{LegalHoldOrder, LegalHoldsAnswer};
use cresset_hub::text::time;

use crate::{Outcome, Output, Table};

const ROUTE: &str = "/v1/legal-holds";

#[derive(Debug, Subcommand)]
pub enum LegalHoldCommand {
    /// Keep an object from being destroyed. Once withdrawn, it is still not served.
    Add {
        /// UUID of the object.
        uuid: String,
        /// The law or order; the object's owner and your auditor see it.
        #[arg(long, value_name = "TEXT")]
        ground: String,
    },
    /// End a hold. If the object is due for destruction, it is destroyed.
    Release {
        /// UUID of the object.
        uuid: String,
        /// Reason; recorded with your user id.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
    /// List the holds.
    List,
}

pub fn run(client: &Client, command: &LegalHoldCommand, output: Output) -> Outcome {
    let post = |order: LegalHoldOrder| client.post(ROUTE, &order);
    let answer: LegalHoldsAnswer = match command {
        LegalHoldCommand::Add { uuid, ground } => {
            post(LegalHoldOrder::Add { object: uuid.clone(), ground: ground.clone() })?
        }
        LegalHoldCommand::Release { uuid, reason } => {
            post(LegalHoldOrder::Release { object: uuid.clone(), reason: reason.clone() })?
        }
        LegalHoldCommand::List => client.get(ROUTE)?,
    };
    output.finish(&answer, |answer| match command {
        LegalHoldCommand::Add { .. } => {
            format!("{}\nMake a backup now: an older one does not have this hold.", text(answer))
        }
        _ => text(answer),
    })
}

fn text(answer: &LegalHoldsAnswer) -> String {
    let mut table = Table::headed(0, &["object", "held since", "ground"]);
    answer.holds.iter().for_each(|hold| table.row([&hold.object, &time(hold.since), &hold.ground]));
    if answer.holds.is_empty() { "No object has a legal hold.".to_owned() } else { table.render() }
}
