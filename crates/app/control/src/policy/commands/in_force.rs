//! `cresset policy adopt`, `show`, `history` and `rollback`.

use cresset_api::client::ControlClient;
use cresset_api::{CommandError, CommandResult, ExitCode, Operation, Output};
use cresset_policy::{Layer, PolicySourceText};
use serde::Serialize;

use super::arguments::AdoptArguments;
use super::check;
use crate::policy::types::{AdoptPolicyRequest, BundleText, PolicyResponse};
use crate::policy::{self, text};

pub(super) fn adopt_policy(client: &ControlClient, arguments: &AdoptArguments, output: Output) -> CommandResult {
    let source = PolicySourceText::read(&arguments.policies)?;
    let request = AdoptPolicyRequest {
        name: arguments.name.clone(),
        version: arguments.version,
        policies: source.text().to_owned(),
        reason: arguments.reason.clone(),
    };
    submit_policy_change(client, policy::ADOPT, &request, output)
        .inspect(|_| check::print_policy_warnings(client, &source))
        .inspect_err(|_| check::print_policy_errors(client, &source))
}

pub(super) fn show_policy(client: &ControlClient, layer: Option<Layer>, output: Output) -> CommandResult {
    let answer = client.call(policy::SHOW, &())?;
    let Some(layer) = layer else {
        return output.print_success(&answer, text::render_active_policy);
    };
    let is_of_layer = |one: &&BundleText| one.bundle.title.as_ref().is_some_and(|title| title.layer == layer);
    let bundle = answer.bundles.iter().find(is_of_layer).ok_or(CommandError::NoPolicy(layer.name()))?;
    output.print_success(bundle, text::render_rules)
}

pub(super) fn show_history(client: &ControlClient, output: Output) -> CommandResult {
    output.print_success(&client.call(policy::HISTORY, &())?, text::render_history)
}

pub(super) fn submit_policy_change<Request: Serialize>(
    client: &ControlClient,
    operation: Operation<Request, PolicyResponse>,
    request: &Request,
    output: Output,
) -> CommandResult {
    let answer = client.call(operation, request)?;
    output.print(&answer, text::render_active_policy);
    Ok(if answer.second_word_until.is_some() { ExitCode::Pending } else { ExitCode::Ok })
}
