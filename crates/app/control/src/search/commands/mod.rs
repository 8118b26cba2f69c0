//! `cresset search`: one value, a list of them, or words and filters.

pub mod arguments;
mod objects;
pub(crate) mod outcome;
mod table;

use cresset_analysis::lookup::is_text;
use cresset_api::client::ControlClient;
use cresset_api::{CommandResult, ExitCode, Output, files};
use cresset_hub::catalog::unreadable;
use cresset_provenance::unreadable::UnreadableCounts;
use serde::Serialize;

use self::arguments::{SearchArguments, SearchFilterArguments};
use self::outcome::INDEXING;
use super::text;
use super::types::{
    BlockListExplainRequest, BlockListExplainResponse, BlockListExplanation, SearchResponse, VALUES_MAX,
    ValueSearchRequest, ValueSearchResults,
};

const LIST_BYTES_MAX: usize = 16 << 20;

#[derive(Serialize)]
struct SearchOutput {
    #[serde(flatten)]
    response: SearchResponse,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    explanations: Vec<BlockListExplanation>,
}

pub fn run(client: &ControlClient, arguments: &SearchArguments, output: Output) -> CommandResult {
    if arguments.conditions != SearchFilterArguments::default() {
        return objects::run(client, arguments, output);
    }
    if arguments.table || arguments.csv || (arguments.account.is_some() && !arguments.explain) {
        return table::run(client, arguments, output);
    }
    let mut values = arguments.values.clone();
    if let Some(file) = &arguments.file {
        let list = files::read_list(file, LIST_BYTES_MAX)?;
        values.extend(list.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned));
    }
    let mut answer = ValueSearchResults { values: Vec::new(), indexing: false };
    let mut unreadable_objects = 0;
    let mut explanations = Vec::new();
    for values in values.chunks(VALUES_MAX) {
        let order = ValueSearchRequest { values: values.to_vec(), limit: arguments.limit };
        let response: SearchResponse = client.post("/v1/search", &order)?;
        unreadable_objects = response.unreadable_objects;
        answer.values.extend(response.found.values);
        answer.indexing |= response.found.indexing;
        if arguments.explain {
            let account = arguments.account.clone();
            let min_score = arguments.min_score.unwrap_or(0);
            let order = BlockListExplainRequest { values: order.values, limit: order.limit, account, min_score };
            let listing: BlockListExplainResponse = client.post("/v1/search/explain", &order)?;
            explanations.extend(listing.explanations);
        }
    }
    if answer.indexing {
        eprintln!("{INDEXING}");
    }
    let is_found = answer.values.iter().any(|value| !value.objects.is_empty());
    let loss = unreadable::summary(UnreadableCounts { objects: unreadable_objects, documents: 0 });
    let warning =
        loss.map(|loss| format!("INCOMPLETE: {loss}; `cresset doctor` says what to do\n")).unwrap_or_default();
    let response = SearchResponse { found: answer, unreadable_objects };
    output.print(&SearchOutput { response, explanations }, |printed| {
        let explained: String = printed.explanations.iter().map(text::explanation).collect();
        format!("{}{explained}{warning}", text::text(&printed.response.found))
    });
    if !is_found && !output.json && arguments.values.iter().any(|value| is_text(value)) {
        eprintln!("hint: to find a name in titles and texts, use `cresset search --text WORDS`");
    }
    Ok(match (is_found, unreadable_objects) {
        (true, _) => ExitCode::Ok,
        (false, 0) => ExitCode::NotFound,
        (false, _) => ExitCode::Integrity,
    })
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
        for arguments in ["--text heron", "--since 12h", "192.0.2.1 --country EE,LU --csv", "--sort title"] {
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
