//! `cresset policy explain` and `why-not`.

use std::path::PathBuf;

use clap::ValueEnum;
use cresset_api::client::{Client, Query};
use cresset_api::{CommandError, Outcome, Output};
use cresset_protocol::ids::ObjectUuid;

use super::arguments::PolicyExplainArguments;
use crate::documents::Documents;
use crate::explain;
use crate::explain::types::ExplainAnswer;

pub(super) fn explain(client: &Client, arguments: &PolicyExplainArguments, output: Output) -> Outcome {
    output.finish(&ask(client, "/v1/explain", arguments)?, explain::text::reasons)
}

pub(super) fn why_not(client: &Client, arguments: &PolicyExplainArguments, output: Output) -> Outcome {
    output.finish(&ask(client, "/v1/why-not", arguments)?, explain::text::ways)
}

fn ask(client: &Client, route: &str, arguments: &PolicyExplainArguments) -> Result<ExplainAnswer, CommandError> {
    let query = Query::default()
        .with("hub", Some(&arguments.hub))
        .with("group", arguments.group.as_ref())
        .with("to", arguments.to.as_ref())
        .with("only", Some(arguments.only))
        .with("lane", arguments.lane.to_possible_value().map(|lane| lane.get_name().to_owned()));
    if ObjectUuid::parse_hyphenated(&arguments.object).is_ok() {
        return Ok(client.get_with(route, query.with("object", Some(&arguments.object)))?);
    }
    let mut documents = Documents::check(&[PathBuf::from(&arguments.object)], &arguments.options)?;
    let all = documents.one_batch()?;
    Ok(client.upload(route, query.with("media_type", documents.media_type(0)), documents.body(Vec::new(), all)?)?)
}
