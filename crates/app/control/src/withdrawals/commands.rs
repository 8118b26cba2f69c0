//! `cresset withdraw` and `cresset withdrawals`.

use clap::{Args, Subcommand};
use cresset_api::client::{Client, Query};
use cresset_api::orders::OrderRecord;
use cresset_api::{ExitCode, Outcome, Output};

use super::text;
use super::types::{AllowRequest, ConfirmRequest, WithdrawAnswer, WithdrawRequest, WithdrawalsAnswer};

#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub struct WithdrawalsArguments {
    /// Show one object, with each hub's receipt.
    uuid: Option<String>,
    /// Maximum number of withdrawals of each kind to list [default: 50].
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    #[command(subcommand)]
    command: Option<WithdrawalsCommand>,
}

#[derive(Debug, Subcommand)]
enum WithdrawalsCommand {
    /// Destroy this hub's copy of a withdrawn object now, unless it is under a legal hold.
    Confirm(ConfirmRequest),
    /// Let the content of a withdrawn object be published at this hub again.
    Allow(AllowRequest),
}

pub fn withdraw(client: &Client, request: &WithdrawRequest, output: Output) -> Outcome {
    let answer: WithdrawAnswer = client.post("/v1/withdraw", request)?;
    output.print(&answer, text::withdrawn);
    Ok(if answer.signed { ExitCode::Ok } else { ExitCode::Pending })
}

pub fn list(client: &Client, arguments: &WithdrawalsArguments, output: Output) -> Outcome {
    match &arguments.command {
        Some(WithdrawalsCommand::Confirm(request)) => {
            output.finish(&client.post("/v1/withdrawals/confirm", request)?, text::confirmed)
        }
        Some(WithdrawalsCommand::Allow(request)) => {
            let record: OrderRecord = client.post("/v1/withdrawals/allow", request)?;
            output.finish(&record, |_| {
                format!("The content of {} can be published again, as a new version.", request.object)
            })
        }
        None => {
            let query = Query::default().with("object", arguments.uuid.as_ref()).with("limit", arguments.limit);
            let answer: WithdrawalsAnswer = client.get_with("/v1/withdrawals", query)?;
            output.finish(&answer, if arguments.uuid.is_some() { text::one } else { text::list })
        }
    }
}
