//! `cresset search`: one value, or a list of them.

use std::path::PathBuf;

use clap::Args;
use cresset_hub::catalog::unreadable;
use cresset_provenance::unreadable::Unreadable;

use super::client::{Client, Query};
use super::exit_code::ExitCode;
use super::output::{Output, search};
use super::{CommandError, Outcome, block_on, files};
use crate::control::search::{SearchAnswer, SearchOrder, SearchResponse, VALUES_MAX};

/// Largest list.
const LIST_BYTES_MAX: usize = 16 << 20;

#[derive(Debug, Args)]
pub(crate) struct SearchArguments {
    /// Values to find. `198.51.100.0/24` matches the addresses in it, `*.evil.example` the subdomains.
    #[arg(value_name = "VALUE", required_unless_present = "file")]
    pub(crate) values: Vec<String>,
    /// Read more values from this file, one per line; `-` for standard input.
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// At most this many objects for each value.
    #[arg(long)]
    pub(crate) limit: Option<usize>,
}

pub(crate) fn run(client: &Client, arguments: &SearchArguments, output: Output) -> Outcome {
    let mut values = arguments.values.clone();
    if let Some(file) = &arguments.file {
        let list = files::read(file, LIST_BYTES_MAX)?;
        let list = String::from_utf8_lossy(&list);
        values.extend(list.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::to_owned));
    }
    let mut answer = SearchAnswer { values: Vec::new(), indexing: false };
    let mut unreadable_objects = 0;
    for values in values.chunks(VALUES_MAX) {
        let order = SearchOrder { values: values.to_vec(), limit: arguments.limit };
        let body = serde_json::to_vec(&order).map_err(CommandError::Json)?;
        let response: SearchResponse = block_on(client.post("/v1/search", Query::default(), body))?;
        unreadable_objects = response.unreadable_objects;
        let part = response.found;
        answer.values.extend(part.values);
        answer.indexing |= part.indexing;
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
    output.print(&response, |response| format!("{}{warning}", search::text(&response.found)));
    Ok(match (is_found, unreadable_objects) {
        (true, _) => ExitCode::Ok,
        (false, 0) => ExitCode::NotFound,
        (false, _) => ExitCode::Integrity,
    })
}
