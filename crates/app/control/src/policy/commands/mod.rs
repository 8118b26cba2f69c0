//! `cresset policy`: checks, tests and activates policies, and explains their decisions.

pub mod arguments;
pub(crate) mod cases;
pub mod check;

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::PathBuf;

use cresset_api::client::ControlClient;
use cresset_api::output::pluralise_count;
use cresset_api::{CommandError, CommandResult, ExitCode, Operation, Output, Table};
use cresset_hub::text::format_utc_time;
use cresset_policy::{Layer, PolicySourceText};
use cresset_protocol::ids::ObjectUuid;
use serde::Serialize;

use self::arguments::{AdoptArguments, PolicyCommand, PolicyExplainArguments};
use crate::documents::ValidatedFiles;
use crate::explain::{self, ExplainQuery, ExplainResponse};
use crate::impact::{self, ImpactResponse};
use crate::policy::{self, AdoptPolicyRequest, BundleText, PolicyResponse, PreviewRequest, PreviewResponse, text};

pub(crate) const EXAMPLES: &[&str] = &[
    "cresset policy check policies/",
    "cresset policy test policies/",
    "cresset policy adopt policies/ --dry-run",
    "cresset policy adopt policies/ --reason \"new national rules\"",
    "cresset policy show national",
    "cresset policy history",
    "cresset policy rollback --reason \"held back the feed\"",
    "cresset policy explain event.json EE",
    "cresset policy why-not event.json EE",
    "cresset policy what-got EE --since 2026-12-01",
];

/// Calls `client` only for commands that contact the hub, so that the others work without a configuration.
pub fn run_policy_command<E: From<CommandError>>(
    command: &PolicyCommand,
    client: impl FnOnce() -> Result<ControlClient, E>,
    output: Output,
) -> Result<ExitCode, E> {
    let outcome = match command {
        PolicyCommand::Check(arguments) => check::check_policy_files(arguments, output),
        PolicyCommand::Test(arguments) => cases::run_policy_tests(arguments, output),
        PolicyCommand::Adopt(arguments) => adopt_policy(&client()?, arguments, output),
        PolicyCommand::Show { layer } => show_policy(&client()?, layer.map(Into::into), output),
        PolicyCommand::History => {
            let history = client()?.call(policy::HISTORY, &()).map_err(CommandError::from)?;
            output.print_success(&history, text::render_history)
        }
        PolicyCommand::Rollback(request) => submit_policy_change(&client()?, super::ROLL_BACK, request, output),
        PolicyCommand::Explain(arguments) => {
            let answer = fetch_explanation(&client()?, explain::EXPLAIN_OBJECT, explain::EXPLAIN_DOCUMENT, arguments)?;
            output.print_success(&answer, explain::text::render_decisions)
        }
        PolicyCommand::WhyNot(arguments) => {
            let answer = fetch_explanation(&client()?, explain::WHY_NOT_OBJECT, explain::WHY_NOT_DOCUMENT, arguments)?;
            output.print_success(&answer, explain::text::render_suggestions)
        }
        PolicyCommand::WhatGot(arguments) => {
            let releases = impact::commands::fetch_releases_made_to_hub(&client()?, arguments)?;
            output.print_success(&releases, render_releases)
        }
    };
    Ok(outcome?)
}

fn adopt_policy(client: &ControlClient, arguments: &AdoptArguments, output: Output) -> CommandResult {
    let source = PolicySourceText::read(&arguments.policies)?;
    print_unknown_names(client, &source);
    if arguments.dry_run {
        return preview_policy(client, &source, output);
    }

    let request = AdoptPolicyRequest {
        name: arguments.name.clone(),
        version: arguments.version,
        policies: source.text().to_owned(),
        reason: arguments.reason.clone().unwrap_or_default(),
    };
    submit_policy_change(client, policy::ADOPT, &request, output)
        .inspect(|_| _ = check::print_policy_warnings(client, &source))
        .inspect_err(|_| check::print_policy_errors(client, &source))
}

/// Only warns, because a connector or a member may be added later.
fn print_unknown_names(client: &ControlClient, source: &PolicySourceText) {
    let request = PreviewRequest { policies: source.text().to_owned(), from: None };

    // The next call reports a policy that does not load, or a hub that does not answer.
    for (rule, name) in client.call(policy::names::UNKNOWN_NAMES, &request).unwrap_or_default() {
        let _ = writeln!(
            io::stderr(),
            "warning: rule `{rule}` names `{name}`, which this hub does not know; is it misspelt?"
        );
    }
}

