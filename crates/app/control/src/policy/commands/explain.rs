//! `cresset policy explain` and `why-not`.

use std::path::PathBuf;

use cresset_api::client::ControlClient;
use cresset_api::{CommandError, CommandResult, Operation, Output};
use cresset_protocol::ids::ObjectUuid;

use super::arguments::PolicyExplainArguments;
use crate::documents::ValidatedFiles;
use crate::explain;
use crate::explain::types::{ExplainQuery, ExplainResponse};

pub(super) fn show_decision_explanation(
    client: &ControlClient,
    arguments: &PolicyExplainArguments,
    output: Output,
) -> CommandResult {
    let answer = fetch_explanation(client, explain::EXPLAIN_OBJECT, explain::EXPLAIN_DOCUMENT, arguments)?;
    output.print_success(&answer, explain::text::render_decisions)
}

pub(super) fn suggest_changes(
    client: &ControlClient,
    arguments: &PolicyExplainArguments,
    output: Output,
) -> CommandResult {
    let answer = fetch_explanation(client, explain::WHY_NOT_OBJECT, explain::WHY_NOT_DOCUMENT, arguments)?;
    output.print_success(&answer, explain::text::render_suggestions)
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
