//! `cresset policy adopt`, `show`, `history` and `rollback`.

use cresset_api::client::ControlClient;
use cresset_api::{CommandError, CommandResult, ExitCode, Output};
use cresset_policy::{Layer, PolicySourceText};
use serde::Serialize;

use super::arguments::AdoptArguments;
use super::check;
use crate::policy::text;
use crate::policy::types::{AdoptPolicyRequest, BundleText, PolicyResponse};

pub(super) fn adopt_policy(client: &ControlClient, arguments: &AdoptArguments, output: Output) -> CommandResult {
    let source = PolicySourceText::read(&arguments.policies)?;
    let request = AdoptPolicyRequest {
        name: arguments.name.clone(),
        version: arguments.version,
        policies: source.text().to_owned(),
        reason: arguments.reason.clone(),
    };
    submit_policy_change(client, "/v1/policy", &request, output)
        .inspect(|_| check::print_policy_warnings(client, &source))
        .inspect_err(|_| check::print_policy_errors(client, &source))
}

pub(super) fn show_policy(client: &ControlClient, layer: Option<Layer>, output: Output) -> CommandResult {
    let answer: PolicyResponse = client.get("/v1/policy")?;
    let Some(layer) = layer else {
        return output.print_success(&answer, text::render_active_policy);
    };
    let is_of_layer = |one: &&BundleText| one.bundle.title.as_ref().is_some_and(|title| title.layer == layer);
    let bundle = answer.bundles.iter().find(is_of_layer).ok_or(CommandError::NoPolicy(layer.name()))?;
    output.print_success(bundle, text::render_rules)
}

pub(super) fn show_history(client: &ControlClient, output: Output) -> CommandResult {
    output.print_success(&client.get("/v1/policy/history")?, text::render_history)
}

pub(super) fn submit_policy_change(
    client: &ControlClient,
    path: &str,
    request: &impl Serialize,
    output: Output,
) -> CommandResult {
    let answer: PolicyResponse = client.post(path, request)?;
    output.print(&answer, text::render_active_policy);
    Ok(if answer.second_word_until.is_some() { ExitCode::Pending } else { ExitCode::Ok })
}
