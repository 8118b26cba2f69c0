//! `cresset policy explain` and `why-not`.

use std::path::PathBuf;

use clap::ValueEnum;
use cresset_api::client::{ControlClient, QueryStringBuilder};
use cresset_api::{CommandError, CommandResult, Output};
use cresset_protocol::ids::ObjectUuid;

use super::arguments::PolicyExplainArguments;
use crate::documents::ValidatedFiles;
use crate::explain;
use crate::explain::types::ExplainResponse;

pub(super) fn show_decision_explanation(
    client: &ControlClient,
    arguments: &PolicyExplainArguments,
    output: Output,
) -> CommandResult {
    output.print_success(&fetch_explanation(client, "/v1/explain", arguments)?, explain::text::render_decisions)
}

pub(super) fn suggest_changes(
    client: &ControlClient,
    arguments: &PolicyExplainArguments,
    output: Output,
) -> CommandResult {
    output.print_success(&fetch_explanation(client, "/v1/why-not", arguments)?, explain::text::render_suggestions)
}

fn fetch_explanation(
    client: &ControlClient,
    route: &str,
    arguments: &PolicyExplainArguments,
) -> Result<ExplainResponse, CommandError> {
    let query = QueryStringBuilder::from_parameter("hub", Some(&arguments.hub))
        .with_parameter("group", arguments.group.as_ref())
        .with_parameter("to", arguments.to.as_ref())
        .with_parameter("only", Some(arguments.only))
        .with_parameter("lane", arguments.lane.to_possible_value().map(|lane| lane.get_name().to_owned()));
    if ObjectUuid::parse_hyphenated(&arguments.object).is_ok() {
        return Ok(client.get_with_query(route, query.with_parameter("object", Some(&arguments.object)))?);
    }
    let options = arguments.options.fetch_earlier_columns(client)?;
    let mut documents = ValidatedFiles::read_and_validate(&[PathBuf::from(&arguments.object)], &options)?;
    let all = documents.require_single_batch()?;
    Ok(client.upload(
        route,
        query.with_parameter("media_type", documents.media_type(0)),
        documents.append_batch(Vec::new(), all)?,
    )?)
}
