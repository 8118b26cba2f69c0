//! `cresset withdraw` and `cresset withdrawals`.

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use cresset_api::client::{Client, Query};
use cresset_api::orders::OrderRecord;
use cresset_api::withdrawals::{AllowRequest, ConfirmRequest, WithdrawAnswer, WithdrawRequest, WithdrawalsAnswer};
use cresset_hub::withdrawal::CLASSES;

use crate::output::withdrawals;
use crate::{ExitCode, Outcome, Output};

#[derive(Debug, Args)]
pub struct WithdrawArguments {
    /// UUID of an object that this hub published.
    uuid: String,
    /// What holders do after they stop serving it: keep it (error), destroy it within 72 hours (personal-data, source-protection), or
    /// have a person decide (legal-order).
    #[arg(long, value_parser = PossibleValuesParser::new(CLASSES))]
    class: String,
    /// Reason, for your auditor. It cannot be erased, so do not put personal data in it.
    #[arg(long, value_name = "TEXT")]
    reason: String,
    /// Also destroy this hub's copy at once.
    #[arg(long)]
    now: bool,
}

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct WithdrawalsArguments {
    /// Show one object, with each hub's receipt.
    uuid: Option<String>,
    /// The most withdrawals of each kind to list [default: 50].
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    #[command(subcommand)]
    command: Option<WithdrawalsCommand>,
}

#[derive(Debug, Subcommand)]
enum WithdrawalsCommand {
    /// Destroy this hub's copy of a withdrawn object now. A legal hold wins.
    Confirm {
        /// UUID of the object.
        #[arg(required_unless_present = "from", conflicts_with = "from")]
        uuid: Option<String>,
        /// Everything that this hub has asked to be destroyed: country, domain or id.
        #[arg(long, value_name = "HUB")]
        from: Option<String>,
        /// Reason; recorded with your user id.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Let the content of a withdrawn object be published at this hub again.
    Allow {
        /// UUID of the object, as the refusal names it.
        uuid: String,
        /// Reason; recorded with your user id.
        #[arg(long, value_name = "TEXT")]
        reason: String,
    },
}

pub fn withdraw(client: &Client, arguments: &WithdrawArguments, output: Output) -> Outcome {
    let WithdrawArguments { uuid, class, reason, now } = arguments;
    let request = WithdrawRequest { object: uuid.clone(), class: class.clone(), reason: reason.clone(), now: *now };
    let answer: WithdrawAnswer = client.post("/v1/withdraw", &request)?;
    output.print(&answer, withdrawals::withdrawn);
    Ok(if answer.signed { ExitCode::Ok } else { ExitCode::Pending })
}

pub fn list(client: &Client, arguments: &WithdrawalsArguments, output: Output) -> Outcome {
    if let Some(WithdrawalsCommand::Confirm { uuid, from, reason }) = &arguments.command {
        let request = ConfirmRequest { object: uuid.clone(), from: from.clone(), reason: reason.clone() };
        return output.finish(&client.post("/v1/withdrawals/confirm", &request)?, withdrawals::confirmed);
    }
    if let Some(WithdrawalsCommand::Allow { uuid, reason }) = &arguments.command {
        let request = AllowRequest { object: uuid.clone(), reason: reason.clone() };
        let record: OrderRecord = client.post("/v1/withdrawals/allow", &request)?;
        return output.finish(&record, |_| format!("The content of {uuid} can be published again, as a new version."));
    }
    let query = Query::default().with("object", arguments.uuid.as_ref()).with("limit", arguments.limit);
    let answer: WithdrawalsAnswer = client.get_with("/v1/withdrawals", query)?;
    output.finish(&answer, if arguments.uuid.is_some() { withdrawals::one } else { withdrawals::list })
}
