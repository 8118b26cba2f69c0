//! `cresset withdraw` and `cresset object withdrawals`.

use clap::{Args, Subcommand};
use cresset_api::client::ControlClient;
use cresset_api::{CommandResult, ExitCode, Output};

use super::text;
use super::types::{AllowContentRequest, ConfirmDestructionRequest, WithdrawRequest};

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
    Confirm(ConfirmDestructionRequest),
    /// Let the content of a withdrawn object be published at this hub again.
    Allow(AllowContentRequest),
}

pub fn withdraw(client: &ControlClient, request: &WithdrawRequest, output: Output) -> CommandResult {
    let answer = client.call(super::WITHDRAW, request)?;
    output.print(&answer, text::render_withdrawal);
    Ok(if answer.signed || answer.dry_run { ExitCode::Ok } else { ExitCode::Pending })
}

pub fn run_withdrawals_command(
    client: &ControlClient,
    arguments: &WithdrawalsArguments,
    output: Output,
) -> CommandResult {
    match &arguments.command {
        Some(WithdrawalsCommand::Confirm(request)) => {
            output.print_success(&client.call(super::CONFIRM, request)?, text::render_confirmed_destruction)
        }
        Some(WithdrawalsCommand::Allow(request)) => {
            let record = client.call(super::ALLOW, request)?;
            output.print_success(&record, |_| {
                format!("The content of {} can be published again, as a new version.", request.object)
            })
        }
        None => {
            let query = super::WithdrawalListQuery { object: arguments.uuid.clone(), limit: arguments.limit };
            let answer = client.call(super::LIST, &query)?;
            output
                .print_success(&answer, if arguments.uuid.is_some() { text::render_details } else { text::render_list })
        }
    }
}