fn preview_policy(client: &ControlClient, source: &PolicySourceText, output: Output) -> CommandResult {
    if !check::print_policy_warnings(client, source) {
        return Ok(ExitCode::Failure);
    }

    let mut request = PreviewRequest { policies: source.text().to_owned(), from: None };
    let mut total = PreviewResponse::default();
    loop {
        let page = client.call(policy::PREVIEW, &request)?;
        total.examined += page.examined;
        page.effects.0.into_iter().for_each(|(cause, group)| total.effects.add(cause, group));

        request.from = page.next;
        if request.from.is_none() {
            return output.print_success(&total, text::render_preview);
        }
        // If stderr is closed, there is nowhere to report that.
        let _ = writeln!(io::stderr(), "{} objects examined", total.examined);
    }
}

fn show_policy(client: &ControlClient, layer: Option<Layer>, output: Output) -> CommandResult {
    let answer = client.call(policy::SHOW, &())?;
    let Some(layer) = layer else {
        return output.print_success(&answer, text::render_active_policy);
    };
    let is_of_layer = |one: &&BundleText| one.bundle.title.as_ref().is_some_and(|title| title.layer == layer);
    let bundle = answer.bundles.iter().find(is_of_layer).ok_or(CommandError::NoPolicy(layer.name()))?;
    output.print_success(bundle, text::render_rules)
}

fn submit_policy_change<Request: Serialize>(
    client: &ControlClient,
    operation: Operation<Request, PolicyResponse>,
    request: &Request,
    output: Output,
) -> CommandResult {
    let answer = client.call(operation, request)?;
    output.print(&answer, text::render_active_policy);
    Ok(if answer.second_word_until.is_some() { ExitCode::Pending } else { ExitCode::Ok })
}

fn fetch_explanation(
    client: &ControlClient,
    of_object: Operation<ExplainQuery, ExplainResponse>,
    of_document: Operation<ExplainQuery, ExplainResponse>,
    arguments: &PolicyExplainArguments,
) -> Result<ExplainResponse, CommandError> {
    let query = ExplainQuery {
        hub: arguments.hub.clone(),
        group: arguments.group.clone(),
        to: arguments.to.clone(),
        only: arguments.only,
        lane: arguments.lane.into(),
        ..ExplainQuery::default()
    };
    if ObjectUuid::parse_hyphenated(&arguments.object).is_ok() {
        return Ok(client.call(of_object, &ExplainQuery { object: Some(arguments.object.clone()), ..query })?);
    }

    let options = arguments.options.fetch_earlier_columns(client)?;
    let mut documents = ValidatedFiles::read_and_validate(&[PathBuf::from(&arguments.object)], &options)?;
    let all = documents.require_single_batch()?;
    let query = ExplainQuery { media_type: documents.media_type(0).map(String::from), ..query };
    Ok(client.upload(of_document, &query, documents.append_batch(Vec::new(), all)?)?)
}

/// Lists every release, newest first, because an older release may contain units that a newer one lacks.
fn render_releases(answer: &ImpactResponse) -> String {
    let mut releases: Vec<_> = answer.releases.iter().collect();
    releases.sort_by_key(|release| std::cmp::Reverse(release.at));

    let objects = releases.iter().map(|release| &release.uuid).collect::<BTreeSet<_>>().len();
    let country = &answer.country;
    let domain = &answer.domain;
    let since = format_utc_time(answer.since);
    let text = if releases.is_empty() {
        format!("{country} {domain} received nothing from this hub since {since}.\n")
    } else {
        let mut table = Table::with_heading(0, &["object", "version", "released", "units"]);
        for release in &releases {
            let markings: Vec<String> = release.markings.iter().map(|(tlp, units)| format!("{units} {tlp}")).collect();
            table.add_row([
                &release.uuid,
                &release.version.to_string(),
                &format_utc_time(release.at),
                &markings.join(", "),
            ]);
        }

        let what = format!("{} in {}", pluralise_count(objects, "object"), pluralise_count(releases.len(), "release"));
        format!("{country} {domain} received {what} from this hub since {since}.\n\n{}", table.render())
    };
    text + &impact::commands::render_caveats(answer)
}
