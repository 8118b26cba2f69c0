//! `cresset search`: one value, a list of them, or words and filters.

mod objects;
mod table;

use std::path::PathBuf;

use clap::Args;
use cresset_analysis::lookup::is_text;
use cresset_api::client::Client;
use cresset_api::listing::{Explanation, ListingAnswer, ListingOrder};
use cresset_api::search::{SearchAnswer, SearchOrder, SearchResponse, VALUES_MAX};
use cresset_api::{ExitCode, Outcome, Output, files};
use cresset_hub::catalog::unreadable;
use cresset_hub::detection;
use cresset_provenance::unreadable::Unreadable;
use serde::Serialize;

use self::objects::Conditions;
use crate::output::search;

/// Largest list.
const LIST_BYTES_MAX: usize = 16 << 20;

const INDEXING: &str =
    "this hub is still indexing its objects after an upgrade: the result is complete, but searches are slow";

#[derive(Debug, Args)]
pub struct SearchArguments {
    /// Values to find. `198.51.100.0/24` matches the addresses in it, `*.evil.example` the subdomains. With
    /// --text or a filter, an object must have all of them.
    #[arg(value_name = "VALUE", required_unless_present_any = ["file", "conditions"])]
    pub(crate) values: Vec<String>,
    /// Read more values from this file, one per line; `-` for standard input.
    #[arg(long, value_name = "FILE", conflicts_with = "conditions")]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    conditions: Conditions,
    /// At most this many objects for each value; with --text or a filter, on the page.
    #[arg(long)]
    pub(crate) limit: Option<usize>,
    /// Print a table of known and unknown values. A file may then also have lists and sentences.
    #[arg(long, conflicts_with_all = ["conditions", "explain", "limit"])]
    table: bool,
    /// Print the objects, or that table, as CSV.
    #[arg(long, conflicts_with = "explain")]
    csv: bool,
    /// Say why each value is in the block lists, or is not.
    #[arg(long, conflicts_with = "conditions")]
    pub(crate) explain: bool,
    /// Show what this account sees, or explain its lists [default: your own organisation].
    #[arg(long, value_name = "NAME")]
    pub(crate) account: Option<String>,
    /// Explain the lists that are requested with this `min_score`.
    #[arg(long, value_name = "SCORE", requires = "explain", value_parser = detection::min_score)]
    pub(crate) min_score: Option<u8>,
}

/// What the command prints.
#[derive(Serialize)]
struct Printed {
    #[serde(flatten)]
    response: SearchResponse,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    explanations: Vec<Explanation>,
}

pub fn run(client: &Client, arguments: &SearchArguments, output: Output) -> Outcome {
    if arguments.conditions != Conditions::default() {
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
    let mut answer = SearchAnswer { values: Vec::new(), indexing: false };
    let mut unreadable_objects = 0;
    let mut explanations = Vec::new();
    for values in values.chunks(VALUES_MAX) {
        let order = SearchOrder { values: values.to_vec(), limit: arguments.limit };
        let response: SearchResponse = client.post("/v1/search", &order)?;
        unreadable_objects = response.unreadable_objects;
        let part = response.found;
        answer.values.extend(part.values);
        answer.indexing |= part.indexing;
        if arguments.explain {
            let account = arguments.account.clone();
            let min_score = arguments.min_score.unwrap_or(0);
            let order = ListingOrder { values: order.values, limit: order.limit, account, min_score };
            let listing: ListingAnswer = client.post("/v1/search/explain", &order)?;
            explanations.extend(listing.explanations);
        }
    }
    if answer.indexing {
        eprintln!("{INDEXING}");
    }
    let is_found = answer.values.iter().any(|value| !value.objects.is_empty());
    let loss = unreadable::summary(Unreadable { objects: unreadable_objects, documents: 0 });
    let warning =
        loss.map(|loss| format!("INCOMPLETE: {loss}; `cresset doctor` says what to do\n")).unwrap_or_default();
    let response = SearchResponse { found: answer, unreadable_objects };
    output.print(&Printed { response, explanations }, |printed| {
        let explained: String = printed.explanations.iter().map(search::explanation).collect();
        format!("{}{explained}{warning}", search::text(&printed.response.found))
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

/// The exit code of an answer that was read as an account, after a warning if objects may be missing from it.
fn conclude(is_found: bool, is_incomplete: bool) -> ExitCode {
    if is_incomplete {
        eprintln!("INCOMPLETE: this hub cannot read some of its objects; `cresset doctor` says what to do");
    }
    match (is_found, is_incomplete) {
        (true, _) => ExitCode::Ok,
        (false, false) => ExitCode::NotFound,
        (false, true) => ExitCode::Integrity,
    }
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
        Some(parsed.arguments.conditions != Conditions::default())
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
