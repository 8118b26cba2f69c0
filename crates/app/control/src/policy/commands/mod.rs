//! `cresset policy`: checks, tests and activates policies, and explains their decisions.

pub mod arguments;
pub(crate) mod case_file;
mod cases;
pub mod check;
mod explain;
mod in_force;
mod what_got;

use cresset_api::client::ControlClient;
use cresset_api::{CommandError, ExitCode, Output};

use self::arguments::PolicyCommand;

/// Calls `client` only for commands that contact the hub, so that the others work without a configuration.
pub fn run_policy_command<E: From<CommandError>>(
    command: &PolicyCommand,
    client: impl FnOnce() -> Result<ControlClient, E>,
    output: Output,
) -> Result<ExitCode, E> {
    let outcome = match command {
        PolicyCommand::Check(arguments) => check::check_policy_files(arguments, output),
        PolicyCommand::Test(arguments) => cases::run_policy_tests(arguments, output),
        PolicyCommand::Adopt(arguments) => in_force::adopt_policy(&client()?, arguments, output),
        PolicyCommand::Show { layer } => in_force::show_policy(&client()?, layer.map(Into::into), output),
        PolicyCommand::History => in_force::show_history(&client()?, output),
        PolicyCommand::Rollback(request) => {
            in_force::submit_policy_change(&client()?, super::ROLL_BACK, request, output)
        }
        PolicyCommand::Explain(arguments) => explain::show_decision_explanation(&client()?, arguments, output),
        PolicyCommand::WhyNot(arguments) => explain::suggest_changes(&client()?, arguments, output),
        PolicyCommand::WhatGot(arguments) => what_got::show_releases_to_hub(&client()?, arguments, output),
    };
    Ok(outcome?)
}
