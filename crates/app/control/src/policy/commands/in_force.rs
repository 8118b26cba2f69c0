//! `cresset policy adopt`, `show`, `history` and `rollback`.

use cresset_api::client::Client;
use cresset_api::{CommandError, ExitCode, Outcome, Output};
use cresset_policy::{Layer, Source};
use serde::Serialize;

use super::arguments::AdoptArguments;
use super::check;
use crate::policy::text;
use crate::policy::types::{AdoptRequest, BundleText, PolicyAnswer};

pub(super) fn adopt(client: &Client, arguments: &AdoptArguments, output: Output) -> Outcome {
    let source = Source::read(&arguments.policies)?;
    let request = AdoptRequest {
        name: arguments.name.clone(),
        version: arguments.version,
        policies: source.text().to_owned(),
        reason: arguments.reason.clone(),
    };
    order(client, "/v1/policy", &request, output).inspect_err(|_| check::point_out(client, &source))
}

pub(super) fn show(client: &Client, layer: Option<Layer>, output: Output) -> Outcome {
    let answer: PolicyAnswer = client.get("/v1/policy")?;
    let Some(layer) = layer else {
        return output.finish(&answer, text::in_force);
    };
    let is_it = |one: &&BundleText| one.bundle.title.as_ref().is_some_and(|title| title.layer == layer);
    let bundle = answer.bundles.iter().find(is_it).ok_or(CommandError::NoPolicy(layer.name()))?;
    output.finish(bundle, text::text)
}

pub(super) fn history(client: &Client, output: Output) -> Outcome {
    output.finish(&client.get("/v1/policy/history")?, text::history)
}

pub(super) fn order(client: &Client, path: &str, request: &impl Serialize, output: Output) -> Outcome {
    let answer: PolicyAnswer = client.post(path, request)?;
    output.print(&answer, text::in_force);
    Ok(if answer.second_word_until.is_some() { ExitCode::Pending } else { ExitCode::Ok })
}
