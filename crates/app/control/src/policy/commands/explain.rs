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

pub(super) fn explain(client: &ControlClient, arguments: &PolicyExplainArguments, output: Output) -> CommandResult {
    output.finish(&ask(client, "/v1/explain", arguments)?, explain::text::reasons)
}

pub(super) fn why_not(client: &ControlClient, arguments: &PolicyExplainArguments, output: Output) -> CommandResult {
    output.finish(&ask(client, "/v1/why-not", arguments)?, explain::text::ways)
}

fn ask(
    client: &ControlClient,
    route: &str,
    arguments: &PolicyExplainArguments,
) -> Result<ExplainResponse, CommandError> {
    let query = QueryStringBuilder::of("hub", Some(&arguments.hub))
        .with("group", arguments.group.as_ref())
        .with("to", arguments.to.as_ref())
        .with("only", Some(arguments.only))
        .with("lane", arguments.lane.to_possible_value().map(|lane| lane.get_name().to_owned()));
    if ObjectUuid::parse_hyphenated(&arguments.object).is_ok() {
        return Ok(client.get_with(route, query.with("object", Some(&arguments.object)))?);
    }
    let mut documents = ValidatedFiles::check(&[PathBuf::from(&arguments.object)], &arguments.options)?;
    let all = documents.one_batch()?;
    Ok(client.upload(route, query.with("media_type", documents.media_type(0)), documents.body(Vec::new(), all)?)?)
}
