//! `cresset search`: one value, or a list of them.

use std::path::PathBuf;

use clap::Args;
use cresset_api::client::Client;
use cresset_api::listing::{Explanation, ListingAnswer, ListingOrder};
use cresset_api::search::{SearchAnswer, SearchOrder, SearchResponse, VALUES_MAX};
use cresset_hub::catalog::unreadable;
use cresset_hub::detection;
use cresset_provenance::unreadable::Unreadable;
use serde::Serialize;

use crate::output::search;
use crate::{ExitCode, Outcome, Output, files};

/// Largest list.
const LIST_BYTES_MAX: usize = 16 << 20;

#[derive(Debug, Args)]
pub struct SearchArguments {
    /// Values to find. `198.51.100.0/24` matches the addresses in it, `*.evil.example` the subdomains.
    #[arg(value_name = "VALUE", required_unless_present = "file")]
    pub(crate) values: Vec<String>,
    /// Read more values from this file, one per line; `-` for standard input.
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// At most this many objects for each value.
    #[arg(long)]
    pub(crate) limit: Option<usize>,
    /// Say why each value is in the block lists, or is not.
    #[arg(long)]
    pub(crate) explain: bool,
    /// Explain the lists of this account [default: those of a system of your own organisation].
    #[arg(long, value_name = "NAME", requires = "explain")]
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
    let mut values = arguments.values.clone();
    if let Some(file) = &arguments.file {
        let list = files::read(file, LIST_BYTES_MAX)?;
        let list = String::from_utf8_lossy(&list);
        values.extend(list.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned));
    }
    let mut answer = SearchAnswer { values: Vec::new(), indexing: false };
    let (mut unreadable_objects, mut explanations) = (0, Vec::new());
    for values in values.chunks(VALUES_MAX) {
        let order = SearchOrder { values: values.to_vec(), limit: arguments.limit };
        let response: SearchResponse = client.post("/v1/search", &order)?;
        unreadable_objects = response.unreadable_objects;
        let part = response.found;
        answer.values.extend(part.values);
        answer.indexing |= part.indexing;
        if arguments.explain {
            let (account, min_score) = (arguments.account.clone(), arguments.min_score.unwrap_or(0));
            let order = ListingOrder { values: order.values, limit: order.limit, account, min_score };
            let listing: ListingAnswer = client.post("/v1/search/explain", &order)?;
            explanations.extend(listing.explanations);
        }
    }
    if answer.indexing {
        eprintln!(
            "this hub is still indexing its objects after an upgrade: the result is complete, but searches are slow"
        );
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
    Ok(match (is_found, unreadable_objects) {
        (true, _) => ExitCode::Ok,
        (false, 0) => ExitCode::NotFound,
        (false, _) => ExitCode::Integrity,
    })
}
