//! `cresset search`: one value, a list of them, or words and filters.

pub mod arguments;
mod objects;
pub(crate) mod outcome;
mod table;

use cresset_analysis::lookup::is_plain_text_value;
use cresset_api::client::ControlClient;
use cresset_api::{CommandError, CommandResult, ExitCode, Output, files};
use cresset_hub::catalog::unreadable;
use cresset_provenance::unreadable::UnreadableCounts;
use serde::Serialize;

use self::arguments::{SearchArguments, SearchFilterArguments};
use self::outcome::INDEXING;
use super::text;
use super::types::{
    BlockListExplainRequest, BlockListExplanation, SearchResponse, VALUES_MAX, ValueSearchRequest, ValueSearchResults,
};

const LIST_BYTES_MAX: usize = 16 << 20;

#[derive(Serialize)]
struct SearchOutput {
    #[serde(flatten)]
    response: SearchResponse,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    explanations: Vec<BlockListExplanation>,
}

/// Runs `cresset search`: by words and filters, as a table of values, or value by value.
pub fn run_search_command(client: &ControlClient, arguments: &SearchArguments, output: Output) -> CommandResult {
    if arguments.conditions != SearchFilterArguments::default() {
        return objects::search_and_print_objects(client, arguments, output);
    }
    if arguments.table || arguments.csv || (arguments.account.is_some() && !arguments.explain) {
        return table::show_value_lookup_table(client, arguments, output);
    }

    let values = collect_values(arguments)?;
    let result = search_values(client, &values, arguments)?;
    if result.response.found.indexing {
        eprintln!("{INDEXING}");
    }
    output.print(&result, render_output);

    if result.response.found.values.iter().any(|value| !value.objects.is_empty()) {
        return Ok(ExitCode::Ok);
    }
    Ok(report_no_match(&result, arguments, output))
}

/// Joins the values on the command line with those in the file that it names.
fn collect_values(arguments: &SearchArguments) -> Result<Vec<String>, CommandError> {
    let mut values = arguments.values.clone();
    if let Some(file) = &arguments.file {
        let list = files::read_and_decode_text(file, LIST_BYTES_MAX)?;
        values.extend(list.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned));
    }
    Ok(values)
}

/// Returns the exit code of a search that found nothing, and suggests a text search if that may help.
fn report_no_match(result: &SearchOutput, arguments: &SearchArguments, output: Output) -> ExitCode {
    if !output.json && arguments.values.iter().any(|value| is_plain_text_value(value)) {
        eprintln!("hint: to find a name in titles and texts, use `cresset search --text WORDS`");
    }

    // An unreadable object may hold a value, so the hub cannot say that it has none.
    if result.response.unreadable_objects > 0 { ExitCode::Integrity } else { ExitCode::NotFound }
}

/// Searches for the values in as many requests as the hub's limit requires, and joins the results.
fn search_values(
    client: &ControlClient,
    values: &[String],
    arguments: &SearchArguments,
) -> Result<SearchOutput, CommandError> {
    let mut found = ValueSearchResults { values: Vec::new(), indexing: false };
    let mut unreadable_objects = 0;
    let mut explanations = Vec::new();

    for chunk in values.chunks(VALUES_MAX) {
        let request = ValueSearchRequest { values: chunk.to_vec(), limit: arguments.limit };
        let response = client.call(super::SEARCH, &request)?;
        found.values.extend(response.found.values);
        found.indexing |= response.found.indexing;
        // Every response counts the whole store, so the counts are not added up.
        unreadable_objects = response.unreadable_objects;

        if arguments.explain {
            explanations.extend(fetch_explanations(client, request, arguments)?);
        }
    }

    Ok(SearchOutput { response: SearchResponse { found, unreadable_objects }, explanations })
}

/// Asks the hub why each value is in the block lists, or is not.
fn fetch_explanations(
    client: &ControlClient,
    request: ValueSearchRequest,
    arguments: &SearchArguments,
) -> Result<Vec<BlockListExplanation>, CommandError> {
    let explain_request = BlockListExplainRequest {
        values: request.values,
        limit: request.limit,
        account: arguments.account.clone(),
        min_score: arguments.min_score,
    };
    Ok(client.call(super::listing::EXPLAIN, &explain_request)?.explanations)
}

fn render_output(result: &SearchOutput) -> String {
    let mut rendered = text::render_results(&result.response.found);
    rendered.extend(result.explanations.iter().map(text::render_explanation));

    let counts = UnreadableCounts { objects: result.response.unreadable_objects, documents: 0 };
    if let Some(loss) = unreadable::describe_unreadable_counts(counts) {
        rendered += &format!("INCOMPLETE: {loss}; `cresset doctor` says what to do\n");
    }
    rendered
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Search {
        #[command(flatten)]
        arguments: SearchArguments,
    }

    /// Whether the arguments are a search for objects; `None` if they are refused.
    fn has_conditions(arguments: &str) -> Option<bool> {
        let parsed = Search::try_parse_from(std::iter::once("search").chain(arguments.split_whitespace())).ok()?;
        Some(parsed.arguments.conditions != SearchFilterArguments::default())
    }

    #[test]
    fn words_or_filters_make_it_a_search_for_objects() {
        for arguments in ["--text heron", "--since 12h", "192.0.2.1 --from EE,LU --csv", "--sort title"] {
            assert_eq!(has_conditions(arguments), Some(true), "{arguments}");
        }
        for arguments in ["192.0.2.1", "--file list --table", "192.0.2.1 --explain --account grid"] {
            assert_eq!(has_conditions(arguments), Some(false), "{arguments}");
        }
        for arguments in ["", "--csv", "--text heron --explain", "--text heron --file list", "--sort size"] {
            assert_eq!(has_conditions(arguments), None, "{arguments}");
        }
    }
}
